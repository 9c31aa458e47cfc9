"""An event stream that starts far behind is compressed if its client asks for that, and has exactly the same events."""

import contextlib
import gzip
import json
import random
import threading
import urllib.parse
import zlib

import pytest

from harness import downloads, http2
from harness.node import Node
from harness.sse import CATCHING_UP, HTTPStream, SSEStream, UnpackingStream
from harness.wire import Wire, fetch, request

WORDS = [message["data"] for message in downloads.answer("answer")]


@pytest.fixture(scope="module", params=[1, 8], ids=["one shard", "eight shards"])
def node(request):
    with Node(shards=request.param) as node:
        downloads.publish(node, downloads.answer("answer"), 100)
        yield node


def catch_up(node, query, **more):
    """Returns the (id, type, data) of a whole compressed response without its last notice, and the stream."""
    with UnpackingStream(node.port, query, **more) as stream:
        assert stream.response_head["Content-Encoding"] == "gzip"
        *events, (_, kind, notice) = stream.rest()
    assert (kind, json.loads(notice)["cursor"]) == ("tidings.reconnect", stream.id)
    return events, stream


def texts(events):
    return [data for _, _, data in events]


def test_an_answer_of_17_kb_takes_one_request_and_less_than_60_kb(node):
    query = "topic=answer&since=earliest&format=json"
    events, stream = catch_up(node, query)
    assert stream.received <= 60_000
    with SSEStream(node.port, query) as plain:
        assert events == [plain.message() for _ in WORDS]


def test_the_next_request_continues_with_live_messages(node):
    downloads.publish(node, downloads.answer("continued", 1000), 500)
    _, stream = catch_up(node, "topic=continued&topic=other/%23&since=earliest")
    node.publish("continued", "in between")
    with SSEStream(node.port, f"topic=continued&topic=other/%23&cursor={stream.id}") as live:
        assert live.kind_and_data() == ("message", "in between")


@pytest.mark.parametrize("start", ["since=earliest", "last=5", "retained=true", "since=latest", "since=1h"])
def test_a_small_backlog_needs_no_second_request(node, start):
    topic = f"small/{start}"
    node.request("PUT", f"/v1/topics/{topic}", "old")
    # A shard that is slow to answer looks like a large backlog, so the shard has been asked once.
    node.json(f"/v1/history?topic={topic}")
    with UnpackingStream(node.port, f"topic={topic}&{start}") as stream:
        assert stream.response_head["Content-Encoding"] is None
        if start == "since=latest":
            stream.wait_for_start()
        else:
            assert stream.kind_and_data() == ("message", "old")
        node.publish(topic, "new")
        assert stream.kind_and_data() == ("message", "new")


@pytest.mark.parametrize(
    "headers",
    [
        {"Accept": "text/event-stream", "Accept-Encoding": "gzip"},
        {"Accept": "text/event-stream; catch-up=br", "Accept-Encoding": "gzip"},
        {"Accept": "text/event-stream, text/html; catch-up=gzip", "Accept-Encoding": "gzip"},
        CATCHING_UP | {"Accept-Encoding": "identity"},
        CATCHING_UP | {"Sec-Fetch-Site": "cross-site"},
    ],
    ids=["not asked", "another coding", "another type", "cannot unpack", "a link on another site"],
)
def test_no_compression(node, headers):
    with SSEStream(node.port, "topic=answer&since=earliest", headers) as stream:
        assert stream.response_head["Content-Encoding"] is None
        assert stream.kind_and_data() == ("message", WORDS[0])


def test_a_consumer_is_not_asked_to_reconnect_before_it_has_acknowledged(node):
    with UnpackingStream(node.port, "topic=answer&since=earliest&consumer=reader&ack=explicit") as stream:
        assert stream.response_head["Content-Encoding"] is None


def test_all_retained_messages_come_before_the_first_cursor(node):
    downloads.publish(node, [{"topic": f"devices/{n}", "data": f"state {n}", "retain": True} for n in range(1500)], 500)
    events, _ = catch_up(node, "topic=devices/%2B&retained=true")
    assert sorted(texts(events)) == sorted(f"state {n}" for n in range(1500))
    assert {cursor for cursor, _, _ in events} == {None}


def test_only_the_newest(node):
    downloads.publish(node, [{"topic": f"prices/{n % 500}", "data": str(n)} for n in range(1500)], 500)
    events, _ = catch_up(node, "topic=prices/%2B&since=earliest&newest=true&format=json")
    newest = {event["topic"]: event["data"] for event in map(json.loads, texts(events))}
    assert newest == {f"prices/{n % 500}": str(n) for n in range(1000, 1500)}


def test_a_gap_comes_first(node):
    (_, kind, gap), *events = catch_up(node, "topic=answer&cursor=v1~0123456789ab~0.5")[0]
    assert (kind, json.loads(gap)["reason"], texts(events)) == ("tidings.gap", "foreign", WORDS)


@pytest.mark.parametrize("count", [3, 1000])
def test_a_closed_topic_ends_the_response(node, count):
    topic = f"finished/{count}"
    downloads.publish(node, [*downloads.answer(topic, count), {"topic": topic, "data": "end", "close": True}], 500)
    with UnpackingStream(node.port, f"topic={topic}&since=earliest") as stream:
        assert [kind for _, kind, _ in stream.rest()] == [None] * (count + 1) + ["tidings.closed"]
    with UnpackingStream(node.port, f"topic={topic}&cursor={stream.id}") as again:
        assert again.status == 204


def test_a_message_that_is_too_large_to_compress_in_one_turn(node):
    large = random.randbytes(1_000_000)
    node.request("POST", "/v1/topics/large", large)
    node.publish("large", "after")
    events, _ = catch_up(node, "topic=large&since=earliest")
    assert [len(text) for text in texts(events)] == [1_333_336, 5]


def test_a_response_that_is_cut_anywhere_resumes_without_a_hole_or_a_repeat(node):
    response = fetch(node.port, "GET", "/v1/events?topic=answer&since=earliest", CATCHING_UP, timeout=30)
    for cut in random.sample(range(2_000, len(response.body) - 2_000), 3):
        *blocks, _ = zlib.decompressobj(31).decompress(response.body[:cut]).decode().split("\n\n")
        count = sum("\ndata: " in block for block in blocks)
        cursor = blocks[-1].partition("\n")[0].removeprefix("id: ")
        with SSEStream(node.port, f"topic=answer&cursor={cursor}") as stream:
            assert stream.kind_and_data()[1] == WORDS[count], cut


def test_ndjson(node):
    headers = CATCHING_UP | {"Accept": "application/x-ndjson;catch-up=gzip"}
    response = fetch(node.port, "GET", "/v1/events?topic=answer&since=earliest", headers, timeout=30)
    *events, last = map(json.loads, gzip.decompress(response.body).splitlines())
    assert [event["data"] for event in events] == WORDS
    assert node.json(f"/v1/events?topic=answer&cursor={last['reconnect']['cursor']}")["events"] == []


def test_every_version_of_http_has_the_same_body(node):
    path = "/v1/events?topic=answer&since=earliest"
    with Wire(node.port, 30) as wire:
        # The response to the first request is still in the output when the stream begins.
        wire.send(request("GET", "/readyz") + request("GET", path, CATCHING_UP))
        assert wire.response().status == 200
        bodies = [wire.response().body]
    with Wire(node.port, 30) as wire:
        wire.send(request("GET", path, CATCHING_UP, version="HTTP/1.0"))
        wire.head()
        bodies.append(wire.read_all())
    connection = http2.Connection(node.port)
    with connection.socket:
        stream = connection.request(path, **{name.lower(): value for name, value in CATCHING_UP.items()})
        connection.until(lambda: stream in connection.ended)
        bodies.append(connection.bodies[stream])
    # The last two events have the final cursor, which moves when the edge hears of the messages of other topics.
    events = [gzip.decompress(body).removesuffix(b"\n\n").split(b"\n\n") for body in bodies]
    assert len({tuple(each[:-2]) for each in events}) == 1
    assert all(each[-2].startswith(b"id: ") and b"You have caught up" in each[-1] for each in events)


def test_a_client_on_a_busy_topic_becomes_live(node):
    downloads.publish(node, [{"topic": "busy", "data": str(n)} for n in range(1000)], 500)
    stopped = threading.Event()

    def publish():
        for start in range(1000, 100_000, 20):
            downloads.publish(node, [{"topic": "busy", "data": str(n)} for n in range(start, start + 20)], 20)
            if stopped.is_set():
                return

    publisher = threading.Thread(target=publish)
    publisher.start()
    try:
        events, stream = catch_up(node, "topic=busy&since=earliest")
        with SSEStream(node.port, f"topic=busy&cursor={stream.id}") as live:
            events += [live.message() for _ in range(100)]
    finally:
        stopped.set()
        publisher.join()
    assert texts(events) == [str(n) for n in range(len(events))]


def test_a_member_enters_only_when_it_is_live(node):
    query = urllib.parse.urlencode({"topic": "answer", "enter": "answer", "member": "ann", "presence": "answer"})
    events, stream = catch_up(node, f"{query}&since=earliest")
    assert texts(events) == WORDS
    with UnpackingStream(node.port, f"{query}&cursor={stream.id}") as live:
        while "ann" not in live.kind_and_data()[1]:
            pass


def test_clients_that_never_read_hold_little(node):
    """Each has asked for 12 MB that do not shrink below 6 MB. The node stops when its socket is full"""
    downloads.publish(node, [{"topic": "noise", "data": random.randbytes(5000).hex()} for _ in range(1200)], 50)
    before = node.metric("tidings_deliveries_total")
    with contextlib.ExitStack() as stack:
        crowd = [
            stack.enter_context(UnpackingStream(node.port, "topic=noise&since=earliest", receive_buffer=4096))
            for _ in range(5)
        ]
        assert len(catch_up(node, "topic=answer&since=earliest")[0]) == len(WORDS)
        assert node.metric("tidings_deliveries_total") - before - len(WORDS) < 300 * len(crowd)
        assert len(crowd[0].rest()) == 1200 + 1


def test_a_poll_has_1_mib_however_many_messages_that_is(node):
    assert len(node.json("/v1/events?topic=answer&since=earliest")["events"]) == 1000
    assert len(node.json("/v1/events?topic=answer&since=earliest&limit=1000000")["events"]) == len(WORDS)
    downloads.publish(node, [{"topic": "many", "data": "x" * 100} for _ in range(6000)], 3000)
    with HTTPStream(node.port, "topic=many&since=earliest&limit=1000000") as response:
        assert 1_000_000 < int(response.response_head["Content-Length"]) < 1_100_000
