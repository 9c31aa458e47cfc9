"""Leading levels that choose the shard, the limits of shards, and the cursors of many shards."""

import json
import os
import re
import subprocess

import pytest

from harness.cluster import Cluster
from harness.node import BINARY, ROOT, Node, free_port, until
from harness.proxies import Nginx
from harness.splitting import SHARDS, set_rules, split
from harness.sse import SSEStream, offsets_of
from harness.stored import JSON, by_topic, consume, read, run, succeed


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


@pytest.fixture
def audited():
    """A node with 100 messages of one topic, which fill half of their rule."""
    with Node("--shards", "1", "--topic-retention", "audit/#=forever:2MiB") as node:
        for _ in range(100):
            node.publish("audit/1", "x" * 10_000)
        yield node


def announced(output):
    found = re.search(r"this deletes (\d+) messages", output)
    return int(found[1]) if found else 0


def test_a_split_says_what_it_deletes_and_asks(audited):
    words = "shards", "split", "--url", audited.url, "--to"
    assert announced(run(*words, 2, "--dry-run").stderr) == 0
    assert announced(run(*words, 4, "--together", "audit", "--dry-run").stderr) == 0
    count = announced(run(*words, 4, "--dry-run").stderr)
    assert count > 0
    assert audited.request("POST", SHARDS, '{"to":4}')[0] == 412
    values = {"PATH": f"{BINARY.parent}:{os.environ['PATH']}", "URLS": audited.url, "COUNT": "4"}
    chart = subprocess.run(["sh", ROOT / "cluster/chart/scripts/split.sh"], env=values, capture_output=True, text=True)
    assert (chart.returncode, announced(chart.stdout), audited.json(SHARDS)["planned"]) == (1, count, 1)
    succeed(*words, 4, "--yes")
    until(lambda: len(read(audited, "audit/1")) == 100 - count, 90, "the announced messages to go")


def test_a_split_needs_no_confirmation_after_its_advice_was_followed(audited):
    set_rules(audited, "audit/#=forever:8MiB")
    split(audited, to=4)
    # The shards have only guessed what they hold, and the preview must not rely on that.
    lowered = run("settings", "set", "topic-retention", "audit/#=forever:2MiB", "--dry-run", "--url", audited.url)
    assert announced(lowered.stderr) > 0
    assert len(read(audited, "audit/1")) == 100


@pytest.mark.parametrize("options", [("--shards", 4), ("--topic-retention", "audit/#=1s")])
def test_a_restore_says_what_it_deletes_and_asks(audited, tmp_path, options):
    succeed("backup", "--url", audited.url, tmp_path / "backup")
    set_rules(audited, "audit/#=1s")
    until(lambda: not read(audited, "audit/1"), 30, "the messages to be a second old")
    words = "restore", "--replace", "--data", tmp_path / "data", *options, tmp_path / "backup"
    refused = run(*words)
    assert (refused.returncode, "--yes" in refused.stderr, (tmp_path / "data").exists()) == (1, True, False)
    succeed(*words, "--yes")
    with Node(data=str(tmp_path / "data")) as node:
        until(lambda: len(read(node, "audit/1")) == 100 - announced(refused.stderr), 30, "the announced messages to go")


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
        succeed("restore", "--replace", "--data", tmp_path / f"data-{number}", *options, tmp_path / f"backup-{number}")
        with Node(data=str(tmp_path / f"data-{number}")) as node:
            succeed("backup", "--url", node.url, tmp_path / f"backup-{number + 1}")
            assert by_topic(read(node, "#"), "data", "time") == messages
            assert node.json("/v1/settings")["settings"]["topic-retention"].startswith("chat/#=")
            assert (len(shards_of(node, "users/ann/%23")), shards_of(node, "chat/%23")) == (1, [0, 1, 2, 3])
            assert (len(read(node, "users/ann/#")), len(read(node, "chat/#"))) == (16, 16)
            assert set(consume(node, "reader", "%23", has_gap=True)) == set(topics)


@pytest.mark.slow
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
