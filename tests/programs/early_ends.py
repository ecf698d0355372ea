#!/usr/bin/env python3
"""A node for unique-ids and kafka. Each argument changes it:

duplicates  nodes generate the same IDs
crashes     n0 crashes at its 100th request
prints      n0 prints a line of text at its 5th request
garbles     each node answers its first operation with a line of text, in any workload
waits       each node polls a lock in lin-kv at its 5th request, which it releases after 0.5 s
forgets     the node never releases that lock
"""

import json
import sys
import time

MODES, me, served, logs, commits = sys.argv[1:], "", 0, {}, {}


def send(dest, **body):
    print(json.dumps({"src": me, "dest": dest, "body": body}), flush=True)


def call(**body):
    send("lin-kv", key="lock", msg_id=1, **body)
    return next(it for it in map(json.loads, sys.stdin) if it["src"] == "lin-kv")["body"]


def wait_for_lock():
    call(type="write", value="held")
    began = time.monotonic()
    while call(type="read")["value"] == "held":
        if "forgets" not in MODES and time.monotonic() > began + 0.5:
            call(type="write", value="free")


def execute(request):
    kind = request["type"]
    if kind == "generate":
        return {"id": served if "duplicates" in MODES else f"{me}-{served}"}
    if kind == "send":
        log = logs.setdefault(request["key"], [])
        log.append([len(log), request["msg"]])
        return {"offset": len(log) - 1}
    if kind == "poll":
        return {"msgs": {key: logs.get(key, [])[offset:] for key, offset in request["offsets"].items()}}
    if kind == "list_committed_offsets":
        return {"offsets": {key: commits[key] for key in request["keys"] if key in commits}}
    commits.update(request.get("offsets", {}))
    return {}


for message in map(json.loads, sys.stdin):
    body, me, served = message["body"], message["dest"], served + 1
    assert not ("crashes" in MODES and (me, served) == ("n0", 100))
    if "prints" in MODES and (me, served) == ("n0", 5):
        print("hello", flush=True)
    if "garbles" in MODES and body["type"] not in ("init", "topology"):
        print("hello", flush=True)
        continue
    if "waits" in MODES and served == 5:
        wait_for_lock()
    send(message["src"], type=body["type"] + "_ok", in_reply_to=body["msg_id"], **execute(body))
