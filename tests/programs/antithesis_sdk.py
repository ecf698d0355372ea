#!/usr/bin/env python3
"""An echo node that makes each kind of assertion with the Antithesis SDK for Python."""

import json
import sys

from antithesis.assertions import (
    always,
    always_or_unreachable,
    reachable,
    sometimes,
    unreachable,
)

for count, text in enumerate(sys.stdin):
    request = json.loads(text)
    body = request["body"]
    always(count < 3, "few requests", {"count": count})
    always_or_unreachable("msg_id" in body, "requests have IDs", {})
    sometimes(count < 0, "a negative count", {})
    reply = {"type": body["type"] + "_ok", "in_reply_to": body["msg_id"]}
    if body["type"] == "echo":
        reachable("an echo", {})
        reply["echo"] = body["echo"]
    if count == 4:
        unreachable("a fifth request", {})
    print(json.dumps({"src": request["dest"], "dest": request["src"], "body": reply}), flush=True)
