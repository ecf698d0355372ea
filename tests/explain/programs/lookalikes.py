#!/usr/bin/env -S python3 -S
"""Faults that look like other faults. The argument names one; each is a function that handles a request."""

import itertools
import sys
import threading
import time

from node import Node

node = Node()
values, state, count = set(), {}, itertools.count(1)


def flood(body, ok):
    """Every node passes a value on once: many messages fail, and nobody gave up."""
    if body["type"] == "read":
        return ok(value=list(values))
    if body["element"] not in values:
        values.add(body["element"])
        node.tell("news", element=body["element"])
    ok()


def half(body, ok):
    """Tells its neighbour in a line of every value from a client, and of every second one from another node."""
    if body["type"] == "read":
        return ok(value=list(values))
    values.add(body["element"])
    if node.id != "n2" and (body["type"] == "add" or body["element"] % 2):
        node.send(f"n{int(node.id[1:]) + 1}", {"type": "news", "element": body["element"]})
    ok()


def packed(body, ok):
    """Sends everything again and again, in a form of its own, which the receiver forgets to read."""
    if body["type"] == "read":
        node.tell("all", packed=" ".join(map(hex, values)))
    if body["type"] != "all":
        flood(body, ok)


def misspelt(body, ok):
    """The thread that takes the news dies of an exception; clients notice nothing."""
    if body["type"] == "news":
        return threading.Thread(target=lambda: values.add(body["elemnet"])).start()
    flood(body, ok)


def reader(body, ok):
    """The reader dies of another node's message, and the process lives on."""
    if body["type"] == "news":
        threading.Thread(target=time.sleep, args=[1000]).start()
        raise KeyError("news")
    flood(body, ok)


def blocked(body, ok):
    """Tells nobody anything after a while, but still answers the others."""
    if body["type"] == "read":
        return ok(value=list(values))
    values.add(body["element"])
    if body["type"] == "add" and (node.id != "n0" or next(count) < 2):
        node.call(node.peers[0], {"type": "news", "element": body["element"]}, lambda _: None)
    ok()


def hangs(body, ok):
    """n1 waits for ever when it is told a value for the second time."""
    if body["type"] == "news" and node.id == "n1" and body["element"] in values:
        time.sleep(1000)
    flood(body, ok)


def insists(body, ok):
    """Handles nothing while it waits for its peer, and asks again with whatever comes from a client."""
    if body["type"] == "read" and not node.waiting:
        ok(value=[])
    elif body["type"] != "news" or not node.waiting:
        node.call(node.peers[0], {"type": "news"}, lambda _: ok())


def get(then):
    node.call("lin-kv", {"type": "read", "key": "sum"}, lambda answer: then(answer.get("value", 0)))


def cas(old, new, done, failed):
    request = {"type": "cas", "key": "sum", "from": old, "to": new, "create_if_not_exists": True}
    node.call("lin-kv", request, lambda answer: done() if answer["type"] == "cas_ok" else failed())


def falls(body, ok):
    """Reads again when its cas fails, but does not add again."""

    def attempt(old, new):
        cas(old, new, ok, lambda: get(lambda now: attempt(now, new)))

    get(lambda old: ok(value=old) if body["type"] == "read" else attempt(old, old + body["delta"]))


def unlocked(body, ok):
    """Reads and then writes, for several clients at once."""

    def add(old):
        node.call("lin-kv", {"type": "write", "key": "sum", "value": old + body["delta"]}, lambda _: ok())

    get(lambda old: ok(value=old) if body["type"] == "read" else add(old))


def nonce(body, ok):
    """Adds nothing. Its nodes overwrite each other in a key that does not matter."""

    def write(_):
        request = {"type": "write", "key": "nonce", "value": f"{node.id} {next(count)}"}
        node.call("lin-kv", request, lambda _: cas(1, 1, lambda: get(lambda old: ok(value=old)), None))

    node.call("lin-kv", {"type": "read", "key": "nonce"}, write) if body["type"] == "read" else ok()


def wraps(_, ok):
    """Its ids have the name of the node and a count, which wraps around."""
    ok(id=f"{node.id}-{next(count) % 8}")


def leader(body, ok):
    """Only n0 has registers, so no replica is stale; a cas changes nothing."""
    if node.id != "n0":
        return node.call("n0", body, lambda answer: ok(**answer))
    if body["type"] == "write":
        state[body["key"]] = body["value"]
    if body["type"] == "cas" and state.get(body["key"]) != body["from"]:
        return ok(type="error", code=22)
    ok(value=state.get(body["key"])) if body["type"] == "read" else ok()


def offsets(body, ok):
    """Sends count from one, polls from zero."""
    if body["type"] == "send":
        state.setdefault(body["key"], []).append(body["msg"])
        ok(offset=len(state[body["key"]]))
    elif body["type"] == "poll":
        ok(msgs={key: list(enumerate(state.get(key, [])))[at:] for key, at in body["offsets"].items()})
    else:
        ok() if body["type"] == "commit_offsets" else ok(offsets={})


def slices(body, ok):
    """Numbers what it answers to a poll from zero, wherever that begins."""
    if body["type"] == "send":
        state.setdefault(body["key"], []).append(body["msg"])
        ok(offset=len(state[body["key"]]) - 1)
    elif body["type"] == "poll":
        ok(msgs={key: list(enumerate(state.get(key, [])[at:])) for key, at in body["offsets"].items()})
    else:
        offsets(body, ok)


def falsy(body, ok):
    """Takes a register that holds 0 for one that does not exist."""
    if body["type"] != "write" and not state.get(body["key"]):
        return ok(type="error", code=20)
    leader(body, ok)
    if body["type"] == "cas" and state[body["key"]] == body["from"]:
        state[body["key"]] = body["to"]


node.serve(globals()[sys.argv[1]])
