#!/usr/bin/env python3
"""A node with the bug that its first argument names. `fixed` removes the bug.

These arguments are edits that keep the bug:
  logged    logs each message, and renames the messages between nodes
  random    puts a random ID into each message between nodes, and into the text of a crash
  timer     sends to other nodes only once per second
  leader    makes the last node the leader, and not the first
  slow      serves nothing for the first 1.5 s: it delays an echo, and refuses any other request
  forwards  lets the leader handle the writes of all nodes
  second    adds a second bug, which violates the fact `second`

These arguments keep a test from reaching the bug:
  silent    omits the facts
  aborts    refuses every transaction
  dead      answers nothing after the set-up
"""

import json
import select
import sys
import time
import uuid

BUG, EDITS = sys.argv[1], sys.argv[2:]
FIXED = "fixed" in EDITS
NEWS = "gossip" if FIXED or "logged" in EDITS else "news"
me, leader, peers, values, waiting, unacknowledged, lists, calls, served = "", "", [], set(), {}, set(), {}, 0, 0
started, unsent = time.monotonic(), []


def random_id():
    return str(uuid.uuid4()) if "random" in EDITS else ""


def write(dest, body):
    print(json.dumps({"src": me, "dest": dest, "body": body}), flush=True)


def send(dest, body):
    if dest not in peers:
        write(dest, body)
    elif "timer" in EDITS:
        unsent.append((dest, body))
    else:
        write(dest, {**body, "trace": random_id()})


def call(dest, body, then):
    global calls
    calls += 1
    waiting[calls] = then
    send(dest, {**body, "msg_id": calls})


def tell(peer, value):
    unacknowledged.add((peer, value))
    call(peer, {"type": NEWS, "message": value}, lambda _: unacknowledged.discard((peer, value)))


def broadcast(body, ok):
    """`lost` never sends a value again, `skips` sends nothing to one node, and `flood` passes every copy on."""
    if body["type"] == "read":
        ok(messages=sorted(values))
        return
    is_first = body["type"] == "broadcast"
    is_relay = "forwards" in EDITS and me == leader and body["message"] not in values
    if is_first or is_relay or (BUG == "flood" and not FIXED):
        targets = [leader] if "forwards" in EDITS and me != leader else peers
        for peer in targets:
            if not (BUG == "skips" and not FIXED and peer == "n1"):
                tell(peer, body["message"])
    values.add(body["message"])
    ok()


def transact(body, ok):
    """With the bug, a follower answers reads from its own lists, which are empty."""
    is_write = any(f == "append" for f, _, _ in body["txn"])
    if me != leader and is_write and "forwards" not in EDITS:
        ok(type="error", code=11)
    elif me != leader and (is_write or FIXED):
        call(leader, body, lambda reply: ok(**{name: reply[name] for name in ("type", "code", "txn") if name in reply}))
    else:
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
    if "slow" in EDITS:
        time.sleep(max(0, started + 1.5 - time.monotonic()))
    served += 1
    is_wrong = served >= 3 and not FIXED
    assert not (BUG == "crash" and is_wrong), random_id()
    if BUG == "fact" and "silent" not in EDITS:
        print(f"@fact monotonic served = {0 if is_wrong else served}", file=sys.stderr)
    if not (BUG == "stall" and is_wrong):
        ok(echo=body["echo"])


def handle(src, body):
    global me, leader, peers

    def ok(**fields):
        send(src, {"type": body["type"] + "_ok", "in_reply_to": body["msg_id"], **fields})

    if "logged" in EDITS:
        print("received", body, file=sys.stderr)
    if "in_reply_to" in body:
        waiting.pop(body["in_reply_to"], lambda _: None)(body)
    elif body["type"] == "init":
        me, peers = body["node_id"], [node for node in body["node_ids"] if node != body["node_id"]]
        leader = (max if "leader" in EDITS else min)(body["node_ids"])
        if "second" in EDITS:
            print("@fact monotonic second = 1\n@fact monotonic second = 0", file=sys.stderr)
        ok()
    elif body["type"] == "topology":
        ok()
    elif "aborts" in EDITS:
        ok(type="error", code=30)
    elif "slow" in EDITS and body["type"] != "echo" and src not in peers and time.monotonic() < started + 1.5:
        ok(type="error", code=11)
    elif "dead" not in EDITS:
        {"txn": transact, "generate": generate, "echo": echo}.get(body["type"], broadcast)(body, ok)


def tick():
    if FIXED:
        for peer, value in sorted(unacknowledged):
            tell(peer, value)
    for dest, body in unsent:
        write(dest, body)
    unsent.clear()


def has_work():
    return unsent or (FIXED and unacknowledged)


pending, next_tick = b"", started
while True:
    wait = next_tick - time.monotonic()
    if has_work() and (wait <= 0 or not select.select([0], [], [], wait)[0]):
        tick()
        next_tick = time.monotonic() + 1
        continue
    chunk = sys.stdin.buffer.raw.read(65536)
    if not chunk:
        break
    if not has_work():
        next_tick = time.monotonic() + 1
    *lines, pending = (pending + chunk).split(b"\n")
    for message in map(json.loads, lines):
        handle(message["src"], message["body"])
