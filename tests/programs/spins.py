#!/usr/bin/env python3
"""An echo node that is busy in the way that its argument names. The modes in `ENDLESS` never reply to a request.

The mode `measure` is no node. It prints the number of bursts that take one second of CPU time, which a program in
virtual time cannot find out. The modes `starts_slowly`, `reaps_child` and `computes_long` take that number as their
second argument. With the argument `ticks`, the node also has a timer thread.
"""

import itertools
import json
import logging
import os
import queue
import select
import sys
import threading
import time
import timeit


def logs_long_lines():
    """Makes enough system calls to count as busy long before it has logged too much."""
    os.write(2, b"retrying after: refused")
    os.write(2, b" " * 4_000 + b"\n")


def logs():
    print("retrying after: refused", file=sys.stderr)


def logs_with_time():
    LOG.error("retrying after: refused")


def computes_between_calls():
    burst()
    os.getpid()


def computes():
    pass


def starts_processes():
    os.system("true")


def tick():
    while True:
        time.sleep(0.02 if MODE == "awaits_tick" else 0.1)
        has_ticked.set()


def await_tick():
    """Spins until the timer thread has run."""
    has_ticked.clear()
    while not has_ticked.is_set():
        pass


def burst():
    sum(range(1_000_000))


def compute(seconds, between_bursts=os.getpid):
    """Uses about this much CPU time."""
    for _ in range(round(seconds * float(sys.argv[2]))):
        burst()
        between_bursts()


def start_slowly(name):
    """n0 computes for longer than a running node may, and n1 is still busy when n0 has started."""
    if name == "n0":
        compute(SECONDS_OVER_LIMIT)
    else:
        for _ in range(70_000):
            os.getpid()


def reap_busy_child():
    """Reaps a child in the middle of a short computation. The child has worked for long, but has often slept."""
    child = os.fork()
    if child == 0:
        compute(SECONDS_OVER_LIMIT, between_bursts=lambda: time.sleep(0.0001))
        os._exit(0)
    os.waitid(os.P_PID, child, os.WEXITED | os.WNOWAIT)
    # The sleep ends the child's last computation, so the next one starts with a zombie.
    time.sleep(0.01)
    compute(0.5)
    os.waitpid(child, 0)
    compute(0.5)
    print("reaped", file=sys.stderr)


# Well above the 10 s of a running node, and well below the 60 s of a starting one.
SECONDS_OVER_LIMIT = 20
LOOPS = [logs_long_lines, logs, logs_with_time, computes_between_calls, computes, starts_processes]
ENDLESS = {loop.__name__: loop for loop in LOOPS}
MODE = sys.argv[1]
logging.basicConfig()
LOG = logging.getLogger(__name__)
lines = queue.SimpleQueue()
request_numbers = itertools.count()
has_ticked = threading.Event()


def handle(line):
    message = json.loads(line)
    body = message["body"]
    reply = {"type": body["type"] + "_ok", "in_reply_to": body["msg_id"]}
    if body["type"] == "init" and MODE == "starts_slowly":
        start_slowly(body["node_id"])
    if body["type"] == "echo":
        reply["echo"] = body["echo"]
        if MODE == "reaps_child" and next(request_numbers) == 0:
            reap_busy_child()
        if MODE == "awaits_tick":
            await_tick()
        if MODE == "computes_long":
            compute(1.5, between_bursts=lambda: None)
        if "together" in sys.argv:
            # All nodes wake at the next whole second.
            time.sleep(1 - time.time() % 1)
        while MODE in ENDLESS:
            ENDLESS[MODE]()
        if MODE == "logs_much":
            for number in range(10_000):
                LOG.error("line %d", number)
    print(json.dumps({"src": message["dest"], "dest": message["src"], "body": reply}), flush=True)


def read_lines():
    for line in sys.stdin:
        lines.put(line)


if MODE == "measure":
    print(1 / min(timeit.repeat(burst, timer=time.process_time, number=1, repeat=30)))
    sys.exit()

print("started", file=sys.stderr)
if "ticks" in sys.argv:
    threading.Thread(target=tick, daemon=True).start()
if "threaded" in sys.argv:
    threading.Thread(target=read_lines).start()
    while True:
        if MODE == "polls" and lines.empty():
            time.monotonic()
        elif MODE == "polls_file" and lines.empty():
            os.close(os.open("/dev/null", os.O_RDONLY))
        else:
            handle(lines.get())
while True:
    # The timeout lets a node run while another one is busy.
    if select.select([sys.stdin], [], [], 0.005)[0]:
        for line in os.read(0, 1 << 16).splitlines():
            handle(line)
