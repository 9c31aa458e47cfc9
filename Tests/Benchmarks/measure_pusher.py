#!/usr/bin/python3 -B
"""Compares what a delivery costs a node over Pusher's protocol and over tidings.v1.

usage: Tests/Benchmarks/measure_pusher.py [SUBSCRIBERS] [MESSAGES]

All subscribers have one channel. A message follows when all have the previous one, so each delivery is one write.
"""

import json
import pathlib
import resource
import statistics
import sys
import tempfile

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness.node import Node
from harness.pusher_clients import Page, configure, server
from harness.websocket import WebSocket

ROUNDS = 3


def own(node):
    socket = WebSocket(node.port)
    socket.subscribe("shop/news")
    return socket


def pusher(node):
    page = Page(node)
    page.join("news")
    return page


def measure(subscribe, subscribers=1000, messages=300):
    """Returns the microseconds of processor time for each delivery."""
    with (
        tempfile.TemporaryDirectory() as folder,
        Node("--event-loops", "1", "--shards", "1", *configure(pathlib.Path(folder))) as node,
    ):
        sockets, api = [subscribe(node) for _ in range(subscribers)], server(node)
        node.wait_for_write_ahead_log()
        before = node.processor_time()
        for number in range(messages):
            data = f"message {number}".ljust(100, ".")
            api.trigger("news", "item", data)
            for socket in sockets:
                while "data" not in (message := json.loads(socket.receive()[1])):
                    pass  # A heartbeat.
                assert message["data"] == data, message
        return (node.processor_time() - before) * 1e6 / subscribers / messages


if __name__ == "__main__":
    if len(sys.argv) > 3 or not all(word.isdigit() for word in sys.argv[1:]):
        sys.exit(__doc__)
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    rounds = [[measure(subscribe, *map(int, sys.argv[1:])) for subscribe in (own, pusher)] for _ in range(ROUNDS)]
    for name, costs in zip(("tidings.v1", "Pusher"), zip(*rounds)):
        print(f"{name:10}  {statistics.median(costs):.2f} µs for each delivery ({min(costs):.2f} to {max(costs):.2f})")
