"""Pages that no message can tell get a gap, and a subscriber keeps the snapshot of its load only while it needs it."""

import contextlib
import json

import psycopg
import pytest

from harness.cluster import Cluster
from harness.node import Node, until
from harness.postgres import Postgres
from harness.splitting import split
from harness.sse import SSEStream
from harness.stored import succeed
from harness.websocket import WebSocket


@pytest.fixture
def postgres():
    with Postgres() as server:
        server.install()
        yield server


def cursor(postgres):
    return postgres.query("SELECT tidings.cursor()")[0][0]


def has_gap(node, topic, cursor):
    return "gap" in node.json(f"/v1/events?topic={topic}&cursor={cursor}")


def test_a_topic_that_refuses_the_notice_gives_a_gap_on_every_node_and_for_ever(postgres):
    with Cluster(shards=1, edge_options=postgres.options("a/#")) as cluster, contextlib.ExitStack() as stack:
        postgres.wait_for_nodes()
        before = cursor(postgres)
        streams = [
            [stack.enter_context(SSEStream(edge.port, f"/v1/events?topic={topic}")) for topic in ("b/1", "a/1")]
            for edge in cluster.edges
        ]
        for refused, other in streams:
            refused.wait_for_start()
            other.wait_for_start()
        postgres.publish("b/1", 1)
        postgres.wait_for_nodes()
        cluster.edges[0].publish("b/1", "later")
        postgres.publish("a/1", 2)
        for refused, other in streams:
            assert [refused.kind_and_data()[0], refused.kind_and_data()[1]] == ["tidings.gap", "later"]
            assert other.kind_and_data()[1] == "2"
        split(cluster.brokers[0], to=4)
        edge = cluster.edges[0]
        assert [has_gap(edge, topic, before) for topic in ("b/1", "%2B/1", "a/%23")] == [True, True, False]
        postgres.wait_for_nodes()
        assert not has_gap(edge, "b/1", cursor(postgres))


def test_a_gap_outlasts_a_restart_and_does_not_hinder_a_restore(postgres, tmp_path):
    with Node(*postgres.options(), shards=4) as node:
        postgres.publish("a", 1)
        postgres.wait_for_nodes()
        before = cursor(postgres)
        postgres.query("SELECT tidings.reload_pages()")
        postgres.wait_for_nodes()
        node.terminate()
        node.start()
        assert all(has_gap(node, f"t/{number}", before) for number in range(16))
        succeed("backup", tmp_path / "backup", "--url", node.url)
    for shards in ([], ["--shards", "2"]):
        data = tmp_path / f"data{len(shards)}"
        succeed("restore", "--replace", tmp_path / "backup", "--data", data, *shards)
        with Node(data=str(data)) as node:
            events = node.json("/v1/events?topic=%23&topic=$tidings/gap&since=earliest")["events"]
            assert [event["data"] for event in events] == [1]


def test_a_dump_that_is_loaded_into_the_same_server_gives_a_gap(postgres):
    with Node(*postgres.options()) as node:
        postgres.wait_for_nodes()
        before, dump = cursor(postgres), postgres.dump()
        node.pause()
        postgres.query("DROP SCHEMA tidings CASCADE")
        postgres.restore(dump)
        node.resume()
        postgres.wait_for_nodes()
        assert has_gap(node, "a", before)


@pytest.mark.parametrize(("commit", "is_lost"), [("on", False), ("off", True)])
def test_a_crash_gives_a_gap_only_if_a_commit_has_not_waited_for_the_disk(postgres, commit, is_lost):
    with Node(*postgres.options()) as node:
        postgres.wait_for_nodes()
        postgres.query(f"SET synchronous_commit = {commit}; SELECT tidings.publish('a', '1')")
        postgres.publish("a", 2)
        postgres.wait_for_nodes()
        before = cursor(postgres)
        postgres.crash()
        postgres.start()
        postgres.wait_for_nodes()
        assert has_gap(node, "b", before) == is_lost


def test_each_crash_gives_a_gap_once_a_commit_has_not_waited(postgres):
    """The count of such commits is lost together with the last of them"""
    postgres.query("SET synchronous_commit = off; SELECT tidings.publish('a', '1')")
    postgres.publish("a", 2)
    with Node(*postgres.options()) as node:
        postgres.wait_for_nodes()
        before = cursor(postgres)
        postgres.crash()
        postgres.start()
        postgres.wait_for_nodes()
        assert has_gap(node, "b", before)


def test_only_the_owner_upgrades_the_schema(postgres):
    with postgres.connect(user="postgres") as root:
        root.execute("CREATE ROLE other; GRANT other TO shop")
    with pytest.raises(psycopg.Error, match=r"The schema belongs to the role .*SET ROLE"):
        postgres.install(first="SET ROLE other;")


def test_a_cluster_that_takes_its_database_back_gives_a_gap(postgres):
    with Node(*postgres.options()) as node:
        postgres.wait_for_nodes()
        before = cursor(postgres)
        for cluster in ("0123456789ab", before.split("~")[1]):
            postgres.query("SELECT tidings.take_over(%s)", (cluster,))
        postgres.wait_for_nodes()
        assert has_gap(node, "a", before)


def test_subscribers_drop_their_snapshots_and_share_a_stream(postgres):
    # Each event loop has its own audiences.
    with Node("--event-loops", "1", *postgres.options()) as node, contextlib.ExitStack() as stack:
        postgres.wait_for_nodes()
        cursors = []
        with postgres.connect() as holder:
            holder.execute("LOCK tidings.failures")
            for number in range(3):
                postgres.publish("a", number)
                cursors.append(cursor(postgres))
            target = "/v1/events?topic=a&cursor="
            streams = [stack.enter_context(SSEStream(node.port, target + each)) for each in cursors]
            sockets = [stack.enter_context(contextlib.closing(WebSocket(node.port))) for _ in cursors]
            for socket, each in zip(sockets, cursors, strict=True):
                socket.send({"op": "subscribe", "id": "s", "topics": ["a"], "cursor": each})
                socket.message("subscribed")
            separate = len(streams) + len(sockets)
            until(lambda: node.metric("tidings_audiences") == separate, what="a stream for each snapshot")
        postgres.wait_for_nodes()
        assert ["~db-" in node.json(target + each)["cursor"] for each in cursors] == [False, False, True]
        postgres.publish("a", 3)
        # Audiences stay for a while after their last subscribers have left.
        until(lambda: node.metric("tidings_audiences") == separate + 2, what="a common stream for each transport")
        postgres.publish("a", 4)
        for first, (stream, socket) in enumerate(zip(streams, sockets, strict=True), start=1):
            expected = list(range(first, 5))
            assert [json.loads(stream.message()[2]) for _ in expected] == expected
            assert [socket.message("event")["data"] for _ in expected] == expected
