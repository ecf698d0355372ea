#!/usr/bin/env -S python3 -S
"""Sends its totals once, and takes over those of others as they come, though an older message may come later."""

from node import Node

node = Node()
totals = {}


def handle(message, body):
    kind = body["type"]
    if kind == "add":
        totals[node.id] = totals.get(node.id, 0) + body["delta"]
        for peer in node.peers:
            node.send(peer, {"type": "totals", "of": {node.id: totals[node.id]}})
        node.reply(message, {"type": "add_ok"})
    elif kind == "totals":
        totals.update(body["of"])
    elif kind == "read":
        node.reply(message, {"type": "read_ok", "value": sum(totals.values())})


node.run(handle)
