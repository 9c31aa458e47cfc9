"""Leading levels that choose the shard, retention rules with shards of their own, and the cursors of many shards."""

import glob
import json
import secrets

import pytest

from harness.access import create_token
from harness.cluster import Cluster
from harness.node import Node, free_port, until
from harness.proxies import Nginx
from harness.splitting import set_rules, split
from harness.sse import SSEStream, offsets_of
from harness.stored import JSON, by_topic, consume, read, succeed

RULES = "telemetry/#=1m,chat/#=365d:1GiB"


def publish_all(node, topics):
    status, _, body = node.request("POST", "/v1/publish", json.dumps([{"topic": topic, "data": topic} for topic in topics]), JSON)
    assert (status, json.loads(body)["failed"]) == (200, 0)


def shards_of(node, filter):
    return list(offsets_of(node.json(f"/v1/events?topic={filter}")["cursor"]))


@pytest.fixture(scope="module")
def cluster():
    with Cluster(edges=1, shards=1, broker_options=("--retention", "30d,1MiB")) as cluster:
        set_rules(cluster.edges[0], RULES)
        split(cluster.edges[0], shard=0, to=4, together=["users/+"])
        yield cluster


def test_a_users_wildcard_has_one_shard_and_one_order(cluster):
    edge, topics = cluster.edges[0], [f"users/ann/{number}" for number in range(40)]
    assert (len(shards_of(edge, "users/ann/%23")), shards_of(edge, "users/%23"), shards_of(edge, "%23")) == (1, [0, 3], [0, 1, 2, 3])
    with SSEStream(edge.port, "/v1/events?topic=users/ann/%23") as stream:
        stream.wait_for_start()
        publish_all(edge, topics[:20] + ["users/bob/1"] + topics[20:])
        events = [stream.message() for _ in topics]
    assert [data.strip('"') for _, _, data in events] == topics
    assert [event["topic"] for event in cluster.brokers[0].json(f"/v1/events?topic=users/ann/%23&cursor={events[9][0]}")["events"]] == topics[10:]


@pytest.mark.parametrize("busy, quiet", [("telemetry/1", ["orders/1", "chat/1"]), ("logs/1", ["telemetry/2", "chat/2"])])
def test_a_busy_neighbour_deletes_only_its_own_history(cluster, busy, quiet):
    edge = cluster.edges[0]
    for topic in [busy, *quiet]:
        edge.publish(topic, "first")

    def has_lost_its_first_message():
        edge.publish(busy, "x" * 200_000)
        return edge.json(f"/v1/events?topic={busy}&since=earliest&limit=1")["events"][0]["data"] != "first"

    until(has_lost_its_first_message, 60)
    assert [[event["data"] for event in read(edge, topic)] for topic in quiet] == [["first"], ["first"]]


def test_a_broker_without_the_rules_learns_them(cluster):
    assert [shard.get("rule") for shard in cluster.edges[0].status()["shards"]] == [None, "telemetry/#", "chat/#", None]
    added = cluster.add("broker-4", "broker").start()
    assert added.json("/v1/settings") == cluster.brokers[0].json("/v1/settings")
    assert shards_of(added, "chat/%23") == [2]


def test_a_rule_keeps_messages_longer_than_the_default_and_cannot_be_forgotten():
    with Node("--shards", "1", "--retention", "1s", "--topic-retention", "chat/#=365d") as node:
        publish_all(node, ["chat/1", "other"])
        until(lambda: not read(node, "other"), 60)
        node.kill()
        for options, age in [((), "365d"), (("--topic-retention", "chat/#=30d"), "30d")]:
            node.options = ("--retention", "1s", *options)
            node.start()
            assert node.json("/v1/settings")["settings"]["topic-retention"].startswith(f"chat/#={age}")
            # If the node was killed before the removal had reached the disk, it removes the expired message again.
            until(lambda: not read(node, "other"), 60)
            assert [event["topic"] for event in read(node, "#")] == ["chat/1"]
            node.kill()


def test_shards_share_the_size():
    with Node("--shards", "1", "--retention", "1d,16MiB") as node:
        split(node, topics="old/#")
        for shard, level in [(1, "old")] * 4 + [(0, "new")] * 4:
            segments = f"{node.data}/shards/{shard}/*.log"
            node.publish(f"{level}/2", "x")
            newest = max(glob.glob(segments))
            for _ in range(7):
                node.publish(f"{level}/1", "x" * 500_000)
            # Retention deletes whole segments. The next one begins with a message.
            until(lambda: node.publish(f"{level}/2", "x") and max(glob.glob(segments)) > newest, 60, "the next segment")
        until(lambda: len(read(node, "old/1")) < 28, 60)
        assert len(read(node, "new/1")) == 28


def test_a_rule_limits_the_bytes_of_each_user(tmp_path):
    secret = secrets.token_hex(32).encode()
    (tmp_path / "secret").write_bytes(secret)
    (tmp_path / "rules").write_text("users manage #, subscribe #, writes unlimited\nuser root admin\n")
    access = ("--access", str(tmp_path / "rules"), "--jwt-secret-file", str(tmp_path / "secret"))
    with Node("--shards", "1", "--topic-retention", "chat/#=365d:4KiB/user", *access) as node:
        def request(user, path, body="x" * 1000, **headers):
            return node.request("POST", path, body, {"Authorization": f"Bearer {create_token(secret, user, 600)}", **headers})

        batch = json.dumps([{"topic": f"chat/{number}", "data": "x" * 1000} for number in range(10)] + [{"topic": "chat/0", "data": "small"}])
        assert json.loads(request("ann", "/v1/publish", batch, **JSON)[2])["published"] == 4
        assert [request("ann", f"/v1/topics/chat/{name}", "", **{"Tidings-Close": "true"})[0] for name in ("new", "1")] == [507, 200]
        # Its messages fill the log until they are erased.
        succeed("topics", "delete", "chat/0", "--url", node.url, "--token", create_token(secret, "root", 600))
        for stop in (node.kill, node.terminate):
            stop()
            node.start()
            status, _, body = request("ann", "/v1/topics/chat/9")
            assert (status, b"Your stored messages have reached their limit" in body) == (507, True)
        assert (request("bob", "/v1/topics/chat/0")[0], request("ann", "/v1/topics/other")[0]) == (200, 200)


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
        with Node(*rules, data=str(tmp_path / f"data-{number}")) as node:
            succeed("backup", "--url", node.url, tmp_path / f"backup-{number + 1}")
            assert by_topic(read(node, "#"), "data", "time") == messages
            assert (len(shards_of(node, "users/ann/%23")), shards_of(node, "chat/%23")) == (1, [4, 5, 6, 7])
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
