#!/usr/bin/env -S python3 -SB
"""A node for echo, a single broadcast node, or a lin-kv primary. Each of its arguments selects a flaw."""

import json
import os
import sys
import threading
import time

FLAWS = sys.argv[1:]
UNAVAILABLE = {"type": "error", "code": 11}
RACE = """==================
WARNING: DATA RACE
Read at 0x00c00007c180 by goroutine 10:
  main.read()
      /home/me/main.go:34 +0xcb

Previous write at 0x00c00007c180 by main goroutine:
  main.write()
      /home/me/main.go:12 +0xcb
=================="""

values, registers = [], {}


def serve(body):
    match body:
        case {"type": "echo", "echo": echo}:
            return {"echo": echo}
        case {"type": "broadcast", "message": value}:
            values.append(value)
        case {"type": "write", "key": key, "value": value}:
            registers[key] = value
        case {"key": key} if key not in registers:
            return {"type": "error", "code": 20}
        case {"type": "cas", "key": key, "from": old, "to": new}:
            if registers[key] != old:
                return {"type": "error", "code": 22}
            registers[key] = new
        case {"type": "read", "key": key}:
            return {"value": registers[key]}
        case {"type": "read"}:
            return {"messages": values}
    return {}


def report_flaws(number):
    if "contradicts" in FLAWS:
        print(f"@fact agree leader = {number}", file=sys.stderr, flush=True)
    if "garbles-a-fact" in FLAWS:
        print("@fact agree leader", file=sys.stderr, flush=True)
    if "races" in FLAWS:
        print(RACE, file=sys.stderr, flush=True)
    if "logs-to-stdout" in FLAWS and number == 5:
        print("still here", flush=True)
    if "asserts" in FLAWS:
        claim = {"hit": True, "must_hit": True, "assert_type": "always", "display_type": "Always"}
        claim |= {"message": "it holds", "id": "it holds", "condition": False}
        with open(os.environ["ANTITHESIS_SDK_LOCAL_OUTPUT"], "a") as output:
            print(json.dumps({"antithesis_assert": claim}), file=output)


if "has-thread" in FLAWS:
    threading.Thread(target=time.sleep, args=[999], daemon=True).start()

last_request_at, has_refused_final_read = time.monotonic(), False
for number, line in enumerate(sys.stdin):
    message = json.loads(line)
    me, body = message["dest"], message["body"]
    follows_recovery = time.monotonic() - last_request_at > 5
    last_request_at = time.monotonic()

    if body["type"] in ("init", "topology"):
        reply = {}
    elif "refuses" in FLAWS or ("refuses-once" in FLAWS and number == 5) or ("serves-on-n0" in FLAWS and me != "n0"):
        reply = UNAVAILABLE
    elif "refuses-a-final-read" in FLAWS and follows_recovery and not has_refused_final_read:
        reply, has_refused_final_read = UNAVAILABLE, True
    else:
        report_flaws(number)
        reply = serve(body)

    reply = {"type": body["type"] + "_ok", "in_reply_to": body["msg_id"], **reply}
    text = json.dumps({"src": me, "dest": message["src"], "body": reply})
    print(text * 2 if "joins" in FLAWS and number == 5 else text, flush=True)
