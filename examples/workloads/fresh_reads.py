#!/usr/bin/env python3
"""Checks that each read of a counter includes every add that was acknowledged before the read began."""

import json
import sys

total, last_add = 0, None  # the sum of the acknowledged adds, and the index of the latest
expected, findings = {}, []
for line in sys.stdin:
    op = json.loads(line)
    if (op["f"], op["type"]) == ("add", "ok") and op["value"] > 0:
        total, last_add = total + op["value"], op["index"]
    elif (op["f"], op["type"]) == ("read", "invoke"):
        expected[op["process"]] = total, last_add
    elif (op["f"], op["type"]) == ("read", "ok"):
        least, add = expected[op["process"]]
        if op["value"] < least:
            message = f"a read returned {op['value']} after adds totaling {least} had been acknowledged"
            findings.append({"anomaly": "stale-read", "message": message, "ops": [add, op["index"]]})
print(json.dumps({"valid": not findings, "findings": findings}))
