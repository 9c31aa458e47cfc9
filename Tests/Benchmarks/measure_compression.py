#!/usr/bin/python3 -B
"""Measures the CPU time of a node for catching up, with and without compression, and the bytes that a client downloads.
usage: Tests/Benchmarks/measure_compression.py [OTHER PROGRAM]

With another program, such as an earlier release, both take turns in the same run. This is not a test.
"""

import contextlib
import pathlib
import statistics
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness import downloads
from harness.node import BINARY, Node
from harness.returning import processor_seconds
from harness.wire import fetch

ROUNDS = 7
GZIP = {"Accept-Encoding": "gzip"}


def articles(topic, count=3000):
    """Messages of about 1.3 kB."""
    text = downloads.words(230 * count, "articles")
    return [{"topic": topic, "data": {"text": " ".join(text[230 * n : 230 * (n + 1)])}} for n in range(count)]


def by_stream(node, topic, headers):
    """The topic is closed, so the stream ends. A compressed one ends when it has caught up."""
    return len(fetch(node.port, "GET", f"/v1/events?topic={topic}&since=earliest", headers, timeout=60).body)


def by_websocket(node, topic, count, offer):
    with contextlib.closing(downloads.CountingSocket(node, downloads.PAGES, offer)) as socket:
        socket.subscribe(topic, since="earliest")
        socket.events(count)
        return socket.size


# Each returns the bytes that the client has downloaded.
TRANSPORTS = {
    "polls": lambda node, topic, count, packs: downloads.by_polls(node, topic, GZIP if packs else ())[1],
    "SSE": lambda node, topic, count, packs: by_stream(
        node,
        topic,
        {"Accept": "text/event-stream; catch-up=gzip", **GZIP} if packs else {"Accept": "text/event-stream"},
    ),
    "WebSocket": lambda node, topic, count, packs: by_websocket(
        node, topic, count, "permessage-deflate" if packs else None
    ),
}


def measure(nodes, topic, count, transport):
    costs = {(name, packs): [] for name in nodes for packs in (False, True)}
    sizes = {}
    for _ in range(ROUNDS):
        for (name, packs), samples in costs.items():
            before = processor_seconds(nodes[name].process.pid)
            sizes[name, packs] = TRANSPORTS[transport](nodes[name], topic, count, packs)
            samples.append((processor_seconds(nodes[name].process.pid) - before) * 1e6 / count)
    for name in nodes:
        plain, packed = (statistics.median(costs[name, packs]) for packs in (False, True))
        print(f"{topic:10}{transport:11}{name:7}{plain:9.1f}{packed:9.1f}{packed / plain:7.1f}{sizes[name, True]:11,}")


def main():
    programs = dict(zip(("this", "other"), (BINARY, *sys.argv[1:2])))
    with contextlib.ExitStack() as stack:
        nodes = {name: Node("--event-loops", "1") for name in programs}
        for name, node in nodes.items():
            node.program = programs[name]
            stack.enter_context(node)
        print(f"{'µs for each message':28}{'plain':>9}{'packed':>9}{'ratio':>7}{'bytes':>11}")
        for topic, story in {"articles": articles, **downloads.STORIES}.items():
            messages = story(topic)
            for node in nodes.values():
                downloads.publish(node, [*messages, {"topic": topic, "close": True}], at_once=50)
            for transport in TRANSPORTS:
                measure(nodes, topic, len(messages), transport)


if __name__ == "__main__":
    main()
