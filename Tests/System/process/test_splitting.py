"""Shards split while the node runs, and nothing that clients hold becomes wrong."""

import contextlib
import json
import threading

import pytest

from harness import mqtt_packets
from harness.node import Node, free_port, until
from harness.resp import RedisConnection
from harness.splitting import (
    PROTOCOLS,
    SHARDS,
    RoundTrips,
    applications,
    grow_under_load,
    set_rules,
    split,
    wait_for_all_topics,
)
from harness.sse import SSEStream, offsets_of
from harness.stored import by_topic, consume, read, run, succeed
from harness.webhook_load import receiver
from harness.websocket import WebSocket
from harness.workload import Workload

TOPICS = [f"orders/{number}" for number in range(12)]
NAMES = [f"reader-{number}" for number in range(6)]


@pytest.fixture
def stack():
    with contextlib.ExitStack() as stack:
        yield stack


@pytest.fixture
def start(stack):
    def start(*options):
        mqtt, redis = free_port(), free_port()
        node = Node("--mqtt", f"127.0.0.1:{mqtt}", "--redis", f"127.0.0.1:{redis}", "--event-loops", "2", *options)
        node.mqtt, node.redis = mqtt, redis
        stack.enter_context(node)
        stack.callback(lambda: print(node.log()))
        return node

    return start


@pytest.fixture
def node(start):
    return start()


def publish(node, word):
    """Publishes to all topics, and returns the data."""
    for topic in TOPICS:
        node.publish(topic, f"{word} {topic}")
    return [f"{word} {topic}" for topic in TOPICS]


def data(events):
    return sorted(event["data"] for event in events)


@pytest.mark.slow
def test_a_cluster_grows_under_load_while_leaders_are_killed(tmp_path):
    grow_under_load(tmp_path, kills=True)


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_clients_notice_nothing(start, stack, tmp_path, protocol):
    node = start(*applications(tmp_path))
    trips = RoundTrips(protocol, node, node, stack)
    for fields in ({"to": 4}, {"topics": "@redis/#"}, {"topics": "#"}):
        wait_for_all_topics([trips])
        split(node, **fields)
    wait_for_all_topics([trips])


def test_no_publish_fails_and_subscribers_stay_connected(node):
    with Workload(None, TOPICS, rate=20, edges=[node], connection_seconds=(600, 600)) as workload:
        workload.wait_for_publishes()
        split(node, to=4)
        workload.wait_for_publishes()
        assert [subscriber.errors for subscriber in workload.subscribers] == [[]] * 3
        assert [subscriber.connections for subscriber in workload.subscribers[:2]] == [1, 1]
        assert not workload.finish().check().errors


def test_positions_and_cursors_of_every_age_hold(node):
    cursors, events = [], []
    for count in (2, 4, 5):
        cursors.append(node.json("/v1/events?topic=orders/%23")["cursor"])
        publish(node, count)
        events += node.json(f"/v1/events?topic=orders/%23&cursor={cursors[-1]}")["events"]
        split(node, to=count)
    assert [len(offsets_of(cursor)) for cursor in cursors] == [1, 2, 4]
    for _ in ("running", "restarted"):
        assert by_topic(read(node, "#"), "position", "data") == by_topic(events, "position", "data")
        for age, cursor in enumerate(cursors):
            found = []
            while (page := node.json(f"/v1/events?topic=orders/%23&limit=5&cursor={cursor}"))["events"]:
                found, cursor = found + page["events"], page["cursor"]
            assert data(found) == data(events[age * len(TOPICS) :])
        node.kill()
        node.start()


def test_a_cursor_with_an_unknown_shard_may_be_tried_again(node, stack):
    cursor = node.publish("a", "x")["cursor"] + "~1.9"
    assert node.get(f"/v1/events?topic=a&cursor={cursor}")[0] == 503
    socket = stack.enter_context(contextlib.closing(WebSocket(node.port)))
    socket.send({"op": "subscribe", "id": "s", "topics": ["a"], "cursor": cursor})
    assert socket.message("error")["code"] == "unavailable"


def test_history_and_starts_reach_across_a_split(node):
    old = publish(node, "old")
    split(node, to=4)
    new = publish(node, "new")
    for topic in TOPICS:
        page = node.json(f"/v1/history?topic={topic}&limit=1")
        assert data(node.json(f"/v1/history?topic={topic}&before={page['before']}")["events"]) == [f"old {topic}"]
        assert data(node.json(f"/v1/events?topic={topic}&last=2")["events"]) == [f"new {topic}", f"old {topic}"]
    assert data(node.json("/v1/events?topic=%23&since=1h")["events"]) == sorted(old + new)


def test_keys_values_and_conditions_hold(node):
    def put(topic):
        return node.publish(topic, topic, {"Idempotency-Key": topic}, "PUT")["position"]

    positions = [put(topic) for topic in TOPICS]
    split(node, to=4)
    assert [put(topic) for topic in TOPICS] == positions
    assert data(node.json("/v1/events?topic=%23&retained=true")["events"]) == sorted(TOPICS)
    for topic, position in zip(TOPICS, positions):
        assert node.get(f"/v1/topics/{topic}", {"If-None-Match": f'"{position}"'})[0] == 304
        assert [node.request("PUT", f"/v1/topics/{topic}", "x", {"If-Match": position})[0] for _ in range(2)] == [
            200,
            412,
        ]


def test_closed_and_deleted_topics_and_leases_hold(node):
    node.publish("runs/closed", "x", {"Tidings-Close": "true"})
    node.publish("runs/deleted", "x")
    succeed("topics", "delete", "runs/deleted", "--yes", "--url", node.url)
    node.publish("runs/leased", "x", {"Tidings-Lease": "3s"})
    split(node, topics="runs/#")
    assert node.request("POST", "/v1/topics/runs/closed", "more")[0] == 409
    assert read(node, "runs/deleted") == []
    until(lambda: b'"failed"' in node.get("/v1/events?topic=runs/leased&since=earliest")[2], 30, "the end of the lease")


def test_consumers_continue(node):
    first = publish(node, "read")
    assert [consume(node, name) for name in NAMES] == [sorted(first)] * len(NAMES)
    waiting = publish(node, "old")
    split(node, to=4)
    waiting += publish(node, "new")
    assert [consume(node, name) for name in NAMES] == [sorted(waiting)] * len(NAMES)
    assert sorted(item["name"] for item in node.json("/v1/consumers")["items"]) == NAMES


def test_mqtt_sessions_continue(node):
    def connect(name):
        return contextlib.closing(mqtt_packets.Client(node.mqtt, name, timeout=30, clean=False, session_expiry=600))

    for name in NAMES:
        with connect(name) as client:
            client.subscribe(("orders/+", 2))
            client.send(mqtt_packets.disconnect())
            client.read_to_end()
    waiting = publish(node, "old")
    split(node, to=4)
    waiting += publish(node, "new")
    for name in NAMES:
        with connect(name) as client:
            assert sorted(client.receive().payload.decode() for _ in waiting) == sorted(waiting)
            client.expect_nothing()


def test_a_group_continues(node):
    def work():
        status, _, body = node.get("/v1/events?group=workers&topic=orders/%23&wait=1&limit=100")
        assert status in (200, 204), body
        events = json.loads(body)["events"] if status == 200 else []
        if positions := [event["position"] for event in events]:
            assert (
                node.request("POST", "/v1/groups/workers/ack?topic=orders/%23", json.dumps({"positions": positions}))[0]
                < 300
            )
        done.extend(events)
        return len(done)

    done = []
    work()
    waiting = publish(node, "old")
    split(node, to=4)
    waiting += publish(node, "new")
    until(lambda: work() >= len(waiting), 60, "all messages")
    assert data(done) == sorted(waiting)


def test_a_webhook_continues(node):
    back = threading.Event()
    with receiver(lambda event: 204 if back.is_set() else 500) as (url, accepted):
        assert node.request("POST", "/v1/webhooks/orders", json.dumps({"url": url, "topics": ["orders/#"]}))[0] == 201
        publish(node, "old")
        split(node, to=4)
        publish(node, "new")
        back.set()
        until(lambda: len(dict(accepted)) >= 2 * len(TOPICS), 60, "all posts")
        assert by_topic(dict(accepted).values(), "position", "data") == by_topic(read(node, "#"), "position", "data")


def test_presence_and_counts_hold(node, stack):
    def members():
        return node.json("/v1/presence?topic=orders/%2B&count=true")["count"]

    ann = stack.enter_context(SSEStream(node.port, {"topic": "x", "enter": TOPICS[:8], "member": "ann"}))
    stack.enter_context(RedisConnection(node.redis)).call("SUBSCRIBE", "room")
    until(lambda: members() == 8, what="the members")
    split(node, to=4)
    split(node, topics="@redis/#")
    assert (members(), node.json("/v1/subscribers?topic=@redis/room")["count"]) == (8, 1)
    ann.close()
    until(lambda: members() == 0, 30, "the members to leave")


def test_a_new_rule_keeps_the_history_until_it_is_removed(node):
    kept = publish(node, "old")
    node.publish("other", "x")
    set_rules(node, "orders/#=365d")
    succeed("settings", "set", "retention", "1s", "--yes", "--url", node.url)
    until(lambda: not read(node, "other"), 60, "the other topic to expire")
    assert data(read(node, "#")) == sorted(kept)
    set_rules(node, "none")
    until(lambda: not read(node, "#"), 60, "the topics of the rule to expire")


def test_the_command_asks_and_can_be_repeated(node):
    words = ("shards", "split", "--to", 4, "--together", "users/+", "--url", node.url)
    refused = run(*words)
    assert (refused.returncode, node.json(SHARDS)["planned"]) == (1, 1)
    assert "no longer have a common order" in refused.stdout + refused.stderr
    for _ in range(2):
        succeed(*words, "--yes")
        assert node.json(SHARDS)["count"] == 4
    assert "users/+" in run("shards", "--url", node.url).stdout


def test_bad_input_changes_nothing(node):
    before = node.json(SHARDS)
    for fields in [
        {},
        [],
        {"to": 0},
        {"to": 1025},
        {"to": 1e30},
        {"to": "many"},
        {"too": 2},
        {"shard": 0},
        {"shard": 1, "to": 2},
        {"shard": -1, "to": 2},
        {"topics": "a/#/b"},
        {"topics": "$SYS/#"},
        {"topics": "a" * 200},
        {"topics": "a", "to": 2},
        {"to": 2, "together": ["a/#"]},
        {"to": 2, "together": TOPICS + NAMES},
    ]:
        status, _, body = node.request("POST", SHARDS, json.dumps(fields))
        assert (status, b"Nothing was changed" in body) == (400, True), (fields, body)
    assert [node.request("POST", f"{SHARDS}?{query}", '{"to":2}')[0] for query in ("version=99", "dryRun=true")] == [
        409,
        200,
    ]
    assert node.json(SHARDS) == before
