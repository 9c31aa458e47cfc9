"""Brokers that join, leave, die permanently or return with empty disks, while messages are published."""

import shutil
import subprocess
import time
import unittest

from harness.cluster import Cluster, replica_counts, is_balanced
from harness.node import BINARY, Node, until
from harness.workload import Workload


def tidings(*arguments):
    return subprocess.run([str(BINARY), *arguments], capture_output=True, text=True, timeout=90)


class GrowthTests(unittest.TestCase):
    def check(self, report):
        self.assertTrue(report.is_good, f"{report}\n" + "\n".join(report.problems[:10]))

    def test_join_and_leave(self):
        """A new broker gets its share of replicas, and another one leaves, while messages are published. None is lost or duplicated"""
        with Cluster(options=("--drain-window", "1s")) as cluster:
            with Workload(cluster, ["grown/one", "grown/two"], rate=60, subscribers=3) as workload:
                workload.wait_for_publishes()
                new_broker = cluster.add("broker-4", "broker")
                new_broker.start(wait=False)
                edge = cluster.edges[0]
                until(lambda: is_balanced(edge, ["broker-1", "broker-2", "broker-3", "broker-4"]), 60, "an even distribution over all brokers")
                workload.wait_for_publishes()
                leaving = cluster.brokers[1]
                done = tidings("leave", "broker-2", "--url", edge.url)
                self.assertEqual(done.returncode, 0, done.stderr)
                self.assertIn("'broker-2' has left", done.stderr)
                self.assertEqual(leaving.process.wait(20), 0)
                until(lambda: is_balanced(edge, ["broker-1", "broker-3", "broker-4"]), 30, "the remaining brokers to store all replicas")
                workload.wait_for_publishes()
                self.check(workload.finish())
            # Its data is obsolete, so it must refuse to start.
            leaving.start(wait=False)
            self.assertEqual(leaving.process.wait(20), 1)
            self.assertIn("has left its cluster permanently", leaving.whole_log())

    def test_dead_permanently(self):
        """After --replace-after, a dead broker's replicas are moved to the others. It can return later and gets new replicas"""
        with Cluster(options=("--replace-after", "3s")) as cluster:
            new_broker = cluster.add("broker-4", "broker", None, "--replace-after", "3s")  # The leader of shard 0 uses its own value of this option.
            new_broker.start(wait=False)
            edge = cluster.edges[0]
            until(lambda: is_balanced(edge, ["broker-1", "broker-2", "broker-3", "broker-4"]), 60, "an even distribution over all brokers")
            with Workload(cluster, ["mourned"], rate=60, subscribers=2) as workload:
                workload.wait_for_publishes()
                cluster.brokers[2].kill()
                until(lambda: is_balanced(edge, ["broker-1", "broker-2", "broker-4"]), 60, "the remaining brokers to store all replicas")
                workload.wait_for_publishes()
                # Its old replicas are no longer used. It is told to delete them, and gets new ones.
                cluster.brokers[2].start(wait=False)
                until(lambda: is_balanced(edge, ["broker-1", "broker-2", "broker-3", "broker-4"]), 60, "an even distribution over all brokers")
                workload.wait_for_publishes()
                self.check(workload.finish())

    def test_emptied(self):
        """A broker that returns with an empty disk joins as a new broker and gets copies of all replicas that it had"""
        with Cluster() as cluster:
            for number in range(50):
                cluster.edges[0].publish(f"kept/{number % 7}", str(number))
            lost = cluster.brokers[0]
            before = {node["name"]: node["id"] for node in cluster.edges[0].status()["nodes"]}["broker-1"]
            lost.kill()
            shutil.rmtree(lost.data)
            lost.start(wait=False)

            def replaced():
                shards = cluster.edges[0].status()["shards"]
                return all(replica["node"] != before and replica["role"] == "voter" for shard in shards for replica in shard["replicas"])

            # This does not wait for --replace-after: an empty disk at the same address means that the old broker is gone.
            until(lambda: replaced() and is_balanced(cluster.edges[0], ["broker-1", "broker-2", "broker-3"]), 60, "broker-1 to store all its replicas again")
            for broker in cluster.brokers[1:]:
                broker.kill()
            cluster.brokers[1].start(wait=False)
            until(lambda: cluster.edges[0].status()["cluster"]["state"] != "unavailable", 30, "a majority of two brokers")
            until(lambda: len(cluster.read_all("kept/#")) == 50, 20, "all messages to be readable")

    def test_standalone_node_grows(self):
        """When two brokers join a standalone node, its data is copied to all three and survives the loss of the first"""
        cluster = Cluster(brokers=1, edges=1)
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
            until(lambda: is_balanced(edge, ["broker-1", "broker-2", "broker-3"]), 60, "every broker to store all replicas")
            first.kill()
            until(lambda: len(edge.json("/v1/events?topic=before/%23&since=earliest")["events"]) == 20, 30, "all messages to be readable")


class LeaveAfterDeathTests(unittest.TestCase):
    def test_leave_after_a_death(self):
        """If a broker is told to leave just after another one has died, publishing continues, because the leaving one stays as long as it is needed"""
        with Cluster(edges=1, options=("--drain-window", "1s")) as cluster:
            edge = cluster.edges[0]
            topics = cluster.topics_by_shard("left")
            cluster.brokers[2].kill()
            self.assertEqual(edge.request("POST", "/v1/cluster/nodes/broker-2/leave")[0] // 100, 2)
            # Longer than the detection of the death. No shard may remove a replica that it needs for a majority.
            deadline = time.monotonic() + 15
            while time.monotonic() < deadline:
                time.sleep(0.5)
            for shard, (topic,) in topics.items():
                def published():
                    return edge.request("POST", f"/v1/topics/{topic}", b"after")[0] == 200
                until(published, 5, f"a publish to shard {shard}")
            self.assertTrue(cluster.brokers[1].is_running)

    def test_leave_of_dead_broker(self):
        """A dead broker can be removed with `leave`. The log names the dead broker, and the status no longer mentions it"""
        with Cluster(edges=1, options=("--drain-window", "1s")) as cluster:
            new_broker = cluster.add("broker-4", "broker")
            new_broker.start(wait=False)
            edge = cluster.edges[0]
            until(lambda: is_balanced(edge, ["broker-1", "broker-2", "broker-3", "broker-4"]), 60, "an even distribution over all brokers")
            cluster.brokers[2].kill()
            until(lambda: "node-died" in edge.whole_log(), 20, "the death to be reported")
            self.assertRegex(edge.whole_log(), r"node-died: .* node=[0-9a-f]{16} name=broker-3 role=broker")
            self.assertEqual(tidings("leave", "broker-3", "--url", edge.url).returncode, 0)
            until(lambda: {node["name"]: node["state"] for node in edge.status()["nodes"]}["broker-3"] == "left", 20, "broker-3 to have left")
            new_broker.pause()
            why = until(lambda: edge.status()["cluster"]["why"], 20, "the status to report a problem")
            new_broker.resume()
            self.assertNotIn("broker-3", " ".join(why))

    def test_no_majority(self):
        """The last broker of three reports that publishing is stopped, and later that it works again"""
        with Cluster(edges=0) as cluster:
            left = cluster.brokers[0]
            for broker in cluster.brokers[1:]:
                broker.kill()
            until(lambda: "publishing is stopped: too few brokers answer; start broker-2 or broker-3" in left.whole_log(), 20, "the report that publishing is stopped")
            cluster.brokers[1].start(wait=False)
            until(lambda: "majority-again" in left.whole_log(), 20, "the report that publishing works again")


class ReadinessTests(unittest.TestCase):
    def test_no_broker(self):
        """An edge that cannot reach any broker is not ready, so load balancers avoid it. It becomes ready again with the broker"""
        with Cluster(brokers=1, edges=1) as cluster:
            edge, broker = cluster.edges[0], cluster.brokers[0]
            broker.kill()
            status, _, body = until(lambda: (response := edge.get("/readyz"))[0] == 503 and response, 15, "the edge to be not ready")
            self.assertIn(b"cannot reach any broker", body)
            broker.start(wait=False)
            until(lambda: edge.get("/readyz")[0] == 200, 15, "the edge to be ready again")


class AdminCommandTests(unittest.TestCase):
    def test_drain_and_undo(self):
        """A drained node leads no shard, reports that it is not ready, disconnects its clients and keeps its replicas. Draining can be undone"""
        with Cluster(options=("--drain-window", "1s")) as cluster:
            edge, drained = cluster.edges[0], cluster.brokers[0]
            done = tidings("drain", "broker-1", "--url", edge.url)
            self.assertEqual(done.returncode, 0, done.stderr)
            # When the command returns, the node is drained.
            self.assertEqual(drained.get("/readyz")[0], 503)
            status = edge.status()
            identity = next(node["id"] for node in status["nodes"] if node["name"] == "broker-1")
            self.assertEqual([shard["id"] for shard in status["shards"] if shard["leader"] == identity], [])
            self.assertEqual(replica_counts(edge)["broker-1"], 16)
            self.assertEqual(drained.get("/readyz")[0], 503)
            until(lambda: {node["name"]: node["state"] for node in edge.status()["nodes"]}["broker-1"] == "draining", 10, "the status `draining`")
            edge.publish("meanwhile", "1")
            self.assertEqual(tidings("drain", "--undo", identity, "--url", edge.url).returncode, 0)
            self.assertEqual(drained.get("/readyz")[0], 200)
            until(lambda: any(shard["leader"] == identity for shard in edge.status()["shards"]), 30, "broker-1 to lead a shard again")
            # An edge leads no shard, so draining it takes effect immediately.
            last = cluster.edges[1]
            self.assertEqual(tidings("drain", "edge-2", "--url", edge.url).returncode, 0)
            self.assertEqual(last.get("/readyz")[0], 503)
            self.assertEqual(tidings("drain", "--undo", "edge-2", "--url", edge.url).returncode, 0)
            self.assertEqual(last.get("/readyz")[0], 200)

    def test_end_after_undone_drain(self):
        """After an undone drain, a node that is stopped still disconnects its clients over the whole drain window"""
        with Cluster(options=("--drain-window", "2s")) as cluster:
            edge, node = cluster.edges[0], cluster.brokers[0]
            self.assertEqual(tidings("drain", "broker-1", "--url", edge.url).returncode, 0)
            self.assertEqual(tidings("drain", "--undo", "broker-1", "--url", edge.url).returncode, 0)
            until(lambda: node.get("/readyz")[0] == 200, 10, "the node to be ready")
            subscribers = [subprocess.Popen(["curl", "-sN", "-H", "Accept: text/event-stream", f"{node.url}/v1/events?topic=a"], stdout=subprocess.PIPE) for _ in range(4)]
            until(lambda: node.metric('tidings_connections{transport="sse"}') == 4, 10, "four subscribers")
            node.process.terminate()
            outputs = [subscriber.communicate(timeout=20)[0] for subscriber in subscribers]
            self.assertEqual([b"retry: " in text.rstrip().split(b"\n\n")[-1] for text in outputs], [True] * 4, outputs)
            self.assertEqual(node.process.wait(20), 0)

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
