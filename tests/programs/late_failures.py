#!/usr/bin/env python3
"""A node that fails after the history. In lin-kv, n0 sends heartbeats, and the service lin-kv has the data.

stalls   a node refuses requests while a heartbeat is overdue
crashes  the same, and n1 crashes after 5 s without a heartbeat
early    a node crashes at its first write
invents  while a heartbeat is overdue, reads return a value that was never written
renames  while a heartbeat is overdue, the reply to a read has a wrong key
expires  in g-set, a node crashes after 15 s
"""

import json
import os
import select
import sys
import time

MODE, me, unread, clients, elements = sys.argv[1], "", b"", [], []
started = last_beat = time.monotonic()


def send(dest, body):
    print(json.dumps({"src": me, "dest": dest, "body": body}), flush=True)


def reply(request, **body):
    send(request["src"], {**body, "in_reply_to": request["body"]["msg_id"]})


def fail():
    raise KeyError("term")


def serve(request):
    body = request["body"]
    if body["type"] == "add":
        elements.append(body["element"])
        reply(request, type="add_ok")
    elif "key" not in body:
        reply(request, type="read_ok", value=elements)
    elif MODE in ("invents", "renames") and body["type"] == "read" and time.monotonic() > last_beat + 0.1:
        reply(request, type="read_ok", **{"value" if MODE == "invents" else "val": 999})
    elif MODE == "early" and body["type"] == "write":
        fail()
    elif MODE in ("crashes", "stalls") and time.monotonic() > last_beat + 0.1:
        reply(request, type="error", code=11)
    else:
        send("lin-kv", {**body, "msg_id": len(clients)})
        clients.append(request)


peers = []
while True:
    if select.select([0], [], [], 0.04 if me == "n0" else 0.5)[0]:
        chunk = os.read(0, 65536)
        if not chunk:
            break
        *lines, unread = (unread + chunk).split(b"\n")
        for message in map(json.loads, lines):
            if message["body"]["type"] == "init":
                me, peers = message["dest"], message["body"]["node_ids"][1:]
                reply(message, type="init_ok")
            elif message["src"] == "n0":
                last_beat = time.monotonic()
            elif message["src"] == "lin-kv":
                reply(clients[message["body"]["in_reply_to"]], **message["body"])
            else:
                serve(message)
    now = time.monotonic()
    if me == "n0" and now >= last_beat + 0.04:
        last_beat = now
        for peer in peers:
            send(peer, {"type": "heartbeat"})
    if MODE == "crashes" and me == "n1" and now > last_beat + 5:
        fail()
    if MODE == "expires" and now > started + 15:
        fail()
