#!/usr/bin/env python3
"""A counter that reads and then writes its sum in lin-kv, and logs each step."""

import sys

from node import Node

node = Node()


def handle(message, body):
    print("received", message, file=sys.stderr, flush=True)
    print("handling", body["type"], file=sys.stderr, flush=True)

    def on_read(answer):
        total = answer.get("value", 0)
        print("the sum is", total, file=sys.stderr, flush=True)
        if body["type"] == "read":
            node.reply(message, {"type": "read_ok", "value": total})
        else:
            write = {"type": "write", "key": "sum", "value": total + body["delta"]}
            node.call("lin-kv", write, lambda _: node.reply(message, {"type": "add_ok"}))

    node.call("lin-kv", {"type": "read", "key": "sum"}, on_read)


node.run(handle)
