#!/usr/bin/env -S python3 -SB
"""A server for set_client.py, which listens on the host in its first argument. A second argument names a file that
keeps the set across restarts."""

import json
import os
import socket
import sys
import time

path = sys.argv[2] if len(sys.argv) > 2 else os.devnull
with open(path, "a+") as log:
    log.seek(0)
    elements = [int(line) for line in log]
    time.sleep(0.3)
    listener = socket.create_server((sys.argv[1], 7000))
    print("listening", flush=True)
    while True:
        connection, _ = listener.accept()
        with connection:
            request = json.loads(connection.makefile().readline() or "{}")
            if request.get("type") == "add":
                elements.append(request["element"])
                print(request["element"], file=log, flush=True)
            if request:
                connection.sendall(json.dumps(elements).encode() + b"\n")
