#!/usr/bin/env -S python3 -S
"""An echo node or a client that writes assertions as the Antithesis SDKs do. Its argument selects what it asserts."""

import io
import json
import os
import sys

MODE = sys.argv[1]
PATH = os.environ["ANTITHESIS_SDK_LOCAL_OUTPUT"]
OUTPUT = io.FileIO(PATH, "w")
print(f'Assertion output will be sent to: "{PATH}"\n')


def line(kind: str, condition: bool, message: str, details: object = None, hit: bool = True) -> bytes:
    location = {"file": __file__, "function": "handle", "begin_line": sys._getframe(1).f_lineno}
    fields = {"assert_type": kind, "must_hit": True, "hit": hit, "condition": condition, "message": message}
    return json.dumps({"antithesis_assert": fields | {"location": location, "details": details}}).encode() + b"\n"


def write_in_every_way() -> None:
    """Violates one assertion in each of the ways in which programs write, and one that counts the node's starts."""
    import ctypes

    with open(os.environ["GLOOMERS_NODE_DIR"] + "/../starts", "ab") as starts:
        starts.write(b".")
        start = starts.tell()
    OUTPUT.write(line("always", False, f"start {start}"))
    if start > 1:
        return
    halves = line("always", False, "in pieces").partition(b"pieces")
    OUTPUT.write(halves[0])
    script = 'printf %s "$0" >"$ANTITHESIS_SDK_LOCAL_OUTPUT"'
    os.spawnl(os.P_WAIT, "/bin/sh", "sh", "-c", script, line("always", False, "from a shell"))
    os.writev(OUTPUT.fileno(), halves[1:])
    libc = ctypes.CDLL(None)
    libc.fopen.restype = ctypes.c_void_p
    libc.fputs(line("always", False, "never flushed"), ctypes.c_void_p(libc.fopen(PATH.encode(), b"w")))


def handle(node: str, count: int) -> None:
    if MODE in ("violates", "crashes") and node == "n1" and count == 2:
        OUTPUT.write(line("always", False, "the <b>count</b> is\n\x1b[31msmall", {"count": count}))
        if MODE == "crashes":
            sys.exit("giving up")
    if MODE == "covers" and count == 1:
        OUTPUT.write(line("sometimes", False, "never true"))
        OUTPUT.write(line("reachability", False, "only declared", hit=False))
        coin = os.environ["COIN"]
        OUTPUT.write(line("sometimes", coin == "heads", "heads") + line("sometimes", coin == "tails", "tails"))


def take_turns() -> None:
    """Reports one operation in each turn after the setup, and may violate an assertion in the final turn."""
    for text in sys.stdin:
        turn = json.loads(text)["type"]
        if turn == "final" and MODE == "client":
            OUTPUT.write(line("always", False, "the client is content"))
        if turn == "invoked":
            print('{"type":"ok","f":"wait"}')
        print('{"type":"invoke","f":"wait"}' if turn in ("main", "final") else '{"type":"done"}', flush=True)


if MODE.endswith("client"):
    take_turns()
if MODE == "writes":
    write_in_every_way()
if MODE == "never-starts":
    OUTPUT.write(line("always", False, "the configuration is valid"))
    sys.exit(1)
for count, text in enumerate(sys.stdin):
    request = json.loads(text)
    body = request["body"]
    handle(request["dest"], count)
    reply = {"type": body["type"] + "_ok", "in_reply_to": body["msg_id"]}
    if body["type"] == "echo":
        reply["echo"] = body["echo"]
    print(json.dumps({"src": request["dest"], "dest": request["src"], "body": reply}), flush=True)
