#!/usr/bin/env -S python3 -S
"""Sends each value as the difference from the one before: after one that is lost, all others are wrong."""

from node import Node

node = Node()
values = set()
last = 0
heard = {}


def handle(message, body):
    global last
    kind = body["type"]
    if kind == "broadcast":
        value = body["message"]
        values.add(value)
        for peer in node.peers:
            node.send(peer, {"type": "delta", "plus": value - last})
        last = value
        node.reply(message, {"type": "broadcast_ok"})
    elif kind == "delta":
        heard[message["src"]] = heard.get(message["src"], 0) + body["plus"]
        values.add(heard[message["src"]])
    elif kind == "read":
        node.reply(message, {"type": "read_ok", "messages": sorted(values)})
    elif kind == "topology":
        node.reply(message, {"type": "topology_ok"})


node.run(handle)
