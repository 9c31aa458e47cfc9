"""Consumers that wait for messages cost a node next to nothing."""

import contextlib
import time

from harness.node import Node, until
from harness.sse import offsets_of
from harness.websocket import WebSocket


def entries_during(seconds, node):
    before = node.metric("tidings_journal_committed_offset")
    time.sleep(seconds)
    return node.metric("tidings_journal_committed_offset") - before


def test_idle_consumers_do_not_acknowledge_their_own_acknowledgements():
    with Node() as node, contextlib.closing(WebSocket(node.port)) as socket:
        without = entries_during(2, node)
        for number in range(20):
            socket.send({"op": "subscribe", "id": f"s{number}", "topics": [f"c/{number}"], "consumer": f"c{number}"})
            socket.message("subscribed")
        until(lambda: entries_during(2, node) <= without, 40, "the log to rest as it did without the consumers")
        cursor = node.publish("c/7", "wake up")["cursor"]
        assert socket.message("event")["data"] == "wake up"

        def offset(cursor):
            return offsets_of(cursor)[0]

        until(lambda: offset(node.json("/v1/consumers/c7")["cursor"]) >= offset(cursor), 30, "the acknowledgement")
