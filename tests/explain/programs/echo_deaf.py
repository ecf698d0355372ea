#!/usr/bin/env -S python3 -S
"""Reads in a thread, which dies at the fifth request; the process lives on."""

import threading
import time

from node import Node

node = Node()
waiting = {1: "one", 2: "two", 3: "three", 4: "four"}


def handle(message, body):
    waiting.pop(len(waiting))
    node.reply(message, {"type": "echo_ok", "echo": body["echo"]})


threading.Thread(target=node.run, args=[handle], daemon=True).start()
while True:
    time.sleep(1)
