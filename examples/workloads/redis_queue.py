#!/usr/bin/env -S python3 -B
"""A queue in a Redis list, for `-w queue`."""

import random

import client
import redis  # type: ignore[import-not-found]


class Queue(client.Client):
    driver_errors = (redis.RedisError,)

    def connect(self) -> redis.Redis:
        no_retries = redis.retry.Retry(redis.backoff.NoBackoff(), 0)
        connection = redis.Redis(self.node, socket_timeout=self.timeout, retry=no_retries)
        connection.ping()
        return connection

    def main(self) -> None:
        if random.random() < 0.6:
            with self.operation("enqueue", self.unique()) as op:
                self.connection.lpush("jobs", op.value)
        else:
            with self.operation("dequeue") as op:
                job = self.connection.rpop("jobs")
                op.value = None if job is None else int(job)

    def final(self) -> None:
        with self.operation("drain") as op:
            op.value = []
            while (job := self.connection.rpop("jobs")) is not None:
                op.value.append(int(job))


Queue().run()
