"""Makes a server the node of a test: starts it, waits until it is healthy, and turns requests into calls of it.

An adapter is a class with the server's command and the operations of a workload:

    class MyStore(adapter.Server):
        def command(self): return ["my-store", "--port", str(self.port(7000)), "--data", "."]
        def is_healthy(self): return self.post(self.port(7000), "/health")["status"] == "ok"
        def read(self, key): ...

    adapter.run(MyStore)

What an operation raises decides how it counts: Refused, or a connection that was refused, means that nothing has
happened; after any other exception it may have happened or not.
"""

import concurrent.futures
import http.client
import json
import os
import socket
import subprocess
import sys
import threading
import time
import traceback

# Errors of Maelstrom's protocol: those below certainly mean that nothing has happened, except the last.
UNAVAILABLE, NO_SUCH_KEY, OTHER_VALUE, UNKNOWN = 11, 20, 22, 13

# Operations that wait for an answer at the same time; more wait for their turn.
WORKERS = 32


class Refused(Exception):
    """The operation did not happen, and will not."""

    def __init__(self, text, code=UNAVAILABLE):
        super().__init__(text)
        self.code = code


class Connection:
    """Speaks Redis' protocol (RESP)."""

    def __init__(self, port, patience, host="127.0.0.1"):
        self.socket = socket.create_connection((host, port), patience)
        self.answers = self.socket.makefile("rb")

    def call(self, *words):
        words = [str(word).encode() for word in words]
        self.socket.sendall(b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(w), w) for w in words))
        return self.answer()

    def answer(self):
        line = self.answers.readline()
        if not line:
            raise ConnectionError("closed")
        kind, rest = line[:1], line[1:-2]
        if kind == b"-":
            raise RuntimeError(rest.decode())
        if kind == b"$":
            return None if rest == b"-1" else self.answers.read(int(rest) + 2)[:-2].decode()
        if kind == b"*":
            return [self.answer() for _ in range(int(rest))]
        return int(rest) if kind == b":" else rest.decode()


class Server:
    """A server that runs beside this process, with a folder of its own as working directory."""

    # How long a server may take to answer one call, in seconds: clients of a test wait for one.
    patience = 0.9
    host = "127.0.0.1"

    def __init__(self, name, names):
        self.name, self.names = name, names
        self.connections = threading.local()

    def port(self, first, name=None):
        """A port for each node, so that all can run on one machine: the first node has the first port."""
        return first + self.names.index(name or self.name)

    def command(self):
        """The command that starts the server, or a list of several commands."""
        raise NotImplementedError

    def is_healthy(self):
        """Whether the server can answer requests. It is asked until it can; an exception means that it cannot yet."""
        return True

    def start(self):
        commands = self.command()
        for command in [commands] if isinstance(commands[0], str) else commands:
            # Its output is this node's log; stdout belongs to the protocol.
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=sys.stderr)
            threading.Thread(target=end_with, args=(process,), daemon=True).start()
        # One that was killed need not find the others at once: until it does, its operations fail.
        while not os.path.exists("was-healthy"):
            try:
                if self.is_healthy():
                    open("was-healthy", "w").close()
                    return
            except Exception:  # pylint: disable=broad-except
                pass
            time.sleep(0.1)

    def request(self, port, method, path, body):
        """Returns the status and the text of an answer of HTTP. Each thread keeps its connections."""
        kept = self.connections.__dict__
        connection = kept.pop(port, None) or http.client.HTTPConnection(self.host, port, timeout=self.patience)
        connection.request(method, path, body, {"Content-Type": "application/json"})
        response = connection.getresponse()
        answer = response.read()
        kept[port] = connection
        return response.status, answer.decode()

    def post(self, port, path, body=None, method="POST"):
        """Sends JSON to the server, and returns its JSON."""
        status, answer = self.request(port, method, path, json.dumps(body or {}))
        if status != 200:
            raise RuntimeError(f"{status}: {answer[:200]}")
        return json.loads(answer)


def end_with(process):
    """A server that crashes is a node that crashes, so that the test shows its last words."""
    status = process.wait()
    if status != 0:
        os._exit(status if status > 0 else 128 - status)


def answer_to(server, body):
    """Performs the operation of a request; returns the body of the reply."""
    kind = body["type"]
    if kind == "read" and "key" in body:
        value = server.read(body["key"])
        if value is None:
            raise Refused("no such key", NO_SUCH_KEY)
        return {"value": value}
    if kind == "read":
        return {"value": server.read_all()}
    if kind == "write":
        server.write(body["key"], body["value"])
    elif kind == "add":
        server.add(body["element"])
    elif kind == "cas":
        if not server.cas(body["key"], body["from"], body["to"]):
            raise Refused("another value", OTHER_VALUE)
    elif kind == "txn":
        return {"txn": server.transact(body["txn"])}
    else:
        raise Refused(f"no operation {kind}", 10)
    return {}


def run(server_type):
    """Answers the requests of a test until stdin ends."""
    folder = os.environ["GLOOMERS_NODE_DIR"]
    os.makedirs(folder, exist_ok=True)
    # Servers see relative paths only, which are the same in each run.
    os.chdir(folder)
    lock = threading.Lock()
    workers = concurrent.futures.ThreadPoolExecutor(WORKERS)
    server = None

    def reply(message, body):
        body["in_reply_to"] = message["body"]["msg_id"]
        line = json.dumps({"src": message["dest"], "dest": message["src"], "body": body})
        with lock:
            print(line, flush=True)

    def begin(message):
        try:
            server.start()
            reply(message, {"type": "init_ok"})
        except Exception:  # pylint: disable=broad-except
            traceback.print_exc()
            os._exit(1)

    def perform(message):
        try:
            body = answer_to(server, message["body"])
            reply(message, {"type": message["body"]["type"] + "_ok", **body})
        except Refused as error:
            reply(message, {"type": "error", "code": error.code, "text": str(error)})
        except ConnectionRefusedError as error:
            reply(message, {"type": "error", "code": UNAVAILABLE, "text": str(error)})
        except Exception as error:  # pylint: disable=broad-except
            reply(message, {"type": "error", "code": UNKNOWN, "text": repr(error)})

    for line in sys.stdin:
        message = json.loads(line)
        if message["body"]["type"] == "init":
            server = server_type(message["body"]["node_id"], message["body"]["node_ids"])
            workers.submit(begin, message)
        else:
            workers.submit(perform, message)
    # Whatever still runs ends with this process.
    os._exit(0)
