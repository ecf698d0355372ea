#!/usr/bin/env -S python3 -S
"""Bugs whose traces suggest another mistake. The argument names one; each is a function that handles a request."""

import socket
import sys
import time
import traceback
from collections.abc import Callable

from node import Node

node = Node()
values, logs = [], {}


def padded(body, ok):
    """Returns a 0 for each value, followed by the values."""
    if body["type"] == "add":
        values.append(body["element"])
        return ok()
    ok(value=[0] * len(values) + values)


def overwrites(body, ok):
    """Reads the counter once, and then only writes its own total."""
    if body["type"] == "read":
        return node.call("lin-kv", {"type": "read", "key": "sum"}, lambda reply: ok(value=reply.get("value", 0)))
    if not values:
        node.call("lin-kv", {"type": "read", "key": "sum"}, lambda _: None)
    values.append(body["delta"])
    node.call("lin-kv", {"type": "write", "key": "sum", "value": sum(values)}, lambda _: ok())


def races(body, ok):
    """Reads the counter and then writes it. Two adds can overlap only if the messages take time."""

    def then(reply):
        if body["type"] == "read":
            return ok(value=reply.get("value", 0))
        total = reply.get("value", 0) + body["delta"]
        node.call("lin-kv", {"type": "write", "key": "sum", "value": total}, lambda _: ok())

    node.call("lin-kv", {"type": "read", "key": "sum"}, then)


def serve_logs(body, ok, copies, pair):
    if body["type"] == "send":
        log = logs.setdefault(body["key"], [])
        log.extend([body["msg"]] * copies)
        return ok(offset=len(log) - copies)
    if body["type"] == "poll":
        wanted = body["offsets"].items()
        return ok(msgs={key: [pair(*it) for it in enumerate(logs.get(key, []))][first:] for key, first in wanted})
    ok(**({"offsets": {}} if body["type"] == "list_committed_offsets" else {}))


def doubles(body, ok):
    """Appends each message twice."""
    serve_logs(body, ok, 2, lambda offset, message: [offset, message])


def swaps(body, ok):
    """Puts each message before its offset."""
    serve_logs(body, ok, 1, lambda offset, message: [message, offset])


def rewinds(body, ok):
    """Returns negative offsets for log 9, in a reply that has many logs."""
    if body["type"] == "poll" and "9" in body["offsets"] and len(body["offsets"]) > 5:
        return ok(msgs={key: [[-1 if key == "9" else at, 1] for at in range(20)] for key in body["offsets"]})
    serve_logs(body, ok, 1, lambda offset, message: [offset, message])


def hides(body, ok):
    """Leaves every log out of the reply to a poll."""
    if body["type"] == "poll":
        return ok(msgs={})
    serve_logs(body, ok, 1, None)


def forgets(body, ok):
    """Is a correct register until it is killed."""
    key = body["key"]
    if body["type"] != "write" and key not in logs:
        return node.send(node.client, {"type": "error", "code": 20, "in_reply_to": body["msg_id"]})
    if body["type"] == "read":
        return ok(value=logs[key])
    if body["type"] == "cas" and logs[key] != body["from"]:
        return node.send(node.client, {"type": "error", "code": 22, "in_reply_to": body["msg_id"]})
    logs[key] = body.get("to", body.get("value"))
    ok()


def ignores(body, ok):
    """Rejects every cas, and never replies to a transaction. Only n0 replies to reads and writes."""
    if body["type"] == "cas" or (node.id == "n0" and body["type"] != "txn"):
        refuses(body, ok)


def noisy(body, ok):
    """Logs several harmless exceptions, and forgets every value."""
    if not values:
        values.append("logged")
        for error in [KeyError, OSError, ValueError, TypeError]:
            try:
                raise error("still starting")
            except error:
                traceback.print_exc()
    ok(**({"value": []} if body["type"] == "read" else {}))


def forwards(body, ok):
    """Sends each value to n0 over a socket, and keeps nothing."""
    if body["type"] == "read":
        return ok(value=[])
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as link:
        link.sendto(b"value", ("n0", 7000))
    ok()


def refuses(body, ok):
    """Rejects every cas with an error that a correct node may return too."""
    if body["type"] == "cas":
        return node.send(node.client, {"type": "error", "code": 22, "in_reply_to": body["msg_id"]})
    if body["type"] == "write":
        logs[body["key"]] = body["value"]
        return ok()
    ok(value=logs.get(body["key"]))


def hoards(body, ok):
    """Acknowledges only adds of 0. n0 counts the other adds, and tells nobody."""
    if body["type"] == "read":
        return ok(value=sum(values))
    if body["delta"] == 0:
        return ok()
    if node.id == "n0":
        values.append(body["delta"])


def tardy(body, ok):
    """Replies to a peer with the client's msg_id, and to the client only after its timeout."""
    if node.id == "n0" and body["type"] == "echo":
        node.send("n1", {"type": "pong", "in_reply_to": body["msg_id"]})
        time.sleep(5.5)
    ok(echo=body["echo"])


def sleeps(body: dict, ok: Callable[..., None]) -> None:
    """Replies to nothing but init."""


def copies(body: dict, ok: Callable[..., None]) -> None:
    """Sends the other nodes only the writes of key 1."""
    if body["type"] == "copy":
        logs[body["key"]] = body["value"]
        return ok()
    for f, key, value in body["txn"]:
        if f == "w":
            logs[key] = value
            if key == 1:
                node.tell("copy", msg_id=1, key=key, value=value)
    ok(txn=[[f, key, logs.get(key)] for f, key, _ in body["txn"]])


def doubts(body: dict, ok: Callable[..., None]) -> None:
    """Shares no adds, and does not reply to its first request."""
    values.append(body.get("delta", 0))
    if len(values) > 1:
        ok(**({"value": sum(values)} if body["type"] == "read" else {}))


def handle(message, body):
    node.client = message["src"]
    globals()[sys.argv[1]](body, lambda **members: node.reply(message, {"type": body["type"] + "_ok", **members}))


node.run(handle)
