"""A cache can answer the reads that anyone may make, and never gets any others."""

import contextlib
import json
import signal

import pytest

from harness import proxies
from harness.access import create_grant
from harness.guarded import ADMIN, SECRET, TEXT, GuardedNode, bearer, token
from harness.node import Node, until
from harness.sse import SSEStream
from harness.wire import Wire, request, stays_silent

RULES = """
anyone    subscribe news/#
user ann  manage #, subscribe #
"""
ANN = bearer("ann") | TEXT
SHARED = "public, max-age=0, s-maxage=2"
CLIENTS = 30


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with GuardedNode(tmp_path_factory.mktemp("caching"), "--origins", "https://*.example.com", rules=RULES) as started:
        yield started


@contextlib.contextmanager
def running(kind, node):
    node.mqtt = 0
    proxy = kind([node])
    try:
        yield proxy.start()
    finally:
        proxy.stop()


@pytest.fixture(scope="module")
def nginx(node):
    with running(proxies.CachingNginx, node) as proxy:
        yield proxy


def create(node, topic, headers=ANN):
    """Creates a stream with one message. Returns the URLs that read after it, as events and as a stream."""
    status, fields, _ = node.request("PUT", f"/v1/streams/{topic}", "first", headers)
    assert status == 201
    cursor = node.json(f"/v1/events?topic={topic}", headers)["cursor"]
    return f"/v1/events?topic={topic}&cursor={cursor}", f"/v1/streams/{topic}?offset={fields['Stream-Next-Offset']}"


def append(node, topic, text):
    assert node.request("POST", f"/v1/streams/{topic}", text, ANN)[0] == 204


def caching(node, path, headers=None):
    status, fields, body = node.get(path, headers)
    assert status in (200, 204), body
    return fields["Cache-Control"]


def is_private(directives):
    return directives == "no-store" or directives.startswith("private, ")


def wait_for_long_polls(node, count):
    until(
        lambda: node.metric('tidings_connections{transport="longpoll"}') == count, 30, f"{count} long-polls at the node"
    )


@contextlib.contextmanager
def sent(server, path, count, headers=()):
    with contextlib.ExitStack() as stack:
        wires = [stack.enter_context(Wire(server.port, timeout=30)) for _ in range(count)]
        for wire in wires:
            wire.send(request("GET", path, headers))
        yield wires


def test_public_reads(node):
    """What anyone may read from a fixed start is public, also if a user asks"""
    events, stream = create(node, "news/public")
    append(node, "news/public", "second")
    for headers in ({}, ANN, {"Cookie": f"tidings-token={token('ann')}"}):
        for path in (
            events,
            f"{events}&wait=5&round=0",
            "/v1/events?topic=news/%23&since=earliest",
            stream,
            f"{stream}&live=long-poll",
        ):
            fields = node.get(path, headers)[1]
            assert fields["Cache-Control"] == SHARED, path
            assert fields["Vary"] == "Accept, Accept-Encoding, Last-Event-ID, Origin", path


def test_reads_that_no_cache_can_answer(node):
    """A public topic is not enough if the URL does not determine the response, or if the request changes something"""
    events, stream = create(node, "news/own")
    append(node, "news/own", "second")
    paths = [
        *(
            f"/v1/events?topic=news/own{start}"
            for start in ("", "&since=latest", "&since=5m", "&last=1", "&retained=true", "&group=g&wait=0")
        ),
        *(events + more for more in ("&wait=5", "&consumer=c", "&wait=5&round=0&enter=news/own", "&topic=secret")),
        "/v1/events?topic=%23&since=earliest",
        "/v1/streams/news/own?offset=now",
        "/v1/history?topic=news/own",
    ]
    assert [path for path in paths if not is_private(caching(node, path, ANN))] == []
    # A cache that ignores Vary would otherwise let one client make all others skip messages.
    assert is_private(caching(node, events, {"Last-Event-ID": node.json(events)["cursor"]}))
    assert is_private(node.request("POST", events, "{}", {"Content-Type": "application/json"})[1]["Cache-Control"])
    assert (
        caching(
            node, f"/v1/streams/news/own?offset={node.get(stream)[1]['Stream-Next-Offset']}&live=long-poll&timeout=1"
        )
        == "no-store"
    )
    assert node.get("/v1/topics/news/missing")[1]["Cache-Control"] == "no-store"


def test_full_pages(node):
    """A page of a stream that more data follows is valid for a minute"""
    for topic, expected in (("news/long", "public, max-age=60"), ("secret/long", "private, max-age=60")):
        create(node, topic)
        for _ in range(3):
            append(node, topic, "x" * 600_000)
        assert caching(node, f"/v1/streams/{topic}?offset=-1", ANN) == expected


def test_login_in_front():
    """Without access control, credentials show that a proxy protects the node"""
    with Node() as node:
        events, _ = create(node, "a", TEXT)
        assert caching(node, events) == SHARED
        assert all(
            is_private(caching(node, events, headers))
            for headers in ({"Authorization": "Basic YTpi"}, {"Cookie": "session=1"})
        )


def test_topic_becomes_private(tmp_path):
    """A long-poll that began while its topic was public does not hand a later message to the cache"""
    with GuardedNode(tmp_path, rules=RULES) as node:
        events, stream = create(node, "news/a")
        with (
            sent(node, f"{events}&wait=60&round=0", 1, ANN) as first,
            sent(node, f"{stream}&live=long-poll&timeout=60", 1, ANN) as second,
        ):
            wait_for_long_polls(node, 2)
            (tmp_path / "access").write_text(RULES.replace("anyone", "users"))
            node.process.send_signal(signal.SIGHUP)
            until(lambda: node.get(events)[0] == 401, 30, "the new rules")
            append(node, "news/a", "secret")
            for response in (wire.response() for wire in first + second):
                assert b"secret" in response.body and is_private(response["Cache-Control"])


def test_stream_cursors_meet(node):
    """A client of a stream does not get ahead of the clock, so one that comes later can have the same URLs"""
    create(node, "news/cursors")
    path = "/v1/streams/news/cursors?offset=-1&live=long-poll"
    cursor = 0
    for _ in range(5):
        last, cursor = cursor, int(node.get(f"{path}&cursor={cursor}")[1]["Stream-Cursor"])
        assert cursor > last
    until(lambda: int(node.get(path)[1]["Stream-Cursor"]) >= cursor)


@pytest.mark.parametrize("kind", ["events", "stream"])
def test_long_polls_collapse(node, nginx, kind):
    """30 long-polls behind nginx reach the node once"""
    events, stream = create(node, f"news/{kind}")
    with sent(
        nginx, f"{events}&wait=60&round=0" if kind == "events" else f"{stream}&live=long-poll&timeout=60", CLIENTS
    ) as wires:
        wait_for_long_polls(node, 1)
        append(node, f"news/{kind}", "second")
        responses = [wire.response() for wire in wires]
    assert all(b"second" in response.body for response in responses)
    assert [response["X-Cache"] for response in responses].count("HIT") == CLIENTS - 1


@pytest.mark.parametrize("kind", ["events", "stream"])
def test_empty_long_polls_collapse(node, nginx, kind):
    """They also do if nothing is published, and the next long-poll waits again"""
    events, stream = create(node, f"news/quiet-{kind}")
    path = f"{events}&wait=1&round=" if kind == "events" else f"{stream}&live=long-poll&timeout=1&cursor="
    with sent(nginx, f"{path}0", CLIENTS) as wires:
        responses = [wire.response() for wire in wires]
    assert sorted((response.status, response["X-Cache"]) for response in responses) == [(204, "HIT")] * (
        CLIENTS - 1
    ) + [(204, "MISS")]
    assert nginx.get(path + (responses[0]["Stream-Cursor"] or "1"))[1]["X-Cache"] == "MISS"


def test_others_do_not_queue(node, nginx):
    """Requests that cannot share a response pass the cache, and streams are not buffered"""
    events, _ = create(node, "news/passing")
    with contextlib.ExitStack() as stack:
        waiting = [
            wire
            for path, headers in (
                (f"{events}&wait=60", {}),
                (f"{events}&wait=60&round=0", ANN),
                ("/v1/events?topic=news/passing&wait=60&round=0", {}),
                ("/v1/streams/news/passing?offset=now&live=long-poll&timeout=60", {}),
            )
            for wire in stack.enter_context(sent(nginx, path, 2, headers))
        ]
        wait_for_long_polls(node, len(waiting))
        streams = [
            stack.enter_context(contextlib.closing(SSEStream(nginx.port, events.split("?")[1], timeout=30)))
            for _ in range(2)
        ]
        append(node, "news/passing", "second")
        assert all(b"second" in wire.response().body for wire in waiting)
        assert [stream.message()[2] for stream in streams] == ["second"] * 2
    assert "Stream-Up-To-Date" not in nginx.request("HEAD", "/v1/streams/news/passing")[1]


@pytest.mark.parametrize(
    "extra", ["Content-Length: 100", "Transfer-Encoding: chunked", "Accept: */*\r\nAccept: text/event-stream"]
)
def test_a_stranger_asks_first(node, nginx, extra):
    """The next URL is predictable. A body that never comes, or a header that is not in the key, holds up no viewer"""
    topic = f"news/stranger-{extra[0]}"
    path = f"{create(node, topic)[0]}&wait=60&round=0"
    accept = {"Accept": "*/*"}
    with Wire(nginx.port) as stranger:
        head = request("GET", path, {} if extra.startswith("Accept") else accept)
        stranger.send(head[:-2] + extra.encode() + b"\r\n\r\n")
        # nginx has begun with the stranger's request before it has answered a later one.
        assert nginx.get("/healthz")[0] == 200
        with sent(nginx, path, CLIENTS, accept) as wires:
            wait_for_long_polls(node, 1)
            append(node, topic, "second")
            responses = [wire.response() for wire in wires]
        assert extra.startswith("Accept") or stays_silent(stranger, 0.01), "the viewers have waited for its timeout"
    assert all(b"second" in response.body for response in responses)
    assert [response["X-Cache"] for response in responses].count("HIT") >= CLIENTS - 1


def test_origins(node, nginx):
    """Each page gets the headers for its own origin, and a foreign one is refused"""
    events, _ = create(node, "news/origins")
    for origin in (None, "https://a.example.com", "https://b.example.com", None):
        assert nginx.get(events, {"Origin": origin} if origin else {})[1]["Access-Control-Allow-Origin"] == origin
    assert nginx.get(events, {"Origin": "https://evil.example"})[0] == 403


def test_removed_message(node, nginx):
    """A removed message leaves the cache by itself"""
    create(node, "news/removed")
    path = "/v1/events?topic=news/removed&since=earliest"
    position = nginx.json(path)["events"][0]["position"]
    assert node.request("DELETE", f"/v1/history?topic=news/removed&position={position}", None, ANN)[0] == 204
    until(lambda: "first" not in json.dumps(nginx.json(path)), 30, "the end of the cached response")


@pytest.mark.parametrize("kind", [proxies.CachingNginx, proxies.EagerNginx])
def test_private_reads(node, kind):
    """Nobody else gets a private read, even from a cache that keeps everything that the node does not forbid"""
    topic = f"secret/{kind.__name__}"
    events, stream = create(node, topic)
    node.publish(topic, "hidden", ANN, method="PUT")
    paths = [
        events,
        f"{events}&wait=5&round=0",
        f"{events}&topic=news/a",
        stream,
        f"{stream}&live=long-poll&cursor=1",
        f"/v1/history?topic={topic}",
        f"/v1/topics/{topic}",
    ]
    grant = create_grant(SECRET, "bob", topic)
    readers = [ANN, {"Cookie": f"tidings-token={token('ann')}"}, bearer("bob") | {"Tidings-Grant": grant}]
    with running(kind, node) as proxy:
        for path, reader in [
            *((path, reader) for path in paths for reader in readers),
            (f"{events}&grant={grant}", bearer("bob")),
        ]:
            assert b"hidden" in proxy.get(path, reader)[2], path
            assert [proxy.get(path, other)[0] in (401, 403) for other in ({}, bearer("eve"))] == [True, True], path
        assert (proxy.get("/v1/cluster", ADMIN)[0], proxy.get("/v1/cluster")[0]) == (200, 401)
