#!/usr/bin/env -S python3 -S
"""A node for one-node tests of broadcast, g-counter and lin-kv that works at first, and then breaks down.

The argument says how: `hangs`, `errors`, `floods`, `drops-final-read`, or `never`.
"""

import json
import sys
import time

GOOD_REQUESTS = 40

how = sys.argv[1]
values, registers, total = [], {}, 0
last_request, has_dropped = time.monotonic(), False


def answer(body):
    global total
    kind, key = body["type"], body.get("key")
    if kind == "broadcast":
        values.append(body["message"])
    elif kind == "add":
        total += body["delta"]
    elif kind == "write":
        registers[key] = body["value"]
    elif key is not None and key not in registers:
        return {"type": "error", "code": 20}
    elif kind == "cas":
        if registers[key] != body["from"]:
            return {"type": "error", "code": 22}
        registers[key] = body["to"]
    elif kind == "read" and key is not None:
        return {"value": registers[key]}
    elif kind == "read":
        return {"value": total} if "counter" in sys.argv else {"messages": values}
    return {}


def send(request, dest, body):
    print(json.dumps({"src": request["dest"], "dest": dest, "body": body}), flush=True)


for count, line in enumerate(sys.stdin):
    request = json.loads(line)
    body = request["body"]
    idle, last_request = time.monotonic() - last_request, time.monotonic()
    is_broken = count > GOOD_REQUESTS
    if how == "hangs" and is_broken:
        continue
    if how == "floods" and is_broken:
        sys.stdout.write((json.dumps({"src": "n0", "dest": "n0", "body": {}}) + "\n") * 101_000)
    if how == "drops-final-read" and idle > 9 and not has_dropped:
        has_dropped = True
        continue
    reply = {"type": "error", "code": 13} if how == "errors" and is_broken else answer(body)
    send(request, request["src"], {"type": body["type"] + "_ok", "in_reply_to": body["msg_id"], **reply})
