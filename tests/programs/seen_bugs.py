#!/usr/bin/env -S python3 -SB
"""A node for several workloads. Its arguments select mistakes that Maelstrom misses, or habits that only look wrong."""

import json
import os
import sys
import threading
import time

MODES = sys.argv[1:]
values, logs, registers, peers = set(), {}, {}, []
total = 0


def send(dest, body):
    os.write(1, json.dumps({"src": me, "dest": dest, "body": body}).encode() + b"\n")


def send_heartbeats():
    while True:
        time.sleep(0.09)
        send(peers[0], {"type": "heartbeat"})


def read():
    if "counts" in MODES:
        return {"value": -7 if 0 < total < 10 else total}
    field = "values" if "misspells" in MODES and len(values) % 4 == 3 else "messages"
    return {field: sorted(values) + ([999999] if "invents" in MODES else [])}


def generate(number):
    if "objects" in MODES:
        return {"id": {"node": me, "number": number}}
    return {"id": number if "repeats" in MODES else f"{me}-{number}"}


def run_transaction(steps):
    for step in steps:
        if step[0] == "r":
            step[2] = registers.get(step[1])
        else:
            registers[step[1]] = step[2]
    return {"txn": steps}


if "leaves-a-file" in MODES:
    os.close(os.open("started", os.O_CREAT | os.O_EXCL))

for number, line in enumerate(sys.stdin):
    message = json.loads(line)
    me, body, reply = message["dest"], message["body"], {}
    kind = body["type"]
    if "stalls" in MODES and len(values) > 6:
        continue
    if number == 8 and "exits" in MODES:
        sys.exit(1)
    if number == 8 and "hesitates" in MODES and me == "n0":
        time.sleep(8)

    if kind == "init":
        peers = [node for node in body["node_ids"] if node != me]
        if "chatters" in MODES:
            threading.Thread(target=send_heartbeats, daemon=True).start()
    elif kind == "heartbeat":
        continue
    elif kind == "news":
        if not ("loses" in MODES and me == "n0" and body["value"] % 5 == 4):
            values.add(body["value"])
        if "floods" in MODES:
            send(message["src"], body)
        if "relays" in MODES and me == "n2" and message["src"] == "n1":
            send("n0", body)
        continue
    elif kind == "broadcast":
        values.add(body["message"])
        for peer in ["n2"] if "relays" in MODES and me == "n1" else peers:
            send(peer, {"type": "news", "value": body["message"]})
    elif kind == "read":
        reply = read()
    elif kind == "add":
        total += body["delta"]
    elif kind == "echo":
        reply = {"echo": body["echo"]}
    elif kind == "generate":
        reply = generate(number)
    elif kind == "txn":
        reply = run_transaction(body["txn"])
    elif kind == "send":
        log = logs.setdefault(body["key"], [])
        log.append([len(log), body["msg"]])
        reply = {"offset": len(log) - 1}
    elif kind == "poll":
        reply = {"msgs": {key: logs.get(key, [])[offset:] for key, offset in body["offsets"].items()}}
    elif kind == "list_committed_offsets":
        # Every commit was acknowledged and thrown away.
        reply = {"offsets": {}}
    send(message["src"], {**reply, "type": kind + "_ok", "in_reply_to": body["msg_id"]})
