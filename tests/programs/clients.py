"""Tests the HTTP and RESP clients in examples/systems against scripted servers on loopback.

clients.rs runs each class. To run one by hand: python3 -B tests/programs/clients.py Resp
"""

import importlib
import json
import os
import re
import socket
import subprocess
import sys
import tempfile
import threading
import unittest
from pathlib import Path

SYSTEMS = Path(__file__).resolve().parents[2] / "examples/systems"
sys.path.insert(0, str(SYSTEMS))
adapter = importlib.import_module("adapter")

# Seconds after which a wait counts as a hang. No passing test waits this long.
PATIENCE = 20
# The outcomes of an operation that did not succeed.
REFUSED, UNKNOWN = "refused", "unknown"


class Last(bytes):
    """A reply after which the server closes the connection."""


class Mock:
    """A server that answers each request with the next of `replies`, and records the requests."""

    def __init__(self, replies):
        self.replies, self.requests, self.connections = list(replies), [], []
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            connection, _ = self.listener.accept()
            self.connections.append(connection)
            threading.Thread(target=self.serve, args=(connection,), daemon=True).start()

    def serve(self, connection):
        with connection, connection.makefile("rb") as stream:
            try:
                while request := read_request(stream):
                    self.requests.append(request)
                    reply = self.replies.pop(0) if self.replies else Last()
                    connection.sendall(reply)
                    if isinstance(reply, Last):
                        return
            except ConnectionError:
                pass

    def close_idle_connection(self, farewell=b""):
        self.connections[-1].sendall(farewell)
        self.connections[-1].shutdown(socket.SHUT_RDWR)


def read_request(stream):
    """Returns a RESP command as its words or an HTTP request as `METHOD target body`, or b"" at the end."""
    line = stream.readline()
    if line.startswith(b"*"):
        return b" ".join(stream.read(int(stream.readline()[1:]) + 2)[:-2] for _ in range(int(line[1:])))
    head = b""
    while field := stream.readline().strip():
        head += field + b"\n"
    length = re.search(rb"Content-Length: (\d+)", head)
    return b" ".join([*line.split()[:2], stream.read(int(length[1]) if length else 0)]).strip()


def http(status, body=b"", fields=b""):
    return b"HTTP/1.1 %d X\r\n%sContent-Length: %d\r\n\r\n%s" % (status, fields, len(body), body)


def redirect(status, location):
    return http(status, fields=f"Location: {location}\r\n".encode())


OK = b"HTTP/1.1 200 OK\r\n"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n"
ONE, TWO = http(200, b"1"), http(200, b"2")


class Case(unittest.TestCase):
    def refusing_url(self):
        """Returns the URL of a port that this test holds without listening on it."""
        held = socket.socket()
        self.addCleanup(held.close)
        held.bind(("127.0.0.1", 0))
        return f"http://127.0.0.1:{held.getsockname()[1]}/"

    def start_node(self, command):
        """Starts an adapter, and returns a function that sends it a request and returns the outcome."""
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        # The marker skips the health check.
        Path(folder.name, "was-healthy").touch()
        environment = {**os.environ, "GLOOMERS_NODE_DIR": folder.name}
        node = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment)
        self.addCleanup(node.communicate)

        def ask(**body):
            message = {"src": "c0", "dest": "127.0.0.1", "body": {"msg_id": 1, **body}}
            print(json.dumps(message), file=node.stdin, flush=True)
            reply = json.loads(node.stdout.readline())["body"]
            if reply["type"] == "error":
                return UNKNOWN if reply["code"] == adapter.UNKNOWN else REFUSED
            return reply.get("value")

        ask(type="init", node_id="127.0.0.1", node_ids=["127.0.0.1"])
        return ask


class PostClaims:
    """Claims about both `post` in adapter.py and `Post` in adapter.go. `self.post` posts {} to /a."""

    def test_a_connection_is_reused(self):
        mock = Mock([ONE, TWO])
        self.assertEqual([self.post(mock), self.post(mock), len(mock.connections)], [1, 2, 1])

    def test_a_post_that_may_have_been_processed_is_not_resent(self):
        mock = Mock([ONE, Last(), TWO])
        self.assertEqual([self.post(mock), self.post(mock), len(mock.requests)], [1, UNKNOWN, 2])

    def test_interim_replies_are_skipped(self):
        interim = b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 102 Processing\r\n\r\nHTTP/1.1 103 X\r\nLink: </b>\r\n\r\n"
        mock = Mock([interim + ONE, TWO])
        self.assertEqual([self.post(mock), self.post(mock)], [1, 2])

    def test_a_redirect_keeps_the_method_and_the_body(self):
        for status in (301, 307, 308):
            leader = Mock([redirect(status, "c?d=e"), ONE])
            follower = Mock([redirect(status, f"http://127.0.0.1:{leader.port}/b/")])
            self.assertEqual(self.post(follower), 1)
            self.assertEqual(leader.requests, [b"POST /b/ {}", b"POST /b/c?d=e {}"])

    def test_the_result_of_a_303_is_fetched_with_get(self):
        mock = Mock([redirect(303, "/b"), ONE])
        self.assertEqual([self.post(mock), mock.requests], [1, [b"POST /a {}", b"GET /b"]])

    def test_a_post_does_not_follow_a_302(self):
        mock = Mock([redirect(302, "/b"), ONE])
        self.assertEqual([self.post(mock), len(mock.requests)], [UNKNOWN, 1])

    def test_a_refused_redirect_is_definite_only_if_the_request_was_not_processed(self):
        self.assertEqual(self.post(Mock([redirect(307, self.refusing_url())])), REFUSED)
        self.assertEqual(self.post(Mock([redirect(303, self.refusing_url())])), UNKNOWN)

    def test_a_redirect_loop_ends(self):
        mock = Mock([redirect(307, "/a")] * 50)
        self.assertEqual([self.post(mock), len(mock.requests)], [UNKNOWN, 11])

    def test_every_2xx_except_202_is_a_success(self):
        mock = Mock([http(201, b"1"), b"HTTP/1.1 204 X\r\n\r\n", http(202, b"1")])
        self.assertEqual([self.post(mock) for _ in range(3)], [1, None, UNKNOWN])

    def test_every_valid_framing_is_read(self):
        for reply in [
            CHUNKED + b"1;name=value\r\n1\r\n01\r\n2\r\n0\r\nTrailer: x\r\n\r\n",
            OK + b"Content-Length: 1\r\nTransfer-Encoding: Chunked\r\n\r\n2\r\n12\r\n0\r\n\r\n",
            OK + b"content-length: 2\r\nContent-Length: 2\r\n\r\n12",
            OK + b"Folded: a\r\n b\r\nContent-Length: 2\r\n\r\n12",
            b"HTTP/1.1 200\nContent-Length: 2\n\n12",
            Last(b"HTTP/1.0 200 OK\r\n\r\n12"),
        ]:
            with self.subTest(reply):
                mock = Mock([reply, ONE])
                self.assertEqual([self.post(mock), self.post(mock)], [12, 1])

    def test_a_connection_is_not_reused_unless_it_is_persistent(self):
        for reply in [http(200, b"1", b"Connection: x, Close\r\n"), ONE.replace(b"1.1", b"1.0")]:
            mock = Mock([reply, TWO])
            self.assertEqual([self.post(mock), self.post(mock), len(mock.connections)], [1, 2, 2])

    def test_a_truncated_reply_is_indeterminate(self):
        for reply in [http(201, b"12"), CHUNKED + b"2\r\n12\r\n0\r\n\r\n"]:
            for length in range(len(reply)):
                with self.subTest(reply[:length]):
                    self.assertEqual(self.post(Mock([Last(reply[:length])])), UNKNOWN)

    def test_invalid_framing_is_indeterminate(self):
        for reply in [
            OK + b"Content-Length: 1\r\nContent-Length: 2\r\n\r\n12",
            OK + b"Content-Length: -1\r\n\r\n12",
            OK + b"Content-Length: x\r\n\r\n12",
            OK + b"Transfer-Encoding: gzip\r\n\r\n12",
            OK + b"no colon\r\n\r\n12",
            CHUNKED + b"1\r\n123\r\n0\r\n\r\n",
            CHUNKED + b"0x1\r\n1\r\n0\r\n\r\n",
            b"HTTP/1.1 101 Switching Protocols\r\n\r\n" + ONE,
            b"+OK\r\n",
        ]:
            with self.subTest(reply):
                self.assertEqual(self.post(Mock([Last(reply)])), UNKNOWN)


class PythonHttp(PostClaims, Case):
    def setUp(self):
        self.server = adapter.Server("n0", ["n0"])
        self.server.patience = PATIENCE

    def post(self, mock, method="POST"):
        try:
            return self.server.post(mock.port, "/a", method=method)
        except ConnectionRefusedError:
            return REFUSED
        except (ConnectionError, RuntimeError, ValueError):
            return UNKNOWN

    def test_a_connection_that_was_closed_while_idle_is_replaced(self):
        for farewell in (b"", http(408)):
            mock = Mock([ONE, TWO])
            self.post(mock)
            mock.close_idle_connection(farewell)
            self.assertEqual([self.post(mock), len(mock.requests)], [2, 2])

    def test_extra_data_is_not_taken_for_the_next_reply(self):
        mock = Mock([ONE + ONE, TWO])
        self.assertEqual([self.post(mock), self.post(mock)], [1, 2])

    def test_only_a_safe_method_is_resent_and_only_once(self):
        for method, replies, outcome, requests in [
            ("GET", [ONE, Last(), TWO], 2, 3),
            ("GET", [ONE, Last(), Last(), TWO], UNKNOWN, 3),
            ("PUT", [ONE, Last(), TWO], UNKNOWN, 2),
        ]:
            mock = Mock(replies)
            self.post(mock)
            self.assertEqual([self.post(mock, method), len(mock.requests)], [outcome, requests])

    def test_a_get_follows_a_302(self):
        self.assertEqual(self.post(Mock([redirect(302, "/b"), ONE]), "GET"), 1)

    def test_a_redirect_that_cannot_be_followed_is_returned(self):
        for reply in [http(307, b"x"), http(307, b"x", b"Location: https://127.0.0.1/\r\n")]:
            self.assertEqual(self.server.request(Mock([reply]).port, "POST", "/", ""), (307, "x"))

    def test_the_replies_to_head_and_304_have_no_body(self):
        for method, status in [("HEAD", 200), ("GET", 304)]:
            mock = Mock([http(status, b"12")[:-2], ONE])
            self.assertEqual(self.server.request(mock.port, method, "/", None), (status, ""))
            self.assertEqual([self.post(mock), len(mock.connections)], [1, 1])

    def test_text_is_sent_as_utf_8_and_a_binary_reply_keeps_its_status(self):
        mock = Mock([http(404, b"\xff")])
        self.assertEqual(self.server.request(mock.port, "POST", "/é x%20", "→")[0], 404)
        self.assertEqual(mock.requests, ["POST /%C3%A9%20x%20 →".encode()])


# A node whose `read` posts to the port that the key names.
GO_NODE = """package main

import (
	"fmt"
	"time"
)

func main() {
	client.Timeout = 20 * time.Second
	read := func(port int) (int, error) {
		value := 0
		err := Post(fmt.Sprintf("http://127.0.0.1:%d/a", port), Object{}, &value)
		return value, err
	}
	Run(func(string, []string) Server { return Server{Read: read} })
}
"""


class GoHttp(PostClaims, Case):
    @classmethod
    def setUpClass(cls):
        folder = tempfile.TemporaryDirectory()
        cls.addClassCleanup(folder.cleanup)
        Path(folder.name, "adapter.go").write_bytes((SYSTEMS / "adapter.go").read_bytes())
        Path(folder.name, "main.go").write_text(GO_NODE)
        subprocess.run(["go", "build", "-o", "node", "adapter.go", "main.go"], cwd=folder.name, check=True)
        cls.program = Path(folder.name, "node")

    def setUp(self):
        self.ask = self.start_node([self.program])

    def post(self, mock):
        # An empty reply leaves the value at zero.
        return self.ask(type="read", key=mock.port) or None


class Resp(Case):
    def connect(self, *replies):
        self.mock = Mock(replies)
        return adapter.Connection(self.mock.port, PATIENCE)

    def test_every_type_is_read(self):
        for reply, value in [
            (b"+OK\r\n", "OK"),
            (b":-12\r\n", -12),
            (b":+12\r\n", 12),
            (b"$0\r\n\r\n", ""),
            (b"$4\r\na\r\nb\r\n", "a\r\nb"),
            (b"$-1\r\n", None),
            (b"*0\r\n", []),
            (b"*-1\r\n", None),
            (b"*3\r\n*-1\r\n$-1\r\n*1\r\n:1\r\n", [None, None, [1]]),
        ]:
            with self.subTest(reply):
                self.assertEqual(self.connect(reply).call("GET"), value)

    def test_binary_strings_survive_a_round_trip(self):
        connection = self.connect(b"$2\r\n\xff\0\r\n", b"+OK\r\n")
        connection.call("SET", b"\xfe", connection.call("GET"))
        self.assertEqual(self.mock.requests[1], b"SET \xfe \xff\0")

    def test_a_truncated_or_invalid_reply_is_a_connection_error(self):
        whole = [b"$3\r\n123\r\n", b":123\r\n", b"+OK\r\n", b"-ERR no\r\n", b"*2\r\n-ERR\r\n:1\r\n"]
        truncated = [reply[:length] for reply in whole for length in range(len(reply))]
        invalid = [b"$1\r\n123\r\n", b"$-2\r\n", b"*-2\r\n", b":1_0\r\n", b"+OK\n", b"\r\n", b"_\r\n", OK]
        for reply in truncated + invalid:
            with self.subTest(reply), self.assertRaises(ConnectionError):
                self.connect(Last(reply)).call("GET")

    def test_a_nested_error_is_raised_after_the_whole_array_is_read(self):
        connection = self.connect(b"*3\r\n+OK\r\n*1\r\n-WRONGTYPE no\r\n:1\r\n", b":2\r\n")
        with self.assertRaisesRegex(RuntimeError, "^WRONGTYPE no$") as raised:
            connection.call("EXEC")
        self.assertEqual([connection.call("GET"), len(self.mock.connections)], [2, 1])
        self.assertEqual(raised.exception.reply, ["OK", [raised.exception], 1])

    def test_a_connection_that_was_closed_while_idle_is_replaced(self):
        connection = self.connect(b":1\r\n", b":2\r\n")
        connection.call("INCR")
        self.mock.close_idle_connection()
        self.assertEqual([connection.call("INCR"), len(self.mock.requests)], [2, 2])

    def test_a_connection_is_not_replaced_if_the_next_command_depends_on_it(self):
        for first, second in [("multi", "SET"), ("SELECT", "GET"), ("SET", "WAIT")]:
            connection = self.connect(b"+OK\r\n", b"+OK\r\n")
            connection.call(first)
            self.mock.close_idle_connection()
            self.assertRaises(ConnectionError, connection.call, second)
            self.assertEqual(len(self.mock.requests), 1)

    def test_a_command_that_may_have_been_processed_is_not_resent(self):
        connection = self.connect(b":1\r\n", Last(), b":2\r\n")
        connection.call("INCR")
        self.assertRaises(ConnectionError, connection.call, "INCR")
        self.assertEqual(len(self.mock.requests), 2)

    def test_the_rest_of_an_invalid_reply_is_not_taken_for_the_next_reply(self):
        connection = self.connect(b"*2\r\n?\r\n:1\r\n", b":2\r\n")
        self.assertRaises(ConnectionError, connection.call, "GET")
        self.assertEqual(connection.call("GET"), 2)


DESCRIPTION = """command = "true"
protocol = "{protocol}"
port = {port}
healthy = {{ send = "GET /", ok = "" }}
read = {{ send = "GET /$key", ok = '(\\d+)"?$', fail = "^null$|^-" }}
write = {{ send = "GET /$key/$value", ok = '^200|"error": "EXPECTED"', fail = "^-" }}
cas = {{ send = "GET /$key/$old/$new", ok = "^200" }}
"""


class Described(Case):
    def describe(self, protocol, *replies):
        self.mock = Mock(replies)
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        file = Path(folder.name, "store.toml")
        file.write_text(DESCRIPTION.format(protocol=protocol, port=self.mock.port))
        return self.start_node([sys.executable, "-B", SYSTEMS / "described.py", file])

    def test_a_write_is_not_resent_even_if_it_uses_get(self):
        # Each worker thread has its own connection, so a single write might not reuse one.
        ask = self.describe("http", *[ONE, Last()] * 10)
        outcomes = [ask(type="write", key=0, value=1) for _ in range(20)]
        self.assertEqual([outcomes, len(self.mock.requests)], [[None, UNKNOWN] * 10, 20])

    def test_a_null_array_is_null_and_a_truncated_reply_is_indeterminate(self):
        ask = self.describe("resp", b"*-1\r\n", Last(b"$5\r\n1234"), Last(b"-ERR no"), b"$2\r\n12\r\n")
        self.assertEqual([ask(type="read", key=0) for _ in range(4)], [REFUSED, UNKNOWN, UNKNOWN, 12])

    def test_a_nested_error_is_not_taken_for_the_failure_of_the_command(self):
        ask = self.describe("resp", b"*2\r\n+OK\r\n-ERR\r\n", b"*1\r\n-EXPECTED\r\n", b"-ERR\r\n")
        self.assertEqual([ask(type="write", key=0, value=1) for _ in range(3)], [UNKNOWN, None, REFUSED])


if __name__ == "__main__":
    unittest.main(warnings="ignore")
