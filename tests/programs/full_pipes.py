#!/usr/bin/env -S python3 -SB
"""A correct echo node that fills a pipe for each request. Its argument names the pipe: stdout, stderr or stdin."""

import json
import os
import select
import sys

PIPE = sys.argv[1]
PADDING = " " * 3_000_000


def write(descriptor, text):
    """Writes without blocking, and waits for room as an event loop does."""
    os.set_blocking(descriptor, False)
    rest = text.encode()
    while rest:
        try:
            rest = rest[os.write(descriptor, rest) :]
        except BlockingIOError:
            select.select([], [descriptor], [])


def send(request, dest, body, padding=""):
    write(1, json.dumps({"src": request["dest"], "dest": dest, "body": body}) + padding + "\n")


def reply(request, padding=""):
    body = request["body"]
    send(request, request["src"], {**body, "type": body["type"] + "_ok", "in_reply_to": body["msg_id"]}, padding)


for line in sys.stdin:
    message = json.loads(line)
    kind = message["body"]["type"]
    if kind == "init":
        reply(message)
    elif kind == "last":
        reply(message["body"]["request"])
    elif kind == "echo" and PIPE == "stdin":
        # The reply waits for a burst of messages that need no answer.
        for _ in range(4):
            send(message, message["dest"], {"type": "filler", "text": PADDING[:70_000]})
        send(message, message["dest"], {"type": "last", "request": message})
    elif kind == "echo" and PIPE == "stderr":
        write(2, PADDING + "\n")
        reply(message)
    elif kind == "echo":
        reply(message, PADDING)
