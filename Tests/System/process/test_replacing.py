"""Operators replace brokers: the reported status must be true at any time, and no acknowledged message may be lost.

With several shards, every broker leads some and follows others.
"""

import http.client
import shutil
import subprocess
import unittest

from harness.cluster import Cluster
from harness.node import BINARY, until


def wait_safe(node, seconds=60):
    """Waits as the documentation recommends before the next broker is replaced."""
    return subprocess.run(
        [str(BINARY), "status", "--wait", f"{seconds}s", "--url", node.url],
        capture_output=True,
        text=True,
        timeout=seconds + 30,
    )


class ReplacingTests(unittest.TestCase):
    def kill_and_empty(self, broker):
        broker.kill()
        shutil.rmtree(broker.data)

    def test_one_after_the_other(self):
        """Brokers can be replaced one after another, each as soon as the status says that it is safe. No message is lost"""
        with Cluster(edges=1, shards=4) as cluster:
            edge = cluster.edges[0]
            sent = []
            for broker in cluster.brokers:
                for number in range(30):
                    edge.publish(f"kept/{number % 7}", f"{broker.name} {number}")
                    sent.append(f"{broker.name} {number}")
                self.kill_and_empty(broker)
                broker.start(wait=False)
                # Ask the replaced node, because it knows least about the cluster.
                result = wait_safe(broker)
                self.assertEqual(result.returncode, 0, result.stderr)
                self.assertEqual(result.stdout, "safe to continue\n")
            self.assertCountEqual([data for _, data in cluster.read_all("kept/#")], sent)

    def test_publish_while_edge_stops(self):
        """A publish that waits while its edge begins to drain is answered with `Connection: close`, so that the next one goes elsewhere"""
        with Cluster(brokers=1, edges=1, options=("--shards", "1", "--event-loops", "1")) as cluster:
            broker, edge = cluster.brokers[0], cluster.edges[0]

            def is_draining():
                # Each event loop closes its own listener when it begins to drain. /readyz changes earlier.
                try:
                    edge.get("/readyz")
                except OSError as error:
                    return isinstance(error, ConnectionRefusedError)
                return False

            connection = http.client.HTTPConnection(edge.host, edge.port, timeout=30)
            self.addCleanup(connection.close)
            connection.request("POST", "/v1/topics/kept/1", "first")
            connection.getresponse().read()
            broker.pause()
            connection.request("POST", "/v1/topics/kept/1", "second")
            self.assertFalse(is_draining())
            edge.process.terminate()
            until(is_draining, 10, "the edge to drain")
            broker.resume()
            response = connection.getresponse()
            self.assertEqual((response.status, response.headers["Connection"]), (200, "close"))

    def test_broker_just_stopped_responding(self):
        """`status --wait` also detects a broker that stopped responding a moment ago, and says that it is not safe to continue"""
        with Cluster(edges=1, shards=4) as cluster:
            cluster.brokers[2].pause()
            try:
                result = wait_safe(cluster.edges[0], 0)
                self.assertEqual(result.returncode, 1, result.stdout)
                self.assertIn("Do not stop or replace a broker now", result.stderr)
            finally:
                cluster.brokers[2].resume()
            self.assertEqual(wait_safe(cluster.edges[0]).returncode, 0)
