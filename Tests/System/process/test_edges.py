"""What an edge with many event loops costs its brokers."""

import unittest

from harness.cluster import Cluster
from harness.sse import SSEStream

SENT = 'tidings_link_bytes_total{direction="out"}'


class EdgeTests(unittest.TestCase):
    def test_one_copy(self):
        """A large message crosses the link of an edge with 32 event loops once, and reaches all subscribers, stored or not"""
        options = {"broker_options": ("--event-loops", "2"), "edge_options": ("--event-loops", "32")}
        with Cluster(brokers=1, edges=1, **options) as cluster:
            broker, edge = cluster.nodes
            streams = [
                self.enterContext(SSEStream(edge.port, "/v1/events?topic=all")).wait_for_start() for _ in range(32)
            ]
            payload = "x" * 1_000_000
            for stored in "true", "false":
                before = broker.metric(SENT)
                edge.request("POST", "/v1/topics/all", payload.encode(), {"Tidings-Stored": stored})
                self.assertEqual({len(stream.message()[2]) for stream in streams}, {len(payload)})
                self.assertAlmostEqual((broker.metric(SENT) - before) / len(payload), 1.1, delta=0.1)
