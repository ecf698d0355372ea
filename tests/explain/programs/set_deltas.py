#!/usr/bin/env -S python3 -S
"""Sends each element in an encoded delta, up to four times. A receiver acknowledges a delta, but never applies it."""

from node import Node

node = Node()
elements = set()
attempts_left = {}


def send_delta(peer, data):
    attempts_left[peer, data] -= 1
    node.call(peer, {"type": "delta", "data": data}, lambda _: attempts_left.update({(peer, data): 0}))


def retry():
    for (peer, data), attempts in attempts_left.items():
        if attempts > 0:
            send_delta(peer, data)


def answer(body, ok):
    if body["type"] == "read":
        ok(value=sorted(elements))
        return
    if body["type"] == "add":
        elements.add(body["element"])
        data = "x" * body["element"]
        for peer in node.peers:
            attempts_left[peer, data] = 4
            send_delta(peer, data)
    ok()


node.every(1, retry)
node.serve(answer)
