#!/usr/bin/env -S python3 -SB
"""A node for broadcast, g-set, the counters and kafka, whose messages may have further fields that nobody reads.

    unread_fields.py DESIGN PLACE [FIELD...]

PLACE is the type of message that gets the fields: batch, ack, status, all or none. Without a FIELD, it gets each one.
"""

import sys
import time
from collections import Counter

from node import Node

DESIGN, PLACE, *CHOSEN = sys.argv[1:]
TICK_S = 0.1
# More messages in the recovery period would only slow the test.
STATUS_ENDS = time.monotonic() + 4

node = Node()
log, unsent, unacknowledged, committed = [], [], {}, {}
sent_to, received_from = Counter(), Counter()


def unread_fields(dest, count):
    nodes = sorted([node.id, *node.peers])
    sequence = sent_to.total()
    fields = {
        "sequence": sequence,
        "link_sequence": sent_to[dest] + 1,
        "index": len(log) - count,
        "last_index": max(len(log) - 1, 0),
        "indexes": list(range(len(log) - count, len(log))),
        "length": len(log),
        "count": count,
        "seconds": time.time(),
        "tick": int(time.monotonic() / TICK_S) % 1000,
        "clock": time.strftime("%H:%M:%S"),
        "id": f"{node.id}-{sequence}",
        "hops": sequence % 3,
        "zero": 0,
        "versions": {name: received_from[name] for name in nodes},
        "version_list": [received_from[name] for name in nodes],
        "nothing": [],
    }
    return {name: value for name, value in fields.items() if name in CHOSEN or not CHOSEN}


def send(dest, kind, count=0, **body):
    if PLACE in (kind, "all"):
        body |= unread_fields(dest, count)
        sent_to[dest] += 1
    node.send(dest, {"type": kind, **body})


def store(item, origin):
    if item not in log or isinstance(item, dict):
        log.append(item)
        received_from[origin] += 1


def send_batches():
    for peer in node.peers:
        if unsent:
            send(peer, "batch", len(unsent), items=unsent)
            unacknowledged.setdefault(peer, []).extend((time.monotonic(), item) for item in unsent)
    unsent.clear()


def add(item):
    store(item, node.id)
    unsent.append(item)
    if DESIGN in ("hurries", "counts"):
        send_batches()


def tick():
    for peer in node.peers:
        if time.monotonic() < STATUS_ENDS:
            send(peer, "status")
        # This design tries once more, with a message of another type.
        if DESIGN in ("gives-up", "drops-retries"):
            pending = unacknowledged.get(peer, [])
            overdue = time.monotonic() - 2 * TICK_S
            for _, item in [it for it in pending if it[0] < overdue]:
                send(peer, "again", item=item)
            unacknowledged[peer] = [it for it in pending if it[0] >= overdue]
    send_batches()


def messages_of(key):
    return sorted(item[1:] for item in log if item[0] == key)


def serve(body):
    match body:
        case {"type": "broadcast", "message": value} | {"type": "add", "element": value}:
            add(value)
        case {"type": "add", "delta": delta}:
            add({"delta": delta})
        case {"type": "read"} if DESIGN == "counts":
            return {"value": sum(item["delta"] for item in log)}
        case {"type": "read"}:
            return {"messages" if "topology" in committed else "value": log}
        case {"type": "topology"}:
            committed["topology"] = True
        case {"type": "send", "key": key, "msg": value}:
            # The messages of a log are 1, 2, 3 and so on, so they can serve as offsets.
            add([key, value, value])
            return {"offset": value}
        case {"type": "poll", "offsets": offsets}:
            return {"msgs": {key: [it for it in messages_of(key) if it[0] >= start] for key, start in offsets.items()}}
        case {"type": "commit_offsets", "offsets": offsets}:
            committed.update(offsets)
        case {"type": "list_committed_offsets", "keys": keys}:
            return {"offsets": {key: committed[key] for key in keys if key in committed}}
    return {}


def handle(message, body):
    src = message["src"]
    match body["type"]:
        case "batch":
            for item in body["items"] if DESIGN != "drops" else []:
                store(item, src)
            send(src, "ack", len(body["items"]))
        case "again" if DESIGN != "drops-retries":
            store(body["item"], src)
        case "ack":
            unacknowledged[src] = []
        case "again" | "status":
            pass
        case kind:
            node.reply(message, {"type": f"{kind}_ok", **serve(body)})


node.every(TICK_S, tick)
node.run(handle)
