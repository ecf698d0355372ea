#!/usr/bin/env -S python3 -S
"""Generates IDs from the node's name, the wall clock and a count within the millisecond."""
import json
import sys
import time

last = count = 0
for line in sys.stdin:
    message = json.loads(line)
    request = message["body"]
    reply = {"type": request["type"] + "_ok", "in_reply_to": request["msg_id"]}
    now = time.time_ns() // 10**6
    count, last = count + 1 if now == last else 0, now
    if request["type"] == "generate":
        reply["id"] = f"{message['dest']}-{now}-{count}"
    print(json.dumps({"src": message["dest"], "dest": message["src"], "body": reply}), flush=True)
