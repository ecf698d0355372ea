"""An echo node with an asyncio task per request. From the third request on, the tasks hang."""

import asyncio
import json
import sys


async def handle(request, number):
    body = request["body"]
    if number >= 3:
        await asyncio.Event().wait()  # hangs
    body = {**body, "type": body["type"] + "_ok", "in_reply_to": body["msg_id"]}
    print(json.dumps({"src": request["dest"], "dest": request["src"], "body": body}), flush=True)


async def main():
    tasks = []
    while line := await asyncio.get_running_loop().run_in_executor(None, sys.stdin.readline):
        tasks.append(asyncio.create_task(handle(json.loads(line), len(tasks))))


asyncio.run(main())
