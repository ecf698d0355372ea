#!/usr/bin/env -S python3 -B
"""Runs an HTTP or RESP server as a lin-kv node. The first argument is a TOML file that describes the server.

See docs/servers.md for the file's keys. Requires Python 3.11.
"""

import base64
import json
import pathlib
import re
import shlex
import string
import sys
import tomllib

import adapter

OPERATIONS = {"healthy": [], "read": ["key"], "write": ["key", "value"], "cas": ["key", "old", "new"]}


def check(table, where, needed, optional):
    """Raises a ValueError unless a table has these keys, with these types."""
    kinds = needed | optional
    for key, value in table.items():
        if key not in kinds:
            raise ValueError(f"{where}{key} is unknown; the keys are {', '.join(kinds)}")
        if not isinstance(value, kinds[key]):
            raise ValueError(f"{where}{key} must be of type {kinds[key].__name__}")
    for key in needed:
        if key not in table:
            raise ValueError(f"{where}{key} is missing")


def load(path):
    """Reads a description; a mistake in it is an error now, and not of each operation."""
    described = tomllib.loads(pathlib.Path(path).read_text("utf-8-sig"))
    needed = {"command": str, "protocol": str, "port": int} | dict.fromkeys(OPERATIONS, dict)
    check(described, "", needed, {"peer": str, "base64": bool})
    if described["protocol"] not in ("http", "resp"):
        raise ValueError("protocol must be http or resp")
    for name, variables in OPERATIONS.items():
        operation = described[name]
        check(operation, name + ".", {"send": str, "ok": str}, {"fail": str})
        send = string.Template(operation["send"])
        if not send.is_valid() or set(send.get_identifiers()) != set(variables):
            raise ValueError(f"{name}.send must have the variables {variables}; $$ is a dollar sign")
        for key in ("fail", "ok"):
            try:
                operation[key] = re.compile(operation.get(key, "(?!)"))
            except re.error as error:
                raise ValueError(f"{name}.{key} is not a valid regular expression: {error}") from None
    if described["read"]["ok"].groups != 1:
        raise ValueError("read.ok must have one group, which is the value")
    return described


class Described(adapter.Server):
    def __init__(self, name, names):
        super().__init__(name, names)
        self.host = name
        if name not in pathlib.Path("/etc/hosts").read_text("utf-8").split():
            sys.exit(f"{FILE} requires --virtual-time, which gives each node its own IP address")

    def command(self):
        peer = string.Template(DESCRIBED.get("peer", "$NODE"))
        peers = ",".join(peer.safe_substitute(NODE=name) for name in self.names)
        return ["env", f"NODE={self.name}", f"PEERS={peers}", "sh", "-c", DESCRIBED["command"]]

    def send(self, request, is_read):
        """Returns the answer as text."""
        if DESCRIBED["protocol"] == "http":
            method, path, *body = request.split(maxsplit=2)
            return "%d %s" % self.request(DESCRIBED["port"], method, path, "".join(body), is_read)
        try:
            return json.dumps(adapter.Connection(DESCRIBED["port"], self.patience, self.host).call(*shlex.split(request)))
        except adapter.ErrorReply as error:
            if error.reply is error:
                return f"-{error}"
            return json.dumps(error.reply, default=lambda nested: {"error": str(nested)})

    def perform(self, name, **values):
        """Returns how the answer matches `ok`, or None if it matches `fail`."""
        if DESCRIBED.get("base64"):
            values = {key: base64.b64encode(str(value).encode()).decode() for key, value in values.items()}
        operation = DESCRIBED[name]
        answer = self.send(string.Template(operation["send"]).substitute(values), name in ("healthy", "read"))
        found = operation["ok"].search(answer)
        if not found and name == "healthy":
            raise RuntimeError(f"healthy.ok does not match the reply: {answer[:200]}")
        if not found and not operation["fail"].search(answer):
            raise RuntimeError(answer[:200])
        return found

    def is_healthy(self):
        return self.perform("healthy")

    def read(self, key):
        found = self.perform("read", key=key)
        return found and int(base64.b64decode(found[1]) if DESCRIBED.get("base64") else found[1])

    def write(self, key, value):
        if not self.perform("write", key=key, value=value):
            raise adapter.Refused("the server has refused it")

    def cas(self, key, old, new):
        return self.perform("cas", key=key, old=old, new=new)


FILE = sys.argv[1] if sys.argv[1:] else sys.exit(__doc__)
try:
    DESCRIBED = load(FILE)
except (OSError, ValueError) as mistake:
    sys.exit(f"{FILE}: {mistake}")
adapter.run(Described)
