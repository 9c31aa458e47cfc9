"""The cases of docs/operate/proxies.md that take seconds. Tests/Searches/failures/behind-proxies has the long waits."""

import contextlib
import json
import socket
import subprocess
import time

import pytest

from harness import proxies, quiet
from harness.certificates import write_self_signed
from harness.clients import Balancer, running, website
from harness.cluster import Cluster
from harness.node import BINARY, Node, free_port, until

PAGE = "https://www.example.com"
EVENT_SOURCE = {"Accept": "text/event-stream", "User-Agent": "Mozilla/5.0", "Origin": PAGE}
OTHER_CLIENTS = [
    {"Accept": "text/event-stream", "User-Agent": "curl/8.0"},
    EVENT_SOURCE | {"Accept": "text/event-stream, application/problem+json"},
]


@pytest.fixture
def node(tmp_path):
    node = Node("--origins", PAGE)
    write_self_signed(tmp_path / "node.pem", tmp_path / "key.pem")
    proxies.serve_all_protocols(node, tmp_path / "node.pem", tmp_path / "key.pem")
    return node


def put_in_front(node, kind, request):
    proxy = kind([node, node]).send_proxy_protocol()
    request.addfinalizer(proxy.stop)
    return proxy


def assert_only_event_source_is_spared(server):
    """An EventSource reconnects after a closed connection, and after a stream that its page may read."""
    with contextlib.suppress(ConnectionError):
        status, headers, body = server.get("/v1/events?topic=a", EVENT_SOURCE, timeout=30)
        assert (status, headers["Content-Type"]) == (200, "text/event-stream")
        assert headers["Access-Control-Allow-Origin"] == PAGE and b"\n\n" not in body
    for headers in OTHER_CLIENTS:
        assert server.get("/v1/events?topic=a", headers, timeout=30)[0] in (502, 503)


def tidings(*words):
    return subprocess.run([BINARY, *words], capture_output=True, text=True, timeout=60)


@pytest.mark.parametrize("kind", [proxies.ComposeBalancer, proxies.HAProxy])
def test_quiet_devices_outlast_the_timeout_of_streams(node, kind, request):
    """HAProxy's timeout for WebSockets also applies to plain TCP, if both have the same defaults"""
    node.start()
    proxy = put_in_front(node, kind, request).shorten_timeouts(5).start()
    subscribers = [each for each in quiet.subscribe_in_all_protocols(proxy) if each.protocol != "SSE"]
    for subscriber in subscribers:
        request.addfinalizer(subscriber.close)
    [web_socket, *devices] = subscribers
    assert quiet.cut_off(devices, node) == []
    until(lambda: web_socket.read().ended_at, 60, "the timeout of the WebSocket")
    time.sleep(1)  # The other connections have been silent for as long.
    assert quiet.cut_off(devices, node) == []


@pytest.mark.parametrize("kind", [proxies.ComposeBalancer, proxies.HAProxy, proxies.Nginx, proxies.Caddy])
def test_event_source_outlasts_a_proxy_without_nodes(node, kind, request):
    proxy = put_in_front(node, kind, request)
    proxy.path.write_text(proxy.path.read_text().replace("lb_try_duration 5s", ""))
    assert_only_event_source_is_spared(proxy.start(is_ready=lambda status: status >= 500))


def test_event_source_outlasts_a_full_node():
    with Node("--origins", PAGE, "--max-connections", "20") as node, contextlib.ExitStack() as stack:
        quiet.fill(node, stack)
        assert_only_event_source_is_spared(node)
        _, headers, body = node.get("/v1/events?topic=a", OTHER_CLIENTS[1])
        assert "connection limit" in json.loads(body)["detail"] and headers["Access-Control-Allow-Origin"] == PAGE


def test_event_source_outlasts_a_draining_node(node, request):
    """nginx has no health checks, so it must get the error, to try the next node"""
    with Cluster(brokers=1, edges=1, options=("--origins", PAGE)) as cluster:
        [draining] = cluster.edges
        draining.mqtt = node.mqtt
        assert tidings("drain", draining.name, "--no-wait", "--url", draining.url).returncode == 0
        until(lambda: draining.get("/readyz")[0] == 503, 30, "the drain")
        assert_only_event_source_is_spared(draining)
        node.start().publish("a", "hello", {"Tidings-Close": "true"})
        proxy = proxies.Nginx([draining, node])
        request.addfinalizer(proxy.stop)
        proxy.start()
        for _ in range(2):
            assert b"data: hello" in proxy.get("/v1/events?topic=a&since=earliest", EVENT_SOURCE)[2]


@pytest.mark.parametrize("command", [("status", "--wait", "1m"), ("sub", "a", "--since", "earliest", "-n", "1")])
def test_commands_outlast_a_close_during_the_handshake(tmp_path, command):
    write_self_signed(certificate := tmp_path / "node.pem", key := tmp_path / "key.pem")
    port = free_port()
    with Node("--https", f"127.0.0.1:{port}", "--certificate", certificate, "--key", key) as node:
        node.publish("a", "hello")
        with running(Balancer([])) as balancer:
            words = [BINARY, *command, "--url", balancer.url.replace("http", "https"), "--ca", certificate]
            process = subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
            until(lambda: balancer.accepted > 1 or process.poll() is not None, 60, "a retry")
            balancer.ports = [port]
            errors = process.communicate(timeout=60)[1]
    assert process.returncode == 0 and "handshake" in errors and "certificate" not in errors, errors


def test_commands_name_a_wrong_address():
    with Node() as node, website(lambda _: (404, {"Content-Type": "text/html"}, "<p>Not found")) as site:
        for url, words in (
            (f"{node.url}/wrong/", "'/wrong/v1/"),
            (f"{site.url}/realtime", f"{site.url}/realtime is not"),
            (f"{node.url}/?a=b", "without a query"),
            (f"https://{node.address}", "use http://"),
        ):
            done = tidings("sub", "a", "--url", url)
            assert done.returncode != 0 and words in done.stderr and "certificate" not in done.stderr, done.stderr


def test_commands_below_a_path(node, request):
    node.start()
    url = put_in_front(node, proxies.HAProxyBelowPath, request).start().url + "/realtime"
    assert tidings("pub", "a//b", "hello", "--url", url).returncode == 0
    assert tidings("sub", "a//b", "--since", "earliest", "-n", "1", "--url", url + "/").stdout == "hello\n"
    assert tidings("status", "--wait", "1m", "--url", url).returncode == 0


def test_idle_timeout():
    with Node("--http-idle-timeout", "1s") as node, socket.create_connection((node.host, node.port), 60) as line:
        began = time.monotonic()
        line.sendall(b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n")
        with line.makefile("rb") as responses:
            assert responses.read().startswith(b"HTTP/1.1 200")
        assert time.monotonic() - began > 0.9
