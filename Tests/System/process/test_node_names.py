"""Nodes that have ended: which node a name means, and how long the status lists it."""

import shutil
import unittest

from harness.cluster import Cluster, run_to_exit
from harness.node import BINARY, until


def identities(node):
    return {each["name"]: each["id"] for each in node.status()["nodes"]}


class NodeNameTests(unittest.TestCase):
    def test_leave_with_two_brokers_of_one_name(self):
        """`leave` with the name of a lost broker and of its successor changes nothing, and names both identities"""
        with Cluster(edges=0, options=("--shards", "2")) as cluster:
            first, lost = cluster.brokers[0], cluster.brokers[2]
            old = identities(first)[lost.name]
            lost.kill()
            shutil.rmtree(lost.data)
            until(lambda: "node-died" in first.whole_log(), 30, "the death to be reported")
            successor = cluster.add(lost.name, "broker").start()
            new = successor.status()["nodes"][0]["id"]
            for node in (first, successor):
                until(lambda: new in node.get("/v1/cluster")[2].decode() and node.status()["shards"], 10, "the successor in the status")
                code, output = run_to_exit([BINARY, "leave", "--no-wait", lost.name, "--url", node.url])
                self.assertEqual(code, 1, output)
                self.assertIn(f"{old} (not running)", output)
                self.assertIn(f"{new} (running)", output)
            self.assertEqual(run_to_exit([BINARY, "leave", old, "--url", first.url], 60)[0], 0)
            self.assertTrue(successor.is_running)

    def test_stopped_edge(self):
        """An edge that was stopped disappears from the status within seconds"""
        with Cluster(brokers=1, edges=1, options=("--shards", "1")) as cluster:
            cluster.edges[0].terminate()
            until(lambda: list(identities(cluster.brokers[0])) == ["broker-1"], 15, "the edge to disappear")


if __name__ == "__main__":
    unittest.main()
