#!/usr/bin/env -S python3 -S
"""Asks seq-kv again every 100 ms, and forgets what it has asked before: no answer that takes longer counts."""

from node import Node

node = Node()
waiting = []


def add(message, old):
    new = old + message["body"]["delta"]
    body = {"type": "cas", "key": "sum", "from": old, "to": new, "create_if_not_exists": True}
    node.call("seq-kv", body, lambda answer: answer["type"] == "cas_ok" and finish(message, {"type": "add_ok"}))


def finish(message, answer):
    waiting.remove(message)
    node.reply(message, answer)


def ask(message):
    def then(answer):
        value = answer.get("value", 0)
        if message["body"]["type"] == "add":
            add(message, value)
        else:
            finish(message, {"type": "read_ok", "value": value})

    node.call("seq-kv", {"type": "read", "key": "sum"}, then)


def handle(message, body):
    waiting.append(message)
    ask(message)


def again():
    node.waiting.clear()
    for message in waiting:
        ask(message)


node.every(0.1, again)
node.run(handle)
