#!/usr/bin/env -S python3 -B
"""A lock with a lease in etcd, for `-w mutex`. The holder renews its lease while it works."""

import contextlib
import time

import client
from etcd_client import EtcdClient, encode

LEASE_SECONDS = 2
LOCK = encode("lock")


class Lock(EtcdClient):
    def main(self) -> None:
        with self.operation("acquire") as acquire:
            lease = self.call("lease/grant", TTL=LEASE_SECONDS)["ID"]
            is_free = {"key": LOCK, "target": "CREATE", "createRevision": 0}
            take = {"requestPut": {"key": LOCK, "value": encode(self.name), "lease": lease}}
            if not self.call("kv/txn", compare=[is_free], success=[take]).get("succeeded"):
                raise client.Failed("another client holds the lock")
        if not acquire.ok:
            return
        # The mistake: a holder that cannot renew its lease goes on working.
        for _ in range(4):
            time.sleep(LEASE_SECONDS / 4)
            self.renew(lease)
        with self.operation("release"):
            try:
                self.call("lease/revoke", ID=lease)
            except client.Failed as error:
                # Failed would mean that this client still holds the lock.
                raise client.Indeterminate(str(error)) from error

    def renew(self, lease: str) -> None:
        with contextlib.suppress(client.Failed, client.Indeterminate, OSError, *self.driver_errors):
            self.call("lease/keepalive", ID=lease)
        self.disconnect()


Lock().run()
