"""The shared case for all client libraries that waits for real heartbeats. It has its own class, so that other tests run meanwhile."""

import time

import pytest

from harness import clients_cluster
from harness.clients import Balancer, running
from harness.node import Node

HEARTBEAT = 25  # seconds, the default. Timeouts of HTTP clients are shorter than that, but longer than a short one.
LONGEST_SILENCE = 90


class HeartbeatTests(clients_cluster.AdaptersTestCase):
    @pytest.mark.slow
    def test_heartbeats(self):
        """A client keeps a quiet connection, and replaces one that has died silently"""

        def check(library):
            dying = self.enterContext(running(Balancer([node.port])))
            quiet, dead = (
                library.connect(url).subscribe(library.topic, since=None) for url in (library.url, dying.url)
            )
            # After a message, both have the connection on which they wait.
            node.publish(library.topic, "first")
            self.assertEqual([each.texts(1) for each in (quiet, dead)], [["first"]] * 2)
            dying.silence()
            takes = [library.send("take", name=each.name, count=1) for each in (quiet, dead)]
            abandoned = library.balancer.abandoned
            time.sleep(HEARTBEAT + 10)  # The time that is measured.
            node.publish(library.topic, "late")
            self.assertEqual(takes[0].result(LONGEST_SILENCE)[0]["text"], "late")
            self.assertEqual(library.balancer.abandoned, abandoned)
            self.assertEqual(takes[1].result(LONGEST_SILENCE - HEARTBEAT)[0]["text"], "late")

        node = self.enterContext(Node())
        self.add_balancers(node)
        self.each(check)
