"""The base of the clients of etcd, which use its JSON gateway."""

import base64
import http.client
import json
from typing import Any

import client

PORT = 2379


def encode(text: object) -> str:
    return base64.b64encode(str(text).encode()).decode()


class EtcdClient(client.Client):
    driver_errors = (http.client.HTTPException,)

    def connect(self) -> http.client.HTTPConnection:
        connection = http.client.HTTPConnection(self.node, PORT, timeout=self.timeout)
        connection.connect()
        return connection

    def call(self, path: str, **body: Any) -> Any:
        self.connection.request("POST", "/v3/" + path, json.dumps(body).encode())
        response = self.connection.getresponse()
        reply = response.read()
        if response.status != 200:
            raise client.Indeterminate(reply.decode(errors="replace"))
        return json.loads(reply)

    def setup(self) -> None:
        """Waits until the cluster has a leader."""
        self.call("kv/range", key=encode("any"))
