"""Leading levels that choose the shard, the limits of shards, and the cursors of many shards."""

import json

import pytest

from harness.cluster import Cluster
from harness.node import Node, free_port
from harness.proxies import Nginx
from harness.splitting import split
from harness.sse import SSEStream, offsets_of
from harness.stored import JSON, by_topic, consume, read, succeed


def publish_all(node, topics):
    status, _, body = node.request(
        "POST", "/v1/publish", json.dumps([{"topic": topic, "data": topic} for topic in topics]), JSON
    )
    assert (status, json.loads(body)["failed"]) == (200, 0)


def shards_of(node, filter):
    return list(offsets_of(node.json(f"/v1/events?topic={filter}")["cursor"]))


@pytest.fixture(scope="module")
def cluster():
    with Cluster(edges=1, shards=1) as cluster:
        split(cluster.edges[0], to=2, together=["users/+"])
        yield cluster


def test_a_users_wildcard_has_one_shard_and_one_order(cluster):
    edge, topics = cluster.edges[0], [f"users/ann/{number}" for number in range(40)]
    assert (len(shards_of(edge, "users/ann/%23")), shards_of(edge, "users/%23"), shards_of(edge, "%23")) == (
        1,
        [0, 1],
        [0, 1],
    )
    with SSEStream(edge.port, "/v1/events?topic=users/ann/%23") as stream:
        stream.wait_for_start()
        publish_all(edge, topics[:20] + ["users/bob/1"] + topics[20:])
        events = [stream.message() for _ in topics]
    assert [data.strip('"') for _, _, data in events] == topics
    assert [
        event["topic"]
        for event in cluster.brokers[0].json(f"/v1/events?topic=users/ann/%23&cursor={events[9][0]}")["events"]
    ] == topics[10:]


def test_a_split_halves_the_size_unless_a_rule_stays_whole():
    with Node("--shards", "1", "--retention", "1d,8MiB", "--topic-retention", "whole/#=8MiB") as node:
        split(node, topics="whole/#")
        split(node, topics="half/#")
        for _ in range(40):
            for topic in ("whole/1", "half/1"):
                node.publish(topic, "x" * (1 << 18))
        assert [len(read(node, f"{level}/1")) for level in ("whole", "half")] == [32, 16]


def test_a_restore_adds_and_keeps_rules(tmp_path):
    topics = [f"{first}/ann/{number}" for first in ("users", "chat", "other") for number in range(8)]
    with Node("--shards", "1") as node:
        split(node, to=4, together=["users/+"])
        publish_all(node, topics)
        consume(node, "reader", "%23")
        publish_all(node, topics)
        messages = by_topic(read(node, "#"), "data", "time")
        succeed("backup", "--url", node.url, tmp_path / "backup-0")
    rules = ("--topic-retention", "chat/#=365d")
    for number, options in enumerate([rules, ()]):
        succeed("restore", "--data", tmp_path / f"data-{number}", *options, tmp_path / f"backup-{number}")
        with Node(data=str(tmp_path / f"data-{number}")) as node:
            succeed("backup", "--url", node.url, tmp_path / f"backup-{number + 1}")
            assert by_topic(read(node, "#"), "data", "time") == messages
            assert node.json("/v1/settings")["settings"]["topic-retention"].startswith("chat/#=")
            assert (len(shards_of(node, "users/ann/%23")), shards_of(node, "chat/%23")) == (1, [0, 1, 2, 3])
            assert (len(read(node, "users/ann/#")), len(read(node, "chat/#"))) == (16, 16)
            assert set(consume(node, "reader", "%23")) == set(topics)


def test_the_cursor_of_the_most_shards_passes_nginx():
    node = Node("--shards", "1024", "--durability", "memory")
    node.mqtt = free_port()
    proxy = Nginx([node, node])
    try:
        node.start(wait=False).wait_ready(120)
        proxy.start()
        publish_all(node, ["busy"] * 100)
        cursor = proxy.json("/v1/events?topic=%23")["cursor"]
        assert len(offsets_of(cursor)) == 1024
        assert proxy.json(f"/v1/events?topic=%23&wait=1&cursor={cursor}")["events"] == []
        node.publish("new", "next")
        with SSEStream(proxy.port, "/v1/events?topic=%23", {"Last-Event-ID": cursor}) as stream:
            assert stream.message()[2] == "next"
    finally:
        proxy.stop()
        node.stop()
