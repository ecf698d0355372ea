#!/usr/bin/env -S python3 -B
"""A lock with a lease in Redis, for `-w mutex`. The holder works for a tenth of its lease, unless the server stalls."""

import contextlib
import time

import client
import redis  # type: ignore[import-not-found]

LEASE_MS = 1000
# Deletes the lock only if the caller still owns it.
UNLOCK = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end"


class Lock(client.Client):
    driver_errors = (redis.RedisError,)

    def connect(self) -> redis.Redis:
        no_retries = redis.retry.Retry(redis.backoff.NoBackoff(), 0)
        connection = redis.Redis(self.node, socket_timeout=self.timeout, retry=no_retries)
        connection.ping()
        return connection

    def main(self) -> None:
        owner = self.unique()
        with self.operation("acquire") as acquire:
            if not self.connection.set("lock", owner, nx=True, px=LEASE_MS):
                raise client.Failed("another client holds the lock")
        if not acquire.ok:
            return
        with contextlib.suppress(redis.RedisError):
            for _ in range(5):
                self.connection.incr("work")
                time.sleep(0.02)
        with self.operation("release"):
            if not self.connection.eval(UNLOCK, 1, "lock", owner):
                # Failed would mean that this client still holds the lock.
                raise client.Indeterminate("the lease has expired")


Lock().run()
