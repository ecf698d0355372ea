#!/usr/bin/env -S python3 -SB
"""Transactions whose steps are separate calls of a server on the loopback; the fixed version runs one at a time."""

import threading
from xmlrpc.client import ServerProxy
from xmlrpc.server import SimpleXMLRPCServer

from threaded import guard, serve

lists = {}


def step(kind, key, value):
    if kind == "r":
        return [kind, key, lists.get(key)]
    lists.setdefault(key, []).append(value)
    return [kind, key, value]


def txn(body):
    with guard, ServerProxy(f"http://127.0.0.1:{server.server_address[1]}", allow_none=True) as proxy:
        return {"txn": [proxy.step(*each) for each in body["txn"]]}


SimpleXMLRPCServer.request_queue_size = 64
server = SimpleXMLRPCServer(("127.0.0.1", 0), allow_none=True, logRequests=False)
server.register_function(step)
threading.Thread(target=server.serve_forever, daemon=True).start()
serve(txn=txn)
