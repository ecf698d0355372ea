#!/usr/bin/env python3
"""A lin-kv node. n0 leads, and copies each write to the others without waiting. n1 takes over if n0 is silent.

The first argument is the length of that silence in seconds. With `crashes`, n0 answers no write after its third, and
crashes a little after it has learned of its successor. With `no-roles`, the nodes report no roles.
"""

import json
import os
import select
import sys
import time

TIMEOUT, MODES = float(sys.argv[1]), sys.argv[2:]


class Node:
    def __init__(self):
        self.me, self.peers, self.data, self.due = "", [], {}, float("inf")
        self.leads, self.writes, self.beats = False, 0, 0

    def send(self, dest, **body):
        print(json.dumps({"src": self.me, "dest": dest, "body": body}), flush=True)

    def tell_peers(self, **body):
        for peer in self.peers:
            self.send(peer, **body)

    def set_role(self, leads):
        self.leads = leads
        self.due = time.monotonic() + (0 if leads else TIMEOUT if self.me == "n1" else float("inf"))
        if "no-roles" not in MODES:
            print("@fact role", "leader" if leads else "follower", file=sys.stderr)

    def on_timer(self):
        if not self.leads:
            self.set_role(True)
        self.tell_peers(type="beat")
        self.due = time.monotonic() + min(TIMEOUT / 5, 1)

    def on_peer(self, body):
        if body["type"] == "copy":
            self.data[body["key"]] = body["value"]
        elif self.me == "n0":
            self.set_role(False)
            self.beats += 1
            assert "crashes" not in MODES or self.beats < 5
        elif self.me == "n1" and not self.leads:
            self.due = time.monotonic() + TIMEOUT

    def serve(self, body):
        if body["type"] == "init":
            self.me = body["node_id"]
            self.peers = [node for node in body["node_ids"] if node != self.me]
            self.set_role(self.me == "n0")
            return {"type": "init_ok"}
        value = self.data.get(body["key"])
        if not self.leads or (value is None and body["type"] != "write"):
            return {"type": "error", "code": 20 if self.leads else 11}
        if body["type"] == "read":
            return {"type": "read_ok", "value": value}
        if body.get("from", value) != value:
            return {"type": "error", "code": 22}
        self.writes += 1
        if "crashes" in MODES and self.me == "n0" and self.writes > 3:
            return None
        self.data[body["key"]] = body.get("to", body.get("value"))
        self.tell_peers(type="copy", key=body["key"], value=self.data[body["key"]])
        return {"type": body["type"] + "_ok"}


node, rest = Node(), b""
while True:
    if time.monotonic() >= node.due:
        node.on_timer()
    if select.select([0], [], [], min(60, max(0, node.due - time.monotonic())))[0]:
        *lines, rest = (rest + (os.read(0, 65536) or sys.exit())).split(b"\n")
        for message in map(json.loads, lines):
            if "msg_id" not in message["body"]:
                node.on_peer(message["body"])
            elif reply := node.serve(message["body"]):
                node.send(message["src"], in_reply_to=message["body"]["msg_id"], **reply)
