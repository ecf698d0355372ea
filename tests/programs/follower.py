#!/usr/bin/env python3
"""Counts the echo requests of n0 on every node. With the argument `stuck`, a follower never gets past a gap."""

import json
import sys


def send(dest, **body):
    print(json.dumps({"src": me, "dest": dest, "body": body}), flush=True)


applied = 0
for message in map(json.loads, sys.stdin):
    me, body = message["dest"], message["body"]
    if body["type"] != "append":
        echo = {"echo": body["echo"]} if "echo" in body else {}
        send(message["src"], type=body["type"] + "_ok", in_reply_to=body["msg_id"], **echo)
        if echo and me == "n0":
            applied += 1
            send("n1", type="append", index=applied)
    elif body["index"] == applied + 1 or "stuck" not in sys.argv:
        applied = body["index"]
    print(f"@fact converge applied = {applied}", file=sys.stderr)
