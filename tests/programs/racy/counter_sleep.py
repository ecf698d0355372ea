#!/usr/bin/env -S python3 -SB
"""A counter in memory whose adds sleep for 10 ms between reading and writing; the fixed version holds a lock."""

import time

from threaded import guard, serve

total = 0


def add(body):
    global total
    with guard:
        old = total
        time.sleep(0.01)
        total = old + body["delta"]


serve(add=add, read=lambda _: {"value": total})
