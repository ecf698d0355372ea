#!/usr/bin/env -S python3 -S
"""Echoes the wrong text, and prints every type of reply in one line."""

import json
import sys

for line in sys.stdin:
    request = json.loads(line)
    reply = {"type": request["body"]["type"] + "_ok", "in_reply_to": request["body"]["msg_id"]}
    if reply["type"] == "echo_ok":
        reply["echo"] = "wrong"
    print(json.dumps({"src": request["dest"], "dest": request["src"], "body": reply}), flush=True)
