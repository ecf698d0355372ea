#!/usr/bin/env python3
"""A node that forwards repeated messages at once. The first argument is the reason, and the second is its limit.

rumor     each node forwards a broadcast value this many times
relay     a timer resends the latest values at this interval, along a line of nodes
election  notices of transactions circulate for this many seconds
"""

import collections
import json
import os
import sched
import select
import sys
import time

MODE, LIMIT = sys.argv[1], float(sys.argv[2])
started = time.monotonic()
timers = sched.scheduler()
values, own, forwards = set(), [], collections.Counter()


def send(dest, **body):
    os.write(1, (json.dumps({"src": nodes[place], "dest": dest, "body": body}) + "\n").encode())


def relay(value, sender=None):
    for neighbor in nodes[max(place - 1, 0) : place] + nodes[place + 1 : place + 2]:
        if neighbor != sender:
            send(neighbor, type="relay", value=value)


def resend():
    timers.enter(LIMIT, 0, resend)
    for value in own[-3:]:
        relay(value)


def circulate(value):
    forwards[value] += 1
    age = forwards[value] if MODE == "rumor" else time.monotonic() - started
    if age <= LIMIT:
        send(nodes[place - 1], type="circulate", value=value)


def handle(message):
    global nodes, place
    body, fields = message["body"], {}
    if body["type"] == "init":
        nodes = body["node_ids"]
        place = nodes.index(body["node_id"])
        if MODE == "relay":
            resend()
    elif body["type"] == "read":
        fields["messages"] = sorted(values)
    elif body["type"] == "txn":
        circulate(body["msg_id"])
        fields.update(type="error", code=11)
    elif body["type"] != "topology":
        value = body.get("value", body.get("message"))
        values.add(value)
        if body["type"] == "broadcast":
            own.append(value)
        if MODE == "relay":
            relay(value, message["src"])
        else:
            circulate(value)
    if "msg_id" in body:
        send(message["src"], **{"type": body["type"] + "_ok", "in_reply_to": body["msg_id"], **fields})


unread = b""
while True:
    if select.select([0], [], [], timers.run(blocking=False))[0]:
        *lines, unread = (unread + os.read(0, 1 << 16)).split(b"\n")
        for line in lines:
            handle(json.loads(line))
