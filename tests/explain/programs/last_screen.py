#!/usr/bin/env -S python3 -S
"""A counter in lin-kv. The argument names what it does wrong after a refused cas."""

import sys
import threading
import traceback

from node import Node

node = Node()
bug = sys.argv[1]
lock = threading.Lock()


def add_later():
    lock.acquire()  # waits


def mishandle_refusal():
    if bug == "locks":
        lock.acquire()
    elif bug == "warns":
        error = "a call timed out or failed"
        print("warning: the task that was spawned at a.rs:1 ended with the error", error, file=sys.stderr)
    elif bug == "chatters":
        for word in ["one ", "two ", "three ", "four "]:
            print("warning: has not replied in time", word * 50, file=sys.stderr)
    elif bug == "raises":
        try:
            int("ten")  # raises
        except ValueError:
            traceback.print_exc()


def answer(body, ok):
    def swapped(reply):
        if reply["type"] == "error":
            mishandle_refusal()
        ok()

    def was_read(reply):
        old = reply.get("value", 0)
        if body["type"] == "read":
            ok(value=old)  # innocent
        else:
            cas = {"type": "cas", "key": "sum", "from": old, "to": old + body["delta"], "create_if_not_exists": True}
            node.call("lin-kv", cas, swapped)  # swaps

    if body["type"] == "add" and lock.locked():
        threading.Thread(target=add_later, daemon=True).start()
    else:
        node.call("lin-kv", {"type": "read", "key": "sum"}, was_read)  # innocent


node.serve(answer)
