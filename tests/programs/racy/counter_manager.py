#!/usr/bin/env -S python3 -SB
"""A counter in a second process, reached over a Unix socket. `+=` is two round trips; the fixed version has a lock."""

import multiprocessing

from threaded import guard, serve


def add(body):
    with guard:
        total.value += body["delta"]


if __name__ == "__main__":
    total = multiprocessing.get_context("fork").Manager().Value("i", 0)
    serve(add=add, read=lambda _: {"value": total.value})
