#!/usr/bin/env -S python3 -S
"""Fails at the fifth request, as a program does that meets something unexpected."""

from node import Node

node = Node()
requests = 0


def handle(message, body):
    global requests
    requests += 1
    if requests == 5:
        raise ValueError("the fifth request")
    node.reply(message, {"type": "echo_ok", "echo": body["echo"]})


node.run(handle)
