#!/usr/bin/env -S python3 -S
"""Each node has one number, of which the others keep the greatest that they have seen, although a sum may fall."""

from node import Node

node = Node()
sums = {}


def handle(message, body):
    kind = body["type"]
    if kind == "sums":
        for name, value in body["sums"].items():
            sums[name] = max(sums.get(name, 0), value)
    elif kind == "add":
        sums[node.id] = sums.get(node.id, 0) + body["delta"]
        node.reply(message, {"type": "add_ok"})
    elif kind == "read":
        node.reply(message, {"type": "read_ok", "value": sum(sums.values())})


def gossip():
    for peer in node.peers:
        node.send(peer, {"type": "sums", "sums": sums})


node.every(0.5, gossip)
node.run(handle)
