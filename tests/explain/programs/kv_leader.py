#!/usr/bin/env -S python3 -S
"""n0 keeps the registers in memory and resigns after 30 requests. The other nodes refuse every request."""

import json
import sys

registers = {}
for count, line in enumerate(sys.stdin):
    request = json.loads(line)
    body = request["body"]
    reply = {"type": body["type"] + "_ok", "in_reply_to": body["msg_id"]}
    if body["type"] == "init":
        pass
    elif request["dest"] != "n0" or count > 30:
        reply |= {"type": "error", "code": 11}
    elif body["type"] == "write":
        registers[body["key"]] = body["value"]
    elif body["key"] in registers and body["type"] == "read":
        reply["value"] = registers[body["key"]]
    else:
        reply |= {"type": "error", "code": 20 if body["type"] == "read" else 11}
    print(json.dumps({"src": request["dest"], "dest": request["src"], "body": reply}), flush=True)
