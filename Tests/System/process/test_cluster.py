"""Clusters of real processes: brokers and edges are killed, stopped and restarted under load."""

import json
import os
import shutil
import time
import unittest

from harness.cluster import Cluster, run_to_exit
from harness.node import BINARY, until
from harness.powercut import WriteAheadLog
from harness.search import time_limit
from harness.workload import Workload


class FormationTests(unittest.TestCase):
    def test_any_client_on_any_node(self):
        """Three brokers and two edges form a cluster. A message published at one node can be read at all others, and cursors work everywhere"""
        with Cluster(shards=16) as cluster:
            a, b = cluster.edges
            first = a.publish("births/one", "1")
            for node in cluster.nodes:
                response = node.json("/v1/events?topic=births/%23&since=earliest")
                self.assertEqual([event["data"] for event in response["events"]], ["1"], node.name)
            b.publish("births/one", "2")
            # A cursor from one node is valid on all nodes.
            response = cluster.brokers[1].json(f"/v1/events?topic=births/%23&cursor={first['cursor']}")
            self.assertEqual([event["data"] for event in response["events"]], ["2"])
            status = a.status()
            self.assertEqual(status["cluster"]["replicas"], 3)
            self.assertEqual({node["role"] for node in status["nodes"]}, {"broker", "edge"})
            until(
                lambda: sum(node["shards"]["leader"] for node in a.status()["nodes"] if node["role"] == "broker") == 16,
                20,
                "16 leaders",
            )
            for shard in status["shards"]:
                self.assertEqual(len(shard["replicas"]), 3)

    def test_a_consumer_from_any_node(self):
        """A named consumer continues at another edge where it stopped at the first"""
        with Cluster() as cluster:
            a, b = cluster.edges
            for number in range(4):
                a.publish("jobs", str(number))
            start = a.json("/v1/events?topic=jobs&consumer=worker&since=earliest&ack=explicit")
            self.assertEqual([event["data"] for event in start["events"]], ["0", "1", "2", "3"])
            half = start["cursor"].rsplit("~", 1)[0] + "~" + start["events"][1]["position"]
            status, _, body = b.request("POST", "/v1/consumers/worker/ack", body=json.dumps({"cursor": half}).encode())
            self.assertEqual(status, 200, body)
            self.assertEqual([event["data"] for event in b.json("/v1/events?consumer=worker")["events"]], ["2", "3"])


class FailureTests(unittest.TestCase):
    def check(self, report):
        self.assertTrue(report.is_good, f"{report}\n" + "\n".join(report.problems[:10]))

    def test_leader_killed(self):
        """After a leader is killed under load, publishing works again within 5 s, and no subscriber misses a message"""
        with Cluster() as cluster:
            shard = cluster.shard_of("moved/one")
            # The subscribers keep their connections.
            with Workload(cluster, ["moved/one"], rate=100, subscribers=3, connection_seconds=(1e6, 1e6)) as workload:
                workload.wait_for_publishes()
                leader = cluster.leader_of(shard)
                killed = time.monotonic()
                leader.kill()
                again = workload.acknowledged_after("moved/one", killed)
                workload.wait_for_publishes()
                leader.start(wait=False)
                cluster.wait_healthy()
                workload.wait_for_publishes()
                self.check(workload.finish())
            self.assertLess(again - killed, time_limit(5))

    def test_every_node_restarted(self):
        """All nodes can be restarted one after another under load. No message is lost, and every publish succeeds in the end"""
        topics = [f"rolling/{number}" for number in range(6)]
        with Cluster(options=("--drain-window", "1s")) as cluster:
            with Workload(cluster, topics, rate=30, subscribers=6) as workload:
                for node in cluster.nodes:
                    workload.wait_for_publishes()
                    self.assertEqual(node.terminate(30), 0, node.log())
                    node.start(wait=False)
                    cluster.wait_healthy()
                workload.wait_for_publishes()
                self.check(workload.finish())

    def test_all_power_lost(self):
        """After all brokers are killed at the same time and restarted, every acknowledged message is available, and subscribers resume"""
        topics = [f"dark/{number}" for number in range(6)]
        with Cluster() as cluster:
            with Workload(cluster, topics, rate=50, subscribers=6) as workload:
                workload.wait_for_publishes()
                for broker in cluster.brokers:
                    broker.kill()
                for broker in cluster.brokers:
                    broker.start(wait=False)
                cluster.wait_healthy()
                workload.wait_for_publishes()
                self.check(workload.finish())

    def test_edge_killed(self):
        """When an edge is killed, its subscribers resume at the other edge with their cursors and miss nothing"""
        topics = [f"edges/{number}" for number in range(4)]
        with Cluster() as cluster:
            with Workload(cluster, topics, rate=50, subscribers=9) as workload:
                for edge in cluster.edges:
                    workload.wait_for_publishes()
                    edge.kill()
                    workload.wait_for_publishes()
                    edge.start(wait=False)
                    cluster.wait_healthy()
                self.check(workload.finish())

    def test_no_quorum(self):
        """Without a majority of brokers, publishes are refused with Retry-After, soon immediately. Stored messages can still be read"""
        with Cluster() as cluster:
            edge = cluster.edges[0]
            position = edge.publish("quorum", "kept")["position"].split(".")
            # The remaining broker must know that the message is committed. It learns this with the next heartbeat.
            survivor = cluster.brokers[0]
            until(
                lambda: survivor.committed_offset(position[0]) >= int(position[1]),
                10,
                "the remaining broker to learn that the message is committed",
            )
            for broker in cluster.brokers[1:]:
                broker.kill()

            def refused():
                began = time.monotonic()
                status, headers, body = edge.request("POST", "/v1/topics/quorum", body=b"x", timeout=15)
                self.assertEqual(status, 503, body)
                self.assertIn("Retry-After", headers)
                return time.monotonic() - began

            self.assertLess(refused(), time_limit(9))
            until(lambda: refused() < time_limit(1), 10, "an immediate refusal")
            self.assertEqual(edge.json("/v1/events?topic=quorum&since=earliest")["events"][0]["data"], "kept")
            until(lambda: edge.status()["cluster"]["state"] == "unavailable", 10, "the status `unavailable`")
            for broker in cluster.brokers[1:]:
                broker.start(wait=False)
            cluster.wait_healthy()
            # An edge that does not know the new leader yet may return one more 503.
            until(
                lambda: edge.request("POST", "/v1/topics/quorum", body=b"again")[0] == 200,
                10,
                "publishing to work again",
            )

    def test_flipped_byte(self):
        """A broker detects a corrupt byte in its log, reports it, and repairs the shard from the others. No message is lost"""
        # The other shards of the broker must go on.
        with Cluster(shards=4) as cluster:
            shard = cluster.shard_of("rot")
            for number in range(50):
                cluster.edges[0].publish("rot", f"message {number}")
            broker = cluster.leader_of(shard)
            # Do not kill the broker: it would replay the write from its write-ahead log at the start and hide the damage.
            broker.terminate()
            path = next(file for file in sorted(os.listdir(f"{broker.data}/shards/{shard}")) if file.endswith(".log"))
            with open(f"{broker.data}/shards/{shard}/{path}", "r+b") as segment:
                segment.seek(700)
                byte = segment.read(1)
                segment.seek(700)
                segment.write(bytes([byte[0] ^ 0x10]))
            broker.start(wait=False)
            broker.wait_for_event("repaired")
            self.assertIn("corrupt", broker.whole_log())
            cluster.wait_healthy()
            # Writes to several shards go to the write-ahead log first. A killed broker leaves it behind.
            many = [f"many/{number}" for number in range(32)]
            for turn in range(20):
                events = json.dumps([{"topic": topic, "data": turn} for topic in many])
                status, _, response = cluster.edges[1].request("POST", "/v1/publish", body=events.encode())
                self.assertEqual(status, 200, response)
            broker.kill()
            group = WriteAheadLog(broker.data)
            place = group.rounds()[0][0] + 100
            with open(group.path, "r+b") as log:
                log.seek(place)
                byte = log.read(1)[0]
                log.seek(place)
                log.write(bytes([byte ^ 1]))
            broker.start(wait=False)
            broker.wait_for_event("write-ahead-log", "error", "group-0.log")
            until(
                lambda: all(
                    [replica["role"] for replica in shard["replicas"]] == ["voter"] * 3
                    for shard in cluster.edges[0].status()["shards"]
                ),
                30,
                "all shards to be repaired",
            )
            cluster.wait_healthy()
            for topic in many:
                self.assertEqual([int(data) for _, data in cluster.read_all(topic)], list(range(20)))
            self.assertEqual(
                [data for _, data in cluster.read_all("rot")], ["where"] + [f"message {number}" for number in range(50)]
            )


class ForeignNodeTests(unittest.TestCase):
    """Nodes that do not belong to the cluster, or disagree with it."""

    def test_foreign_nodes(self):
        """Nodes with another secret, another cluster's data, or a copied data directory are refused with a reason"""
        with Cluster(edges=1) as cluster:
            cluster.edges[0].publish("mine", "1")
            secret = cluster.folder / "secret"
            secret.write_text("another secret than the others have\n")
            stranger = cluster.add("stranger", "edge", None, "--cluster-secret-file", str(secret))
            stranger.start(wait=False)
            stranger.wait_for_event("link", naming="--cluster-secret-file")
            self.assertEqual(stranger.get("/readyz")[0], 503)
            # A broker with the data of another cluster.
            with Cluster(brokers=1, edges=0) as other:
                other.brokers[0].publish("theirs", "1")
                other.brokers[0].terminate()
                foreign = cluster.add("foreign", "broker")
                shutil.copytree(other.brokers[0].data, foreign.data)
            foreign.start(wait=False)
            until(
                lambda: (
                    foreign.events("join", "error")
                    + cluster.brokers[0].events("link", "warning", foreign.cluster_address)
                ),
                15,
                "a report of the other cluster",
            )
            # A copy of a data directory, while the original runs.
            cluster.brokers[2].terminate()
            twin = cluster.add_copy_of(cluster.brokers[2])
            cluster.brokers[2].start(wait=False)
            cluster.wait_healthy()
            twin.start(wait=False)
            until(
                lambda: any(
                    node.events(event, naming="copied")
                    for node in (twin, *cluster.brokers)
                    for event in ("join", "link", "failed")
                ),
                15,
                "a report of the copied directory",
            )
            twin.kill()
            for node in (stranger, foreign):
                node.kill()
            cluster.edges[0].publish("mine", "2")
            self.assertEqual([data for _, data in cluster.read_all("mine")], ["1", "2"])

    def test_waiting(self):
        """Brokers that expect different numbers of brokers do not form a cluster, and report the reason"""
        with Cluster(brokers=1, edges=0) as cluster:
            a = cluster.add("a", "broker", [], "--bootstrap-expect", "2")
            b = cluster.add("b", "broker", [a.cluster_address], "--bootstrap-expect", "3")
            a.start(wait=False)
            b.start(wait=False)
            for broker in (a, b):
                broker.wait_for_event("waiting", naming="--bootstrap-expect")
            status, _, body = a.request("POST", "/v1/topics/x", body=b"1")
            self.assertEqual(status, 503)
            self.assertIn(b"is not in a cluster yet", body)
            status, _, body = a.request("GET", "/readyz/cluster")
            self.assertEqual(status, 503)
            self.assertRegex(json.loads(body)["detail"], r"is not in a cluster yet: .*\w\.$")

    def test_misuse(self):
        """Invalid cluster options are reported before the node starts"""
        for arguments, hint in [
            (["--role", "edge"], "--join"),
            (["--cluster", "0.0.0.0:7400"], "--cluster-secret-file"),
            (["--role", "broker", "--cluster", "off"], "--cluster"),
            (["--join", "127.0.0.1:1", "--cluster-secret-file", "/nonexistent"], "--cluster-secret-file"),
        ]:
            code, output = run_to_exit([str(BINARY), "serve", *arguments])
            self.assertEqual(code, 2, output)
            self.assertIn(hint, output)


if __name__ == "__main__":
    unittest.main()
