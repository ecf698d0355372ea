#!/usr/bin/env -S python3 -SB
"""A client for named_faults.rs. With `set`, it adds to a Maelstrom-style g-set, and writes to the service lin-kv first.
With `lock`, it holds a lock for 0.3 s without asking anyone, so only the times of its turns keep the holders apart."""

import sys
import time

import client  # type: ignore[import-not-found]


class Client(client.Client):  # type: ignore[misc]
    def main(self) -> None:
        if sys.argv[1] == "lock":
            with self.operation("acquire", "door"):
                pass
            time.sleep(0.3)
            with self.operation("release", "door"):
                pass
            return
        # An error here ends the test, because no partition reaches a service.
        self.rpc("lin-kv", {"type": "write", "key": 1, "value": 1})
        with self.operation("add", self.unique()) as add:
            self.rpc(self.node, {"type": "add", "element": add.value})

    def final(self) -> None:
        if sys.argv[1] == "set":
            with self.operation("read") as read:
                read.value = self.rpc(self.node, {"type": "read"})["value"]


Client().run()
