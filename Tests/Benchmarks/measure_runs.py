#!/usr/bin/python3 -B
"""Measures what it costs to publish many texts at the same time, word by word, each with one request.
usage: Tests/Benchmarks/measure_runs.py [TEXTS] [WORDS PER SECOND] [SECONDS]

Like the servers of an application, this program sends 100 requests over each HTTP/2 connection. It runs on one core, the node on another.
This is not a test.
"""

import json
import os
import struct
import pathlib
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness.http2 import Connection
from harness.node import Node, until


WORD = b"token\n"
TEXTS_PER_CONNECTION = 100
RETENTION = 30


class Producer(Connection):
    def __init__(self, node, topics):
        super().__init__(node.port)
        self.streams = range(1, 2 * len(topics), 2)
        for stream, topic in zip(self.streams, topics):
            head = {":method": "POST", ":scheme": "http", ":authority": "localhost", ":path": f"/v1/topics/{topic}"}
            # With lines, each word is a message, even if several arrive together.
            self.state.send_headers(stream, [*head.items(), ("tidings-split", "lines"), ("content-type", "text/plain")])
        self.socket.sendall(self.state.data_to_send())
        # The library is too slow to encode each DATA frame.
        self.frames = b"".join(struct.pack(">xHxxI", len(WORD), stream) + WORD for stream in self.streams)

    def send_words(self):
        self.socket.sendall(self.frames)

    def finish(self, words):
        for stream in self.streams:
            self.state.end_stream(stream)
        self.socket.sendall(self.state.data_to_send())
        while len(self.ended) < len(self.streams):
            assert not self.is_closed, "the node has closed the connection"
            self.receive()
        assert all(json.loads(self.bodies[stream])["messages"] == words for stream in self.streams), self.bodies
        self.socket.close()


def start(node, name, texts):
    topics = [f"{name}/{number}" for number in range(texts)]
    producers = [
        Producer(node, topics[first : first + TEXTS_PER_CONNECTION]) for first in range(0, texts, TEXTS_PER_CONNECTION)
    ]
    for producer in producers:
        producer.send_words()
    return producers


def log_size(node):
    return node.metric("tidings_journal_bytes")


def main(texts=10_000, rate=20, seconds=10):
    os.sched_setaffinity(0, {0})
    with Node("--event-loops", "1", "--topic-retention", f"runs/#={RETENTION}s") as node:
        os.sched_setaffinity(0, {1})
        empty = node.memory()
        producers = start(node, "runs", texts)
        until(lambda: node.json("/v1/cluster")["totals"]["topics"] >= texts, 60, "all topics")
        began, used = time.monotonic(), node.processor_time()
        for step in range(rate * seconds * len(producers)):
            time.sleep(max(0, began + step / rate / len(producers) - time.monotonic()))
            producers[step % len(producers)].send_words()
        words = texts * rate * seconds
        until(lambda: node.metric("tidings_journal_committed_offset") >= words + texts, 60, "all words to be stored")
        elapsed, busy = time.monotonic() - began, node.processor_time() - used
        print(
            f"{texts} texts: {words / elapsed:,.0f} words per second, {busy / words * 1e6:.1f} µs of CPU time each, {busy / elapsed:.0%} of a core"
        )
        print(f"memory of a text that is being written: {(node.memory() - empty) / texts:,.0f} bytes")
        for producer in producers:
            producer.finish(rate * seconds + 1)
        full, ended = log_size(node), time.monotonic()
        until(lambda: log_size(node) < full / 100, RETENTION + 120, "the disk space to be free")
        print(
            f"logs: {full / 1e6:.0f} MB, and {log_size(node) / 1e6:.1f} MB {time.monotonic() - ended - RETENTION:.0f} s after the end of the retention"
        )
    with Node("--event-loops", "1") as node:
        # The first texts fill the caches of recent messages. What still grows then belongs to the finished texts.
        for number in range(10):
            if number == 5:
                before = node.memory()
            for producer in start(node, f"runs/{number}", texts):
                producer.finish(1)
        print(f"memory of a finished text: {(node.memory() - before) / texts / 5:,.0f} bytes")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
