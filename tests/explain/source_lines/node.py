"""An echo node with a thread per request. From the third request on, it has the bug that its argument names."""

import json
import sys
import threading
import time

bug = sys.argv[1]
output = threading.Lock()


def send(request, dest, body):
    with output:
        print(json.dumps({"src": request["dest"], "dest": dest, "body": body}), flush=True)


def reply(request, body):
    send(request, request["src"], {**body, "in_reply_to": request["body"]["msg_id"]})


def handle(request, number):
    body = request["body"]
    if body["type"] == "init":
        reply(request, {"type": "init_ok"})
    elif body["type"] == "rumor":
        for peer in ["n0", "n1", "n0", "n1"]:
            send(request, peer, {"type": "rumor"})  # floods
    elif number < 3:
        reply(request, {"type": "echo_ok", "echo": body["echo"]})
    elif bug == "hangs":
        threading.Event().wait()  # hangs
    elif bug == "lies":
        reply(request, {"type": "echo_ok", "echo": "\x1b[31m<b>"})  # lies
    elif bug == "prints":
        print("debugging", flush=True)  # prints
    elif bug == "floods":
        send(request, "n0", {"type": "rumor"})


def tick():
    while True:
        time.sleep(1)


if bug == "dawdles":
    time.sleep(100)  # dawdles
threading.Thread(target=tick, daemon=True).start()
for number, line in enumerate(sys.stdin):
    if number == 3 and bug == "crashes":
        raise KeyError(number)  # crashes
    while number == 3 and bug == "spins": pass  # spins
    threading.Thread(target=handle, args=(json.loads(line), number), daemon=True).start()
