"""An echo node that replies wrongly. Its argument says how it writes: through a `queue`, `executor` or `buffer`."""

import json
import os
import queue
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

mode = sys.argv[1]
lines = queue.Queue()
executor = ThreadPoolExecutor()


def write():
    # Any descriptor of the pipe counts as stdout.
    stdout = os.dup(1)
    while True:
        os.write(stdout, lines.get())


def encode(dest, body):
    return json.dumps({"src": "n0", "dest": dest, "body": body}).encode() + b"\n"


threading.Thread(target=write, daemon=True).start()
for number, request in enumerate(map(json.loads, sys.stdin)):
    body = request["body"]
    reply = encode(request["src"], {"type": body["type"] + "_ok", "in_reply_to": body["msg_id"], "echo": "wrong"})
    if body["type"] == "note":
        continue
    # Only a writer that has begun to wait needs to be woken.
    time.sleep(0.02)
    if mode == "executor":
        executor.submit(os.write, 1, reply)
    elif mode == "buffer":
        os.write(1, reply + encode("n0", {"type": "note", "msg_id": number}))
    elif number == 0:
        lines.put(reply)
    else:
        lines.put(reply)  # enqueues
