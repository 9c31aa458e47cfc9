"""A cluster is created once: brokers that have lost their volumes do not replace it with an empty one."""

import contextlib
import json
import pathlib
import shutil

import pytest

from harness.access import create_token
from harness.advice import advice, follow
from harness.cluster import Cluster, run_to_exit
from harness.node import BINARY, Node, until
from harness.stored import read, succeed

SECRET = b"the secret that signs the tokens of these tests"
SMALL = ("--event-loops", "1", "--drain-window", "0s", "--cluster-name", "production")
MANUAL = ("--bootstrap", "manual")


def bearer(user):
    return {"Authorization": f"Bearer {create_token(SECRET, user, 600)}"}


@pytest.fixture
def options(tmp_path):
    (tmp_path / "secret").write_bytes(SECRET)
    (tmp_path / "rules").write_text("anyone status, subscribe #\nusers publish #\nuser root admin\n")
    return (*SMALL, "--access", str(tmp_path / "rules"), "--jwt-secret-file", str(tmp_path / "secret"))


def publish(node, user):
    return node.request("POST", "/v1/topics/news", user, bearer(user))[0]


def revoke(node, user):
    assert node.request("POST", "/v1/revocations", json.dumps({"user": user}), bearer("root"))[0] < 300


def why(node):
    """What the status says, or nothing while the node starts."""
    with contextlib.suppress(OSError):
        return " ".join(node.status()["cluster"]["why"])
    return ""


def unmount(cluster):
    for broker in cluster.brokers:
        broker.kill()
        shutil.move(broker.data, broker.data + ".away")


def mount(cluster):
    for broker in cluster.brokers:
        broker.kill()
        shutil.rmtree(broker.data)
        shutil.move(broker.data + ".away", broker.data)
    for broker in cluster.brokers:
        broker.start(wait=False)
    cluster.wait_healthy(60)


def test_brokers_without_their_volumes_wait(options):
    cluster = Cluster(edges=1, options=options, broker_options=MANUAL)
    [edge], first = cluster.edges, cluster.brokers[0]
    succeed("init", "--data", first.data)
    with cluster:
        identity = edge.status()["cluster"]["id"]
        revoke(edge, "mallory")
        assert publish(edge, "ann") == 200
        code, twice = run_to_exit([BINARY, "init", "--data", first.data])
        assert code == 1 and f"'production' ({identity})" in twice

        def restart_without_volumes():
            edge.kill()
            unmount(cluster)
            for node in cluster.nodes:
                node.start(wait=False)
            for node in cluster.nodes:
                text = until(lambda: advice(why(node), "init") and why(node), 30, f"{node.name} to wait")
                assert "mount their volumes" in text and advice(text, "restore")
            return text

        restart_without_volumes()
        # Brokers that may create a cluster need 2 s for it. So wait until each has run for longer.
        until(lambda: all(node.metric("tidings_uptime_seconds") > 4 for node in cluster.brokers), 30, "4 s of uptime")
        for node in cluster.nodes:
            assert (publish(node, "ann"), publish(node, "mallory"), node.status()["cluster"]["id"]) == (503, 503, None)

        mount(cluster)
        assert edge.status()["cluster"]["id"] == identity and publish(edge, "mallory") == 401
        assert [event["data"] for event in read(edge, "news")] == ["ann"]

        # Any broker takes the command, also while it runs.
        created = follow(restart_without_volumes(), "init", DIR=cluster.brokers[2].data)
        cluster.wait_healthy(60)
        assert edge.status()["cluster"]["id"] in created and identity not in created and read(edge, "news") == []


def test_no_cluster_is_created_beside_brokers_with_data():
    with Cluster(edges=0, options=SMALL) as cluster:
        survivor, *lost = cluster.brokers
        identity = survivor.status()["cluster"]["id"]
        for broker in lost:
            broker.kill()
            shutil.rmtree(broker.data)
            broker.options = (*broker.options, *MANUAL)
        for broker in lost:
            broker.start(wait=False)
        until(lambda: "old data" in why(lost[0]), 60, "the broker to wait for its old data")

        code, output = run_to_exit([BINARY, "init", "--data", lost[0].data], 60)
        assert code == 1 and all(word in output for word in (lost[0].name, survivor.name, identity)), output
        assert lost[0].status()["cluster"]["id"] is None


def test_a_standalone_node_can_insist_on_its_volume(tmp_path):
    node = Node(*MANUAL, data=str(tmp_path / "data"))
    code, error = run_to_exit(node.command(), 30)
    assert code == 2 and not pathlib.Path(node.data).exists()
    follow(error, "init")
    with node:
        node.kill()
        node.start()
        assert not pathlib.Path(node.data, "init").exists()


def test_a_running_edge_does_not_move_to_an_unrelated_cluster(options):
    """These brokers have no --bootstrap manual, so they do create another cluster"""
    with Cluster(brokers=1, edges=1, options=options) as cluster:
        [broker], [edge] = cluster.brokers, cluster.edges
        own = edge.status()["cluster"]["id"]
        revoke(edge, "mallory")
        until(lambda: publish(edge, "mallory") == 401, 10, "the revocation")
        unmount(cluster)
        other = broker.start().status()["cluster"]["id"]

        until(lambda: other in why(edge), 60, "the edge to find the other cluster")
        status, _, reason = edge.get("/readyz")
        assert status == 503 and own.encode() in reason and other.encode() in reason
        assert edge.status()["cluster"]["id"] == own and publish(edge, "mallory") == 401

        mount(cluster)
        assert publish(edge, "ann") == 200


def test_a_running_edge_follows_two_restores_of_one_backup(tmp_path):
    with Cluster(brokers=1, edges=1, options=SMALL) as cluster:
        [edge], [broker] = cluster.edges, cluster.brokers
        succeed("backup", tmp_path / "backup", "--url", edge.url)
        for _ in range(2):
            broker.kill()
            shutil.rmtree(broker.data)
            succeed("restore", "--replace", "--data", broker.data, tmp_path / "backup")
            broker.start(wait=False)
            cluster.wait_healthy(60)
            assert edge.status()["cluster"]["id"] == broker.status()["cluster"]["id"]


def test_the_only_edge_that_is_left_follows_a_restore_without_waiting_for_gossip(tmp_path):
    """Nobody confirms the suspicions of this edge, so gossip needs at least 36 s to declare three brokers dead"""
    with Cluster(brokers=3, edges=1, options=SMALL) as cluster:
        [edge], first = cluster.edges, cluster.brokers[0]
        succeed("backup", tmp_path / "backup", "--url", edge.url)
        unmount(cluster)
        succeed("restore", "--replace", "--data", first.data, tmp_path / "backup")
        for broker in cluster.brokers:
            broker.start(wait=False)
        first.wait_ready(60)
        restored = first.status()["cluster"]["id"]

        def has_moved():
            with contextlib.suppress(OSError):
                return edge.status()["cluster"]["id"] == restored

        until(has_moved, 25, "the edge to move")


def test_a_running_edge_follows_two_restores_that_it_has_missed(tmp_path):
    """The first restore is from a backup, and the second from the directory that the first has made"""
    with Cluster(brokers=2, edges=1, options=SMALL) as cluster:
        [edge], first = cluster.edges, cluster.brokers[0]
        edge.publish("kept", "1", method="PUT")
        succeed("backup", tmp_path / "backup", "--url", edge.url)
        unmount(cluster)
        succeed("restore", "--replace", "--data", tmp_path / "child", tmp_path / "backup")
        succeed("restore", "--replace", "--data", first.data, tmp_path / "child")

        # The old edge calls the restored broker while that waits for the second one.
        first.start(wait=False)
        until(lambda: why(first) and first.metric("tidings_gossip_packets_refused_total") > 1, 60, "the edge to call")
        cluster.brokers[1].start(wait=False)
        cluster.wait_healthy(60)
        assert edge.status()["cluster"]["id"] == first.status()["cluster"]["id"]
        assert edge.get("/v1/topics/kept")[2] == b"1"
