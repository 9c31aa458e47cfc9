"""The program for arm64 serves every protocol, and shares its data and its clusters with the program for x86-64."""

import contextlib
import pathlib
import select
import socket
import socketserver
import ssl
import struct
import subprocess
import types

import pytest

from harness import access, mercure, pusher_clients
from harness.clients import running
from harness.cluster import Cluster
from harness.guarded import GuardedNode
from harness.http2 import Connection
from harness.mqtt import wire
from harness.node import BINARY, ROOT, Node
from harness.resp import RedisConnection
from harness.sse import SSEStream
from harness.stored import consume, read
from harness.websocket import WebSocket
from harness.wire import fetch

EMULATED = ROOT / ".build/arm64/debug/tidings"
PATIENCE = 120  # Emulation is about ten times slower.
# C's char is signed on x86-64 and unsigned on arm64, so the text has bytes above 127.
TEXT = "zwölf Kaffee ☕"
# The checksum has a loop for long records, and a case for each remainder of eight.
MESSAGES = [TEXT + "x" * size for size in (*range(16), 500, 100_000)]
PLAIN = {"Content-Type": "text/plain"}


def started(node, program):
    node.program = program
    node.start(wait=False).wait_ready(PATIENCE)
    return node


def tunnel(node, option):
    """Returns a server that passes plain connections on to one of the node's TLS ports, so that any client can use TLS."""
    context = ssl.create_default_context(cafile=node.authority)

    class Forward(socketserver.BaseRequestHandler):
        def handle(self):
            plain = socket.create_connection((node.host, node.ports[option]))
            with context.wrap_socket(plain, server_hostname="localhost") as secure:
                ends = {self.request: secure, secure: self.request}
                while True:
                    source = secure if secure.pending() else select.select(list(ends), [], [])[0][0]
                    # TLS 1.3 sends session tickets, after which no data need follow.
                    secure.setblocking(False)
                    try:
                        data = source.recv(65_536)
                    except ssl.SSLWantReadError:
                        continue
                    except ConnectionError:
                        return
                    if not data:
                        return
                    secure.setblocking(True)
                    ends[source].sendall(data)

    return running(socketserver.ThreadingTCPServer((node.host, 0), Forward))


@pytest.fixture(scope="module")
def tls(tmp_path_factory):
    """An emulated node, and the ports of the tunnels to it."""
    node = GuardedNode(
        tmp_path_factory.mktemp("tls"),
        rules="anyone manage #, subscribe #, writes unlimited",
        applications={"shop": pusher_clients.SHOP, "hub": mercure.HUB},
        has_tls=True,
    )
    with contextlib.ExitStack() as stack:
        stack.callback(node.stop)
        started(node, EMULATED)
        http, mqtt, redis = (
            stack.enter_context(tunnel(node, option)).server_address[1] for option in ("https", "mqtts", "redis-tls")
        )
        yield types.SimpleNamespace(node=node, host=node.host, port=http, mqtt=mqtt, redis=redis)


def test_the_program_is_for_arm64(tls):
    words = pathlib.Path(f"/proc/{tls.node.process.pid}/cmdline").read_text().split("\0")
    with open(words[words.index("serve") - 1], "rb") as program:
        assert struct.unpack("<18xH", program.read(20)) == (183,)  # EM_AARCH64


def test_http(tls):
    with SSEStream(tls.port, "topic=http&since=earliest", {"Accept": "text/event-stream"}) as stream:
        assert fetch(tls.port, "POST", "/v1/topics/http", PLAIN, TEXT).status == 200
        assert stream.kind_and_data()[1] == TEXT
    assert fetch(tls.port, "GET", "/v1/events?topic=http&since=earliest").json()["events"][0]["data"] == TEXT


def test_http2(tls):
    context = ssl.create_default_context(cafile=tls.node.authority)
    context.set_alpn_protocols(["h2"])
    connection = Connection(tls.node.ports["https"], context=context)
    with connection.socket:
        connection.body(connection.request("/v1/topics/h2", "PUT", TEXT.encode()))
        assert connection.body(connection.request("/v1/topics/h2")) == TEXT


def test_websocket(tls):
    with contextlib.closing(WebSocket(tls.port)) as client:
        client.subscribe("socket")
        client.send({"op": "publish", "topic": "socket", "data": TEXT})
        assert client.message("event")["data"] == TEXT


@pytest.mark.parametrize("version", [wire.V311, wire.V5])
def test_mqtt(tls, version):
    with wire.Client(tls.mqtt, "reader", version, 20) as reader, wire.Client(tls.mqtt, "writer", version, 20) as writer:
        reader.subscribe((f"mqtt/{TEXT}", 2))
        assert writer.publish(f"mqtt/{TEXT}", TEXT.encode(), qos=2) == 0
        assert reader.receive().payload.decode() == TEXT


def test_mqtt_over_websocket(tls):
    client = access.MQTTOverWebSocket(tls.port, wire.V5, 20)
    with client.socket:
        assert client.answer(wire.connect("page", wire.V5)).code == 0
        client.answer(wire.subscribe(1, ("page", 1)))
        tls.node.publish("page", TEXT)
        assert client.receive().payload.decode() == TEXT


def test_redis(tls):
    with RedisConnection(tls.redis) as reader, RedisConnection(tls.redis) as writer:
        reader.call("SUBSCRIBE", "chat")
        writer.call("PUBLISH", "chat", TEXT)
        assert reader.reply()[-1] == TEXT.encode()


def test_pusher(tls):
    with contextlib.closing(pusher_clients.Page(tls)) as page:
        page.join("private-orders")
        pusher_clients.server(tls).trigger("private-orders", "placed", TEXT)
        assert page.expect("placed")["data"] == TEXT


def test_mercure(tls):
    headers = mercure.bearer(mercure.publisher_token("*")) | {"Content-Type": "application/x-www-form-urlencoded"}
    with SSEStream(tls.port, f"{mercure.PATH}?topic=orders") as stream:
        assert fetch(tls.port, "POST", mercure.PATH, headers, "topic=orders&data=zw%C3%B6lf").status == 200
        assert stream.kind_and_data()[1] == "zwölf"


def test_durable_streams(tls):
    assert fetch(tls.port, "PUT", "/v1/streams/story", PLAIN, TEXT).status == 201
    assert fetch(tls.port, "GET", "/v1/streams/story?offset=-1").body.decode() == TEXT


def test_a_directory_moves_between_the_processors(tmp_path):
    """After each kill, the next program has all messages and the consumer. It also restores the other's backup"""
    expected = []
    with contextlib.ExitStack() as stack:
        node = Node()
        stack.callback(node.stop)
        for program in (EMULATED, EMULATED, BINARY, EMULATED):
            started(node, program)
            assert [event["data"] for event in read(node, "#")] == expected
            assert consume(node, "reader") == sorted(expected[-len(MESSAGES) :])
            for message in MESSAGES:
                node.publish(f"orders/{TEXT}", message, PLAIN)
            expected += MESSAGES
            node.kill()

        for writer, reader in ((EMULATED, BINARY), (BINARY, EMULATED)):
            backup, restored = tmp_path / f"backup-{writer == BINARY}", tmp_path / f"restored-{writer == BINARY}"
            started(node, writer)
            subprocess.run([writer, "backup", backup, "--url", node.url], check=True)
            node.kill()
            subprocess.run([reader, "restore", "--replace", backup, "--data", restored], check=True)
            copy = Node(data=str(restored))
            stack.callback(copy.stop)
            assert [event["data"] for event in read(started(copy, reader), "#")] == expected


def test_a_cluster_with_both_processors(tmp_path):
    """Over encrypted links, the emulated broker copies the log of the others, and later gives it back to one of them"""
    (tmp_path / "secret").write_text("the secret of both processors")
    cluster = Cluster(edges=1, options=("--cluster-secret-file", f"{tmp_path}/secret", "--event-loops", "1"))
    [emulated, first, second], [edge] = cluster.brokers, cluster.edges
    emulated.program = EMULATED
    with contextlib.ExitStack() as stack:
        stack.callback(cluster.stop)
        stack.callback(cluster.show_logs)
        for node in cluster.nodes:
            node.start(wait=False)
        cluster.wait_healthy(PATIENCE)

        # Each of these commits needs the emulated broker.
        second.kill()
        cluster.wait_for_leaders()
        for number, message in enumerate(MESSAGES):
            edge.publish("orders", message, PLAIN | {"Idempotency-Key": str(number)})

        # Only the emulated broker has the messages now, so it must become the leader.
        first.kill()
        second.start(wait=False)
        second.wait_ready(PATIENCE)
        second.publish("orders", "last", PLAIN)
        assert [event["data"] for event in read(second, "orders")] == [*MESSAGES, "last"]
        first.start(wait=False)
        cluster.wait_healthy(PATIENCE)
        assert read(edge, "orders") == read(first, "orders")
