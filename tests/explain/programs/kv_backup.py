#!/usr/bin/env -S python3 -S
"""The first node decides on writes, and the others copy its state; but each answers reads by itself."""

from node import Node

node = Node()
registers = {}


def apply(request):
    key = str(request["key"])
    if request["type"] == "write":
        registers[key] = request["value"]
        return {"type": "write_ok"}
    if key not in registers:
        return {"type": "error", "code": 20, "text": "no such key"}
    if registers[key] != request["from"]:
        return {"type": "error", "code": 22, "text": "another value"}
    registers[key] = request["to"]
    return {"type": "cas_ok"}


def copy():
    for peer in node.peers:
        node.send(peer, {"type": "copy", "pairs": [[key, {"now": value}] for key, value in registers.items()]})


def handle(message, body):
    kind, first = body["type"], min([node.id, *node.peers])
    if kind == "read":
        value = registers.get(str(body["key"]))
        known = {"type": "read_ok", "value": value}
        node.reply(message, {"type": "error", "code": 20, "text": "no such key"} if value is None else known)
    elif kind in ("write", "cas") and node.id == first:
        node.reply(message, apply(body))
        copy()
    elif kind in ("write", "cas"):
        request = {name: member for name, member in body.items() if name != "msg_id"}
        node.call(first, {"type": "forward", "request": request}, lambda answer: node.reply(message, answer["result"]))
    elif kind == "forward":
        node.reply(message, {"type": "forwarded", "result": apply(body["request"])})
        copy()
    elif kind == "copy":
        registers.update({key: entry["now"] for key, entry in body["pairs"]})


node.run(handle)
