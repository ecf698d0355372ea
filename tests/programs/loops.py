#!/usr/bin/env python3
"""A g-set node whose argument selects its traffic. Some traffic is an endless loop, and some only looks like one."""
import json
import select
import sys
import time

MODE = sys.argv[1]
PERIOD = 0.02
values, peers, me = set(), [], None


def send(dest, body):
    sys.stdout.write(json.dumps({"src": me, "dest": dest, "body": body}) + "\n")


def spread(value, hops=0):
    if MODE == "refused":
        send("lin-kv", {"type": "cas", "key": 0, "from": 0, "to": 1, "msg_id": 1})
    elif MODE == "rereads":
        send("lin-kv", {"type": "read", "key": value, "msg_id": value})
    elif MODE in ("ring", "counted-ring"):
        send(peers[0], {"type": "value", "element": value, "hops": hops + (MODE == "counted-ring")})
    elif MODE == "computes":
        sum(range(2_000_000))


def tick():
    if MODE == "polls" and me:
        for key in range(6):
            send("lin-kv", {"type": "read", "key": key, "msg_id": key})
    if MODE == "resends":
        for value in values:
            send(peers[0], {"type": "value", "element": value, "hops": 0})


def handle(message):
    global me, peers
    me, body = message["dest"], message["body"]
    reply = {"type": body["type"] + "_ok", "in_reply_to": body.get("msg_id")}
    if body["type"] == "error":
        return spread(body["in_reply_to"])
    if body["type"] == "token":
        return send(peers[0], body)
    if body["type"] == "init":
        place = body["node_ids"].index(me)
        peers = body["node_ids"][place + 1 :] + body["node_ids"][:place]
    elif body["type"] == "read":
        reply["value"] = sorted(values)
    else:
        if MODE == "token" and not values:
            send(peers[0], {"type": "token"})
        values.add(body["element"])
        if MODE in ("token", "polls") and body["type"] == "add":
            send(peers[0], {"type": "value", "element": body["element"]})
        spread(body["element"], body.get("hops", 0))
    if body["type"] != "value":
        send(message["src"], reply)


unread, due = b"", time.monotonic()
while True:
    if select.select([0], [], [], max(0, due - time.monotonic()) if MODE in ("resends", "polls") else None)[0]:
        *lines, unread = (unread + sys.stdin.buffer.raw.read(1 << 16)).split(b"\n")
        for line in lines:
            handle(json.loads(line))
    if time.monotonic() >= due:
        due += PERIOD
        tick()
    sys.stdout.flush()
