#!/usr/bin/env -S python3 -SB
"""Logs in memory. A send chooses its offset, does what the first argument names, and only then stores the message.

The fixed version holds a lock meanwhile.
"""

import collections
import os
import sys
import time

from threaded import guard, serve

logs, committed = collections.defaultdict(dict), {}
journal = os.open(os.path.join(os.environ["GLOOMERS_NODE_DIR"], "journal"), os.O_CREAT | os.O_WRONLY)


def persist(line):
    os.write(journal, line.encode())
    os.fsync(journal)


between = {
    "fsync": persist,
    "log": lambda line: print(line, file=sys.stderr, flush=True),
    "yield": lambda _: time.sleep(0),
}[sys.argv[1]]


def send(body):
    with guard:
        log = logs[body["key"]]
        offset = len(log)
        between(f"{body['key']} {offset} {body['msg']}")
        log[offset] = body["msg"]
    return {"offset": offset}


def poll(body):
    return {"msgs": {key: list(logs[key].items())[first:] for key, first in body["offsets"].items()}}


def commit(body):
    with guard:
        committed.update({key: max(offset, committed.get(key, 0)) for key, offset in body["offsets"].items()})


def list_committed(body):
    return {"offsets": {key: committed[key] for key in body["keys"] if key in committed}}


serve(send=send, poll=poll, commit_offsets=commit, list_committed_offsets=list_committed)
