"""A broker can be restarted at any moment while it copies shards. It never leads with a part of the log."""

import json
import os
import shutil
import signal
import unittest

import pytest

from harness.cluster import Cluster, is_balanced, run_to_exit
from harness.node import BINARY, Node, until

TOPICS = 64


def fill(node, rounds):
    """Publishes enough to make copying take a moment. Returns the messages."""
    sent = []
    for topic in range(TOPICS):
        lines = [f"{topic} {number} {'x' * 2000}" for number in range(rounds)]
        batch = json.dumps([{"topic": f"kept/{topic}", "data": line} for line in lines])
        status, _, body = node.request("POST", "/v1/publish", batch, {"Content-Type": "application/json"})
        assert status == 200, body
        sent += lines
    return sent


class RestartTestCase(unittest.TestCase):
    def restart_at(self, broker, event, way):
        """Starts the broker, and stops it as soon as it logs the event once more."""
        seen = len(broker.events(event))
        broker.start(wait=False)
        broker.wait_for_event(event, count=seen + 1, seconds=40)
        broker.process.send_signal(way)
        broker.process.wait(30)

    def check(self, cluster, names, sent):
        edge = cluster.edges[0]
        until(lambda: is_balanced(edge, names), 90, "an even distribution over all brokers")
        for topic in range(TOPICS):
            edge.publish(f"kept/{topic}", f"later {topic}")
        self.assertCountEqual(
            [data for _, data in cluster.read_all("kept/#")], sent + [f"later {topic}" for topic in range(TOPICS)]
        )
        for broker in cluster.brokers + cluster.extra:
            self.assertNotIn("diverged", broker.whole_log())


class JoiningTests(RestartTestCase):
    @pytest.mark.slow
    def test_new_broker(self):
        """A new broker that is killed or stopped while it copies continues, and no message is lost"""
        with Cluster(shards=16, edges=1, options=("--drain-window", "1s")) as cluster:
            sent = fill(cluster.edges[0], 40)
            new = cluster.add("broker-4", "broker")
            for way in signal.SIGKILL, signal.SIGTERM, signal.SIGKILL:
                self.restart_at(new, "replica-added", way)
            new.start(wait=False)
            self.check(cluster, ["broker-1", "broker-2", "broker-3", "broker-4"], sent)


class FormerStandaloneTests(RestartTestCase):
    def test_repair(self):
        """A node that once was standalone, and is killed during its repair, does not take itself for the only replica again"""
        cluster = Cluster(shards=16, brokers=1, edges=1, grows=True)
        first, names = cluster.brokers[0], ["broker-1", "broker-2", "broker-3"]
        with Node(shards=16) as alone:
            sent = fill(alone, 40)
            alone.kill()
            shutil.copytree(alone.data, first.data)
        with cluster:
            others = [cluster.add(name, "broker") for name in names[1:]]
            for other in others:
                other.start(wait=False)
            until(lambda: is_balanced(cluster.edges[0], names), 60, "every broker to store all replicas")
            first.kill()
            for shard in range(16):
                shutil.rmtree(f"{first.data}/shards/{shard}")
            first.join = [other.cluster_address for other in others]
            self.restart_at(first, "repairing", signal.SIGKILL)
            first.start(wait=False)
            self.check(cluster, names, sent)

    def test_cluster_directory_alone(self):
        """The data directory of a broker cannot be started standalone, because it may lack messages"""
        with Cluster(brokers=1, edges=0) as cluster:
            broker = cluster.brokers[0]
            broker.kill()
            code, output = run_to_exit(
                [str(BINARY), "serve", "--data", broker.data, "--http", broker.address, "--mqtt", "off"]
            )
            self.assertEqual(code, 2, output)
            self.assertIn("belongs to a broker of a cluster", output)
            self.assertIn("tidings restore --data NEW", output)

    def test_lost_state(self):
        """A broker that has lost both copies of its state says so, and deletes none of its shards"""
        with Cluster(shards=16, brokers=1, edges=0) as cluster:
            broker = cluster.brokers[0]
            broker.kill()
            for name in ("state.a", "state.b"):
                os.remove(f"{broker.data}/{name}")
            for _ in range(2):
                self.assertEqual(broker.start(wait=False).process.wait(20), 1)
            self.assertIn("are both missing or damaged", broker.log())
            self.assertEqual(len(os.listdir(f"{broker.data}/shards")), 16)
