"""System clocks that jump while a cluster runs: nothing expires early, and timestamps continue to advance."""

import time
import unittest

import pytest

from harness.clock import Clock
from harness.cluster import Cluster
from harness.mqtt import TIMEOUT, wire
from harness.node import until

HOUR = 3600
COUNT = 96


def will(topic, delay):
    return (topic, topic, 1, False, {"will_delay": delay})


class JumpTests(unittest.TestCase):
    def client(self, port, name="", **more):
        client = wire.Client(port, name, timeout=TIMEOUT, keep_alive=0, **more)
        self.addCleanup(client.close)
        return client

    def connect_and_lose(self, port, name, topic, delay):
        """Connects a client with a persistent session and a will, and loses its connection."""
        self.client(port, name, clean=False, session_expiry=1800, will=will(topic, delay)).close()

    def check_expiry(self, node, port):
        """Values and wills with a lifetime of a few seconds last exactly that long, in every shard."""
        watcher = self.client(port)
        watcher.subscribe(("after/will/#", 1))
        began = time.monotonic()
        for number in range(COUNT):
            node.publish(f"after/value/{number}", "x", {"Tidings-TTL": "4s"}, method="PUT")
            self.connect_and_lose(port, f"after-{number}", f"after/will/{number}", 4)
        lost = time.monotonic()

        def count_left():
            return len(node.json("/v1/events?topic=after/value/%23&since=earliest")["events"])

        if lost - began < 3.5:
            self.assertEqual(count_left(), COUNT)
        wills = {watcher.receive().payload.decode() for _ in range(COUNT)}
        self.assertEqual(len(wills), COUNT)
        self.assertGreater(time.monotonic() - began, 4)
        self.assertLess(time.monotonic() - lost, 5.5)
        self.assertEqual(count_left(), 0)

    @pytest.mark.alone
    def test_a_leader_jumps(self):
        """When a leader's clock jumps an hour ahead and back, no idempotency key or session is lost, and no will is sent early"""
        # With several shards, the broker with the wrong clock leads one.
        cluster = Cluster(edges=1, shards=4)
        self.addCleanup(cluster.stop)
        [port] = cluster.serve_mqtt()
        clock = Clock(cluster.folder)
        wrong, edge = cluster.brokers[0], cluster.edges[0]
        wrong.prefix = clock.prefix
        cluster.start()
        until(lambda: cluster.shards_of(wrong), 90, "broker-1 to lead a shard")
        watcher = self.client(port)
        watcher.subscribe(("jump/will/#", 1))
        first = {
            number: edge.publish(f"jump/key/{number}", "1", {"Idempotency-Key": "one"})["cursor"]
            for number in range(COUNT)
        }
        for number in range(COUNT):
            self.connect_and_lose(port, f"jump-{number}", f"jump/will/{number}", 1200)
        for ahead, expected in (
            (HOUR, "The clock of broker-1 is 60 min ahead of"),
            (-HOUR, "The clock of broker-1 is 60 min behind"),
        ):
            clock.set(ahead)
            # Publishing makes a shard delete what has expired.
            deadline = time.monotonic() + 3
            while time.monotonic() < deadline:
                for number in range(COUNT):
                    edge.publish(f"jump/other/{number}", "x")
            until(
                lambda: any(expected in why for why in edge.status()["cluster"]["why"]),
                10,
                "the status to report the wrong clock",
            )
            self.assertIn(expected, wrong.whole_log())
            clock.set(0)
            cluster.wait_healthy()
        again = {
            number: edge.publish(f"jump/key/{number}", "1", {"Idempotency-Key": "one"})["cursor"]
            for number in range(COUNT)
        }
        self.assertEqual([number for number in first if again[number] != first[number]], [], "lost idempotency keys")
        watcher.expect_nothing()
        missing = [
            number
            for number in range(COUNT)
            if not self.client(port, f"jump-{number}", clean=False, session_expiry=60).connack.present
        ]
        self.assertEqual(missing, [], "lost sessions")
        self.check_expiry(edge, port)


if __name__ == "__main__":
    unittest.main()
