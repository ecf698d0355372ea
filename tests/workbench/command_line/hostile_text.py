#!/usr/bin/env -S python3 -S
"""A node that puts the text in $HOSTILE wherever its first argument says."""

import json
import os
import sys

TEXT = os.environ["HOSTILE"]
PLACE = sys.argv[1]


def send(src, dest, body):
    print(json.dumps({"src": src, "dest": dest, "body": body}), flush=True)


def wrong_values(request, count):
    """A well-formed reply of any workload, with the text as its keys and values."""
    kind = request["type"]
    if kind == "read":
        return {"value": TEXT} if "key" in request else {"messages": [TEXT]}
    if kind == "txn":
        return {"txn": [[f, k, [TEXT] if f == "r" else v] for f, k, v in request["txn"]]}
    return {
        "echo": {"echo": {TEXT: TEXT}},
        "generate": {"id": TEXT},
        "send": {"offset": count % 2},
        "poll": {"msgs": {key: [[0, TEXT], [2, TEXT]] for key in [TEXT, *request.get("offsets", {})]}},
        "list_committed_offsets": {"offsets": {TEXT: 1}},
    }.get(kind, {})


for count, line in enumerate(sys.stdin):
    message = json.loads(line)
    me, client, request = message["dest"], message["src"], message["body"]
    if "msg_id" not in request:
        continue
    reply = {"type": request["type"] + "_ok", "in_reply_to": request["msg_id"]}
    if request["type"] == "init":
        peer = request["node_ids"][-1]
        print(TEXT, file=sys.stderr, flush=True)
        if PLACE == "init":
            reply = {**reply, "type": "error", "code": 13, "text": TEXT}
    elif request["type"] == "topology":
        pass
    elif PLACE == "values":
        send(me, peer, {"type": TEXT, TEXT: TEXT, "message": request.get("message")})
        send(me, "lin-kv", {"type": "write", "key": TEXT, "value": TEXT})
        reply.update(wrong_values(request, count))
    elif PLACE == "replies":
        reply = [
            {**reply, "type": TEXT},
            {**reply, "type": "error", "code": 13, "text": TEXT},
            {**reply, TEXT: TEXT},
            {**reply, "type": "error", "code": TEXT},
            {"type": TEXT, "in_reply_to": TEXT},
        ][(count - 1) % 5]
    elif PLACE == "src":
        me, reply = TEXT, {"type": TEXT}
    elif PLACE == "dest":
        client = TEXT
    elif PLACE == "stdout":
        print(TEXT, flush=True)
    elif PLACE == "crash":
        # Reports show the last line of a trace.
        raise RuntimeError(TEXT + "\n::error::" + TEXT.replace("\n", " "))
    send(me, client, reply)
