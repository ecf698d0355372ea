#!/usr/bin/env -S python3 -SB
"""A counter on the tutorial's library. Its `cas` never creates the key, so an add retries forever."""

import importlib
import pathlib
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[3] / "examples/challenges"))
node = importlib.import_module("node").Node()


@node.on("add")
async def add(request, body):
    while True:
        old = (await node.call("seq-kv", {"type": "read", "key": "total"})).get("value", 0)
        answer = await node.call("seq-kv", {"type": "cas", "key": "total", "from": old, "to": old + body["delta"]})
        if answer["type"] == "cas_ok":
            return node.reply(request, {"type": "add_ok"})


@node.on("read")
def read(request, _body):
    node.reply(request, {"type": "read_ok", "value": 0})


node.run()
