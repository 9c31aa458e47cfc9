"""A client that never looks into its cursor adds filters. The kept ones miss nothing, and the added ones replay no history."""

import contextlib
import json
import random
import urllib.parse

import pytest

from harness import downloads
from harness.node import Node
from harness.splitting import split
from harness.sse import LINES, HTTPStream, SSEStream
from harness.websocket import WebSocket


@pytest.fixture(scope="module")
def node():
    with Node(shards=8) as node:
        yield node


def query(**parameters):
    return urllib.parse.urlencode(parameters, doseq=True)


def first_cursor(node, **body):
    with SSEStream(node.port, "/v1/events", method="POST", body=json.dumps(body)) as stream:
        cursor, _, data = stream.event()
    assert data is None, "the cursor must come before any message"
    return cursor


def poll(node, limit, **parameters):
    page = node.json(f"/v1/events?{query(limit=limit, **parameters)}")
    assert "gap" not in page
    return page["events"], page["cursor"]


def history(node, topic, cursor):
    """Returns the texts up to the cursor, oldest first, from small pages."""
    texts, start = [], {"upTo": cursor}
    while start:
        page = node.json(f"/v1/history?{query(topic=topic, limit=7, **start)}")
        texts += [event["data"] for event in page["events"] if "data" in event]
        start = {"before": page["before"]} if "before" in page else None
    return texts[::-1]


def test_an_added_filter_replays_no_history_in_any_shard(node):
    rooms = [f"old/{number}" for number in range(24)]
    downloads.publish(node, [{"topic": room, "data": "old"} for room in rooms], 100)
    cursor = node.publish("lobby", "seen")["cursor"]
    node.publish("lobby", "missed")
    assert len(poll(node, 100, topic=["lobby", *rooms], cursor=cursor)[0]) > 10, "without added, shards start again"
    for added in (rooms, ["old/+"], rooms[:1]):
        events, _ = poll(node, 100, topic=["lobby", *added], added=added, cursor=cursor)
        assert [event["data"] for event in events] == ["missed"]
    assert poll(node, 100, topic=rooms, added=rooms, cursor=cursor)[0] == []

    with contextlib.closing(WebSocket(node.port)) as socket:
        socket.send({"op": "subscribe", "id": 1, "topics": ["lobby", *rooms], "added": rooms, "cursor": cursor})
        socket.message("subscribed")
        node.publish("old/5", "new")
        assert sorted(socket.message("event")["data"] for _ in range(2)) == ["missed", "new"]


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_a_slow_reader_changes_its_rooms_while_the_log_is_split(seed):
    """The history and the subscription together have each message of a room once, and in order"""
    chance = random.Random(seed)
    published = {f"rooms/{number}": [] for number in range(12)}
    seen = {"rooms/0": []}

    def read(limit):
        events, next_cursor = poll(node, limit, topic=list(seen), cursor=cursor)
        for event in events:
            seen[event["topic"]].append(event["data"])
        return next_cursor

    with Node() as node:
        cursor = first_cursor(node, topics=list(seen))
        for step in range(24):
            batch = [
                {"topic": room, "data": f"{step}.{n}"} for n, room in enumerate(chance.choices(list(published), k=12))
            ]
            downloads.publish(node, batch, 12)
            for message in batch:
                published[message["topic"]].append(message["data"])
            if step in (4, 10, 16):
                split(node, to=2 ** (step // 6 + 1))
            # The reader falls behind, so its cursor is often from before a split.
            cursor = read(chance.choice([1, 2, 30]))
            kept = chance.sample(list(seen), chance.randint(max(0, len(seen) - 2), len(seen)))
            added = [room for room in chance.sample(list(published), 2) if room not in seen]
            if not added:
                continue
            cursor = first_cursor(node, topics=kept + added, added=added, cursor=cursor)
            seen = {room: seen[room] for room in kept} | {room: history(node, room, cursor) for room in added}
            assert all(texts == published[room][: len(texts)] for room, texts in seen.items())
        cursor = read(1000)
        assert seen == {room: published[room] for room in seen}


def test_rooms_that_are_closed_have_their_whole_history(node):
    cursor = node.publish("hall", "seen")["cursor"]
    for room in (f"finished/{number}" for number in range(8)):
        downloads.publish(node, [{"topic": room, "data": "last", "close": True}])
        # A second client finds the edge knowing that the topic is closed.
        for _ in range(2):
            assert "last" in history(node, room, first_cursor(node, topics=[room], added=[room], cursor=cursor))


def test_ndjson_begins_with_the_cursor_too(node):
    rooms = [f"lines/{number}" for number in range(8)]
    downloads.publish(node, [{"topic": room, "data": "old"} for room in rooms])
    target = query(topic=["hall", *rooms], added=rooms, cursor=node.publish("hall", "seen")["cursor"])
    with HTTPStream(node.port, target, LINES) as stream:
        cursor = json.loads(stream.read_line())["started"]["cursor"]
    downloads.publish(node, [{"topic": room, "data": "new"} for room in rooms])
    assert [event["data"] for event in poll(node, 100, topic=["hall", *rooms], cursor=cursor)[0]] == ["new"] * 8


def test_an_event_source_repeats_its_url_and_misses_nothing(node):
    rooms = [f"repeated/{number}" for number in range(8)]
    target = query(topic=["hall", *rooms], added=rooms, cursor=node.publish("hall", "seen")["cursor"])
    with SSEStream(node.port, target) as stream:
        last = stream.wait_for_start().id
    downloads.publish(node, [{"topic": room, "data": room} for room in rooms])
    with SSEStream(node.port, target, {"Last-Event-ID": last}) as stream:
        assert sorted(stream.kind_and_data()[1] for _ in rooms) == rooms


def test_with_the_cursor_of_another_cluster_all_filters_start_again(node):
    foreign = "v1~0123456789ab~0.5"
    node.publish("foreign/b", "old")
    page = node.json(f"/v1/events?topic=foreign/a&topic=foreign/b&added=foreign/b&cursor={foreign}")
    assert (page["gap"]["reason"], [event["data"] for event in page["events"]]) == ("foreign", ["old"])
    assert history(node, "foreign/b", foreign) == []


def test_no_cache_keeps_the_answer_because_it_depends_on_the_moment(node):
    cursor = node.publish("hall", "seen")["cursor"]
    assert "public" not in node.get(f"/v1/events?topic=hall&topic=b&added=b&cursor={cursor}")[1]["Cache-Control"]


@pytest.mark.parametrize(
    ("target", "advice"),
    [
        ("events?topic=a&added=b", "must also be listed as a topic"),
        ("events?topic=a&added=a/%23/b", "added:"),
        ("events?topic=a&added=a&consumer=billing", "cannot be combined"),
        ("events?topic=a&upTo=v1~0123456789ab", "only for /v1/history"),
        ("history?topic=a&upTo=3.17", "upTo: this is not a cursor"),
    ],
)
def test_mistakes(node, target, advice):
    status, _, body = node.get(f"/v1/{target}")
    assert (status, advice in json.loads(body)["detail"]) == (400, True), body


def test_a_history_up_to_any_offset(node):
    cluster, position = node.publish("bounds", "only")["cursor"].rsplit("~", 1)
    shard = position.partition(".")[0]
    assert history(node, "bounds", f"{cluster}~{shard}.{2**64 - 1}") == ["only"]
    assert history(node, "bounds", cluster) == []
    assert node.get(f"/v1/history?topic=bounds&upTo={cluster}~900.1")[0] == 503
