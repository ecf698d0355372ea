#!/usr/bin/env -S python3 -S
"""Answers a broadcast when all peers have acknowledged it, however long that takes, and asks each only once."""

from node import Node

node = Node()
values = set()


def handle(message, body):
    kind = body["type"]
    if kind == "broadcast":
        values.add(body["message"])
        waiting = set(node.peers)

        def acknowledged(peer):
            waiting.discard(peer)
            if not waiting:
                node.reply(message, {"type": "broadcast_ok"})

        for peer in node.peers:
            put = {"type": "put", "entry": {"value": str(body["message"])}}
            node.call(peer, put, lambda _, peer=peer: acknowledged(peer))
    elif kind == "put":
        values.add(int(body["entry"]["value"]))
        node.reply(message, {"type": "put_ok"})
    elif kind == "read":
        node.reply(message, {"type": "read_ok", "messages": sorted(values)})
    elif kind == "topology":
        node.reply(message, {"type": "topology_ok"})


node.run(handle)
