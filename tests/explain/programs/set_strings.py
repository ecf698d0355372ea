#!/usr/bin/env -S python3 -S
"""Sends each element once to every peer, as JSON in a string."""

import json

from node import Node

node = Node()
values = set()


def handle(message, body):
    kind = body["type"]
    if kind == "add":
        values.add(body["element"])
        for peer in node.peers:
            node.send(peer, {"type": "state", "text": json.dumps({"values": [body["element"]]})})
        node.reply(message, {"type": "add_ok"})
    elif kind == "state":
        values.update(json.loads(body["text"])["values"])
    elif kind == "read":
        node.reply(message, {"type": "read_ok", "value": sorted(values)})


node.run(handle)
