"""Nodes that have ended: which node a name means on the command line."""

import shutil
import unittest

from harness.cluster import Cluster, run_to_exit
from harness.node import BINARY, until


def identities(node):
    return {each["name"]: each["id"] for each in node.status()["nodes"]}


class NodeNameTests(unittest.TestCase):
    def test_leave_with_two_brokers_of_one_name(self):
        """Of two brokers that have run under one name, neither replaces the other. The name means the one that lives"""
        with Cluster(edges=0, options=("--shards", "2")) as cluster:
            first, lost = cluster.brokers[0], cluster.brokers[2]
            old = identities(first)[lost.name]
            namesake = cluster.add("namesake", "broker")
            namesake.name = lost.name
            new = namesake.start().status()["nodes"][0]["id"]
            # This takes 4 s, in which both report.
            self.assertEqual(run_to_exit([BINARY, "status", "--wait", "60s", "--url", namesake.url], 90)[0], 0)
            lost.kill()
            first.wait_for_event("node-died")
            until(
                lambda: f"{lost.name} is dead" in first.status()["cluster"]["why"], 30, "the status to miss the broker"
            )
            # This edge has never heard the name of the lost broker.
            edge = cluster.add("edge", "edge").start()
            for node in (first, edge):
                until(
                    lambda: all(each in node.get("/v1/cluster")[2].decode() for each in (old, new)),
                    10,
                    "both brokers in the status",
                )
                # Only two brokers would remain, so the command asks. The last report of the lost one counts as a sign of life for some seconds.
                leave = [BINARY, "leave", "--no-wait", lost.name, "--url", node.url]
                until(
                    lambda: "needs your confirmation" in run_to_exit(leave)[1],
                    15,
                    "the name to mean the running broker",
                )
            self.assertEqual(run_to_exit([BINARY, "leave", old, "--url", first.url], 60)[0], 0)
            self.assertTrue(namesake.is_running)

    def test_replaced_broker_is_listed_once(self):
        """A broker that was replaced under its name has one row, also while it is stopped"""
        with Cluster(edges=0, shards=1) as cluster:
            first, replaced = cluster.brokers[0], cluster.brokers[2]
            old = identities(first)[replaced.name]
            replaced.kill()
            shutil.rmtree(replaced.data)
            replaced.start(wait=False)
            until(
                lambda: old not in first.get("/v1/cluster")[2].decode(),
                60,
                "the new broker to take the place of the old one",
            )
            cluster.wait_healthy()
            replaced.terminate()
            until(
                lambda: f"{replaced.name} is stopped" in first.status()["cluster"]["why"],
                30,
                "the status to miss the broker",
            )
            self.assertEqual(
                [each["state"] for each in first.status()["nodes"] if each["name"] == replaced.name], ["stopped"]
            )


if __name__ == "__main__":
    unittest.main()
