"""Brokers lose power while their newest writes get damaged: no acknowledged message may be lost, duplicated or moved."""

import hashlib
import json
import os
import pathlib
import re
import struct
import time
import unittest

from harness.cluster import Cluster, run_to_exit, is_balanced
from harness.node import Node, until
from harness.powercut import WriteAheadLog, cut_power, durable_marks

TOPICS = [f"many/{number}" for number in range(32)]


def publish(node, turns):
    """Publishes one message per topic and turn. Each turn is one request, so several shards write at the same time."""
    for turn in turns:
        events = json.dumps([{"topic": topic, "data": f"message {turn}"} for topic in TOPICS])
        status, _, response = node.request("POST", "/v1/publish", body=events.encode(), timeout=20)
        assert status == 200, response


def try_to_publish(node, turn):
    """Returns the topics that acknowledged the message, with their shards."""
    acknowledged = {}
    for topic in TOPICS[:4]:
        try:
            status, _, response = node.request(
                "POST", f"/v1/topics/{topic}", body=f"message {turn}".encode(), timeout=1
            )
        except OSError:
            continue
        if status == 200:
            acknowledged[topic] = int(json.loads(response)["cursor"].split("~")[2].split(".")[0])
    return acknowledged


def shorten(log):
    os.truncate(log.path, 8192 + 512)


class ClusterTests(unittest.TestCase):
    def check(self, damage):
        """One broker is behind. The other two acknowledge more messages and lose power. One of them gets a damaged log and restarts together
        with the broker that is behind.
        """
        with Cluster(edges=1, shards=16) as cluster:
            edge, (damaged, whole, lagging) = cluster.edges[0], cluster.brokers
            publish(edge, range(3))
            cluster.wait_healthy()
            earlier = {broker: durable_marks(broker.data) for broker in (damaged, whole)}
            lagging.kill()
            until(
                lambda: try_to_publish(edge, "x").keys() == set(TOPICS[:4]), 20, "publishing to work without one broker"
            )
            publish(edge, range(3, 20))
            damaged.kill()
            whole.kill()
            for broker in (damaged, whole):
                self.assertGreater(
                    cut_power(broker.data, earlier[broker]), 8, "too few files changed through the write-ahead log"
                )
            damage(WriteAheadLog(damaged.data))
            damaged.start(wait=False)
            lagging.start(wait=False)
            found = re.search(r' shards="?([0-9 ]+)', damaged.wait_for_event("write-ahead-log", "error", "group-0.log"))
            affected = {int(shard) for shard in found[1].split()}
            # If a shard that lost messages accepted new ones now, they would get the offsets of the lost ones.
            acknowledged, deadline = {}, time.monotonic() + 5
            while time.monotonic() < deadline:
                acknowledged |= try_to_publish(edge, "between")
            whole.start(wait=False)
            cluster.wait_healthy(60)
            damaged.wait_for_event("repaired")
            forgotten = {topic for topic, shard in acknowledged.items() if shard in affected}
            self.assertEqual(
                forgotten, set(), "acknowledged by a broker that had lost messages and one that was behind"
            )
            publish(edge, [20])
            for topic in TOPICS:
                read = [data for _, data in cluster.read_all(topic) if data.split()[1].isdigit()]
                self.assertEqual(read, [f"message {turn}" for turn in range(21)], topic)

    def test_flipped_bit(self):
        """A flipped bit in a broker's newest messages loses none of them"""
        self.check(lambda log: log.flip_bit_of_last_message())

    def test_shortened(self):
        """A truncated write-ahead log loses no message"""
        self.check(shorten)

    def test_deleted(self):
        """A deleted write-ahead log loses no message"""
        self.check(lambda log: log.path.unlink())

    def test_joined_later(self):
        """A broker that joined later is repaired like the original ones"""
        with Cluster(edges=1, shards=16) as cluster:
            edge = cluster.edges[0]
            fourth = cluster.add("broker-4", "broker")
            fourth.start(wait=False)
            names = [broker.name for broker in cluster.brokers] + ["broker-4"]
            until(lambda: is_balanced(edge, names), 60, "broker-4 to get its replicas")
            publish(edge, range(20))
            fourth.kill()
            WriteAheadLog(fourth.data).flip_bit_of_last_message()
            fourth.start(wait=False)
            fourth.wait_for_event("repaired")
            until(lambda: is_balanced(edge, names), 60, "broker-4 to have all its replicas again")
            self.assertTrue(fourth.is_running)
            for topic in TOPICS:
                self.assertEqual(
                    [data for _, data in cluster.read_all(topic)], [f"message {turn}" for turn in range(20)]
                )


class StandaloneTests(unittest.TestCase):
    def test_standalone(self):
        """A standalone node starts with a damaged write-ahead log, serves all readable messages, and refuses publishes to shards that may have lost some"""
        # Only writes to several shards go through the write-ahead log.
        with Node(shards=16) as node:
            publish(node, range(20))
            # The last write belongs to a single shard, so the damage affects only this one.
            self.assertEqual(node.request("POST", f"/v1/topics/{TOPICS[0]}", body=b"message 20")[0], 200)
            node.kill()
            WriteAheadLog(node.data).flip_bit_of_last_message()
            for event in ("write-ahead-log", "corrupt"):  # The restriction persists after a restart.
                reports = len(node.events(event, "error", "group-0.log"))
                node.start(wait=False)
                node.wait_for_event(event, "error", "group-0.log", count=reports + 1)
                responses = until(lambda: self.publish_each(node), 10, "responses from the node")
                self.assertEqual(
                    set(responses), {200, 503}, "some shards must accept publishes, and some must refuse them"
                )
                # The node was only killed, so its files contain everything.
                for topic in TOPICS:
                    events = node.json(f"/v1/events?topic={topic}&since=earliest")["events"]
                    self.assertEqual(
                        [event["data"] for event in events][:20], [f"message {turn}" for turn in range(20)]
                    )
                node.kill()

    @staticmethod
    def publish_each(node):
        try:
            return [node.request("POST", f"/v1/topics/{topic}", body=b"more", timeout=5)[0] for topic in TOPICS]
        except OSError:
            return None


class FormatTests(unittest.TestCase):
    def test_newer(self):
        """A data directory from a newer release is refused with the required release, and not changed"""
        with Node() as node:
            publish(node, range(3))
            node.kill()
            state = pathlib.Path(node.data, "state.a")
            written = state.read_bytes()
            content = struct.pack("<II", 1000, 5) + b"4.0.0"
            state.write_bytes(b"TIDENODE" + struct.pack("<II", 1, crc32c(content)) + content)
            before = self.contents(node.data)
            code, output = run_to_exit(node.command())
            self.assertEqual(code, 1, output)
            self.assertIn("needs release 4.0.0 or newer", output)
            self.assertEqual(self.contents(node.data), before)
            # The release that wrote it can still use it.
            state.write_bytes(written)
            node.start()
            self.assertEqual(len(node.json(f"/v1/events?topic={TOPICS[0]}&since=earliest")["events"]), 3)

    def test_newer_write_ahead_log(self):
        """A write-ahead log from a newer release is refused too, and not reported as damaged"""
        # Only writes to several shards go through the write-ahead log.
        with Node(shards=16) as node:
            publish(node, range(3))
            node.kill()
            path = WriteAheadLog(node.data).path
            log = bytearray(path.read_bytes())
            for head in (0, 4096):
                log[head + 12] = 3
                log[head + 8 : head + 12] = crc32c(log[head + 12 : head + 512]).to_bytes(4, "little")
            path.write_bytes(log)
            before = self.contents(node.data)
            code, output = run_to_exit(node.command())
            self.assertEqual(code, 1, output)
            self.assertIn("written by a newer release", output)
            self.assertEqual(self.contents(node.data), before)

    @staticmethod
    def contents(data):
        """Returns a hash of every file, except the lock file."""
        files = [path for path in pathlib.Path(data).rglob("*") if path.is_file() and path.name != "lock"]
        return {str(path): hashlib.sha256(path.read_bytes()).hexdigest() for path in files}


def crc32c(data):
    value = 0xFFFFFFFF
    for byte in data:
        value ^= byte
        for _ in range(8):
            value = value >> 1 ^ (0x82F63B78 if value & 1 else 0)
    return value ^ 0xFFFFFFFF


if __name__ == "__main__":
    unittest.main()
