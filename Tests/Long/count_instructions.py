#!/usr/bin/python3 -B
"""Counts the instructions that a node executes for one publish, without those of the kernel. Unlike times, the counts are repeatable.
usage: Tests/Long/count_instructions.py [FOLDER FOR THE PROFILES]

This is not a test; docs/internals/lab.md contains earlier results. It needs valgrind. `callgrind_annotate` shows a profile.
"""

import pathlib
import re
import socket
import subprocess
import sys
import tempfile

from harness.node import BINARY, Node, free_port

PAYLOAD = b"x" * 100
# The number of messages that are sent together.
BURST = 64
BURSTS = 100


class CountedNode(Node):
    """A cluster of one broker, so that each message passes through consensus and gets a key for retries."""

    def __init__(self, folder):
        self.mqtt = free_port()
        self.profile = pathlib.Path(folder) / "profile"
        self.profiles = 0
        super().__init__("--reactors", "1", "--mqtt", f"127.0.0.1:{self.mqtt}", "--cluster", f"127.0.0.1:{free_port()}")

    def command(self):
        # Valgrind 3.19 cannot read the debug information of Swift 6.
        program = self.profile.with_name("tidings")
        subprocess.run(["objcopy", "--strip-debug", BINARY, program], check=True)
        return ["valgrind", "--tool=callgrind", f"--callgrind-out-file={self.profile}", program, *super().command()[1:]]

    def wait_ready(self, seconds=120.0):
        super().wait_ready(seconds)

    def count(self, name, publish_burst):
        # The first messages also create topics and buffers.
        for _ in range(10):
            publish_burst()
        self.control("zero")
        for _ in range(BURSTS):
            publish_burst()
        self.control("dump")
        self.profiles += 1
        total = int(re.search(r"^summary: (\d+)", self.profile.with_suffix(f".{self.profiles}").read_text(), re.M)[1])
        print(f"{total // (BURST * BURSTS):7,} instructions per publish: {name}")

    def control(self, command):
        subprocess.run(["vgdb", f"--pid={self.process.pid}", "--max-invoke-ms=0", command], check=True, capture_output=True, timeout=60)


def connect(port):
    return socket.create_connection(("127.0.0.1", port), timeout=60)


def receive(connection, mark, count=1):
    received = b""
    while received.count(mark) < count:
        part = connection.recv(1 << 16)
        assert part, f"the node has closed the connection after {received[-300:]}"
        received += part


def http(node, topics, subscribers=()):
    connection = connect(node.port)
    head = "POST /v1/topics/{} HTTP/1.1\r\nHost: localhost\r\nContent-Type: text/plain\r\nContent-Length: {}\r\n\r\n"
    requests = b"".join(head.format(topic, len(PAYLOAD)).encode() + PAYLOAD for topic in topics)

    def publish_burst():
        connection.sendall(requests)
        receive(connection, b'"duplicate":false}', BURST)
        for subscriber in subscribers:
            receive(subscriber, PAYLOAD)
    return publish_burst


def mqtt(node):
    connection = connect(node.mqtt)
    connection.sendall(b"\x10\x0d\x00\x04MQTT\x04\x02\x00\x00\x00\x01c")
    receive(connection, b"\x20\x02\x00\x00")
    packets = b"".join(bytes([0x32, 7 + len(PAYLOAD)]) + b"\x00\x03one" + bytes([1, number]) + PAYLOAD for number in range(BURST))

    def publish_burst():
        connection.sendall(packets)
        receive(connection, b"\x40\x02\x01", BURST)
    return publish_burst


def subscribe(node, topic, token=None):
    connection, credentials = connect(node.port), f"Authorization: Bearer {token}\r\n" if token else ""
    connection.sendall(f"GET /v1/events?topic={topic} HTTP/1.1\r\nHost: localhost\r\nAccept: text/event-stream\r\n{credentials}\r\n".encode())
    receive(connection, b"id: ")
    return connection


def main(folder):
    with CountedNode(folder) as node:
        node.count("HTTP, one topic", http(node, ["one"] * BURST))
        node.count("MQTT with QoS 1, one topic", mqtt(node))
        topics = [f"each/{number}" for number in range(BURST)]
        node.count(f"HTTP, {BURST} topics with one SSE subscriber each", http(node, topics, [subscribe(node, topic) for topic in topics]))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="tidings-profiles-") as temporary:
        main(sys.argv[1] if len(sys.argv) > 1 else temporary)
