#!/usr/bin/python3 -B
"""Counts the instructions that a node executes for one publish, without those of the kernel.
usage: Tests/Benchmarks/count_instructions.py [FOLDER FOR THE PROFILES]

This is not a test; docs/internals/lab.md contains earlier results. It needs valgrind. `callgrind_annotate` shows a profile.
"""

import pathlib
import re
import subprocess
import sys
import tempfile

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness.bursts import BURST, PAYLOAD, batch, http, mqtt, receive, subscribe
from harness.node import BINARY, Node, free_port

BURSTS = 100
# Timers, the status and the topic index run by the clock. On a busy machine, they would add a varying share to each publish.
BY_THE_CLOCK = ("NodeLoop.expired(_:)", "closure #1 in NodeLoop.shareReport()", "Computation.run()")


def instructions_by_the_clock(profile):
    table = subprocess.check_output(["callgrind_annotate", "--inclusive=yes", "--threshold=100", profile], text=True)
    table = subprocess.check_output(["swift", "demangle", "--simplified"], input=table, text=True)
    rows = re.findall(r"^ *([\d,]+) \([^)]*\) +\S*?:(.*?)(?: \[.*)?$", table, re.M)
    return sum(int(count.replace(",", "")) for count, function in rows if function in BY_THE_CLOCK)


class CountedNode(Node):
    """A cluster of one broker, so that each message passes through consensus and gets a key for retries."""

    shards = 16  # A burst to many shards must stay cheap too.

    def __init__(self, folder):
        self.mqtt = free_port()
        self.profile = pathlib.Path(folder) / "profile"
        self.profile.parent.mkdir(parents=True, exist_ok=True)
        self.profiles = 0
        super().__init__(
            "--event-loops", "1", "--mqtt", f"127.0.0.1:{self.mqtt}", "--cluster", f"127.0.0.1:{free_port()}"
        )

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
        profile = self.profile.with_suffix(f".{self.profiles}")
        total = int(re.search(r"^summary: (\d+)", profile.read_text(), re.M)[1]) // (BURST * BURSTS)
        timed = instructions_by_the_clock(profile) // (BURST * BURSTS)
        print(f"{total - timed:7,} instructions per publish, and {timed:5,} by the clock: {name}")

    def control(self, command):
        subprocess.run(
            ["vgdb", f"--pid={self.process.pid}", "--max-invoke-ms=0", command],
            check=True,
            capture_output=True,
            timeout=60,
        )


def fan_out(node, count):
    subscribers = [subscribe(node, "many") for _ in range(count)]
    publish = http(node, ["many"] * BURST)

    def publish_burst():
        publish()
        for subscriber in subscribers:
            receive(subscriber, PAYLOAD, BURST)

    return publish_burst


def main(folder):
    with CountedNode(folder) as node:
        node.count("HTTP, one topic", http(node, ["one"] * BURST))
        node.count("HTTP, one topic, in a batch", batch(node, ["one"] * BURST))
        node.count("MQTT with QoS 1, one topic", mqtt(node))
        topics = [f"each/{number}" for number in range(BURST)]
        node.count(
            f"HTTP, {BURST} topics with one SSE subscriber each",
            http(node, topics, [subscribe(node, topic) for topic in topics]),
        )
        node.count("HTTP, one topic with 100 SSE subscribers", fan_out(node, 100))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="tidings-profiles-") as temporary:
        main(sys.argv[1] if len(sys.argv) > 1 else temporary)
