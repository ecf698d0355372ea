#!/usr/bin/env python3
import sys

from node import Node

node = Node()
values = set()
unacknowledged = {}  # peer: values
period = float(sys.argv[1]) if len(sys.argv) > 1 else 0.2


def neighbours():
    """Node n0 is the hub; everybody else has only the hub."""
    return node.peers if node.id == "n0" else ["n0"]


def learn(news, sender):
    for peer in neighbours():
        if peer != sender:
            unacknowledged.setdefault(peer, set()).update(set(news) - values)
    values.update(news)


@node.on("broadcast")
def broadcast(request, body):
    learn([body["message"]], None)
    node.reply(request, {"type": "broadcast_ok"})


@node.every(period)
def send_all():
    for peer, news in unacknowledged.items():
        if news:
            node.start(send_news(peer, sorted(news)))


async def send_news(peer, news):
    await node.call(peer, {"type": "news", "values": news})
    unacknowledged[peer].difference_update(news)


@node.on("news")
def news(message, body):
    learn(body["values"], message["src"])
    node.reply(message, {"type": "news_ok"})


@node.on("read")
def read(request, body):
    node.reply(request, {"type": "read_ok", "messages": sorted(values)})


@node.on("topology")
def topology(request, body):
    node.reply(request, {"type": "topology_ok"})


node.run()
