#!/usr/bin/env python3
"""A node for echo, kafka and txn-rw-register. Its argument changes it:

forgets     lists no committed offset
buffers     reads do not see the earlier writes of their transaction
twice       answers init twice
calls       calls a service before it answers init
two-cpus    answers init only if it sees two CPUs
waits       asks a peer before each echo, without a timeout
no-reply-id does so too, and answers its peers without in_reply_to
"""

import itertools
import json
import os
import sys

MODE, ids = sys.argv[1], itertools.count(1)
me, peers, waiting, logs, commits, registers = "", [], {}, {}, {}, {}


def send(dest, **body):
    print(json.dumps({"src": me, "dest": dest, "body": body}), flush=True)


def reply(message, **fields):
    send(message["src"], type=message["body"]["type"] + "_ok", in_reply_to=message["body"]["msg_id"], **fields)


def reply_after_call(dest, kind, message, **fields):
    number = next(ids)
    waiting[number] = (message, fields)
    send(dest, type=kind, msg_id=number)


def on_init(message):
    if MODE == "calls":
        reply_after_call("lin-tso", "ts", message)
    elif MODE != "two-cpus" or len(os.sched_getaffinity(0)) > 1:
        reply(message)
    if MODE == "twice":
        reply(message)


def execute(txn):
    visible = dict(registers) if MODE == "buffers" else registers
    for step in txn:
        if step[0] == "w":
            registers[step[1]] = step[2]
        else:
            step[2] = visible.get(step[1])
    return txn


for message in map(json.loads, sys.stdin):
    body = message["body"]
    kind = body["type"]
    if kind == "init":
        me, peers = body["node_id"], [node for node in body["node_ids"] if node != body["node_id"]]
        on_init(message)
    elif body.get("in_reply_to") in waiting:
        request, fields = waiting.pop(body["in_reply_to"])
        reply(request, **fields)
    elif kind == "ask" and MODE == "no-reply-id":
        send(message["src"], type="ask_ok")
    elif kind == "ask":
        reply(message)
    elif kind == "echo" and MODE in ("waits", "no-reply-id"):
        reply_after_call(peers[0], "ask", message, echo=body["echo"])
    elif kind == "echo":
        reply(message, echo=body["echo"])
    elif kind == "txn":
        reply(message, txn=execute(body["txn"]))
    elif kind == "send":
        log = logs.setdefault(body["key"], [])
        log.append([len(log), body["msg"]])
        reply(message, offset=len(log) - 1)
    elif kind == "poll":
        reply(message, msgs={key: logs[key][start:] for key, start in body["offsets"].items() if key in logs})
    elif kind == "commit_offsets":
        commits.update({} if MODE == "forgets" else body["offsets"])
        reply(message)
    elif kind == "list_committed_offsets":
        reply(message, offsets={key: commits[key] for key in body["keys"] if key in commits})
