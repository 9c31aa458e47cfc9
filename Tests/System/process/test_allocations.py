"""Counts the calls of malloc in a real node. Unlike times, these counts do not depend on the machine.

Unoptimised code allocates in most loops. If a count grows only in the quick build, look at the `heat` of the modules in Package.swift.
"""

import pathlib
import statistics
import subprocess
import sys
import tempfile
import unittest

from harness.bursts import BURST, PAYLOAD, batch, connect, http, mqtt, receive, subscribe
from harness.mqtt import wire
from harness.node import Node, free_port
from harness.websocket import WebSocket

SUBSCRIBERS = 500


class CountingNode(Node):
    shards = 16  # A burst to many shards must stay cheap too.

    def __init__(self, folder):
        self.library, self.counter = pathlib.Path(folder, "count.so"), pathlib.Path(folder, "count")
        source = pathlib.Path(__file__).parents[1] / "harness" / "count_allocations.c"
        subprocess.run(["clang", "-shared", "-fPIC", "-o", self.library, source], check=True)
        self.counter.write_bytes(bytes(8))
        self.mqtt = free_port()
        super().__init__(
            "--event-loops", "1", "--mqtt", f"127.0.0.1:{self.mqtt}", "--cluster", f"127.0.0.1:{free_port()}"
        )

    def command(self):
        return ["env", f"LD_PRELOAD={self.library}", f"ALLOCATION_COUNT={self.counter}", *super().command()]

    def allocations(self, action):
        """Returns the usual count for one action. The node's timers add to some of them, so this is the lower quartile."""
        totals = []
        for _ in range(60):
            action()
            totals.append(int.from_bytes(self.counter.read_bytes(), sys.byteorder))
        assert totals[-1] > totals[0], "nothing was counted"
        return statistics.quantiles(after - before for before, after in zip(totals, totals[1:]))[0]


class Allocations(unittest.TestCase):
    def setUp(self):
        self.node = self.enterContext(CountingNode(self.enterContext(tempfile.TemporaryDirectory())))

    def sse(self, topic):
        return subscribe(self.node, topic)

    def websocket(self, topic):
        client = WebSocket(self.node.port)
        client.send({"op": "subscribe", "id": "s", "topics": [topic]})
        while b"subscribed" not in client.receive()[1]:
            pass
        return client.socket

    def mqtt(self, topic):
        client = connect(self.node.mqtt)
        client.sendall(wire.connect("", wire.V311) + wire.subscribe(1, (topic, 0), version=wire.V311))
        receive(client, b"\x90\x03")
        return client

    def test_deliveries(self):
        """A delivery allocates nothing: a message to 500 subscribers takes as many allocations as a message to one"""
        for join in (self.sse, self.websocket, self.mqtt):
            topic, subscribers, counts = join.__name__, [], []

            def deliver():
                self.node.publish(topic, PAYLOAD)
                for subscriber in subscribers:
                    receive(subscriber, PAYLOAD)

            for added in (1, SUBSCRIBERS - 1):
                subscribers += [self.enterContext(join(topic)) for _ in range(added)]
                counts.append(self.node.allocations(deliver))
            print(f"  {topic}: {counts[0]:.0f} allocations with one subscriber, {counts[1]:.0f} with {SUBSCRIBERS}")
            # The slower rounds can include a timer of the node.
            self.assertLess(counts[1] - counts[0], SUBSCRIBERS / 5, topic)
            for subscriber in subscribers:
                subscriber.close()

    def test_small_batches(self):
        """Publishes to many shards take few allocations for each shard"""
        count = self.node.allocations(http(self.node, [f"each/{number}" for number in range(BURST)]))
        print(f"  allocations for {BURST} publishes to 16 shards: {count:.0f}")
        self.assertLess(count, 16 * 10)

    def test_plain_events(self):
        """The plain events of a batch are not copied one by one"""
        few, many = (self.node.allocations(batch(self.node, ["one"] * count)) for count in (BURST, 2 * BURST))
        self.assertLess(many - few, BURST)

    def test_publishes(self):
        """Publishes that arrive together share their allocations"""
        counts = [
            self.node.allocations(burst) * 1000 / BURST for burst in (http(self.node, ["one"] * BURST), mqtt(self.node))
        ]
        print(f"  allocations per 1,000 publishes: HTTP {counts[0]:.0f}, MQTT {counts[1]:.0f}")
        self.assertLess(counts[0], 750)
        # The MQTT channel copies each message once.
        self.assertLess(counts[1], 1750)
