#!/usr/bin/env python3
"""A lin-kv and g-counter node whose bug a report can easily blame on the wrong message. Its argument names the bug:

forgets  stores only the first two keys
proxy    n1 passes its requests to n0 with the client as their sender, and logs an exception; n0 ignores a second write
resigns  refuses everything after its 20th request
drops    n1 sends its adds to n0 without a retry, and n0 adds them to lin-kv one at a time
doubles  reads twice the sum of its adds
"""

import json
import sys
import traceback

BUG, me, data, requests, adds = sys.argv[1], "", {}, 0, []


def send(src, dest, **body):
    print(json.dumps({"src": src, "dest": dest, "body": body}), flush=True)


def register(body):
    key = body["key"]
    if body["type"] == "write":
        if not (BUG == "forgets" and key >= 2 or BUG == "proxy" and key in data):
            data[key] = body["value"]
        return {}
    if key not in data:
        return {"type": "error", "code": 20}
    if body["type"] == "read":
        return {"value": data[key]}
    if data[key] != body["from"]:
        return {"type": "error", "code": 22}
    data[key] = body["to"]
    return {}


def add(delta):
    cas = {"from": sum(adds), "to": sum(adds) + delta, "create_if_not_exists": True}
    adds.append(delta)
    send(me, "lin-kv", type="cas", key="total", msg_id=len(adds), **cas)


for message in map(json.loads, sys.stdin):
    src, body, reply = message["src"], message["body"], {}
    requests += 1
    if body["type"] == "init":
        me = body["node_id"]
    elif "in_reply_to" in body or body["type"] == "goodbye":
        continue
    elif BUG == "proxy" and me == "n1":
        try:
            raise ValueError("harmless")
        except ValueError:
            traceback.print_exc()
        send(src, "n0", **body)
        continue
    elif BUG == "resigns" and (me == "n1" or requests > 20):
        if me == "n0" and requests == 21:
            send(me, "n1", type="goodbye")
        reply = {"type": "error", "code": 11}
    elif body["type"] == "add" and me == "n1":
        send(me, "n0", type="add", delta=body["delta"], msg_id=requests)
    elif body["type"] == "add":
        add(body["delta"])
    elif BUG == "doubles":
        reply = {"value": 2 * sum(adds)}
    else:
        reply = {"value": sum(adds)} if BUG == "drops" else register(body)
    send(me, src, **{"type": body["type"] + "_ok", "in_reply_to": body["msg_id"], **reply})
