#!/usr/bin/env -S python3 -S
"""Declines every add, and sets its next ID back after a call. With the argument `tires`, gets its 20th echo wrong."""

import sys
from typing import Any

from node import Node

Json = dict[str, Any]
node = Node()
count = 0


def handle(message: Json, body: Json) -> None:
    global count
    if body["type"] == "add":
        node.reply(message, {"type": "error", "code": 20})
    elif body["type"] == "read":
        node.reply(message, {"type": "read_ok", "value": 0})
    elif body["type"] == "generate":
        own = count = count + 1

        def finish(_: Json) -> None:
            global count
            count = own
            node.reply(message, {"type": "generate_ok", "id": own})

        node.call("lin-kv", {"type": "write", "key": own, "value": True}, finish)
    else:
        count += 1
        node.reply(message, {"type": "echo_ok", "echo": "" if "tires" in sys.argv and count == 20 else body["echo"]})


node.run(handle)
