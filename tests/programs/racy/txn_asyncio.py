#!/usr/bin/env -S python3 -S
"""Transactions on one value of lin-kv, with asyncio. A commit overwrites it; the fixed version uses compare-and-set."""

import asyncio
import itertools
import json
import sys

ids, futures, tasks = itertools.count(1), {}, set()


def send(src, dest, body):
    print(json.dumps({"src": src, "dest": dest, "body": body}), flush=True)


async def kv(me, body):
    msg_id = next(ids)
    futures[msg_id] = asyncio.get_running_loop().create_future()
    send(me, "lin-kv", {**body, "key": "root", "msg_id": msg_id})
    return await futures[msg_id]


async def transact(me, steps):
    while True:
        old = (await kv(me, {"type": "read"})).get("value", {})
        new, done = dict(old), []
        for kind, key, value in steps:
            if kind == "append":
                new[str(key)] = [*new.get(str(key), []), value]
            done.append([kind, key, new.get(str(key)) if kind == "r" else value])
        if new == old:
            return done
        cas = {"type": "cas", "from": old, "to": new, "create_if_not_exists": True}
        if (await kv(me, cas if "fixed" in sys.argv else {"type": "write", "value": new}))["type"] != "error":
            return done


async def handle(message):
    me, body = message["dest"], message["body"]
    if "in_reply_to" in body:
        futures.pop(body["in_reply_to"]).set_result(body)
        return
    fields = {"txn": await transact(me, body["txn"])} if body["type"] == "txn" else {}
    send(me, message["src"], {"type": body["type"] + "_ok", "in_reply_to": body["msg_id"], **fields})


async def main():
    reader = asyncio.StreamReader(limit=1 << 24)
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    async for line in reader:
        task = asyncio.create_task(handle(json.loads(line)))
        tasks.add(task)
        task.add_done_callback(tasks.discard)


asyncio.run(main())
