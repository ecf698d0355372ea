#!/usr/bin/env -S python3 -S
"""Echoes what the request before said."""

from node import Node

node = Node()
last = None


def handle(message, body):
    global last
    node.reply(message, {"type": "echo_ok", "echo": last or body["echo"]})
    last = body["echo"]


node.run(handle)
