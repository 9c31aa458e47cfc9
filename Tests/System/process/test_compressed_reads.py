"""A client that catches up downloads little more than gzip makes of its events, and gets exactly the same events."""

import base64
import contextlib
import gzip
import json
import random
import types

import pytest

from harness import downloads, javascript
from harness.clients import Balancer, running
from harness.downloads import ALLOWED_FACTOR, PAGES, STORIES, CountingSocket
from harness.node import Node
from harness.wire import Wire, fetch, request

GZIP = {"Accept-Encoding": "gzip, deflate, br"}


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
    assert fetch(node.port, "GET", path, GZIP | {"If-None-Match": compressed["ETag"]}).status == 304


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
