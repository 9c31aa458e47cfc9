"""Subscriber counts are exact for the whole cluster, also while nodes fail."""

import contextlib
import time
import unittest

from harness.cluster import Cluster
from harness.node import until
from harness.resp import RedisConnection


class ClusterTests(unittest.TestCase):
    def test_failures(self):
        """No count is too low while a leader is replaced, and the subscribers of a frozen or killed edge stop counting within seconds"""
        cluster = Cluster()
        ports = cluster.serve_redis()
        with cluster, contextlib.ExitStack() as stack:
            near, far = cluster.edges
            asker, channel, pattern, distant = (stack.enter_context(RedisConnection(ports[index])) for index in (0, 0, 0, 1))
            channel.call("SUBSCRIBE", "room")
            pattern.call("PSUBSCRIBE", "r*")
            self.assertEqual(asker.call("PUBLISH", "room", "x"), 2)
            distant.call("SUBSCRIBE", "room")
            self.assertEqual([asker.call("PUBLISH", "room", "x"), asker.call("PUBSUB", "NUMSUB", "room")], [3, [b"room", 2]])

            def count(node):
                return node.json("/v1/subscribers?topic=@redis/room")["count"]

            def measure(event, action, expected):
                """Returns the seconds until the count is right."""
                action()
                start = time.monotonic()
                until(lambda: count(near) == expected, 20, f"the count {expected} after {event}")
                seconds = time.monotonic() - start
                print(f"  the count was right {seconds:.1f} s after {event}", flush=True)
                return seconds

            self.assertEqual([count(node) for node in cluster.nodes], [3] * 5)
            cluster.leader_of_topic("@redis/room").kill()
            start = time.monotonic()
            # While the shard has no leader, the reply can be an error.
            first = until(lambda: reply if isinstance(reply := asker.call("PUBSUB", "NUMSUB", "room"), list) else None, 20, "a count from the new leader")
            print(f"  the first count came {time.monotonic() - start:.1f} s after the leader was killed", flush=True)
            self.assertEqual([first, asker.call("PUBLISH", "room", "x")], [[b"room", 2], 3])

            # Both limits are below the 10 s after which missing heartbeats alone would remove the edge.
            self.assertLess(measure("an edge froze", far.pause, 2), 8)
            measure("it continued", far.resume, 3)
            self.assertLess(measure("it was killed", far.kill, 2), 4)
