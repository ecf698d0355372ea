#!/usr/bin/env -S python3 -S
"""An echo node or a client that reports facts. Its argument selects which."""

import json
import os
import sys
import threading

MODE = sys.argv[1]


def fact(text: str) -> None:
    print("@fact", text, file=sys.stderr)


def send_event(details: dict[str, object]) -> None:
    with open(os.environ["ANTITHESIS_SDK_LOCAL_OUTPUT"], "a") as output:
        print(json.dumps({"@fact": details}), file=output)


def on_init(me: str) -> None:
    fact("role leader" if me == "n1" else "role follower")
    if MODE == "malformed":
        fact("agree leader n1")
    elif MODE in ("monotonic", "durable"):
        fact(f"{MODE} count = 0")
    elif MODE == "loses-thread":
        threading.Timer(0.5, lambda: int("tick")).start()
    elif MODE == "events":
        send_event({"rule": "agree", "key": "leader 1", "value": me})
    elif me == "n0":
        fact("agree leader 1 = n0")


def on_echo(me: str, count: int) -> None:
    if MODE in ("monotonic", "durable"):
        fact(f"{MODE} count = {count}")
    elif MODE in ("disagrees", "crashes") and me == "n1" and count == 2:
        fact("agree leader 1 = <b>n1\x1b[31m")
        if MODE == "crashes":
            sys.exit(3)


for count, line in enumerate(sys.stdin):
    request = json.loads(line)
    if MODE == "client":
        fact(f"for n0 durable term = {-count}")
        fact("for n0 role primary")
        print(json.dumps({"type": "done"}), flush=True)
        continue
    body = request["body"]
    if body["type"] == "init":
        on_init(request["dest"])
    else:
        on_echo(request["dest"], count)
    reply = body | {"type": body["type"] + "_ok", "in_reply_to": body["msg_id"]}
    print(json.dumps({"src": request["dest"], "dest": request["src"], "body": reply}), flush=True)
