#!/usr/bin/env -S python3 -S
"""A poll of a log that nobody has written to ends in a KeyError, which is logged, and the poll has no answer."""

import traceback

from node import Node

node = Node()
logs = {}
commits = {}


def answer(body):
    kind = body["type"]
    if kind == "send":
        log = logs.setdefault(body["key"], [])
        log.append(body["msg"])
        return {"type": "send_ok", "offset": len(log) - 1}
    if kind == "poll":
        offsets = body["offsets"].items()
        return {"type": "poll_ok", "msgs": {key: list(enumerate(logs[key]))[offset:] for key, offset in offsets}}
    if kind == "commit_offsets":
        commits.update(body["offsets"])
        return {"type": "commit_offsets_ok"}
    return {"type": "list_committed_offsets_ok", "offsets": commits}


def handle(message, body):
    try:
        node.reply(message, answer(body))
    except KeyError:
        traceback.print_exc()


node.run(handle)
