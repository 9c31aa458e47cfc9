"""Disk space of deleted messages, on real disks."""

import contextlib
import pathlib
import shutil
import subprocess
import unittest

import pytest

from harness.cluster import Cluster, is_balanced
from harness.node import BINARY, until

TEXT = b"secret-of-ann-" * 40


def read_logs(broker, read):
    """Applies `read` to all log files of a broker. Starts again if the broker replaces one meanwhile."""
    while True:
        with contextlib.suppress(FileNotFoundError):
            return [read(path) for path in pathlib.Path(broker.data).glob("shards/*/*.log")]


def size(broker):
    """Returns the size of a broker's log files in bytes."""
    return sum(read_logs(broker, lambda path: path.stat().st_size))


def contains(broker, text):
    return any(read_logs(broker, lambda path: text in path.read_bytes()))


class DeletionTests(unittest.TestCase):
    @pytest.mark.slow
    def test_space(self):
        """The disk space of deleted topics is free again within a minute, on all brokers. Other topics keep their messages, also on a new broker"""
        # Each shard reserves space.
        with Cluster(brokers=3, edges=1, shards=4) as cluster:
            edge = cluster.edges[0]
            lines = b"\n".join(b"%d %s" % (number, TEXT) for number in range(2000))
            topics = [f"users/ann/{number}" for number in range(24)]
            for topic in topics:
                status, _, body = edge.request("POST", f"/v1/topics/{topic}", lines, {"Tidings-Split": "lines"})
                self.assertEqual(status, 200, body)
                for number in range(3):
                    edge.publish("kept/" + topic, f"{topic} {number}")
            kept = cluster.read_all("kept/#")
            self.assertEqual(len(kept), 3 * len(topics))
            before = [size(broker) for broker in cluster.brokers]
            self.assertGreater(min(before), 24_000_000)

            deleted = subprocess.run(
                [str(BINARY), "topics", "delete", "users/ann/#", "--yes", "--url", edge.url],
                capture_output=True,
                text=True,
                timeout=60,
            )
            self.assertEqual(deleted.stderr, "24 topics deleted\n")
            until(
                lambda: max(size(broker) for broker in cluster.brokers) < min(before) / 3,
                60,
                "the disk space to be free",
            )
            until(
                lambda: not any(contains(broker, TEXT) for broker in cluster.brokers),
                30,
                "no file to contain the deleted text",
            )
            self.assertEqual(cluster.read_all("kept/#"), kept)

            # A broker without data copies the logs, which no longer contain all entries.
            lost = cluster.brokers[0]
            lost.kill()
            shutil.rmtree(lost.data)
            lost.start(wait=False)
            until(
                lambda: is_balanced(edge, ["broker-1", "broker-2", "broker-3"]),
                60,
                "broker-1 to store all its replicas again",
            )
            cluster.wait_healthy()
            cluster.brokers[1].kill()
            cluster.wait_for_leaders()
            until(lambda: cluster.read_all("kept/#") == kept, 20, "all messages to be readable")
            edge.publish("kept/new", "works")

    def test_new_leader(self):
        """Deleted messages also leave the disks if their shards get new leaders directly after the deletion, and nothing more is published"""
        with Cluster(brokers=3, edges=1, shards=16) as cluster:
            edge = cluster.edges[0]
            for number in range(12):
                for _ in range(2):
                    edge.publish(f"users/ann/{number}", TEXT * 1000)
            subprocess.run(
                [str(BINARY), "topics", "delete", "users/ann/#", "--yes", "--url", edge.url],
                check=True,
                capture_output=True,
                timeout=60,
            )
            # The first snapshot of a shard shows that its leader has begun.
            until(
                lambda: len(list(pathlib.Path(cluster.brokers[0].data).glob("shards/*/*.snapshot"))) >= 6,
                30,
                "the erasing to begin",
            )
            self.assertEqual(edge.request("POST", "/v1/cluster/nodes/broker-1/drain")[0] // 100, 2)
            until(
                lambda: not any(contains(broker, TEXT) for broker in cluster.brokers),
                60,
                "no file to contain the deleted text",
            )
