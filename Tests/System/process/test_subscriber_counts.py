"""Subscriber counts are exact for the whole cluster."""

import contextlib
import unittest

from harness.cluster import Cluster
from harness.resp import RedisConnection


class ClusterTests(unittest.TestCase):
    def test_any_node(self):
        """Every node counts the channels and patterns of all edges"""
        cluster = Cluster()
        ports = cluster.serve_redis()
        with cluster, contextlib.ExitStack() as stack:
            near, far = cluster.edges
            asker, channel, pattern, distant = (
                stack.enter_context(RedisConnection(ports[index])) for index in (0, 0, 0, 1)
            )
            channel.call("SUBSCRIBE", "room")
            pattern.call("PSUBSCRIBE", "r*")
            self.assertEqual(asker.call("PUBLISH", "room", "x"), 2)
            distant.call("SUBSCRIBE", "room")
            self.assertEqual(
                [asker.call("PUBLISH", "room", "x"), asker.call("PUBSUB", "NUMSUB", "room")], [3, [b"room", 2]]
            )
            self.assertEqual(
                [node.json("/v1/subscribers?topic=@redis/room")["count"] for node in cluster.nodes], [3] * 5
            )
