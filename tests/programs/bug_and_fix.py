#!/usr/bin/env python3
"""A node with the bug that its first argument names.

Further arguments change it: `fixed` removes the bug, `logged` adds a log line and renames its messages, `silent` omits
its facts, `aborts` refuses every transaction, and `dead` makes it answer nothing after the set-up.
"""

import json
import select
import sys

BUG, FIXED, LOGGED = sys.argv[1], "fixed" in sys.argv, "logged" in sys.argv
NEWS = "gossip" if FIXED or LOGGED else "news"
me, peers, values, waiting, unacknowledged, lists, calls, served = "", [], set(), {}, set(), {}, 0, 0


def send(dest, body):
    print(json.dumps({"src": me, "dest": dest, "body": body}), flush=True)


def call(dest, body, then):
    global calls
    calls += 1
    waiting[calls] = then
    send(dest, {**body, "msg_id": calls})


def tell(peer, value):
    unacknowledged.add((peer, value))
    call(peer, {"type": NEWS, "message": value}, lambda _: unacknowledged.discard((peer, value)))


def broadcast(body, ok):
    if body["type"] == "read":
        ok(messages=sorted(values))
        return
    if body["type"] == "broadcast" or (BUG == "flood" and not FIXED):
        for peer in peers:
            tell(peer, body["message"])
    values.add(body["message"])
    ok()


def transact(body, ok):
    """With the bug, only the first node sees the appends."""
    first = min(me, *peers)
    if me != first and (FIXED or any(f == "append" for f, _, _ in body["txn"])):
        call(first, body, lambda reply: ok(txn=reply["txn"]))
        return
    for step in body["txn"]:
        if step[0] == "append":
            lists[step[1]] = [*lists.get(step[1], []), step[2]]
        else:
            step[2] = lists.get(step[1])
    ok(txn=body["txn"])


def generate(body, ok):
    """With the bug, another request can read the counter before this one has written it."""

    def store(reply):
        old = reply.get("value", 0)
        swap = {"type": "cas", "from": old, "to": old + 1, "create_if_not_exists": True}
        request = swap if FIXED else {"type": "write", "value": old + 1}
        call("lin-kv", {**request, "key": "id"}, lambda it: generate(body, ok) if "code" in it else ok(id=old))

    call("lin-kv", {"type": "read", "key": "id"}, store)


def echo(body, ok):
    global served
    served += 1
    is_wrong = served >= 3 and not FIXED
    assert not (BUG == "crash" and is_wrong)
    if BUG == "fact" and "silent" not in sys.argv:
        print(f"@fact monotonic served = {0 if is_wrong else served}", file=sys.stderr)
    if not (BUG == "stall" and is_wrong):
        ok(echo=body["echo"])


def handle(src, body):
    global me, peers

    def ok(**fields):
        send(src, {"type": body["type"] + "_ok", "in_reply_to": body["msg_id"], **fields})

    if LOGGED:
        print("received", body, file=sys.stderr)
    if "in_reply_to" in body:
        waiting.pop(body["in_reply_to"])(body)
    elif body["type"] == "init":
        me, peers = body["node_id"], [node for node in body["node_ids"] if node != body["node_id"]]
        ok()
    elif body["type"] == "topology":
        ok()
    elif "aborts" in sys.argv:
        ok(type="error", code=30)
    elif "dead" not in sys.argv:
        {"txn": transact, "generate": generate, "echo": echo}.get(body["type"], broadcast)(body, ok)


pending = b""
while True:
    if FIXED and unacknowledged and not select.select([0], [], [], 0.5)[0]:
        for peer, value in sorted(unacknowledged):
            tell(peer, value)
        continue
    chunk = sys.stdin.buffer.raw.read(65536)
    if not chunk:
        break
    *lines, pending = (pending + chunk).split(b"\n")
    for message in map(json.loads, lines):
        handle(message["src"], message["body"])
