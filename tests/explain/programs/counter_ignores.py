#!/usr/bin/env -S python3 -S
"""Does nothing with an error, so that the first read of a key that does not exist yet is never answered."""

from node import Node

node = Node()


def handle(message, body):
    def add(answer):
        if answer["type"] != "read_ok":
            return
        if body["type"] == "read":
            node.reply(message, {"type": "read_ok", "value": answer["value"]})
            return
        write = {"type": "write", "key": "sum", "value": answer["value"] + body["delta"]}
        node.call("seq-kv", write, lambda _: node.reply(message, {"type": "add_ok"}))

    node.call("seq-kv", {"type": "read", "key": "sum"}, add)


node.run(handle)
