#!/usr/bin/env -S python3 -S
"""A counter in lin-kv, with callbacks. An add writes the sum back; the fixed version uses compare-and-set."""

import json
import sys


class Counter:
    def __init__(self):
        self.name, self.last_id, self.callbacks = None, 0, {}

    def send(self, dest, **body):
        sys.stdout.write(json.dumps({"src": self.name, "dest": dest, "body": body}) + "\n")
        sys.stdout.flush()

    def kv(self, callback, **body):
        self.last_id += 1
        self.callbacks[self.last_id] = callback
        self.send("lin-kv", key="counter", msg_id=self.last_id, **body)

    def add(self, delta, done):
        def on_stored(reply):
            if reply["type"] == "error":
                self.add(delta, done)
            else:
                done()

        def on_read(reply):
            old = reply.get("value", 0)
            if "fixed" in sys.argv:
                self.kv(on_stored, type="cas", to=old + delta, create_if_not_exists=True, **{"from": old})
            else:
                self.kv(on_stored, type="write", value=old + delta)

        self.kv(on_read, type="read")

    def receive(self, src, dest, body):
        def done(**fields):
            self.send(src, type=body["type"] + "_ok", in_reply_to=body["msg_id"], **fields)

        self.name = dest
        if src == "lin-kv":
            self.callbacks.pop(body["in_reply_to"])(body)
        elif body["type"] == "add":
            self.add(body["delta"], done)
        elif body["type"] == "read":
            self.kv(lambda reply: done(value=reply.get("value", 0)), type="read")
        else:
            done()


counter = Counter()
for message in map(json.loads, sys.stdin):
    counter.receive(message["src"], message["dest"], message["body"])
