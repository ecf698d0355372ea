#!/usr/bin/env python3
"""An echo node that has the trouble that $TROUBLE names at its second request, and goes on serving."""

import json
import os
import subprocess
import sys
import threading
import traceback

TROUBLE = os.environ["TROUBLE"]
is_due = threading.Event()


def serve():
    for count, message in enumerate(map(json.loads, sys.stdin)):
        body = message["body"]
        reply = {**body, "type": body["type"] + "_ok", "in_reply_to": body["msg_id"]}
        print(json.dumps({"src": message["dest"], "dest": message["src"], "body": reply}), flush=True)
        if count == 2:
            is_due.set()


def fail(error):
    is_due.wait()
    sys.stderr.write(("x" * 999 + "\n") * int(os.environ.get("LOG_KB", "0")))
    raise error("a <gap>")


def time_out():
    is_due.wait()
    raise TimeoutError("late")


def log_timeout():
    try:
        time_out()
    except TimeoutError:
        traceback.print_exc()


def check():
    assert not is_due.wait(), "a gap"


threading.Thread(target=serve, daemon=TROUBLE == "exit").start()
if TROUBLE == "assertion":
    threading.Thread(target=fail, args=[AssertionError]).start()
elif TROUBLE in ("main", "exit"):
    fail(KeyError)
elif TROUBLE == "together":
    for name in os.environ["THREADS"].split(","):
        threading.Thread(target=globals()[name]).start()
elif TROUBLE == "child":
    subprocess.run([sys.executable, os.environ["CHILD"]], check=False)
elif TROUBLE == "harmless":
    for _ in range(2):
        try:
            fail(AssertionError)
        except AssertionError:
            traceback.print_exc()
        threading.Thread(target=fail, args=[TimeoutError]).start()
        threading.Event().wait(0.1)
