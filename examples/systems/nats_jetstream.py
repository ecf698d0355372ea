#!/usr/bin/env -S python3 -B
"""Runs NATS JetStream as a g-set node. The set is one stream with a replica on each node. Requires nats-py.

See docs/servers.md for the commands.
"""

import asyncio
import os
import shutil
import threading
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

import adapter
import nats  # type: ignore[import-not-found]

CLIENTS, ROUTES = 14222, 16222
# The name of the stream, and of its only subject.
STREAM = "set"
# JetStream does not allow more replicas of a stream.
MAX_REPLICAS = 5
# JetStream's error code for a stream that does not exist.
STREAM_NOT_FOUND = 10059

Result = TypeVar("Result")


class JetStream(adapter.Server):
    def __init__(self, name: str, names: list[str]) -> None:
        super().__init__(name, names)
        # The driver is asynchronous, so all workers share one client, which runs on its own thread.
        self.client: Any = None
        self.connecting = asyncio.Lock()
        self.loop = asyncio.new_event_loop()
        threading.Thread(target=self.loop.run_forever, daemon=True).start()

    def url(self, first_port: int, name: str | None = None) -> str:
        return f"nats://{self.host}:{self.port(first_port, name)}"

    def command(self) -> list[str]:
        # Debian installs the server in /usr/sbin, which is not in an ordinary user's PATH.
        program = os.environ.get("NATS") or shutil.which("nats-server") or "/usr/sbin/nats-server"
        command = [program, "--name", self.name, "--addr", self.host, "--port", str(self.port(CLIENTS))]
        command += ["--jetstream", "--store_dir", "."]
        if routes := [self.url(ROUTES, name) for name in self.names if name != self.name]:
            command += ["--cluster_name", "gloomers", "--cluster", self.url(ROUTES), "--routes", ",".join(routes)]
        return command

    def call(self, operation: Callable[[Any], Awaitable[Result]]) -> Result:
        """Runs `operation` with a JetStream context for this node's server, and waits for its result."""
        return asyncio.run_coroutine_threadsafe(self.run_connected(operation), self.loop).result()

    async def run_connected(self, operation: Callable[[Any], Awaitable[Result]]) -> Result:
        async with self.connecting:
            if self.client is None or self.client.is_closed:
                try:
                    # A client that reconnects by itself would buffer messages and move to another node's server.
                    connect = nats.connect(self.url(CLIENTS), allow_reconnect=False, error_cb=ignore)
                    self.client = await asyncio.wait_for(connect, self.patience)
                except (OSError, nats.errors.Error) as error:
                    raise adapter.Refused(f"cannot connect: {error!r}") from None
        return await operation(self.client.jetstream(timeout=self.patience))

    def is_healthy(self) -> bool:
        replicas = min(len(self.names), MAX_REPLICAS)
        stream = self.call(lambda context: context.add_stream(name=STREAM, subjects=[STREAM], num_replicas=replicas))
        return replicas == 1 or bool(stream.cluster and stream.cluster.leader)

    def add(self, element: int) -> None:
        self.call(lambda context: context.publish(STREAM, str(element).encode()))

    def read_all(self) -> list[int]:
        return self.call(self.read_stream)

    async def read_stream(self, context: Any) -> list[int]:
        """Reads up to the last message that the stream's leader has. The consumer may run on a replica that lags."""
        try:
            state = (await context.stream_info(STREAM)).state
        except nats.js.errors.NotFoundError as error:
            if error.err_code != STREAM_NOT_FOUND:
                raise
            # The stream existed before the first operation, so the cluster has lost it with all of its messages.
            return []
        if state.messages == 0:
            return []
        elements, sequence = set(), 0
        subscription = await context.subscribe(STREAM, stream=STREAM, ordered_consumer=True)
        try:
            while sequence < state.last_seq:
                message = await subscription.next_msg(self.patience)
                elements.add(int(message.data))
                sequence = message.metadata.sequence.stream
        finally:
            await subscription.unsubscribe()
        return sorted(elements)


async def ignore(_error: Exception) -> None:
    """Keeps the driver from logging a traceback for an error that the failed operation reports anyway."""


adapter.run(JetStream)
