"""A node library that starts a thread for each request. The argument `fixed` selects a program's correct version."""

import contextlib
import json
import sys
import threading

FIXED = "fixed" in sys.argv
# Guards a critical section in the fixed version only.
guard = threading.Lock() if FIXED else contextlib.nullcontext()
output = threading.Lock()


class Refusal(Exception):
    """An error reply, whose code is the only argument."""


def answer(handlers, message):
    body = message["body"]
    try:
        reply = {"type": body["type"] + "_ok", **(handlers.get(body["type"], lambda _: None)(body) or {})}
    except Refusal as refusal:
        reply = {"type": "error", "code": refusal.args[0]}
    reply["in_reply_to"] = body["msg_id"]
    with output:
        print(json.dumps({"src": message["dest"], "dest": message["src"], "body": reply}), flush=True)


def serve(**handlers):
    for line in sys.stdin:
        threading.Thread(target=answer, args=(handlers, json.loads(line)), daemon=True).start()
