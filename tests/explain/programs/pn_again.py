#!/usr/bin/env -S python3 -S
"""Sends each difference until it is confirmed, and counts it as often as it comes."""

from node import Node

node = Node()
total = 0
open_calls = {}


def send(peer, delta, number):
    open_calls[peer, number] = delta
    node.call(peer, {"type": "delta", "delta": delta}, lambda _: open_calls.pop((peer, number), None))


def handle(message, body):
    global total
    kind = body["type"]
    if kind == "add":
        total += body["delta"]
        for peer in node.peers:
            send(peer, body["delta"], body["msg_id"])
        node.reply(message, {"type": "add_ok"})
    elif kind == "delta":
        total += body["delta"]
        node.reply(message, {"type": "delta_ok"})
    elif kind == "read":
        node.reply(message, {"type": "read_ok", "value": total})


def again():
    for (peer, number), delta in list(open_calls.items()):
        send(peer, delta, number)


node.every(0.2, again)
node.run(handle)
