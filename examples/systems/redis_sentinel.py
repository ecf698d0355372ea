#!/usr/bin/env -S python3 -B
"""Redis with replicas and Sentinel as a node of g-set. The first node has the first master."""

import os
import threading

import adapter
from adapter import Connection

SERVERS, SENTINELS = 6379, 26379
MASTER = "main"

CONFIGURATION = """port {port}
sentinel monitor {master} 127.0.0.1 {first} {quorum}
sentinel down-after-milliseconds {master} 1000
sentinel failover-timeout {master} 4000
"""


class Redis(adapter.Server):
    kept = threading.local()

    def command(self):
        first = self.port(SERVERS, self.names[0])
        quorum = len(self.names) // 2 + 1
        if not os.path.exists("sentinel.conf"):
            with open("sentinel.conf", "w", encoding="utf-8") as file:
                file.write(CONFIGURATION.format(port=self.port(SENTINELS), master=MASTER, first=first, quorum=quorum))
        program = os.environ.get("REDIS", "redis-server")
        server = [program, "--port", str(self.port(SERVERS)), "--save", "", "--repl-diskless-sync-delay", "0"]
        if self.name != self.names[0]:
            server += ["--replicaof", "127.0.0.1", str(first)]
        return [server, [program, "sentinel.conf", "--sentinel"]]

    def is_healthy(self):
        role = Connection(self.port(SERVERS), self.patience).call("ROLE")
        sentinel = Connection(self.port(SENTINELS), self.patience)
        others = int(dict(zip(*[iter(sentinel.call("SENTINEL", "MASTER", MASTER))] * 2))["num-other-sentinels"])
        return (role[0] == "master" or role[3] == "connected") and others == len(self.names) - 1

    def call(self, *words):
        """Asks the master, which this node's Sentinel names. Each thread keeps its connection until that fails."""
        connection = self.kept.__dict__.pop("connection", None)
        if connection is None or connection.peek() == b"":
            sentinel = Connection(self.port(SENTINELS), self.patience)
            connection = Connection(int(sentinel.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", MASTER)[1]), self.patience)
            # Sentinel disconnects the clients of a demoted master, so that they ask for the new one.
            connection.reconnects = False
        answer = connection.call(*words)
        self.kept.connection = connection
        return answer

    def add(self, element):
        self.call("SADD", "set", element)

    def read_all(self):
        return sorted(int(element) for element in self.call("SMEMBERS", "set"))


adapter.run(Redis)
