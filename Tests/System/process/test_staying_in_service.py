"""Brokers that are neither well nor dead: the cluster serves, and its status says what is wrong. `pytest -rP` shows how long each recovery took."""

import concurrent.futures
import contextlib
import itertools
import time


from harness.cluster import Cluster
from harness.faults import FaultyCluster
from harness.node import until

# Far more than a recovery should take, because other tests run at the same time.
PATIENCE = 30
MIB = 1 << 20


class Publisher:
    """Publishes to one topic of each shard, and remembers what was acknowledged."""

    def __init__(self, cluster, shards):
        self.cluster = cluster
        self.topics = {shard: topics[0] for shard, topics in cluster.topics_by_shard("service", shards).items()}
        self.acknowledged = []
        self.rounds = itertools.count()

    def publish_to_all_shards(self, seconds=PATIENCE):
        """Returns when each shard has acknowledged a new message through each edge."""
        text = f"round {next(self.rounds)}"

        def publish(edge, shard):
            topic, message = self.topics[shard], f"{text} through {edge.name}"

            def is_acknowledged():
                try:
                    return edge.request("POST", f"/v1/topics/{topic}", message, {"Idempotency-Key": message})[0] == 200
                except OSError:
                    return False

            until(is_acknowledged, seconds, f"shard {shard} to accept a publish through {edge.name}")
            self.acknowledged.append((topic, message))

        pairs = list(itertools.product(self.cluster.edges, self.topics))
        with concurrent.futures.ThreadPoolExecutor(len(pairs)) as pool:
            for result in [pool.submit(publish, *pair) for pair in pairs]:
                result.result()

    def check_stored(self):
        stored = [event for event in self.cluster.read_all("service/#") if event[1].startswith("round")]
        assert sorted(stored) == sorted(self.acknowledged)


def report(what, began):
    print(f"{what} after {time.monotonic() - began:.1f} s")


def wait_for_handover(publisher, broker):
    """Publishes until the other brokers lead all shards."""
    observer = next(other for other in publisher.cluster.brokers if other is not broker)

    def has_handed_over():
        publisher.publish_to_all_shards()
        status = observer.status()
        others = [node["id"] for node in status["nodes"] if node["name"] != broker.name]
        return all(shard.get("leader") in others for shard in status["shards"])

    until(has_handed_over, PATIENCE, f"{broker.name} to stop leading")
    publisher.publish_to_all_shards()


def wait_for_complaint(nodes, *words):
    """Waits until no node says `healthy`, and each gives a reason that has all these words."""
    for node in nodes:

        def complains():
            status = node.status()["cluster"]
            return status["state"] != "healthy" and any(
                all(word in reason for word in words) for reason in status["why"]
            )

        try:
            until(complains, PATIENCE, f"the status of {node.name} to report {words}")
        except AssertionError as error:
            raise AssertionError(f"{error}; it is {node.status()['cluster']}") from error


def test_a_leader_with_a_frozen_disk_hands_over():
    with FaultyCluster(edges=1, shards=3) as cluster:
        publisher, edge = Publisher(cluster, 3), cluster.edges[0]
        publisher.publish_to_all_shards()
        bulk = cluster.topics_by_shard("bulk", 3)[0][0]
        frozen = cluster.leader_of(0)
        memory = frozen.memory()

        cluster.freeze_disk(frozen)
        began = time.monotonic()
        wait_for_handover(publisher, frozen)
        report("disk frozen: other brokers lead", began)
        wait_for_complaint(cluster.nodes, frozen.name, "disk")
        report("disk frozen: every status says so", began)

        published = 64 * MIB
        for _ in range(published // (MIB // 2)):
            edge.publish(bulk, bytes(MIB // 2))
        assert frozen.memory() - memory < published // 2
        # The first messages of that shard have left the brokers' memory by now.
        publisher.check_stored()

        cluster.thaw_disk(frozen)
        began = time.monotonic()
        cluster.wait_healthy(2 * PATIENCE)
        report("disk thawed: healthy", began)


def test_a_broker_with_a_frozen_disk_keeps_answering_and_is_no_successor():
    with FaultyCluster(edges=1, shards=3) as cluster:
        edge, frozen = cluster.edges[0], cluster.brokers[0]
        cluster.freeze_disk(frozen)
        wait_for_complaint(cluster.nodes, frozen.name, "disk")

        # Brokers write down how many they are.
        added = cluster.add("broker-4", "broker").start()
        until(
            lambda: added.name in [node["name"] for node in frozen.status()["nodes"]],
            PATIENCE,
            "the frozen broker to list the new one",
        )
        watched = time.monotonic()
        while time.monotonic() - watched < 3:
            assert frozen.get("/healthz")[0] == 200
            time.sleep(0.1)

        status, _, body = edge.request("POST", f"/v1/cluster/nodes/{cluster.brokers[1].name}/leave", timeout=PATIENCE)
        assert status == 412, body


def test_a_leader_that_no_edge_reaches_hands_over():
    with FaultyCluster(edges=2, shards=3) as cluster:
        publisher = Publisher(cluster, 3)
        hidden = cluster.leader_of(0)

        cluster.cut_from_edges(hidden)
        began = time.monotonic()
        wait_for_handover(publisher, hidden)
        report("broker cut from the edges: publishing works", began)
        wait_for_complaint(cluster.nodes, hidden.name)
        report("broker cut from the edges: every status says so", began)
        publisher.check_stored()


def test_two_brokers_of_three_are_neither_healthy_nor_safe():
    with Cluster(edges=1, shards=2) as cluster:
        publisher, edge, dead = Publisher(cluster, 2), cluster.edges[0], cluster.brokers[2]
        dead.kill()
        began = time.monotonic()
        publisher.publish_to_all_shards()
        report("one broker killed: publishing works", began)
        assert edge.request("POST", f"/v1/cluster/nodes/{dead.name}/leave?confirm=true", timeout=PATIENCE)[0] == 202

        def has_left(node):
            status = node.status()
            is_listed = any(each["name"] == dead.name and each["state"] != "left" for each in status["nodes"])
            return not is_listed and all(len(shard["replicas"]) == 2 for shard in status["shards"])

        for node in cluster.running():
            until(lambda: has_left(node), PATIENCE, f"{node.name} to know that {dead.name} has left")
        publisher.publish_to_all_shards()
        # A cluster is safe when nothing was missing for 4 s, so a shorter wait would be refused in any case.
        assert edge.get("/readyz/cluster?wait=6", timeout=PATIENCE)[0] == 503
        wait_for_complaint(cluster.running(), "replica")


def test_a_broker_that_starts_without_a_quorum_is_never_ready():
    with Cluster(edges=0) as cluster:
        for broker in cluster.brokers:
            broker.kill()
        first, second, _ = cluster.brokers
        first.start(wait=False)

        def has_given_up():
            with contextlib.suppress(OSError):
                assert first.get("/readyz")[0] == 503
            return first.events("not-ready")

        until(has_given_up, PATIENCE, "the broker to log that it is not ready")
        second.start(wait=False)
        until(lambda: first.get("/readyz")[0] == 200, PATIENCE, "two brokers of three to be ready")


def test_new_nodes_are_not_logged_as_restarted():
    with Cluster(edges=1, shards=1) as cluster:
        assert not [node.name for node in cluster.nodes if node.events("node-restarted")]
