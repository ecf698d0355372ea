#!/usr/bin/env python3
"""A lin-kv node. n0 has the registers, and the other nodes pass their requests on to it.

With the argument `careless`, a read that has waited for a while takes the answer to any earlier read.
"""

import json
import sys
import time

PATIENCE = 0.3
CLIENT_TIMEOUT = 0.9
registers, waiting, executed = {}, {}, set()


def send(src, dest, **body):
    print(json.dumps({"src": src, "dest": dest, "body": body}), flush=True)


def reply(request, result):
    send(request["dest"], request["src"], in_reply_to=request["body"]["msg_id"], **result)


def execute(body):
    key = body["key"]
    if body["type"] == "write":
        registers[key] = body["value"]
        return {"type": "write_ok"}
    if key not in registers:
        return {"type": "error", "code": 20}
    if body["type"] == "read":
        return {"type": "read_ok", "value": registers[key]}
    if registers[key] != body["from"]:
        return {"type": "error", "code": 22}
    registers[key] = body["to"]
    return {"type": "cas_ok"}


def on_answer(answer):
    for call, (request, since) in list(waiting.items()):
        waited = time.monotonic() - since
        fits = request["body"]["type"] == "read" and answer["result"]["type"] == "read_ok"
        if waited > CLIENT_TIMEOUT:
            del waiting[call]
        elif call == answer["call"] or ("careless" in sys.argv and fits and waited > PATIENCE):
            del waiting[call]
            reply(request, answer["result"])


for call, line in enumerate(sys.stdin):
    message = json.loads(line)
    me, src, body = message["dest"], message["src"], message["body"]
    if body["type"] == "init":
        reply(message, {"type": "init_ok"})
    elif body["type"] == "answer":
        on_answer(body)
    elif body["type"] == "question":
        if (src, body["call"]) not in executed:
            executed.add((src, body["call"]))
            send(me, src, type="answer", call=body["call"], result=execute(body["request"]))
    elif me == "n0":
        reply(message, execute(body))
    else:
        waiting[call] = (message, time.monotonic())
        send(me, "n0", type="question", call=call, request=body)
