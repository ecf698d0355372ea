#!/usr/bin/env -S python3 -S
"""Counts from a large number of its own, and keeps the count as a float."""

from node import Node

node = Node()
count = 0


def handle(message, body):
    global count
    count += 1
    digits = repr(float(1_234_567_890_000_000_000 + count)).split("e")[0].replace(".", "")
    node.reply(message, {"type": "generate_ok", "id": int(digits.ljust(19, "0"))})


node.run(handle)
