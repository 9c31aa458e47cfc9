"""`last` returns all its messages up to 10,000 of them and 4 MiB. Beyond that, it returns the newest ones after a gap.

And no read returns what has been removed.
"""

import contextlib
import itertools
import json
import random

import pytest

from harness import downloads
from harness.node import Node, until
from harness.sse import LINES, HTTPStream
from harness.websocket import WebSocket
from harness.wire import Wire, request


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


@pytest.fixture
def small_node():
    """Its last 30 messages take 3 MB, so its budget does not cover them for 16 clients."""
    with Node("--user-memory", "16MiB") as node:
        texts = [random.Random(number).randbytes(50_000).hex() for number in range(30)]
        downloads.publish(node, [{"topic": "large", "data": text} for text in texts], at_once=5)
        yield node


LARGE = "/v1/events?topic=large&last=30"


@pytest.mark.parametrize("encoding", ["identity", "gzip"])
def test_crowd_of_polls_that_do_not_read(small_node, encoding):
    """Each gets its messages or an error, and none is disconnected"""
    with contextlib.ExitStack() as stack:
        crowd = [stack.enter_context(Wire(small_node.port, timeout=60, receive_buffer=4096)) for _ in range(16)]
        for wire in crowd:
            wire.send(request("GET", LARGE, {"Accept-Encoding": encoding}))
        heads = [wire.head() for wire in crowd]
        assert {(head.status, head["Retry-After"]) for head in heads} == {(200, "1"), (503, "1")}
        assert len(small_node.json("/v1/history?topic=large&limit=1")["events"]) == 1
        for wire, head in zip(crowd, heads):
            wire.read_exactly(int(head["Content-Length"]))
    until(lambda: small_node.get(LARGE)[0] == 200, what="room for the next client")


def test_crowd_of_streams_that_do_not_read(small_node):
    """A stream gets all its messages, or ends before the first, so that its client can simply ask again"""
    with contextlib.ExitStack() as stack:
        crowd = [
            stack.enter_context(HTTPStream(small_node.port, LARGE, LINES, timeout=60, receive_buffer=4096))
            for _ in range(16)
        ]
        messages = [(line for line in stream.lines() if b'"data"' in line) for stream in crowd]
        admitted = [each for each in messages if next(each, None)]
        assert 0 < len(admitted) < len(crowd)
        for each in admitted:
            assert len(list(itertools.islice(each, 29))) == 29
        assert small_node.metric("tidings_write_timeouts_total") == 0, "no client may be cut off for its memory"


def test_stalled_client_does_not_get_a_removed_message(node):
    """The edge holds all its last messages, and never reads them again"""
    fill(node, ["stalled"] * 38, 100_000)
    position = node.publish("stalled", "an insult")["position"]
    node.publish("stalled", "the end")
    with HTTPStream(node.port, "/v1/events?topic=stalled&last=40", LINES, timeout=60, receive_buffer=4096) as stream:
        # The removal is pushed before this watcher's message.
        with HTTPStream(node.port, "/v1/events?topic=stalled&last=1", LINES, timeout=60) as watcher:
            assert node.request("DELETE", f"/v1/history?topic=stalled&position={position}")[0] == 204
            node.publish("stalled", "live")
            while json.loads(watcher.read_line()).get("data") != "live":
                pass
        received = []
        while received[-1:] != ["live"]:
            if data := json.loads(stream.read_line()).get("data"):
                received.append(data if isinstance(data, str) else data["number"])
    assert received == [*range(38), "the end", "live"]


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
