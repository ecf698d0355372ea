#!/usr/bin/env -S python3 -B
"""A set in etcd, for `-w g-set`. With a node's name as its argument, c0 removes that member during the test."""

import base64
import contextlib
import sys
import time

import client
from etcd_client import EtcdClient, encode

# etcd refuses to remove a member until the others have been connected for five seconds.
REMOVE_AFTER = 6


class Set(EtcdClient):
    leaving = sys.argv[1] if len(sys.argv) > 1 else None
    started = time.monotonic()

    def main(self) -> None:
        if self.index == 0 and self.leaving and time.monotonic() > self.started + REMOVE_AFTER:
            self.remove_member()
        element = self.unique()
        with self.operation("add", element):
            self.call("kv/put", key=encode(f"set/{element}"), value=encode(element))

    def remove_member(self) -> None:
        """Tries to remove the member. A change of the membership is no operation of the workload."""
        with contextlib.suppress(client.Failed, client.Indeterminate, OSError, *self.driver_errors):
            for member in self.call("cluster/member/list")["members"]:
                if member.get("name") == self.leaving:
                    self.call("cluster/member/remove", ID=member["ID"])
            self.leaving = None
        self.disconnect()

    def final(self) -> None:
        with self.operation("read") as read:
            found = self.call("kv/range", key=encode("set/"), range_end=encode("set0"))
            read.value = [int(base64.b64decode(item["value"])) for item in found.get("kvs", [])]


Set().run()
