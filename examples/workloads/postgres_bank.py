#!/usr/bin/env -S python3 -B
"""A bank in PostgreSQL, for `-w bank`. The argument is the isolation level, such as read-committed or serializable."""

import contextlib
import random
import sys
from collections.abc import Iterator

import client
import pg8000.native as pg  # type: ignore[import-not-found, import-untyped]

ACCOUNTS = range(4)


class Bank(client.Client):
    driver_errors = (pg.Error,)

    def connect(self) -> pg.Connection:
        return pg.Connection("postgres", self.node, timeout=self.timeout, ssl_context=False)

    def setup(self) -> None:
        self.connection.run("CREATE TABLE IF NOT EXISTS bank (id int PRIMARY KEY, balance int CHECK (balance >= 0))")
        for account in ACCOUNTS:
            self.connection.run(f"INSERT INTO bank VALUES ({account}, 25) ON CONFLICT DO NOTHING")

    @contextlib.contextmanager
    def transaction(self) -> Iterator[pg.Connection]:
        try:
            self.connection.run("BEGIN ISOLATION LEVEL " + sys.argv[1].replace("-", " "))
            yield self.connection
            self.connection.run("COMMIT")
        except pg.DatabaseError as error:
            # These SQLSTATE codes abort the transaction: a serialization failure, a deadlock and an overdraft.
            if error.args[0]["C"] not in ("40001", "40P01", "23514"):
                raise
            self.connection.run("ROLLBACK")
            raise client.Failed(error.args[0]["M"]) from None

    def main(self) -> None:
        if random.random() < 0.5:
            return self.final()
        (source, target), amount = random.sample(ACCOUNTS, 2), random.randint(1, 5)
        with self.operation("transfer", {"from": source, "to": target, "amount": amount}), self.transaction() as db:
            for account, change in sorted([(source, -amount), (target, amount)]):
                db.run(f"UPDATE bank SET balance = balance + {change} WHERE id = {account}")

    def final(self) -> None:
        with self.operation("read") as op, self.transaction() as db:
            op.value = {each: db.run(f"SELECT balance FROM bank WHERE id = {each}")[0][0] for each in ACCOUNTS}


Bank().run()
