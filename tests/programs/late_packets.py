#!/usr/bin/env python3
"""An echo node. n1 also sends n0 a numbered line each second from 0.5 s on, and n0 logs when each line arrives.

The argument is the protocol: tcp or udp.
"""

import json
import socket
import sys
import threading
import time

ADDRESS = ("n0", 7000)
IS_TCP = sys.argv[1] == "tcp"


def receive(start: float) -> None:
    with socket.socket(type=socket.SOCK_STREAM if IS_TCP else socket.SOCK_DGRAM) as server:
        server.bind(("0.0.0.0", ADDRESS[1]))
        if IS_TCP:
            server.listen()
        peer = server.accept()[0] if IS_TCP else server
        while data := peer.recv(100):
            for number in data.decode().split():
                print(f"{number}@{time.monotonic() - start:.1f}", file=sys.stderr, flush=True)
        print(f"end@{time.monotonic() - start:.1f}", file=sys.stderr, flush=True)


def send(_: float) -> None:
    time.sleep(0.5)
    with socket.socket(type=socket.SOCK_STREAM if IS_TCP else socket.SOCK_DGRAM) as peer:
        peer.connect(ADDRESS)
        for number in range(1, 4):
            peer.sendall(f"{number}\n".encode())
            time.sleep(1)


for line in sys.stdin:
    message = json.loads(line)
    body = message["body"]
    if body["type"] == "init":
        role = receive if body["node_id"] == "n0" else send
        threading.Thread(target=role, args=[time.monotonic()], daemon=True).start()
    reply = {**body, "type": body["type"] + "_ok", "in_reply_to": body["msg_id"]}
    print(json.dumps({"src": message["dest"], "dest": message["src"], "body": reply}), flush=True)
