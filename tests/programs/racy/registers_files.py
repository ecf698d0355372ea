#!/usr/bin/env -S python3 -SB
"""Registers in files, each replaced atomically. A cas reads, compares and writes; the fixed version holds a lock."""

import os
import threading
from pathlib import Path

from threaded import Refusal, guard, serve

folder = Path(os.environ["GLOOMERS_NODE_DIR"])


def load(key):
    try:
        return int((folder / str(key)).read_text())
    except FileNotFoundError:
        raise Refusal(20) from None


def store(key, value):
    draft = folder / f"draft-{threading.get_ident()}"
    draft.write_text(str(value))
    draft.replace(folder / str(key))


def write(body):
    with guard:
        store(body["key"], body["value"])


def cas(body):
    with guard:
        if load(body["key"]) != body["from"]:
            raise Refusal(22)
        store(body["key"], body["to"])


serve(read=lambda body: {"value": load(body["key"])}, write=write, cas=cas)
