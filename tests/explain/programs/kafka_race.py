#!/usr/bin/env -S python3 -S
"""Takes the next offset from lin-kv by a read and a write: two nodes take the same."""

from node import Node

node = Node()
logs = {}
commits = {}


def handle(message, body):
    kind = body["type"]
    if kind == "send":
        log, counter = body["key"], "next/" + body["key"]

        def taken(answer):
            offset = answer.get("value", 0)

            def written(_):
                logs.setdefault(log, {})[offset] = body["msg"]
                for peer in node.peers:
                    node.send(peer, {"type": "copy", "logs": {log: {str(offset): {"msg": body["msg"]}}}})
                node.reply(message, {"type": "send_ok", "offset": offset})

            node.call("lin-kv", {"type": "write", "key": counter, "value": offset + 1}, written)

        node.call("lin-kv", {"type": "read", "key": counter}, taken)
    elif kind == "copy":
        for log, entries in body["logs"].items():
            logs.setdefault(log, {}).update({int(offset): entry["msg"] for offset, entry in entries.items()})
    elif kind == "poll":
        messages = {
            log: [[at, msg] for at, msg in sorted(logs.get(log, {}).items()) if at >= offset][:10]
            for log, offset in body["offsets"].items()
        }
        node.reply(message, {"type": "poll_ok", "msgs": messages})
    elif kind == "commit_offsets":
        commits.update(body["offsets"])
        node.reply(message, {"type": "commit_offsets_ok"})
    elif kind == "list_committed_offsets":
        node.reply(message, {"type": "list_committed_offsets_ok", "offsets": commits})


node.run(handle)
