#!/usr/bin/env -S python3 -SB
"""An echo node with a second thread, which does what the first argument names. It logs if the second one is `log`."""

import json
import logging
import os
import select
import sys
import threading
import time


def poll_a_pipe() -> None:
    epoll = select.epoll()
    epoll.register(os.pipe()[0], select.EPOLLIN)
    epoll.poll()


def log(line: str) -> None:
    logging.getLogger(__name__).warning("received %s", line)
    os.writev(2, [b"in ", b"several "])
    os.write(duplicate, b"pieces\n")


logging.basicConfig(format="%(asctime)s %(process)d %(thread)d %(message)s")
duplicate = os.dup(2)
waits = {"lock": threading.Event().wait, "sleep": lambda: time.sleep(3600), "epoll": poll_a_pipe}
threading.Thread(target=waits[sys.argv[1]], daemon=True).start()
for line in sys.stdin:
    message = json.loads(line)
    body = message["body"]
    if sys.argv[2] == "log" and body["type"] == "echo":
        log(line)
    reply = {"type": body["type"] + "_ok", "in_reply_to": body["msg_id"]}
    if "echo" in body:
        reply["echo"] = body["echo"]
    print(json.dumps({"src": message["dest"], "dest": message["src"], "body": reply}), flush=True)
