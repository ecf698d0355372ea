#!/usr/bin/env python3
"""Nodes that keep sending and get nothing done. The argument names the bug.

gap      lin-kv. After a lost entry, a backup rejects all later ones, and so the primary refuses clients.
halt     The same, but that backup ignores its primary.
retries  broadcast or echo. n0 ignores acknowledgments, and resends ever more values for some seconds.

With the second argument `chatty`, the primary also sends several types of long, frequent and harmless messages.
"""

import json
import os
import select
import sys
import time

BUG = sys.argv[1]
TICK = 0.5
me, peers, values = None, [], []
index, is_healthy, acknowledged = 0, True, {}


def send(dest, **body):
    print(json.dumps({"src": me, "dest": dest, "body": body}))


def serve(body):
    kind = body["type"]
    if kind == "broadcast":
        values.append(body["message"])
    if kind == "echo":
        return {"type": "echo_ok", "echo": body["echo"]}
    if BUG == "retries" and kind == "read":
        return {"type": "read_ok", "messages": values}
    if BUG == "retries" or kind == "init":
        return {"type": kind + "_ok"}
    if me != "n0" or not is_healthy:
        return {"type": "error", "code": 11}
    written = dict(values)
    if kind == "write":
        values.append((body["key"], body["value"]))
        return {"type": "write_ok"}
    if body["key"] not in written:
        return {"type": "error", "code": 20}
    if kind == "read":
        return {"type": "read_ok", "value": written[body["key"]]}
    if written[body["key"]] != body["from"]:
        return {"type": "error", "code": 22}
    values.append((body["key"], body["to"]))
    return {"type": "cas_ok"}


def handle(src, body):
    global me, peers, index
    if body["type"] == "init":
        me = body["node_id"]
        peers = [node for node in body["node_ids"] if node != me]
    if src.startswith("c"):
        send(src, in_reply_to=body["msg_id"], **serve(body))
    elif body["type"] == "news":
        send(src, type="news_ok", in_reply_to=body["msg_id"])
    elif body["type"] == "entry":
        fits = body["index"] == index + 1
        index += fits
        if fits or BUG == "gap":
            send(src, type="entry_reply", accepted=fits, have=index)
    elif body["type"] == "entry_reply":
        acknowledged[src] = body["have"]


def tick():
    global index, is_healthy
    is_healthy = all(acknowledged.get(peer, 0) == index for peer in peers)
    index += 1
    for peer in peers:
        if BUG == "retries":
            for number in range(200 * index if index < 8 else 0):
                send(peer, type="news", value=number, msg_id=index)
        else:
            send(peer, type="entry", index=index)
        if "chatty" in sys.argv:
            for kind in ["heartbeat", "lease", "members", "statistics"] * 2:
                send(peer, type=kind, **{f"a_long_field_{number}": index for number in range(8)})


unread, due = b"", time.monotonic() + TICK
while True:
    sys.stdout.flush()
    if select.select([0], [], [], max(0, due - time.monotonic()))[0]:
        chunk = os.read(0, 65536)
        if not chunk:
            break
        *lines, unread = (unread + chunk).split(b"\n")
        for message in map(json.loads, lines):
            handle(message["src"], message["body"])
    if time.monotonic() >= due:
        due += TICK
        if me == "n0":
            tick()
