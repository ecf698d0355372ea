#!/usr/bin/env -S python3 -B
"""Runs a single PostgreSQL server as a txn-list-append node. Requires the pg8000 package.

See docs/servers.md for the commands.
"""

import argparse
import contextlib
import os
import pwd
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

import adapter
import pg8000.native  # type: ignore[import-not-found, import-untyped]

PORT = 15432
ROLE = "gloomers"
DATA = Path("postgres")

# Maelstrom's error code for a transaction that was aborted because of a conflict.
CONFLICT = 30
# The SQLSTATE codes serialization_failure and deadlock_detected.
CONFLICT_STATES = ("40001", "40P01")


def program(name: str) -> str:
    """Returns the path of a PostgreSQL program. Debian keeps these programs outside PATH, in a folder per version."""
    if server := shutil.which(os.environ.get("POSTGRES", "postgres")):
        return str(Path(server).resolve().with_name(name))
    installed = list(Path("/usr/lib/postgresql").glob("*/bin/postgres"))
    if "POSTGRES" in os.environ or not installed:
        raise FileNotFoundError("PostgreSQL was not found; install it, or set POSTGRES to the path of `postgres`")
    return str(max(installed, key=lambda path: float(path.parts[-3])).with_name(name))


def unprivileged() -> dict[str, Any]:
    """Returns the subprocess options for PostgreSQL's programs, which refuse to run as root."""
    if os.geteuid() != 0:
        return {}
    nobody = pwd.getpwnam("nobody")
    return {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}


def hand_over(folder: Path) -> None:
    """Makes the server's user the owner of `folder` and its contents."""
    if owner := unprivileged():
        for path in [folder, *folder.rglob("*")]:
            os.chown(path, owner["user"], owner["group"], follow_symlinks=False)


def initdb(folder: Path) -> None:
    """Creates a database cluster in the empty `folder`. Small WAL segments make the cluster faster to copy."""
    hand_over(folder)
    options = ["--username", ROLE, "--auth", "trust", "--no-locale", "--wal-segsize", "1", "--no-sync"]
    command = [program("initdb"), "--pgdata", str(folder.resolve()), *options]
    subprocess.run(command, cwd=folder, stdin=subprocess.DEVNULL, stdout=sys.stderr, check=True, **unprivileged())


def is_conflict(error: Exception) -> bool:
    details = error.args[0] if isinstance(error, pg8000.native.DatabaseError) else None
    return isinstance(details, dict) and details["C"] in CONFLICT_STATES


class Postgres(adapter.Server):
    # A statement may wait for the locks of several other transactions in turn.
    patience = 4

    def command(self) -> list[str]:
        if len(self.names) != 1:
            raise ValueError("this adapter runs a single server; use --node-count 1")
        if not DATA.exists():
            if OPTIONS.template:
                shutil.copytree(OPTIONS.template, DATA)
                hand_over(DATA)
            else:
                DATA.mkdir()
                initdb(DATA)
        # A kill leaves the lock file behind, and its process ID may now belong to another process.
        (DATA / "postmaster.pid").unlink(missing_ok=True)
        # By default, a deadlock blocks its clients for a whole second.
        settings = ["deadlock_timeout=100ms", "unix_socket_directories=", *OPTIONS.settings]
        command = [program("postgres"), "-D", str(DATA), "-h", self.host, "-p", str(self.port(PORT))]
        return command + [f"--{setting}" for setting in settings]

    def process_options(self) -> dict[str, Any]:
        return unprivileged()

    def connect(self) -> pg8000.native.Connection:
        return pg8000.native.Connection(
            ROLE, self.host, "postgres", self.port(PORT), timeout=self.patience, ssl_context=False
        )

    def is_healthy(self) -> bool:
        with self.connect() as session:
            # The table must survive a crash even if the test turns synchronous_commit off.
            session.run("SET synchronous_commit = on")
            session.run("CREATE TABLE IF NOT EXISTS lists (key bigint PRIMARY KEY, elements bigint[] NOT NULL)")
        return True

    def transact(self, operations: list[list[Any]]) -> list[list[Any]]:
        """Runs one SQL statement per operation. Each thread keeps its session until that session fails."""
        session = self.connections.__dict__.pop("session", None)
        is_committing = False
        try:
            session = session or self.connect()
            session.run("BEGIN ISOLATION LEVEL " + OPTIONS.isolation.replace("-", " "))
            results = [[kind, key, execute(session, kind, key, value)] for kind, key, value in operations]
            is_committing = True
            session.run("COMMIT")
        except (pg8000.native.Error, OSError) as error:
            if is_conflict(error):
                if not is_committing:
                    session.run("ROLLBACK")
                self.connections.session = session
                raise adapter.Refused(error.args[0]["M"], CONFLICT) from None
            if session:
                with contextlib.suppress(pg8000.native.Error, OSError):
                    session.close()
            if is_committing:
                raise
            # The server rolls back a transaction whose session ends before COMMIT.
            raise adapter.Refused(repr(error)) from None
        self.connections.session = session
        return results


def execute(session: pg8000.native.Connection, kind: str, key: int, value: Any) -> Any:
    """Performs one operation of a transaction, and returns the appended element or the list that was read."""
    if kind == "append":
        session.run(
            f"INSERT INTO lists VALUES ({key:d}, ARRAY[{value:d}]) "
            "ON CONFLICT (key) DO UPDATE SET elements = lists.elements || excluded.elements"
        )
        return value
    rows = session.run(f"SELECT elements FROM lists WHERE key = {key:d}")
    return rows[0][0] if rows else None


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    levels = ["read-committed", "repeatable-read", "serializable"]
    parser.add_argument("--isolation", choices=levels, default="serializable", help="default: serializable")
    parser.add_argument("--template", type=Path, metavar="DIR", help="copy this cluster instead of running initdb")
    parser.add_argument("--make-template", type=Path, metavar="DIR", help="create a cluster for --template and exit")
    parser.add_argument("-c", dest="settings", action="append", default=[], metavar="NAME=VALUE", help="server setting")
    options = parser.parse_args()
    if options.template and not (options.template.is_absolute() and (options.template / "PG_VERSION").exists()):
        parser.error("--template must be the absolute path of a folder that --make-template created")
    if options.make_template and options.make_template.exists():
        parser.error(f"{options.make_template} already exists")
    return options


OPTIONS = parse_options()
if OPTIONS.make_template:
    # The server's user may have no access to the destination.
    with tempfile.TemporaryDirectory() as scratch:
        initdb(Path(scratch))
        shutil.copytree(scratch, OPTIONS.make_template)
else:
    adapter.run(Postgres)
