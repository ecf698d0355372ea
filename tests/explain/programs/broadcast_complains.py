#!/usr/bin/env python3
"""Keeps its values to itself, and logs an exception at its start. As a `server`, it greets its peers over a socket."""

import socket
import sys
import traceback

from node import Node

node, values = Node(), []


def start():
    if sys.argv[1] == "server":
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as own:
            for peer in node.peers:
                own.sendto(b"hello", (peer, 7000))
    try:
        raise TimeoutError("no leader yet")
    except TimeoutError:
        traceback.print_exc()


def handle(message, body):
    if body["type"] == "broadcast":
        values.append(body["message"])
    members = {"messages": values} if body["type"] == "read" else {}
    node.reply(message, {"type": body["type"] + "_ok", **members})


node.run(handle, start)
