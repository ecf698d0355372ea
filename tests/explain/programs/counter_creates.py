#!/usr/bin/env -S python3 -S
"""A counter in seq-kv that creates its key with a cas from 0 to 0, and trusts its reads."""

from node import Node

node = Node()
CREATE = {"type": "cas", "key": "sum", "from": 0, "to": 0, "create_if_not_exists": True}


def handle(message: dict, body: dict) -> None:
    def on_read(answer: dict) -> None:
        if body["type"] == "read":
            node.reply(message, {"type": "read_ok", "value": answer["value"]})
        else:
            write = {"type": "write", "key": "sum", "value": answer["value"] + body["delta"]}
            node.call("seq-kv", write, lambda _: node.reply(message, {"type": "add_ok"}))

    node.call("seq-kv", {"type": "read", "key": "sum"}, on_read)


node.run(handle, lambda: node.call("seq-kv", CREATE, lambda _: None))
