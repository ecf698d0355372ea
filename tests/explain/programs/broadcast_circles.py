#!/usr/bin/env -S python3 -S
"""Passes on every value that comes, also one that it has already: a message never comes to an end."""

from node import Node

node = Node()
values = set()


def handle(message, body):
    kind = body["type"]
    if kind == "broadcast":
        values.add(body["message"])
        for peer in node.peers:
            if peer != message["src"]:
                node.send(peer, {"type": "broadcast", "message": body["message"]})
        if "msg_id" in body:
            node.reply(message, {"type": "broadcast_ok"})
    elif kind == "read":
        node.reply(message, {"type": "read_ok", "messages": sorted(values)})
    elif kind == "topology":
        node.reply(message, {"type": "topology_ok"})


node.run(handle)
