#!/usr/bin/env -S python3 -S
"""Drops what comes while it waits for a peer to acknowledge a value: two that ask each other wait for ever."""

import json
import sys

from node import Node

node = Node()
values = []


def handle(message, body):
    kind = body["type"]
    if kind in ("broadcast", "news"):
        if body["message"] not in values:
            values.append(body["message"])
            for peer in node.peers if kind == "broadcast" else []:
                node.calls += 1
                node.send(peer, {"type": "news", "message": body["message"], "msg_id": node.calls})
                # Whatever else comes is lost.
                while json.loads(sys.stdin.readline())["body"].get("in_reply_to") != node.calls:
                    pass
        node.reply(message, {"type": kind + "_ok"})
    elif kind == "read":
        node.reply(message, {"type": "read_ok", "messages": values})
    elif kind == "topology":
        node.reply(message, {"type": "topology_ok"})


node.run(handle)
