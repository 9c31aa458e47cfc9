"""Brokers that join, leave or are drained, while messages are published.

With several shards, every broker leads some and follows others.
"""

import shutil
import subprocess
import unittest

from harness.cluster import Cluster, replica_counts, is_balanced
from harness.node import BINARY, Node, until
from harness.sse import SSEStream
from harness.terminal import on_terminal
from harness.workload import Workload


def tidings(*arguments):
    return subprocess.run(
        [str(BINARY), *arguments], stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=90
    )


class GrowthTests(unittest.TestCase):
    def check(self, report):
        self.assertTrue(report.is_good, f"{report}\n" + "\n".join(report.problems[:10]))

    def test_join_and_leave(self):
        """A new broker gets its share of replicas, and another one leaves, while messages are published. None is lost or duplicated"""
        with Cluster(shards=16, options=("--drain-window", "1s")) as cluster:
            with Workload(cluster, ["grown/one", "grown/two"], rate=60, subscribers=3) as workload:
                workload.wait_for_publishes()
                new_broker = cluster.add("broker-4", "broker")
                new_broker.start(wait=False)
                edge = cluster.edges[0]
                until(
                    lambda: is_balanced(edge, ["broker-1", "broker-2", "broker-3", "broker-4"]),
                    60,
                    "an even distribution over all brokers",
                )
                workload.wait_for_publishes()
                leaving = cluster.brokers[1]
                done = tidings("leave", "broker-2", "--url", edge.url)
                self.assertEqual(done.returncode, 0, done.stderr)
                self.assertIn("'broker-2' has left", done.stderr)
                self.assertEqual(leaving.process.wait(20), 0)
                until(
                    lambda: is_balanced(edge, ["broker-1", "broker-3", "broker-4"]),
                    30,
                    "the remaining brokers to store all replicas",
                )
                workload.wait_for_publishes()
                self.check(workload.finish())
            # Its data is obsolete, so it must refuse to start.
            leaving.start(wait=False)
            self.assertEqual(leaving.process.wait(20), 1)
            self.assertIn("has left its cluster permanently", leaving.whole_log())

    def test_standalone_node_grows(self):
        """When two brokers join a standalone node, its data is copied to all three and survives the loss of the first"""
        cluster = Cluster(brokers=1, edges=1, grows=True)
        first, edge = cluster.brokers[0], cluster.edges[0]
        with Node() as alone:
            for number in range(20):
                alone.publish(f"before/{number % 3}", str(number))
            alone.kill()
            # The same data directory, now with an address for the cluster.
            shutil.copytree(alone.data, first.data)
        with cluster:
            others = [cluster.add(f"broker-{number}", "broker") for number in (2, 3)]
            for other in others:
                other.start(wait=False)
            until(
                lambda: is_balanced(edge, ["broker-1", "broker-2", "broker-3"]),
                60,
                "every broker to store all replicas",
            )
            first.kill()
            cluster.wait_for_leaders()
            until(
                lambda: len(edge.json("/v1/events?topic=before/%23&since=earliest")["events"]) == 20,
                30,
                "all messages to be readable",
            )


class AdminCommandTests(unittest.TestCase):
    def test_drain_and_undo(self):
        """A drained node leads no shard, reports that it is not ready, disconnects its clients and keeps its replicas. Draining can be undone"""
        with Cluster(options=("--drain-window", "1s"), shards=4) as cluster:
            edge, drained = cluster.edges[0], cluster.brokers[0]
            done = tidings("drain", "broker-1", "--url", edge.url)
            self.assertEqual(done.returncode, 0, done.stderr)
            # When the command returns, the node is drained.
            self.assertEqual(drained.get("/readyz")[0], 503)
            status = edge.status()
            identity = next(node["id"] for node in status["nodes"] if node["name"] == "broker-1")
            self.assertEqual([shard["id"] for shard in status["shards"] if shard["leader"] == identity], [])
            self.assertEqual(replica_counts(edge)["broker-1"], len(status["shards"]))
            self.assertEqual(drained.get("/readyz")[0], 503)
            until(
                lambda: {node["name"]: node["state"] for node in edge.status()["nodes"]}["broker-1"] == "draining",
                10,
                "the status `draining`",
            )
            edge.publish("meanwhile", "1")
            self.assertEqual(tidings("drain", "--undo", identity, "--url", edge.url).returncode, 0)
            self.assertEqual(drained.get("/readyz")[0], 200)
            until(
                lambda: any(shard["leader"] == identity for shard in edge.status()["shards"]),
                90,
                "broker-1 to lead a shard again",
            )
            # An edge leads no shard, so draining it takes effect immediately.
            last = cluster.edges[1]
            self.assertEqual(tidings("drain", "edge-2", "--url", edge.url).returncode, 0)
            self.assertEqual(last.get("/readyz")[0], 503)
            self.assertEqual(tidings("drain", "--undo", "edge-2", "--url", edge.url).returncode, 0)
            self.assertEqual(last.get("/readyz")[0], 200)

    def test_even_out(self):
        """An operator moves some clients of a crowded edge. The others stay connected, and the edge takes part again"""
        # One client is asked every two seconds, so a slow machine has more than a minute to undo the drain.
        with Cluster(brokers=1, shards=1, options=("--drain-window", "100s", "--event-loops", "1")) as cluster:
            crowded, other = cluster.edges
            for number in range(50):
                self.enterContext(SSEStream(crowded.port, f"topic=a/{number}")).wait_for_start()
            until(
                lambda: any(node.get("connections", {}).get("sse") == 50 for node in other.status()["nodes"]),
                what="the status of the clients",
            )
            done = tidings("drain", "edge-1", "--keep", "48", "--url", other.url)
            self.assertEqual(done.returncode, 0, done.stderr)
            until(lambda: crowded.get("/readyz")[0] == 200, what="the edge to be ready")
            self.assertIn(crowded.metric('tidings_connections{transport="sse"}'), range(1, 49))
            self.assertEqual(tidings("drain", "edge-1", "--keep", "1", "--no-wait", "--url", other.url).returncode, 2)

    def test_end_after_undone_drain(self):
        """After an undone drain, a node that is stopped still disconnects its clients over the whole drain window"""
        with Cluster(options=("--drain-window", "2s"), shards=4) as cluster:
            edge, node = cluster.edges[0], cluster.brokers[0]
            self.assertEqual(tidings("drain", "broker-1", "--url", edge.url).returncode, 0)
            self.assertEqual(tidings("drain", "--undo", "broker-1", "--url", edge.url).returncode, 0)
            until(lambda: node.get("/readyz")[0] == 200, 10, "the node to be ready")
            subscribers = [
                subprocess.Popen(
                    ["curl", "-sN", "-H", "Accept: text/event-stream", f"{node.url}/v1/events?topic=a"],
                    stdout=subprocess.PIPE,
                )
                for _ in range(4)
            ]
            until(lambda: node.metric('tidings_connections{transport="sse"}') == 4, 10, "four subscribers")
            node.process.terminate()
            outputs = [subscriber.communicate(timeout=20)[0] for subscriber in subscribers]
            self.assertEqual([b"retry: " in text.rstrip().split(b"\n\n")[-1] for text in outputs], [True] * 4, outputs)
            self.assertEqual(node.process.wait(20), 0)

    def test_leave_asks(self):
        """If shards would lose a replica, `leave` says so, and changes nothing without a yes"""
        with Cluster(edges=1, shards=1, options=("--drain-window", "1s")) as cluster:
            edge = cluster.edges[0]
            leave = ("leave", "broker-3", "--url", edge.url)
            cost = "shards will have 2 replicas instead of 3"
            self.assertEqual(edge.request("POST", "/v1/cluster/nodes/broker-3/leave")[0], 412)
            refused = tidings(*leave)
            self.assertEqual(refused.returncode, 1)
            for text in (cost, "publishing stops if any broker stops", "--yes"):
                self.assertIn(text, refused.stderr)
            self.assertEqual(on_terminal(*leave, typed="\n")[0], 1)
            # A broker that is leaving already would not be asked about again.
            code, shown = on_terminal(*leave, "--no-wait", typed="y\n")
            self.assertEqual((code, cost in shown), (0, True), shown)
            self.assertEqual(cluster.brokers[2].process.wait(60), 0)

            done = tidings("leave", "broker-2", "--yes", "--url", edge.url)
            self.assertEqual(done.returncode, 0, done.stderr)
            self.assertIn("shards will have 1 replica instead of 3", done.stderr)
            self.assertEqual(replica_counts(edge), {"broker-1": 1})

    def test_impossible_commands(self):
        """Impossible drain and leave commands are refused with a solution"""
        with Cluster(brokers=1, edges=1) as cluster:
            edge = cluster.edges[0]
            status, _, body = edge.request("POST", "/v1/cluster/nodes/nobody/drain")
            self.assertEqual(status, 404)
            self.assertIn(b"GET /v1/cluster lists all nodes", body)
            status, _, body = edge.request("POST", "/v1/cluster/nodes/broker-1/leave")
            self.assertEqual(status, 409)
            self.assertIn(b"the only remaining broker", body)
            self.assertEqual(edge.request("POST", "/v1/cluster/nodes/broker-1/dance")[0], 404)
            self.assertEqual(edge.request("GET", "/v1/cluster/nodes/broker-1/leave")[0], 405)
            failed = tidings("leave", "nobody", "--url", edge.url)
            self.assertEqual(failed.returncode, 1)
            self.assertIn("nobody", failed.stderr)
            self.assertEqual(tidings("leave").returncode, 2)
        with Node() as alone:
            status, _, body = alone.request("POST", "/v1/cluster/nodes/x/drain")
            self.assertEqual(status, 409)
            self.assertIn(b"This is a standalone node", body)


if __name__ == "__main__":
    unittest.main()
