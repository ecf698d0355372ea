#!/usr/bin/env -S python3 -B
"""A work queue in NATS JetStream with a replica on each node, for `-w queue`."""

import asyncio
import logging
import random
from typing import Any

import client
import nats  # type: ignore[import-not-found]

# The driver is asynchronous, but a client performs one operation at a time.
wait = asyncio.new_event_loop().run_until_complete
# The driver would log a traceback for each error that the history records anyway.
logging.disable()


class Queue(client.Client):
    driver_errors = (nats.errors.Error,)

    def connect(self) -> Any:
        return wait(asyncio.wait_for(nats.connect(f"nats://{self.node}", allow_reconnect=False), self.timeout))

    def close(self, connection: Any) -> None:
        wait(connection.close())

    def jetstream(self) -> Any:
        return self.connection.jetstream(timeout=self.timeout)

    def setup(self) -> None:
        wait(self.jetstream().add_stream(name="jobs", retention="workqueue", num_replicas=len(self.nodes)))
        wait(self.jetstream().add_consumer("jobs", durable_name="workers", ack_wait=self.timeout))

    def receive(self, seconds: float) -> list[Any]:
        """Returns a list of at most one message. NATS delivers a message again unless it is acknowledged."""
        subscription = wait(self.jetstream().pull_subscribe_bind("workers", "jobs"))
        try:
            return wait(subscription.fetch(timeout=seconds))
        except TimeoutError:
            return []
        finally:
            wait(subscription.unsubscribe())

    def main(self) -> None:
        if random.random() < 0.7:
            with self.operation("enqueue", self.unique()) as op:
                wait(self.jetstream().publish("jobs", str(op.value).encode()))
            return
        with self.operation("dequeue") as op:
            try:
                messages = self.receive(0.2)
            except nats.errors.Error as error:
                raise client.Failed(error) from None
            for message in messages:
                op.value = int(message.data)
                wait(message.ack_sync(self.timeout))

    def final(self) -> None:
        with self.operation("drain") as op:
            op.value = []
            # A power failure can destroy the stream or the consumer, which a worker would then create again.
            self.setup()
            while messages := self.receive(2 * self.timeout):
                op.value.append(int(messages[0].data))
                wait(messages[0].ack_sync(self.timeout))
            # Silence alone does not show that the queue is empty.
            if wait(self.jetstream().consumer_info("jobs", "workers")).num_pending:
                raise client.Indeterminate("the consumer has messages, but delivers none")


Queue().run()
