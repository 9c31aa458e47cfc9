"""`last` returns all its messages up to 10,000 of them and 4 MiB. Beyond that, it returns the newest ones after a gap.

And no read returns what has been removed.
"""

import contextlib
import json

import pytest

from harness import downloads
from harness.node import Node, until
from harness.sse import LINES, HTTPStream
from harness.websocket import WebSocket


@pytest.fixture(scope="module", params=[1, 4])
def node(request):
    """With several shards, their last messages are merged."""
    with Node(shards=request.param) as node:
        yield node


def by_poll(node, filter, last):
    page = node.json(f"/v1/events?topic={filter.replace('#', '%23')}&last={last}")
    return page.get("gap"), page["events"]


def by_websocket(node, filter, last):
    with contextlib.closing(WebSocket(node.port, timeout=60)) as socket:
        socket.send({"op": "subscribe", "id": 1, "topic": filter, "last": last})
        # The node answers this when the first subscription has caught up.
        socket.send({"op": "subscribe", "id": 2, "topic": "other"})
        received = []
        while (message := socket.message()).get("id") != 2:
            received.append(message)
    kinds = [message["op"] for message in received if message["op"] in ("gap", "event")]
    assert "gap" not in kinds[1:], "a gap must come before the messages"
    gap = next((message for message in received if message["op"] == "gap"), None)
    return gap, [message for message in received if message["op"] == "event"]


WAYS = [by_poll, by_websocket]


def numbers(events):
    return [event["data"]["number"] for event in events]


def fill(node, topics, size):
    messages = [{"topic": topic, "data": {"number": number, "text": "x" * size}} for number, topic in enumerate(topics)]
    downloads.publish(node, messages, at_once=max(1, min(1000, 500_000 // size)))


@pytest.mark.parametrize("size", [10_000, 60_000])
def test_large_messages(node, size):
    fill(node, [f"large/{size}"] * 60, size)
    for read in WAYS:
        gap, events = read(node, f"large/{size}", 50)
        assert (gap, numbers(events)) == (None, list(range(10, 60)))


def test_many_topics(node):
    """Each job has its newest message, and no older one"""
    fill(node, [f"jobs/{job}" for job in range(3000)] * 2, 200)
    for read in WAYS:
        gap, events = read(node, "jobs/+", 1)
        assert (gap, sorted(numbers(events))) == (None, list(range(3000, 6000)))


def test_exactly_the_most_messages(node):
    fill(node, ["full"] * 10_001, 1)
    for read in WAYS:
        gap, events = read(node, "full", 10_000)
        assert (gap, numbers(events)) == (None, list(range(1, 10_001)))


def test_a_limit_of_the_client_still_applies(node):
    fill(node, ["limited"] * 20, 1)
    first = node.json("/v1/events?topic=limited&last=10&limit=4")
    rest = node.json(f"/v1/events?topic=limited&cursor={first['cursor']}")
    assert (numbers(first["events"]), numbers(rest["events"])) == ([10, 11, 12, 13], list(range(14, 20)))


def test_too_large(node):
    fill(node, ["huge"] * 50, 100_000)
    for read in WAYS:
        gap, events = read(node, "huge", 50)
        assert (gap["reason"], gap["topics"], numbers(events)) == ("truncated", ["huge"], list(range(9, 50)))
    with HTTPStream(node.port, "/v1/events?topic=huge&last=50", LINES, timeout=60) as stream:
        assert json.loads(stream.read_line())["gap"]["reason"] == "truncated"


def test_too_many():
    with Node() as node:
        fill(node, [f"sensors/{sensor}" for sensor in range(10_050)], 1)
        for read in WAYS:
            gap, events = read(node, "sensors/#", 1)
            assert (gap["reason"], numbers(events)) == ("truncated", list(range(50, 10_050)))


@pytest.mark.parametrize("deletes_room", [False, True])
def test_no_cache_serves_what_was_removed(node, deletes_room):
    """A client with many subscriptions has a feed only while it is connected, so the edge does not hear of the removal"""
    room, rooms = f"removed/{deletes_room}", [f"quiet/{number}" for number in range(300)]
    cursor = node.json("/v1/events?topic=%23")["cursor"]
    position = node.publish(room, "an insult")["position"]

    def come_back():
        with contextlib.closing(WebSocket(node.port)) as socket:
            for number in range(0, len(rooms), 20):
                socket.send({"op": "subscribe", "id": number, "topics": rooms[number : number + 20]})
            socket.send({"op": "subscribe", "id": "room", "topic": room, "cursor": cursor})
            socket.send({"op": "unsubscribe", "id": "room"})
            received = []
            while (message := socket.message())["op"] != "unsubscribed":
                received.append(message.get("data") or message["op"])
        until(lambda: node.metric("tidings_connections") <= 1, what="the client to leave")
        return received

    assert "an insult" in come_back()
    target = f"/v1/streams/{room}" if deletes_room else f"/v1/history?topic={room}&position={position}"
    assert node.request("DELETE", target)[0] == 204
    # Only some of them come to the same event loop.
    for _ in range(4):
        received = come_back()
        assert "an insult" not in received
        assert ("gap" in received) == deletes_room
