#!/usr/bin/env python3
"""A node for unique IDs, broadcast and transactions. Its arguments are a mistake and the first request that has it."""

import json
import sys

mistake = sys.argv[1]
first_request = int(sys.argv[2]) if len(sys.argv) > 2 else 0
values = []
registers = {}


def execute(steps, mistake):
    before = dict(registers)
    results = []
    for kind, key, value in steps:
        if kind == "w":
            registers[key] = value
        elif mistake == "reads-a-copy":
            value = before.get(key)
        elif mistake == "prefers-a-copy":
            value = before.get(key, registers.get(key))
        else:
            value = registers.get(key, 0 if mistake == "reads-zero" else None)
        results.append([kind, key, value])
    return results[:1] if mistake == "truncates" else results


def handle(body, name, mistake):
    if body["type"] == "generate":
        return {"uid" if mistake == "renames" else "id": name}
    if body["type"] == "txn":
        return {"txn": execute(body["txn"], mistake)}
    if body["type"] == "broadcast":
        values.append(body["message"])
    if body["type"] == "read":
        extra = {"invents": values + [-1], "repeats": values}.get(mistake, [])
        return {"values" if mistake == "renames" else "messages": values + extra}
    return {}


for number, line in enumerate(sys.stdin):
    request = json.loads(line)
    body = request["body"]
    reply = handle(body, f"{request['dest']}-{number}", mistake if number >= first_request else None)
    reply.update(type=body["type"] + "_ok", in_reply_to=body["msg_id"])
    print(json.dumps({"src": request["dest"], "dest": request["src"], "body": reply}), flush=True)
