#!/usr/bin/env python3
"""A node for echo, g-set and lin-kv, which keeps its registers in the service lin-kv. Its argument changes it:

slow       refuses all requests for the first 5 s, except that it serves the reads of a g-set
unanimous  asks every peer for permission before each operation
read       does so only before a read
numbers    sends numbered messages to its peers, and reports the numbers that it receives as a fact
argues     greets its peers, and answers every reply of theirs with an error
thanks     does so with an acknowledgment
polite     greets its peers, and ignores their replies

With the second argument `no-ids`, no message has a `msg_id`.
"""

import itertools
import json
import sys
import time

MODE, started, ids = sys.argv[1], time.monotonic(), itertools.count(1)
me, peers, waiting, elements = "", [], {}, []


def send(dest, body, then=None):
    number = next(ids)
    waiting[number] = then
    body = body if "no-ids" in sys.argv else {**body, "msg_id": number}
    print(json.dumps({"src": me, "dest": dest, "body": body}), flush=True)


def reply(message, body):
    send(message["src"], {**body, "in_reply_to": message["body"].get("msg_id", 0)})


def execute(message, unasked):
    if unasked:
        send(unasked[0], {"type": "ask"}, lambda _: execute(message, unasked[1:]))
    else:
        send("lin-kv", message["body"], lambda body: reply(message, body))


for message in map(json.loads, sys.stdin):
    body = message["body"]
    if body["type"] == "init":
        me, peers = body["node_id"], [node for node in body["node_ids"] if node != body["node_id"]]
        reply(message, {"type": "init_ok"})
    elif "in_reply_to" in body and MODE == "argues":
        reply(message, {"type": "error", "code": 10})
    elif "in_reply_to" in body and MODE == "thanks":
        reply(message, {"type": "ask_ok"})
    elif "in_reply_to" in body:
        if then := waiting.pop(body["in_reply_to"], None):
            then(body)
    elif body["type"] == "ask":
        reply(message, {"type": "ask_ok"})
    elif body["type"] == "number":
        print(f"@fact monotonic received = {body['msg_id']}", file=sys.stderr, flush=True)
    elif body["type"] == "echo":
        for peer in peers:
            send(peer, {"type": "number" if MODE == "numbers" else "ask"})
        reply(message, {"type": "echo_ok", "echo": body["echo"]})
    elif body["type"] == "read" and "key" not in body:
        reply(message, {"type": "read_ok", "value": elements})
    elif MODE == "slow" and time.monotonic() < started + 5:
        reply(message, {"type": "error", "code": 11})
    elif body["type"] == "add":
        elements.append(body["element"])
        reply(message, {"type": "add_ok"})
    else:
        execute(message, peers if MODE in ("unanimous", body["type"]) else [])
