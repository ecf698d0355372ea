#!/usr/bin/env python3
"""An echo node. n0 connects to n1 several times, and logs how and in which second each connection ends."""

import json
import socket
import sys
import threading
import time

START = time.monotonic()


def sleep_until(second):
    time.sleep(max(0, START + second - time.monotonic()))


def serve():
    listener = socket.create_server(("0.0.0.0", 7000))
    accepted = []
    while True:
        accepted.append(listener.accept())


def watch(name, connect_at=0.5, send_at=None, size=1, keepalive=None, user_timeout=0):
    sleep_until(connect_at)
    try:
        connection = socket.create_connection(("n1", 7000))
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, user_timeout)
        if keepalive:
            sleep_until(2.5 if name == "belated" else 0)
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            for option, value in zip((socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT), keepalive):
                connection.setsockopt(socket.IPPROTO_TCP, option, value)
        if send_at:
            sleep_until(send_at)
            connection.sendall(bytes(size))
        outcome = "connected" if name == "connecting" else repr(connection.recv(1))
    except OSError as error:
        outcome = type(error).__name__
    sys.stderr.write(f"{name} {outcome} {int(time.monotonic() - START)}\n")


WATCHES = [
    {"name": "silent"},
    {"name": "early", "send_at": 2.5},
    {"name": "late", "send_at": 7.5},
    {"name": "blocked", "send_at": 1, "size": 8 << 20},
    {"name": "connecting", "connect_at": 2.5},
    {"name": "patient", "keepalive": (1, 5, 3)},
    {"name": "impatient", "keepalive": (1, 1, 1)},
    {"name": "belated", "keepalive": (4, 1, 1)},
    {"name": "limited", "send_at": 2.5, "user_timeout": 1000},
    {"name": "overridden", "keepalive": (1, 1, 9), "user_timeout": 2000},
]

for line in sys.stdin:
    message = json.loads(line)
    body = message["body"]
    if body.get("node_id") == "n1":
        threading.Thread(target=serve, daemon=True).start()
    elif body["type"] == "init":
        for options in WATCHES:
            threading.Thread(target=watch, kwargs=options, daemon=True).start()
    reply = {**body, "type": body["type"] + "_ok", "in_reply_to": body["msg_id"]}
    print(json.dumps({"src": message["dest"], "dest": message["src"], "body": reply}), flush=True)
