#!/usr/bin/env python3
"""A txn-rw-register node that replicates by sending `txn` requests to its peers, and replies to them in runs.

The first argument is its design, and the second is the length of a run.

echoes   The bug: a peer's request is replicated like a client's, so each transaction travels back and forth forever.
once     Only a client's request is replicated.
resends  The same, and a timer sends all shards again. Each reply starts the next call, so a dozen are in flight.
"""

import json
import os
import select
import sys
import time

DESIGN, RUN = sys.argv[1], int(sys.argv[2])
TICK = 0.2
SHARDS, WINDOW = 60, 12
me, peers, store, last_id = None, [], {}, 0
unsent, due_shards = [], []


def send(dest, body):
    global last_id
    last_id += 1
    print(json.dumps({"src": me, "dest": dest, "body": {**body, "msg_id": last_id}}), flush=True)


def flush_replies():
    for dest, reply in unsent:
        send(dest, reply)
    unsent.clear()


def send_shard():
    if due_shards:
        send(peers[0], {"type": "txn", "txn": [], "shard": due_shards.pop()})


def execute(src, body):
    for step in body["txn"]:
        if step[0] == "w":
            store[step[1]] = step[2]
        else:
            step[2] = store.get(step[1])

    if DESIGN == "echoes" or src not in peers:
        for peer in peers:
            send(peer, {"type": "txn", "txn": [step for step in body["txn"] if step[0] == "w"]})

    reply = {"type": "txn_ok", "txn": body["txn"], "in_reply_to": body["msg_id"]}
    if src not in peers:
        send(src, reply)
        return
    unsent.append((src, reply))
    if len(unsent) == RUN:
        flush_replies()


def handle(src, body):
    global me, peers
    if body["type"] == "init":
        me = body["node_id"]
        peers = [node for node in body["node_ids"] if node != me]
        send(src, {"type": "init_ok", "in_reply_to": body["msg_id"]})
    elif body["type"] == "txn":
        execute(src, body)
    else:
        send_shard()


def tick():
    flush_replies()
    due_shards[:] = range(SHARDS)
    for _ in range(WINDOW):
        send_shard()


unread, due = b"", time.monotonic() + TICK
while True:
    has_timer = DESIGN == "resends" and peers
    if select.select([0], [], [], max(0, due - time.monotonic()) if has_timer else None)[0]:
        chunk = os.read(0, 65536)
        if not chunk:
            break
        *lines, unread = (unread + chunk).split(b"\n")
        for line in lines:
            print("received", line, file=sys.stderr, flush=True)
            message = json.loads(line)
            handle(message["src"], message["body"])
    if has_timer and time.monotonic() >= due:
        due = time.monotonic() + TICK
        tick()
