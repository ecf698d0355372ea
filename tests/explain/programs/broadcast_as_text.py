#!/usr/bin/env -S python3 -S
"""Returns each value as a string, which is another JSON value."""

from node import Node

node = Node()
values = set()


def handle(message, body):
    kind = body["type"]
    if kind == "broadcast":
        values.add(str(body["message"]))
        for peer in node.peers:
            node.send(peer, {"type": "news", "message": body["message"]})
        node.reply(message, {"type": "broadcast_ok"})
    elif kind == "news":
        values.add(str(body["message"]))
    elif kind == "read":
        node.reply(message, {"type": "read_ok", "messages": sorted(values)})
    elif kind == "topology":
        node.reply(message, {"type": "topology_ok"})


node.run(handle)
