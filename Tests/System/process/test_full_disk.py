"""A full disk heals: a broker can still delete, expire and start.

The nodes have several shards, which compete for the space.
"""

import contextlib
import pathlib
import subprocess
import unittest

from harness.cluster import Cluster
from harness.node import BINARY, Node, until
from harness.small_disk import SmallDisk
from harness.splitting import SHARDS, plan, set_rules, wait_for_splits
from harness.stored import read

MESSAGE = b"x" * 200_000
SMALL = ("--shards", "2", "--event-loops", "1")


def publish(node, topic="new", method="POST"):
    return node.request(method, f"/v1/topics/{topic}", MESSAGE)[0]


def fill(node, method="POST"):
    """Publishes until the node refuses. Returns the number of stored messages."""
    for count in range(1000):
        status = publish(node, f"old/{count if method == 'PUT' else count % 8}", method)
        if status != 200:
            assert status == 507, status
            return count
    raise AssertionError("the disk does not become full")


def delete(node):
    done = subprocess.run(
        [str(BINARY), "topics", "delete", "old/#", "--yes", "--url", node.url],
        capture_output=True,
        text=True,
        timeout=60,
    )
    assert done.returncode == 0, done.stderr


def wait_for_space(node):
    until(lambda: publish(node) == 200, 30, "publishing to resume")


def log_bytes(node):
    while True:
        with contextlib.suppress(FileNotFoundError):
            return sum(path.stat().st_size for path in pathlib.Path(node.data).glob("shards/*/*.log"))


class StandaloneTests(unittest.TestCase):
    def test_delete(self):
        """Deleting topics frees a disk that their messages or current values have filled. Other topics keep their messages"""
        for method in ("POST", "PUT"):
            with self.subTest(method), SmallDisk(40) as disk, Node(*SMALL, data=disk.data, shards=16) as node:
                node.publish("kept", "1")
                self.assertGreater(fill(node, method), 20)
                delete(node)
                wait_for_space(node)
                until(lambda: log_bytes(node) < 4 << 20, 30, "the space to be free")
                self.assertEqual(
                    [event["data"] for event in node.json("/v1/events?topic=kept&since=earliest")["events"]], ["1"]
                )

    def test_retention(self):
        """Retention continues on a disk that another program has filled"""
        with SmallDisk(40) as disk, Node(*SMALL, "--retention", "4s", data=disk.data, shards=16) as node:
            for number in range(40):
                self.assertEqual(publish(node, f"old/{number}"), 200)
            disk.fill()
            until(lambda: publish(node) == 507, 10, "a refusal")
            wait_for_space(node)

    def test_rule(self):
        """A new rule frees a disk that has no free byte, although messages that stay lie between those that go"""
        with SmallDisk(40) as disk, Node(*SMALL, data=disk.data, shards=16) as node:
            for number in range(60):
                node.publish(f"kept/{number}", "1")
                self.assertEqual(publish(node, f"old/{number}"), 200)
            disk.fill()
            until(lambda: publish(node) == 507, 10, "a refusal")
            set_rules(node, "old/#=1s")
            wait_for_space(node)
            self.assertEqual(len(read(node, "kept/#")), 60)

    def test_split(self):
        """A full log can be split on a disk with the proportions of the chart: 16 parts of retention in 25"""
        with SmallDisk(500) as disk, Node("--shards", "1", "--retention", "320MiB", data=disk.data) as node:
            for number in range(1800):
                self.assertEqual(publish(node, f"old/{number}"), 200)
            # Some shards get more than an eighth of the messages, and lose their oldest ones.
            plan(node, SHARDS + "?confirm=true", {"to": 8})
            wait_for_splits(node)

            def is_divided():
                node.publish("during", "1")
                return log_bytes(node) < 360 << 20

            until(is_divided, 90, "each shard to erase the messages of the others")
            for number in range(800, 1800, 25):
                self.assertEqual(len(read(node, f"old/{number}")), 1)

    def test_start(self):
        """A node starts on a disk without a free byte, and a smaller retention makes space"""
        # The start after a crash releases the space of the write-ahead log, but `memory` has none.
        for stop, durability in ((Node.kill, "memory"), (Node.terminate, "fsync")):
            options = (*SMALL, "--durability", durability)
            with self.subTest(durability), SmallDisk(40) as disk, Node(*options, data=disk.data, shards=16) as node:
                fill(node)
                stop(node)
                disk.fill()
                node.options = (*options, "--retention", "1MiB", "--yes")
                node.start()
                wait_for_space(node)


class ClusterTests(unittest.TestCase):
    def cluster(self, *megabytes):
        cluster = Cluster(brokers=3, edges=1, broker_options=SMALL, shards=4)
        for broker, size in zip(cluster.brokers, megabytes):
            broker.data = self.enterContext(SmallDisk(size)).data
        return self.enterContext(cluster)

    def test_start(self):
        """A broker of a cluster starts on a disk without a free byte, and accepts publishes when there is space"""
        with SmallDisk(40) as disk:
            cluster = Cluster(brokers=1, edges=0, broker_options=SMALL, shards=4)
            broker = cluster.brokers[0]
            broker.data = disk.data
            with cluster:
                broker.publish("kept", "1", method="PUT")
                broker.terminate()
                disk.fill()
                broker.start()
                self.assertEqual(broker.get("/v1/topics/kept")[2], b"1")
                until(lambda: publish(broker) == 507, 10, "a refusal")
                disk.release()
                wait_for_space(broker)

    def test_majority(self):
        """A cluster refuses publishes before a majority of its disks is full, so that it can still delete"""
        cluster = self.cluster(40, 40)
        edge = cluster.edges[0]
        until(lambda: publish(edge, "old/0") == 507 and publish(edge, "old/0") == 507, 60, "the disks to be full")
        delete(edge)
        wait_for_space(edge)
        until(lambda: max(log_bytes(broker) for broker in cluster.brokers) < 4 << 20, 40, "the space to be free")

    def test_rule(self):
        """A cluster whose disks are all full accepts a new rule, which frees them"""
        edge = self.cluster(40, 40, 40).edges[0]
        edge.publish("kept", "1")
        until(lambda: publish(edge, "old/0") == 507 and publish(edge, "old/0") == 507, 60, "the disks to be full")
        set_rules(edge, "old/#=1s")
        wait_for_space(edge)
        self.assertEqual(len(read(edge, "kept")), 1)

    def test_minority(self):
        """One full disk does not stop a cluster. After a deletion, its broker has space and all messages again"""
        cluster = self.cluster(32)
        edge, full = cluster.edges[0], cluster.brokers[0]
        edge.publish("kept", "1")
        for number in range(160):
            until(lambda: publish(edge, f"old/{number % 8}") == 200, 10, "a publish")
        full.wait_for_event("disk-full")
        delete(edge)
        until(lambda: max(log_bytes(broker) for broker in cluster.brokers) < 6 << 20, 60, "the space to be free")
        cluster.wait_healthy()
        cluster.brokers[1].kill()
        cluster.wait_for_leaders()
        wait_for_space(edge)
        self.assertEqual(cluster.read_all("kept"), [("kept", "1")])
