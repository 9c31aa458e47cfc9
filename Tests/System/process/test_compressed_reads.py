"""A client that catches up downloads little more than gzip makes of its events, and gets exactly the same events."""

import base64
import contextlib
import gzip
import json
import random
import threading
import types

import pytest

from harness import downloads, javascript
from harness.clients import Balancer, running
from harness.downloads import ALLOWED_FACTOR, PAGES, STORIES, CountingSocket
from harness.node import Node
from harness.wire import Wire, fetch, request

GZIP = {"Accept-Encoding": "gzip, deflate, br"}
COMPRESSED_TEXT = 0xC1  # the first byte of such a frame


@pytest.fixture(scope="module")
def node():
    with Node() as node:
        for name, story in STORIES.items():
            downloads.publish(node, story(name))
        yield node


@pytest.fixture(scope="module")
def events(node):
    """The events of each story, as a client without compression gets them."""
    return {name: downloads.by_polls(node, name)[0] for name in STORIES}


@pytest.fixture(scope="module")
def project():
    with contextlib.ExitStack() as stack:
        yield javascript.install(types.SimpleNamespace(enterClassContext=stack.enter_context))


@pytest.mark.parametrize("story", STORIES)
def test_polls(node, events, story):
    received, size = downloads.by_polls(node, story, GZIP)
    assert received == events[story]
    assert size <= ALLOWED_FACTOR * downloads.size_with_gzip(received)


@pytest.mark.parametrize("story", STORIES)
def test_pages(node, events, story):
    received, size = downloads.by_websocket(node, story, len(events[story]), f"{PAGES}, tidings.v1")
    assert received == events[story]
    assert size <= ALLOWED_FACTOR * downloads.size_with_gzip(received)


@pytest.mark.parametrize("story", STORIES)
def test_javascript(node, events, project, story):
    """The bytes include the heads of all responses"""
    pieces = []
    with running(Balancer([node.port])) as link, javascript.NodeJS(project) as js:
        link.edit = lambda data: pieces.append(len(data)) or data
        js.run(f"""
          globalThis.got = [];
          globalThis.client = connect("{link.url}", {{ WebSocket: Socket }});
          client.subscribe("{story}", ({{ data }}) => got.push(data), {{ since: "earliest" }});
        """)
        js.until(f"got.length >= {len(events[story])}", 60)
        assert js.evaluate("got") == [event["data"] for event in events[story]]
        js.run("await client.close()")
    assert sum(pieces) <= ALLOWED_FACTOR * downloads.size_with_gzip(events[story])


def middles_of_pages(received):
    """Returns the middle of each large compressed frame in what a WebSocket client has received, including the head."""
    middles, start = [], received.find(b"\r\n\r\n") + 4
    while start + 4 <= len(received):
        header, length = 2, received[start + 1]
        if length == 126:
            header, length = 4, int.from_bytes(received[start + 2 : start + 4], "big")
        if received[start] == COMPRESSED_TEXT and length > 1000:
            middles.append(start + header + length // 2)
        start += header + length
    return middles


def test_javascript_resumes_after_a_break_within_a_page(node, events, project):
    """After an outage, the new connection ends in the middle of its second page"""
    breaks = []
    # The balancer has a thread for each connection.
    connection = threading.local()

    def break_within_page(data):
        before = getattr(connection, "received", b"")
        connection.received = before + data
        middles = middles_of_pages(connection.received)
        if breaks or len(middles) < 2 or middles[1] > len(connection.received):
            return data
        breaks.append(middles[1])
        for client in list(link.connections):
            client.sendall(connection.received[len(before) : middles[1]])
        raise ConnectionAbortedError

    with running(Balancer([node.port])) as link, javascript.NodeJS(project) as js:
        link.edit = break_within_page
        js.run(f"""
          globalThis.got = [];
          globalThis.client = connect("{link.url}", {{ WebSocket: Socket, transports: ["websocket"] }});
          client.subscribe("interrupted", ({{ data }}) => got.push(data), {{ since: "earliest" }});
        """)
        # A new subscription gets its messages from a poll, so this one has started before it falls behind.
        node.publish("interrupted", "first")
        js.until("got.length === 1", 60)
        node.publish("interrupted", "live")
        js.until("got.length === 2", 60)
        link.ports = []
        link.cut()
        downloads.publish(node, downloads.answer("interrupted"), 100)
        link.ports = [node.port]
        js.until(f"got.length >= {2 + len(events['answer'])}", 60)
        assert js.evaluate("got") == ["first", "live", *(event["data"] for event in events["answer"])]
        js.run("await client.close()")
    assert len(breaks) == 1


def test_a_page_arrives_quickly_on_a_slow_link(node):
    """tidings.js can give up after 750 ms without a frame, in which 400 kbit/s bring 37,500 bytes"""
    texts = [base64.b64encode(random.Random(number).randbytes(1500)).decode() for number in range(100)]
    downloads.publish(node, [{"topic": "random", "data": text} for text in texts])
    with contextlib.closing(CountingSocket(node, PAGES)) as socket:
        socket.subscribe("random", since="earliest")
        received = 0
        while received < len(texts):
            before = socket.size
            received += sum(message["op"] == "event" for message in socket.messages())
            assert socket.size - before <= 37_500
        assert socket.pages > 0


def test_history(node):
    plain, compressed = (fetch(node.port, "GET", "/v1/history?topic=chat&limit=1000", each) for each in ({}, GZIP))
    assert (plain["Content-Encoding"], compressed["Content-Encoding"]) == (None, "gzip")
    assert gzip.decompress(compressed.body) == plain.body


@pytest.mark.parametrize("coding", ["br", "unknown", "gzip;q=0", "identity", "*;q=0", ",;="])
def test_other_encodings_get_plain_json(node, coding):
    response = fetch(node.port, "GET", "/v1/events?topic=chat&since=earliest", {"Accept-Encoding": coding})
    assert (response.status, response["Content-Encoding"], len(response.json()["events"])) == (200, None, 913)


def test_another_site_cannot_ask_for_compression(node):
    """An image or a link on a foreign page could otherwise repeat a request until its size reveals a message"""
    response = fetch(node.port, "GET", "/v1/events?topic=chat&since=earliest", GZIP | {"Sec-Fetch-Site": "cross-site"})
    assert (response.status, response["Content-Encoding"]) == (200, None)


def test_caches_can_tell_the_encodings_apart(node):
    path = "/v1/events?topic=chat&since=earliest"
    plain, compressed = (fetch(node.port, "GET", path, each) for each in ({}, GZIP))
    assert "Accept-Encoding" in plain["Vary"]
    assert (compressed["Vary"], compressed["ETag"]) == (plain["Vary"], f"W/{plain['ETag']}")
    for headers, stored in (({}, plain), (GZIP, compressed)):
        unchanged = fetch(node.port, "GET", path, headers | {"If-None-Match": stored["ETag"]})
        assert (unchanged.status, unchanged["ETag"]) == (304, stored["ETag"])


def test_large_response_keeps_its_place_in_a_pipeline(node):
    """It is compressed in parts, over several turns"""
    texts = [random.Random(number).randbytes(20_000).hex() for number in range(75)]
    downloads.publish(node, [{"topic": "large", "data": text} for text in texts])
    with Wire(node.port, timeout=30) as wire:
        wire.send(request("GET", "/v1/events?topic=large&last=75", GZIP) + request("GET", "/v1/history?topic=none"))
        assert [event["data"] for event in json.loads(gzip.decompress(wire.response().body))["events"]] == texts
        assert wire.response().json() == {"events": []}


@pytest.mark.parametrize(("protocol", "offer"), [("tidings.v1", "permessage-deflate"), (PAGES, None)])
def test_no_pages_without_asking_or_without_compression(node, events, protocol, offer):
    with contextlib.closing(CountingSocket(node, protocol, offer)) as socket:
        socket.subscribe("chat", since="earliest")
        assert (socket.events(913), socket.pages) == (events["chat"], 0)


def test_all_kinds_of_messages_keep_their_order(node):
    """Small binary payloads are in a page as base64. Large payloads and live messages have frames of their own"""
    payloads = [b"text", b"\xff" * 10, b"\xff" * 20_000, b"x" * 300_000, b"end"]
    for payload in payloads:
        node.publish("mixed", payload)
    with contextlib.closing(CountingSocket(node, PAGES, path="/v1/ws?binary=true")) as socket:
        socket.subscribe("mixed", since="earliest")
        received = [event.get("data") or base64.b64decode(event["data_base64"]) for event in socket.events(5)]
        assert [each.encode() if isinstance(each, str) else each for each in received] == payloads
        # Subscriptions change only when the client has caught up.
        socket.subscribe("mixed")
        while socket.messages()[0]["op"] != "error":
            pass
        pages = socket.pages
        node.publish("mixed", "live")
        assert (socket.events(1)[0]["data"], socket.pages) == ("live", pages)


def test_client_that_never_reads(node):
    """The node stops reading and compressing for it when its socket is full, and serves the others"""
    downloads.publish(node, [{"topic": "noise", "data": random.randbytes(5000).hex()} for _ in range(2000)], 50)
    before = node.metric("tidings_deliveries_total")
    with contextlib.closing(CountingSocket(node, PAGES, receive_buffer=4096)) as socket:
        socket.subscribe("noise", since="earliest")
        socket.events(1)
        for _ in range(20):
            assert len(node.json("/v1/history?topic=chat&limit=10")["events"]) == 10
        assert node.metric("tidings_deliveries_total") - before < 1500
        assert len(socket.events(1900)) >= 1900


def test_many_clients_that_never_read(node, events):
    """Each holds only a little of the 6 MB that it has asked for, so none is closed, and others are served"""
    downloads.publish(node, [{"topic": "static", "data": random.randbytes(5000).hex()} for _ in range(600)], 50)
    before = node.metric("tidings_deliveries_total")
    with contextlib.ExitStack() as stack:
        crowd = [
            stack.enter_context(contextlib.closing(CountingSocket(node, PAGES, receive_buffer=4096))) for _ in range(30)
        ]
        for socket in crowd:
            socket.subscribe("static", since="earliest")
        first = [len(socket.events(1)) for socket in crowd]
        assert downloads.by_websocket(node, "chat", 913, PAGES)[0] == events["chat"]
        assert node.metric("tidings_deliveries_total") - before - 913 < 200 * len(crowd)
        for index in (0, -1):
            assert first[index] + len(crowd[index].events(600 - first[index])) == 600
