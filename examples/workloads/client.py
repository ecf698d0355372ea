"""Speaks the client protocol of `gloomers test --client`. Copy this file next to your client, and subclass `Client`.

See docs/servers.md for a tutorial, and docs/clients.md for the protocol.
"""

import contextlib
import itertools
import json
import os
import random
import select
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

# Maelstrom's error codes after which a request has definitely not taken effect.
DEFINITE_CODES = {1, 10, 11, 12, 14, 20, 21, 22, 30}
# Seconds between attempts at setup. Elections take longer than this, so a shorter delay would only fill the log.
SETUP_RETRY_DELAY = 0.25
# The number of unique values and message IDs that a client can use between two restarts.
IDS_PER_START = 1_000_000

# The protocol keeps the real stdout to itself. Anything else that the program prints goes to the client's log.
_output = os.fdopen(os.dup(1), "w")
os.dup2(2, 1)
sys.stdout = sys.stderr


class Failed(Exception):
    """The operation definitely did not take effect, and never will."""


class Indeterminate(Exception):
    """The operation may have taken effect, or may do so later."""


@dataclass
class Operation:
    """An operation in progress. Set `value` to its result. `ok` becomes true once the operation has succeeded."""

    value: Any
    ok: bool = False


class Client:
    """One client of a test. Override `main`, and any of `connect`, `close`, `setup` and `final`."""

    # The exceptions of your driver. Like OSError, they make an operation indeterminate. Any other exception is taken
    # for a bug in the client, and ends the test.
    driver_errors: tuple[type[Exception], ...] = ()

    name: str  # this client's host name, such as c0
    index: int  # this client's number, from 0
    clients: int  # the number of clients
    nodes: list[str]  # the host names of all nodes
    node: str  # the node that this client should use
    rate: float  # turns per second, over all clients
    timeout: float  # the seconds to wait for a reply
    restarts: int  # how often this client has been killed and restarted

    _errors: tuple[type[Exception], ...]
    _connection: Any = None
    _input = b""
    _msg_ids = itertools.count(1)

    def connect(self) -> Any:
        """Returns a new connection to the server, which becomes `self.connection`."""
        raise NotImplementedError("define connect() to use self.connection")

    def close(self, connection: Any) -> None:
        """Closes a connection that `connect` returned."""
        connection.close()

    def setup(self) -> None:
        """Prepares the server. Repeated after a driver error, because a new cluster may not have a leader yet."""

    def main(self) -> None:
        """Performs one turn of the main phase, which is usually one operation."""
        raise NotImplementedError("define main()")

    def final(self) -> None:
        """Performs the last turn, with a new connection, after all faults have healed."""

    @property
    def connection(self) -> Any:
        """The current connection, opened on first use. Raises `Failed` if connecting fails, since nothing was sent."""
        if self._connection is None:
            try:
                self._connection = self.connect()
            except self._errors as error:
                raise Failed(f"cannot connect: {_describe(error)}") from error
        return self._connection

    def disconnect(self) -> None:
        """Closes the current connection, if there is one."""
        connection, self._connection = self._connection, None
        if connection is not None:
            with contextlib.suppress(*self._errors):
                self.close(connection)

    def unique(self) -> int:
        """Returns an integer that no other call returns, on any client."""
        return next(self._values)

    @contextlib.contextmanager
    def operation(self, f: str, value: Any = None) -> Iterator[Operation]:
        """Reports the `with` block as one operation: `fail` after `Failed`, `info` after a driver error, else `ok`."""
        operation = Operation(value)
        _send({"type": "invoke", "f": f, "value": value})
        reply = self._next_instruction()
        assert reply["type"] == "invoked", reply
        try:
            yield operation
        except Failed as error:
            _send({"type": "fail", "f": f, "error": str(error) or "failed"})
        except self._errors as error:
            _send({"type": "info", "f": f, "value": operation.value, "error": _describe(error)})
            # A late reply on this connection could be mistaken for the reply to the next request.
            self.disconnect()
        else:
            _send({"type": "ok", "f": f, "value": operation.value})
            operation.ok = True

    def rpc(self, node: str, body: dict[str, Any]) -> dict[str, Any]:
        """Sends a request to a Maelstrom-style node, and returns the body of its reply.

        Raises `Failed` for a definite error, and `Indeterminate` for any other error or a timeout.
        """
        msg_id = next(self._msg_ids)
        _send({"src": self.name, "dest": node, "body": {**body, "msg_id": msg_id}})
        deadline = time.monotonic() + self.timeout
        while (message := self._receive(deadline)) is not None:
            reply = message["body"]
            if reply.get("in_reply_to") != msg_id:
                continue
            if reply.get("type") != "error":
                return reply
            kind = Failed if reply.get("code") in DEFINITE_CODES else Indeterminate
            raise kind(f"error {reply.get('code')}: {reply.get('text', '')}")
        raise Indeterminate(f"{node} did not reply within {self.timeout:g} s")

    def run(self) -> None:
        """Takes turns until gloomers closes stdin."""
        self._errors = (OSError, Indeterminate, *self.driver_errors)
        while True:
            turn = self._next_instruction()
            if turn["type"] == "setup":
                for key in ("name", "index", "clients", "nodes", "node", "rate", "timeout"):
                    setattr(self, key, turn[key])
                self.restarts = turn.get("restarts", 0)
                used = self.restarts * IDS_PER_START
                self._values = itertools.count(used * self.clients + self.index, self.clients)
                self._msg_ids = itertools.count(used + 1)
                self._set_up()
            elif turn["type"] == "main":
                # The turn then chooses the same operations when other turns are removed from a plan.
                random.seed(turn.get("seed"))
                self.main()
            elif turn["type"] == "final":
                # A fault may have broken the connection since its last use.
                self.disconnect()
                self.final()
            _send({"type": "done"})

    def _set_up(self) -> None:
        retried: tuple[type[Exception], ...] = (Failed, *self._errors)
        while True:
            try:
                return self.setup()
            except retried as error:
                print(f"setup will be repeated: {_describe(error)}")
                self.disconnect()
                time.sleep(SETUP_RETRY_DELAY)

    def _next_instruction(self) -> dict[str, Any]:
        """Returns the next line from gloomers itself, and skips late replies from nodes."""
        while True:
            line = self._receive(None)
            if line is not None and "type" in line:
                return line

    def _receive(self, deadline: float | None) -> dict[str, Any] | None:
        """Returns the next line of stdin, or None at the deadline. Exits at the end of the input."""
        while b"\n" not in self._input:
            if deadline is not None and not select.select([0], [], [], max(0, deadline - time.monotonic()))[0]:
                return None
            self._input += os.read(0, 1 << 16) or sys.exit()
        line, self._input = self._input.split(b"\n", 1)
        return json.loads(line)


def _send(line: dict[str, Any]) -> None:
    _output.write(json.dumps(line) + "\n")
    _output.flush()


def _describe(error: Exception) -> str:
    if isinstance(error, (Failed, Indeterminate)):
        return str(error)
    return f"{type(error).__name__}: {error}".removesuffix(": ")
