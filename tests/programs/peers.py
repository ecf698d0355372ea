#!/usr/bin/env python3
"""Nodes of echo that reach each other by name, each at the same port. The first tells on stderr how long that takes.

Each connection and datagram is answered with its first bytes. With an argument, the first node asks the second over one
connection every 100 ms, and tells how long the longest answer took; if the argument is "insists", it ends with an error
when one takes long.
"""

import ctypes
import json
import os
import signal
import socket
import struct
import sys
import threading
import time

PORT = 7000
# More than all buffers on the way hold.
SIZE = 8 << 20


def say(what, begun):
    print(f"{what}: {(time.monotonic() - begun) * 1000:.0f} ms", file=sys.stderr, flush=True)


def answer_streams(listener):
    while True:
        client, _ = listener.accept()
        threading.Thread(target=answer_stream, args=(client,), daemon=True).start()


def answer_stream(client):
    # With a time-out, Python waits until it can write, and writes without blocking.
    client.settimeout(60)
    while data := client.recv(1 << 16):
        client.sendall(data)
    client.close()


def answer_datagrams(own):
    while True:
        data, sender = own.recvfrom(100)
        own.sendto(data, sender)


def measure(other):
    begun = time.monotonic()
    stream = socket.create_connection((other, PORT))
    say(f"connected with {stream.getpeername()} from {stream.getsockname()[0]}", begun)
    begun = time.monotonic()
    stream.sendall(b"x")
    stream.recv(1)
    say("answered", begun)
    stream.settimeout(60)
    threading.Thread(target=stream.sendall, args=(bytes(SIZE),)).start()
    left = SIZE
    while left:
        left -= len(stream.recv(1 << 16))
    print(f"{SIZE} bytes came back", file=sys.stderr, flush=True)
    begun = time.monotonic()
    stream.shutdown(socket.SHUT_WR)
    stream.recv(1)
    say("ended", begun)
    begun = time.monotonic()
    datagrams = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    datagrams.sendto(b"x", (other, PORT))
    say(f"a datagram from {datagrams.recvfrom(1)[1]}", begun)
    begun = time.monotonic()
    datagrams.connect((other, PORT))
    datagrams.send(b"x")
    datagrams.recv(1)
    say("one without an address", begun)
    begun = time.monotonic()
    threading.Timer(0.005, signal.pthread_kill, [threading.get_ident(), signal.SIGUSR1]).start()
    socket.create_connection((other, PORT))
    say("connected in spite of a signal", begun)
    begun = time.monotonic()
    signal.siginterrupt(signal.SIGUSR1, False)
    threading.Timer(0.005, signal.pthread_kill, [threading.get_ident(), signal.SIGUSR1]).start()
    # Python would hide an interruption.
    address = struct.pack("HH4s8x", socket.AF_INET, socket.htons(PORT), socket.inet_aton(socket.gethostbyname(other)))
    say(f"with SA_RESTART it returns {ctypes.CDLL(None).connect(socket.socket().detach(), address, 16)}", begun)
    begun = time.monotonic()
    try:
        socket.create_connection((other, PORT + 1))
    except ConnectionRefusedError:
        say("refused", begun)


def ask(other):
    stream, longest = socket.create_connection((other, PORT)), 0
    for _ in range(50):
        begun = time.monotonic()
        stream.sendall(b"x")
        stream.recv(1)
        longest = max(longest, time.monotonic() - begun)
        time.sleep(0.1)
    if sys.argv[1] == "insists" and longest > 0.1:
        os._exit(1)
    print(f"the longest answer took {longest * 1000:.0f} ms", file=sys.stderr, flush=True)


def main():
    signal.signal(signal.SIGUSR1, lambda *_: None)
    for line in sys.stdin:
        message = json.loads(line)
        body = message["body"]
        if body["type"] == "init":
            listener = socket.create_server(("", PORT))
            own = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
            own.bind(("", PORT))
            threading.Thread(target=answer_streams, args=(listener,), daemon=True).start()
            threading.Thread(target=answer_datagrams, args=(own,), daemon=True).start()
            if message["dest"] == "n0":
                # The others listen by then.
                threading.Timer(1, ask if sys.argv[1:] else measure, ["n1"]).start()
        reply = {**body, "type": body["type"] + "_ok", "in_reply_to": body["msg_id"]}
        print(json.dumps({"src": message["dest"], "dest": message["src"], "body": reply}), flush=True)


main()
