#!/usr/bin/env python3
"""A broadcast node with heavy traffic. The arguments are its event loop, `plain` or `asyncio`, and its mode.

The modes `grows`, `circles`, `calls` and `awaits` forward values forever. All other modes are correct.
"""
import asyncio
import itertools
import json
import os
import sched
import select
import sys

LOOP, MODE = sys.argv[1:]
# More messages than may circulate on one link as tokens.
LANES = range(4)
values, peers, callbacks, ids, me = set(), [], {}, itertools.count(1), None
backlog = list(range(800))
timers = sched.scheduler()


def send(dest, body):
    line = json.dumps({"src": me, "dest": dest, "body": body}) + "\n"
    if LOOP == "asyncio":
        output.put_nowait(line)
    else:
        os.write(1, line.encode())


def later(seconds, action):
    if LOOP == "asyncio":
        asyncio.get_running_loop().call_later(seconds, action)
    else:
        timers.enter(seconds, 0, action)


def call(dest, body, then):
    """Runs `then` after the reply, or after a timeout of one second."""
    msg_id = next(ids)
    callbacks[msg_id] = then
    send(dest, {**body, "msg_id": msg_id})
    later(1, lambda: finish(msg_id))


def finish(msg_id):
    if msg_id in callbacks:
        callbacks.pop(msg_id)()


def call_in_turn(dests, body, then):
    if dests:
        call(dests[0], body, lambda: call_in_turn(dests[1:], body, then))
    else:
        then()


def gossip(lane):
    send(peers[0], {"type": "note", "lane": lane})
    later(0.02, lambda: gossip(lane))


def call_and_sleep(lane):
    call(peers[0], {"type": "note", "lane": lane}, lambda: later(0.02, lambda: call_and_sleep(lane)))


def pass_token(lane):
    later(0.02, lambda: send(peers[0], {"type": "token", "lane": lane}))


def drain(lane):
    if backlog:
        backlog.pop()
        call(peers[0], {"type": "note", "lane": lane}, lambda: drain(lane))


def spread(value, src, reply):
    values.add(value)
    body = {"type": "broadcast", "message": value}
    if MODE == "awaits":
        call_in_turn(peers, body, reply)
        return
    if MODE == "circles":
        send(peers[0], body)
    elif MODE == "calls":
        call(peers[0], body, lambda: None)
    elif MODE == "grows" or src not in peers:
        for peer in peers:
            send(peer, body)
    reply()


def handle(message):
    global me, peers
    me, body = message["dest"], message["body"]

    def reply(**fields):
        if "msg_id" in body:
            send(message["src"], {"type": body["type"] + "_ok", "in_reply_to": body["msg_id"], **fields})

    if "in_reply_to" in body:
        finish(body["in_reply_to"])
    elif body["type"] == "broadcast":
        spread(body["message"], message["src"], reply)
    elif body["type"] == "token":
        pass_token(body["lane"])
    elif body["type"] == "read":
        reply(messages=sorted(values))
    else:
        reply()

    start = {"gossips": gossip, "sleeps": call_and_sleep, "token": pass_token, "drains": drain}.get(MODE)
    if body["type"] == "init":
        place = body["node_ids"].index(me)
        peers = body["node_ids"][place + 1 :] + body["node_ids"][:place]
    elif body["type"] == "topology" and start:
        for lane in LANES:
            start(lane)


def run_plain():
    unread = b""
    while True:
        if select.select([0], [], [], timers.run(blocking=False))[0]:
            *lines, unread = (unread + os.read(0, 1 << 16)).split(b"\n")
            for line in lines:
                handle(json.loads(line))


async def write_output():
    while True:
        line = await output.get()
        await asyncio.get_running_loop().run_in_executor(None, os.write, 1, line.encode())


async def run_asyncio():
    """Reads and writes through threads, which makes each message slow."""
    global output
    output = asyncio.Queue()
    writer = asyncio.create_task(write_output())
    while line := await asyncio.get_running_loop().run_in_executor(None, sys.stdin.readline):
        handle(json.loads(line))
    writer.cancel()


if LOOP == "asyncio":
    asyncio.run(run_asyncio())
else:
    run_plain()
