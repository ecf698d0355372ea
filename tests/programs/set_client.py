#!/usr/bin/env -S python3 -SB
"""A g-set client that speaks the client protocol without the helper. The first argument selects its behavior.

A behavior that starts with `messages` talks to Maelstrom-style nodes, and any other talks to set_server.py. All except
`messages` and `tcp` break a rule, most of them in c1's second turn.
"""

import json
import os
import socket
import sys
import time

BEHAVIOR = sys.argv[1]


def say(**line):
    os.write(1, json.dumps(line).encode() + b"\n")


def hear(key):
    while key not in (line := json.loads(sys.stdin.readline())):
        pass
    return line


def call(body):
    if BEHAVIOR.startswith("messages"):
        say(src=setup["name"], dest=setup["node"], body={**body, "msg_id": 1})
        return hear("body")["body"].get("value")
    # Without a timeout, a paused server blocks the client until the heal.
    with socket.create_connection((setup["node"], 7000)) as connection:
        connection.sendall(json.dumps(body).encode() + b"\n")
        return json.loads(connection.makefile().readline())


def operation(f, value):
    say(type="invoke", f=f, value=value)
    hear("type")
    try:
        result = call({"type": f, "element": value})
        say(type="ok", f=f, value=value if f == "add" else result)
    except (OSError, ValueError) as error:
        say(type="info", f=f, error=repr(error))


def misbehave():
    if BEHAVIOR == "other-workload":
        say(type="invoke", f="enqueue", value=1)
    elif BEHAVIOR == "impatient":
        say(type="invoke", f="add", value=-1)
        say(type="ok", f="add")
    elif BEHAVIOR == "stray-completion":
        say(type="ok", f="add", value=-1)
    elif BEHAVIOR == "many-names":
        for number in range(1000):
            say(type="invoke", f=f"name{number}")
            hear("type")
            say(type="ok", f=f"name{number}")
    say(type="invoke", f="add", value=-1)
    hear("type")
    if BEHAVIOR.endswith("crash"):
        raise KeyError("a bug")
    if BEHAVIOR == "garbage":
        os.write(1, b"connected \x1b[31m<b>\n")
    elif BEHAVIOR == "not-utf8":
        os.write(1, b'{"type": "ok", "f": "add", "error": "\xff"}\n')
    elif BEHAVIOR == "endless-lines":
        os.write(1, b"y\n" * 200_000)
    elif BEHAVIOR == "endless-line":
        while True:
            os.write(1, bytes(1 << 20))
    elif BEHAVIOR == "early-done":
        say(type="done")
    elif BEHAVIOR == "foreign-source":
        say(src="c0", dest="n0", body={})
    time.sleep(1e6)


setup = hear("type")
print(json.dumps(setup, sort_keys=True), file=sys.stderr)
if BEHAVIOR == "setup-operation":
    operation("read", None)
if BEHAVIOR == "setup-hang":
    time.sleep(1e6)
say(type="done")
for turn in range(10**6):
    if hear("type")["type"] == "final":
        if BEHAVIOR != "no-final-read":
            operation("read", None)
    elif turn == 1 and BEHAVIOR == "no-final-read":
        operation("read", None)
    elif turn == 1 and setup["index"] == 1 and BEHAVIOR not in ("tcp", "messages"):
        misbehave()
    else:
        operation("add", turn * setup["clients"] + setup["index"])
    say(type="done")
