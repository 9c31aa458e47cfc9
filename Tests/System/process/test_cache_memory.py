"""The caches of recent messages stay within their limits."""

import json
import unittest

from harness.node import Node
from harness.sse import SSEStream


class CacheMemoryTests(unittest.TestCase):
    def test_quiet_topic(self):
        """Small messages for a subscriber do not keep the large messages of other topics in memory"""
        # The memory of the caches is divided among the shards.
        with Node("--event-loops", "1", "--durability", "memory", shards=16) as node:
            subscriber = SSEStream(node.port, {"topic": "@shop/quiet"}).wait_for_start()
            self.addCleanup(subscriber.close)
            # The @ puts both topics into one shard.
            batch = json.dumps(
                [{"topic": "@shop/quiet", "data": "small"}, {"topic": "@shop/busy", "data": "x" * 200_000}]
            )
            before = node.memory()
            for _ in range(600):
                self.assertEqual(node.request("POST", "/v1/publish", batch)[0], 200)
                self.assertEqual(subscriber.message()[2], "small")
            self.assertLess(node.memory() - before, 50 << 20)
