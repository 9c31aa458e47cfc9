"""A node without access rules serves no client in a cluster that has them, however it came to be there."""

import contextlib

import pytest

from harness import mqtt_packets
from harness.advice import follow
from harness.barrier import settle
from harness.cluster import Cluster
from harness.node import until
from harness.resp import RedisConnection
from harness.stored import run, succeed
from harness.websocket import WebSocket, WebSocketClosed

SMALL = ("--event-loops", "2", "--drain-window", "0s")


@pytest.fixture
def rules(tmp_path):
    (tmp_path / "rules").write_text("anyone status, publish #\n")
    return ("--access", str(tmp_path / "rules"))


def readiness(node):
    with contextlib.suppress(OSError):
        return node.get("/readyz")[2].decode()
    return ""


def wait_for_lockout(node):
    """Waits until every event loop has disconnected its clients, so that no later request is cut off.

    The loops do that after /readyz reports the missing rules, and again if the node learns later who has the rules.
    """
    settle(node, shows=lambda node: "without rules, and the node '" in readiness(node))


def assert_refuses(node):
    wait_for_lockout(node)
    assert node.get("/readyz")[0] == 503 and node.get("/healthz")[0] == 200
    for method, path in (
        ("GET", "/v1/topics/private"),
        ("GET", "/v1/events?topic=%23&since=earliest"),
        ("POST", "/v1/topics/private"),
        ("GET", "/v1/backup"),
        ("GET", "/v1/backup/log"),
        ("GET", "/v1/refusals"),
        ("POST", f"/v1/cluster/nodes/{node.name}/leave"),
    ):
        status, _, body = node.request(method, path)
        assert status == 503 and b"without rules" in body, (method, path, status)


def secure(node, rules):
    node.kill()
    node.options = (*node.options, *rules)
    node.start(wait=False)


def test_a_founder(rules):
    with contextlib.ExitStack() as stack:
        cluster = Cluster(edges=0, options=SMALL)
        stack.callback(cluster.stop)
        forgetful, *others = cluster.brokers
        for broker in others:
            broker.options = (*broker.options, *rules)
        for broker in cluster.brokers:
            broker.start(wait=False)
        others[0].wait_ready(60)
        others[0].publish("private", "secret", method="PUT")
        assert_refuses(forgetful)

        # The status names it, but it keeps its replicas, so that a rolling restart can bring it the rules.
        until(
            lambda: any(forgetful.name in reason for reason in others[0].status()["cluster"]["why"]), 30, "the status"
        )
        assert others[0].status()["cluster"]["state"] == "degraded"
        succeed("status", "--wait", "60s", "--url", others[0].url)

        # Alone, it has nobody to ask, and remembers.
        for broker in cluster.brokers:
            broker.kill()
        assert_refuses(forgetful.start(wait=False))

        secure(forgetful, rules)
        for broker in others:
            broker.start(wait=False)
        cluster.wait_healthy(60)
        assert forgetful.get("/v1/topics/private")[0] == 401


def test_a_broker_that_was_down(rules):
    with Cluster(edges=0, options=SMALL) as cluster:
        absent, *others = cluster.brokers
        absent.kill()
        for broker in others:
            secure(broker, rules)
        others[0].wait_ready(60)
        others[0].publish("private", "secret", method="PUT")

        def is_refused():
            with contextlib.suppress(OSError):
                status, _, body = absent.get("/v1/topics/private")
                assert body != b"secret"
                return status == 503 and b"without rules" in body

        absent.start(wait=False)
        until(is_refused, 60, "the broker to refuse")
        assert_refuses(absent)


def test_an_edge_that_kept_running(rules):
    cluster = Cluster(brokers=1, edges=1, options=SMALL)
    [broker], [edge], [mqtt], [redis] = cluster.brokers, cluster.edges, cluster.serve_mqtt(), cluster.serve_redis()
    with cluster, contextlib.closing(WebSocket(edge.port)) as stranger:
        stranger.subscribe("#")
        open_options = broker.options
        secure(broker, rules)
        broker.wait_ready()
        broker.publish("private", "secret", method="PUT")
        with pytest.raises((WebSocketClosed, ConnectionError)):
            while True:
                assert "secret" not in str(stranger.message())
        assert_refuses(edge)
        with pytest.raises(ConnectionError, match="not accepted"):
            mqtt_packets.Client(mqtt, "stranger")
        with contextlib.closing(RedisConnection(redis)) as client:
            assert "without rules" in str(client.call("SUBSCRIBE", "private"))

        # The edge does not open when its broker has gone, but when the operator opens the broker.
        broker.kill()
        assert_refuses(edge)
        succeed("access", "open", "--data", broker.data)
        broker.options = open_options
        broker.start()
        edge.wait_ready(60)
        assert edge.get("/v1/topics/private")[2] == b"secret"


def test_one_edge_with_rules_secures_the_others_and_the_brokers(rules):
    with Cluster(brokers=1, edges=1, options=SMALL) as cluster:
        secured = cluster.add("secured", "edge", None, *SMALL, *rules).start()
        secured.publish("private", "secret", method="PUT")
        for node in cluster.nodes:
            assert_refuses(node)


def test_a_stray_node_is_named_with_the_way_back(rules):
    """Every node names the stray one, also after a restart or if it has never met it, and its advice opens the cluster"""
    with Cluster(edges=1, options=SMALL) as cluster:
        absent, [edge] = cluster.brokers[0], cluster.edges
        absent.kill()
        stray = cluster.add("laptop-7", "edge", None, *SMALL, *rules).start()
        until(lambda: "'laptop-7' has brought" in str(stray.status()["cluster"]["why"]), 30, "its own name")
        stray.kill()
        absent.start(wait=False)
        for node in cluster.nodes:
            node.wait_for_event("access", "error", naming="'laptop-7'", seconds=60)

        for node in cluster.brokers:
            node.kill()
        for node in cluster.brokers:
            node.start(wait=False)
            until(lambda: "'laptop-7'" in readiness(node), 60, f"{node.name} to name the stray node")
        cluster.add("late", "edge").start(wait=False).wait_for_event("access", "error", naming="'laptop-7'")
        status = run("status", "--url", edge.url)
        assert "'laptop-7'" in status.stdout + status.stderr

        for broker in cluster.brokers:
            broker.kill()
            follow(status.stdout + status.stderr, "access open", DIR=broker.data)
            broker.start()
        cluster.wait_healthy(60)
        edge.publish("public", "again")


def open_one_by_one(cluster, rules):
    for broker in cluster.brokers:
        broker.kill()
        succeed("access", "open", "--data", broker.data)
        broker.options = tuple(option for option in broker.options if option not in rules)
        broker.start()


# The first broker was opened before the others started, and the last one after.
@pytest.mark.parametrize("index", [0, 2])
def test_an_opened_broker_that_was_down_while_the_cluster_was_secured_again(rules, index):
    with Cluster(edges=0, options=(*SMALL, *rules)) as cluster:
        open_one_by_one(cluster, rules)
        cluster.wait_healthy(60)
        absent = cluster.brokers[index]
        absent.kill()
        secured = cluster.add("secured", "edge", None, *SMALL, *rules).start()
        secured.publish("private", "secret", method="PUT")
        for broker in cluster.brokers:
            if broker is not absent:
                assert_refuses(broker)
        secured.terminate()

        # No node has rules now, so only the other brokers can tell it.
        assert_refuses(absent.start(wait=False))

        # All brokers remember the rules of that edge after a restart, and can still be opened one by one.
        for broker in cluster.brokers:
            broker.kill()
        for broker in cluster.brokers:
            assert_refuses(broker.start(wait=False))
        open_one_by_one(cluster, rules)
        cluster.wait_healthy(60)
        for broker in cluster.brokers:
            assert broker.get("/v1/topics/private")[2] == b"secret"
