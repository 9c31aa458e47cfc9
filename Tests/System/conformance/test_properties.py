"""A message has the same properties on every transport, and none is dropped without an error."""

import asyncio
import contextlib
import contextvars
import http.server
import json
import queue
import socket
import subprocess
import urllib.parse

import aiohttp
import pytest

from harness import http2
from harness.clients import running
from harness.mqtt import wire
from harness.node import BINARY, Node, free_port, until
from harness.python_client import tidings
from harness.stored import read, run, succeed
from harness.websocket import WebSocket

TRACE = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
PAIRS = [("Unit", "°C & more=%0A+"), ("hop", "1"), ("hop", "2"), ("", ""), ("data", '"'), ("traceparent", TRACE)]
IN_MQTT = {"user_property": PAIRS, "response_topic": "answers/ä b", "correlation_data": b"\0\xff\r\n"}
IN_JSON = {
    "properties": {"Unit": PAIRS[0][1], "hop": ["1", "2"], "": "", "data": '"', "traceparent": TRACE},
    "responseTopic": "answers/ä b",
    "correlationData_base64": "AP8NCg==",
}
IN_HTTP = {
    "Tidings-Properties": urllib.parse.urlencode(PAIRS[:-1]),
    "traceparent": TRACE,
    "Tidings-Response-Topic": "answers/%C3%A4%20b",
    "Tidings-Correlation-Data": "%00%FF%0D%0A",
}


@pytest.fixture(scope="module")
def node():
    port = free_port()
    with Node("--shards", "1", "--mqtt", f"127.0.0.1:{port}") as node:
        node.mqtt = port
        yield node


def properties(event):
    return {
        name: value
        for name, value in event.items()
        if name in ("properties", "responseTopic", "correlationData", "correlationData_base64")
    }


def batch(node, events, headers=None):
    status, _, body = node.request("POST", "/v1/publish", json.dumps(events), headers)
    assert status == 200, body
    return json.loads(body)["results"]


@contextlib.contextmanager
def webhook(node, name, filter):
    """Yields a queue with the headers and the event of each request."""
    requests = queue.Queue()

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            requests.put((self.headers, json.loads(self.rfile.read(int(self.headers["Content-Length"])))))
            self.send_response(204)
            self.end_headers()

        def log_message(self, *_):
            pass

    with running(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)) as server:
        assert (
            node.request("POST", f"/v1/webhooks/{name}", json.dumps({"url": server.url, "topics": [filter]}))[0] == 201
        )
        yield requests
        node.request("DELETE", f"/v1/webhooks/{name}")


def test_every_publisher_and_reader(node):
    with (
        wire.Client(node.mqtt, "reader") as device,
        contextlib.closing(WebSocket(node.port)) as page,
        webhook(node, "all", "all") as requests,
    ):
        device.subscribe(("all", 0))
        page.subscribe("all")
        with wire.Client(node.mqtt, "writer") as writer:
            assert writer.publish("all", "mqtt", 1, **IN_MQTT) == 0
        node.publish("all", "http", IN_HTTP)
        node.publish("all", "leased", IN_HTTP | {"Tidings-Lease": "1h"})
        node.publish("all", "split\n", IN_HTTP | {"Tidings-Split": "lines", "Tidings-Close": "false"})
        batch(node, [{"topic": "all", "data": "batch", **IN_JSON}])
        batch(node, [{"topic": "all", "data": "headers of a batch"}], IN_HTTP)
        batch(node, [read(node, "all")[0] | {"data": "received"}])
        with contextlib.closing(WebSocket(node.port)) as writer:
            writer.send({"op": "publish", "ref": 1, "topic": "all", "data": "socket", **IN_JSON})
            writer.message("published")
            writer.frame(2, json.dumps({"topic": "all", "ref": 2, **IN_JSON}).encode() + b"\nbinary")
            writer.message("published")
        connection = http2.Connection(node.port)
        with connection.socket:
            connection.body(
                connection.request(
                    "/v1/topics/all", "POST", b"h2", **{name.lower(): value for name, value in IN_HTTP.items()}
                )
            )
        node.publish("all", "value", IN_HTTP, "PUT")

        texts = [
            "mqtt",
            "http",
            "leased",
            "split",
            "batch",
            "headers of a batch",
            "received",
            "socket",
            "binary",
            "h2",
            "value",
        ]
        expected = [(text, IN_JSON) for text in texts]
        posts = [requests.get(timeout=20) for _ in texts]
        for events in (
            read(node, "all"),
            node.json("/v1/history?topic=all")["events"][::-1],
            [page.message("event") for _ in texts],
            [event for _, event in posts],
        ):
            assert [(event["data"], properties(event)) for event in events] == expected
        assert {headers["traceparent"] for headers, _ in posts} == {TRACE}
        for text in texts:
            message = device.message()
            assert (message.payload.decode(), {name: message.properties[name] for name in IN_MQTT}) == (text, IN_MQTT)

        assert node.request("POST", "/v1/topics/all", "unstored", IN_HTTP | {"Tidings-Stored": "false"})[0] == 202
        assert properties(page.message("event")) == IN_JSON
        assert device.message().properties["user_property"] == [("tidings-stored", "false"), *PAIRS]

    assert properties(node.json("/v1/events?topic=all&retained=true")["events"][0]) == IN_JSON
    _, headers, _ = node.get("/v1/topics/all", {"Origin": "http://localhost:1"})
    assert urllib.parse.parse_qsl(headers["Tidings-Properties"], keep_blank_values=True) == PAIRS
    assert "Tidings-Properties" in headers["Access-Control-Expose-Headers"].split(", ")
    assert all(headers[name] == IN_HTTP[name] for name in ("Tidings-Response-Topic", "Tidings-Correlation-Data"))


def test_requests_on_one_connection(node):
    """Requests with equal headers each get their properties, and the next request gets none"""
    plain = "POST /v1/topics/pipeline HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n{}\r\nx"
    traced = plain.format("Baggage: a=1\r\nbaggage: b=2\r\n")
    with socket.create_connection(("127.0.0.1", node.port)) as connection:
        connection.sendall((plain.format("") + traced * 2 + plain.format("") * 2).encode())
        events = until(lambda: len(found := read(node, "pipeline")) == 5 and found)
    assert [event.get("properties") for event in events] == [
        None,
        {"baggage": "a=1,b=2"},
        {"baggage": "a=1,b=2"},
        None,
        None,
    ]


def test_unknown_fields(node):
    """Unknown fields of an event are properties, and a message's own trace takes precedence over that of its request"""
    batch(
        node,
        [
            {"topic": "fields", "id": "7", "time": "noon", "count": 3, "new": True, "unset": None, "sender": "forged"},
            {"topic": "fields", "specversion": "1.0", "position": "left", "sender": "shop", "traceparent": "own"},
            {"topic": "fields", "traceparent": "own", "correlationData": "text"},
        ],
        {"traceparent": TRACE, "tracestate": "a=1"},
    )
    assert [properties(event) for event in read(node, "fields")] == [
        {
            "properties": {
                "id": "7",
                "time": "noon",
                "count": "3",
                "new": "true",
                "traceparent": TRACE,
                "tracestate": "a=1",
            }
        },
        {"properties": {"specversion": "1.0", "position": "left", "sender": "shop", "traceparent": "own"}},
        {"properties": {"traceparent": "own"}, "correlationData": "text"},
    ]


def test_without_a_message(node):
    """A trace does not turn a renewal into a message. The end of a topic and of a value have their properties, and a lease beside them runs out"""
    traced = {"traceparent": TRACE}
    node.publish("silent", "", traced | {"Tidings-Lease": "1h"})
    node.publish("silent", None, traced, "DELETE")
    node.publish("silent", "", traced | {"Tidings-Close": "true"})
    assert [(event["type"], event["properties"]) for event in read(node, "silent")] == [
        ("tidings.cleared", traced),
        ("tidings.closed", traced),
    ]
    with wire.Client(node.mqtt, "cleared") as device:
        device.subscribe(("cleared", 1))
        node.publish("cleared", None, traced, "DELETE")
        message = device.message()
        assert (message.qos, message.properties["user_property"]) == (
            1,
            [("tidings-event", "tidings.cleared"), ("traceparent", TRACE)],
        )
    node.publish("abandoned", "", {"Tidings-Lease": "1s", "ce-step": "1"})
    events = until(
        lambda: len(found := node.json("/v1/events?topic=abandoned&since=earliest")["events"]) == 3 and found, 30
    )
    assert [(event.get("type"), event.get("properties")) for event in events] == [
        (None, {"step": "1"}),
        ("failed", None),
        ("tidings.closed", None),
    ]


def test_headers_that_would_harm(node):
    """What cannot be a header is only in the body of a webhook. A current value says that its properties are too large for headers"""
    with wire.Client(node.mqtt, "hostile") as device, webhook(node, "hostile", "hostile") as requests:
        for value in ("x\r\nX-Evil: 1", "x\nX-Evil: 1", "é", "", "x" * 60_000):
            assert (
                device.publish(
                    "hostile",
                    "x",
                    1,
                    retain=True,
                    user_property=[("traceparent", value), ("webhook-id", "forged"), ("tidings-grant", "secret")],
                )
                == 0
            )
            headers, event = requests.get(timeout=20)
            assert (event["properties"]["traceparent"], headers["traceparent"], headers["X-Evil"]) == (
                value,
                None,
                None,
            )
            assert "forged" not in str(headers) and "secret" not in str(event)
            assert "X-Evil" not in node.get("/v1/topics/hostile")[1]
    _, headers, body = node.get("/v1/topics/hostile")
    assert (body, headers["Tidings-Properties"], headers["Tidings-Properties-Omitted"]) == (b"x", None, "true")


def test_bad_input(node):
    """Each error says what is wrong, nothing is stored, and the connection and its subscription continue"""
    cases = [
        ({"properties": {str(number): "" for number in range(257)}}, "at most 256"),
        ({"many": [""] * 257}, "at most 256"),
        ({"properties": {"a": "x" * 65_385}}, "at most 65390 bytes"),
        ({"correlationData": "x" * 70_000}, "at most 65390 bytes"),
        ({"x" * 70_000: ["a"] * 200}, "at most 65390 bytes"),
        ({"properties": {"a": "\0"}}, "control characters"),
        ({"properties": []}, "an object"),
        ({"payload": {"a": 1}}, "'payload' must be a string"),
        ({"properties": {"a": [[]]}}, "must be a string"),
        ({"properties": {"tidings-sender": "ann"}}, "reserved"),
        ({"responseTopic": "a/#"}, "wildcards"),
        ({"responseTopic": ""}, "response topic"),
        *(({"a": text}, "control characters") for text in ("one\ntwo", "\x85", "\ufeff", "\uffff")),
        ({"token": "secret"}, "Sign in"),
        ({"properties": {"tidings-grant": "secret"}}, "reserved"),
        ({"correlationData_base64": "?"}, "base64"),
    ]
    with contextlib.closing(WebSocket(node.port)) as page, wire.Client(node.mqtt, "bad") as device:
        page.subscribe("bad")
        device.subscribe(("bad", 0))
        for fields, reason in cases:
            error = batch(node, [{"topic": "bad", **fields}])[0]["error"]
            assert (error["status"], reason in error["detail"]) == (400, True), error
            page.send({"op": "publish", "ref": 1, "topic": "bad", **fields})
            error = page.message("error")
            assert (error["code"], reason in error["detail"]) == ("bad-request", True), error
        for headers in (
            {"Tidings-Properties": "a&" * 257},
            {"Tidings-Properties": "a=%zz"},
            {"Tidings-Properties": "a=%ff"},
            {"ce-a": "%0A"},
            {"ce-tidings-sender": "ann"},
            {"Tidings-Response-Topic": "%2B"},
            {"Tidings-Response-Topic": "%00"},
            {"Tidings-Correlation-Data": "%"},
            {"traceparent": b"\xff"},
        ):
            for path, more in (
                ("/v1/topics/bad", {}),
                ("/v1/topics/bad", {"Tidings-Split": "lines"}),
                ("/v1/publish", {}),
            ):
                assert node.request("POST", path, '{"topic":"bad"}', headers | more)[0] == 400, headers
        assert (
            node.request("POST", "/v1/publish", json.dumps([{"topic": "bad"}] * 1_000), {"ce-a": "x" * 3_000})[0] == 413
        )
        assert node.request("PUT", "/v1/streams/bad", "x", {"Content-Type": "text/plain", "ce-id": "1"})[0] == 400
        for pairs in ([("a", "")] * 257, [("", "")] * 70_000, [("a", "x" * 65_385)]):
            assert device.publish("bad", "x", 1, user_property=pairs) == 0x97

        largest = [{"many": [""] * 256}, {"a": "x" * 65_384}]
        batch(node, [{"topic": "bad", "properties": each, "lease": "1h"} for each in largest])
        assert [page.message("event")["properties"] for _ in largest] == largest
        assert [len(device.message().properties["user_property"]) for _ in largest] == [256, 1]


def test_repeated_names(node):
    """A small batch cannot become large records"""
    results = batch(node, [{"topic": "repeated", "n" * 249: [1] * 256}] * 100)
    assert [result.get("error", {}).get("status") for result in results] == [None] * 34 + [413] * 66


def test_python_callers(node, monkeypatch):
    """A request that callers share does not have the trace of the first one, if aiohttp is instrumented"""
    user = contextvars.ContextVar("user", default=None)
    send = aiohttp.ClientSession.request

    def instrumented(session, *arguments, headers, **options):
        return send(session, *arguments, headers=headers | {"baggage": f"user={user.get()}"}, **options)

    monkeypatch.setattr(aiohttp.ClientSession, "request", instrumented)

    async def publish(client, name):
        user.set(name)
        await client.publish("callers", name)

    async def main():
        async with tidings.AsyncClient(node.url) as client:
            await asyncio.gather(publish(client, "ann"), publish(client, "bob"))

    asyncio.run(main())
    assert [event["properties"] for event in read(node, "callers")] == [{"baggage": "user=None"}] * 2


def test_command_line_backup_and_export(tmp_path):
    expected = {"properties": {"a": ["1", "2=é"]}, "responseTopic": "answers", "correlationData": "7"}
    options = ["--property", "a=1", "--property", "a=2=é", "--response-topic", "answers", "--correlation-data", "7"]
    with Node("--shards", "1") as node:
        succeed("pub", "kept", "one", "--retain", *options, "--url", node.url)
        subprocess.run(
            [BINARY, "pub", "kept", "-", *options, "--url", node.url], input=b"two\n", check=True, timeout=30
        )
        succeed("backup", tmp_path / "backup", "--url", node.url)
    succeed("restore", "--replace", "--data", tmp_path / "data", "--shards", 2, tmp_path / "backup")
    lines = run("export", "--data", tmp_path / "data").stdout
    with Node(data=str(tmp_path / "data")) as node:
        assert properties(node.json("/v1/events?topic=kept&retained=true")["events"][0]) == expected
        subprocess.run(
            [BINARY, "pub", "--events", "--url", node.url],
            input=lines.replace('"key":"', '"key":"again-').encode(),
            check=True,
            timeout=30,
        )
        assert [properties(event) for event in read(node, "kept")] == [expected] * 4
