#!/usr/bin/env -S python3 -S
"""Answers init, then prints the shortest of 20 durations of each kind of I/O to stderr, in microseconds."""

import json
import os
import socket
import sys
import threading
import time


def measure(name, action):
    def once():
        began = time.monotonic_ns()
        action()
        return (time.monotonic_ns() - began) // 1000

    print(name, min(once() for _ in range(20)), file=sys.stderr, flush=True)


def measure_all():
    os.chdir(os.environ["GLOOMERS_NODE_DIR"])
    plain, synced = os.open("plain", os.O_CREAT | os.O_WRONLY), os.open("synced", os.O_CREAT | os.O_WRONLY | os.O_DSYNC)
    measure("fsync", lambda: os.fsync(plain))
    measure("fdatasync", lambda: os.fdatasync(plain))
    measure("sync", os.sync)
    measure("O_DSYNC", lambda: os.write(synced, b"x"))
    listener = socket.create_server(("127.0.0.1", 0))
    client = socket.create_connection(listener.getsockname())
    server = listener.accept()[0]
    measure("tcp", lambda: (client.send(b"x"), server.recv(1)))
    udp = socket.socket(type=socket.SOCK_DGRAM)
    udp.bind(("127.0.0.1", 0))
    measure("udp", lambda: (udp.sendto(b"x", udp.getsockname()), udp.recv(1)))
    left, right = socket.socketpair()
    measure("unix", lambda: (left.send(b"x"), right.recv(1)))


for line in sys.stdin:
    message = json.loads(line)
    body = {**message["body"], "type": message["body"]["type"] + "_ok", "in_reply_to": message["body"]["msg_id"]}
    print(json.dumps({"src": message["dest"], "dest": message["src"], "body": body}), flush=True)
    if body["type"] == "init_ok":
        threading.Timer(0.1, measure_all).start()
