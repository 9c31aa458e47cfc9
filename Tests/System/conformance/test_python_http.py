"""The Python library keeps the habits of its HTTP library from the application."""

import asyncio
import gc
import http.server
import os
import socket
import socketserver
import subprocess
import sys
import traceback

import aiohttp
import httpx
import pytest

from harness.documents import PYTHON_CLIENT
from harness.node import Node, until
from harness.python_client import PATIENCE, serve, tidings


@pytest.fixture(scope="module")
def node():
    with Node() as node:
        yield node


@pytest.fixture
def served(request):
    """Runs a handler of `socketserver`, and returns its address."""
    request.addCleanup = request.addfinalizer
    return lambda handler: serve(request, socketserver.ThreadingTCPServer(("127.0.0.1", 0), handler))


@pytest.mark.parametrize(
    "program",
    [
        "tidings.Client(url).publish('open', ''); gc.collect()",
        "client = tidings.Client(url); client.publish('open', ''); atexit.register(client.publish, 'open', '')",
        "subscription = tidings.Client(url).subscribe('open')",
        "client = tidings.AsyncClient(url); asyncio.run(client.publish('open', 'x' * 300_000))",
    ],
)
def test_exit_with_open_client(node, program):
    """Python: a program that does not close its client ends without a word"""
    program = f"import asyncio, atexit, gc, tidings; url = '{node.url}'; {program}"
    done = subprocess.run(
        [sys.executable, "-B", "-c", program], cwd=PYTHON_CLIENT, capture_output=True, text=True, timeout=PATIENCE
    )
    assert (done.returncode, done.stderr) == (0, "")


def test_dropped_client(served):
    """Python: a client that nobody uses any more closes its idle connections"""

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            self.request.recv(65_536)
            self.wfile.write(b"HTTP/1.1 204 No Content\r\n\r\n")
            ends.append(self.rfile.read())

    ends = []
    assert tidings.Client(served(Handler)).delete_topic("a")
    until(lambda: gc.collect() >= 0 and ends, PATIENCE, "the end of the connection")


def test_proxy_from_environment(served, node, monkeypatch):
    """Python: requests go through HTTP_PROXY except for NO_PROXY, and no error shows the password of the proxy"""

    class Proxy(http.server.BaseHTTPRequestHandler):
        def do_DELETE(self):
            seen.append((self.path, self.headers["Proxy-Authorization"]))
            self.send_response_only(204)
            self.end_headers()

        def do_CONNECT(self):
            self.send_response_only(502)
            self.end_headers()

    seen = []
    proxy = served(Proxy).replace("//", "//ann:hush@")
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    for name, value in {"HTTP_PROXY": proxy, "HTTPS_PROXY": proxy, "NO_PROXY": node.host}.items():
        monkeypatch.setenv(name, value)
    with tidings.Client("http://tidings.test/realtime/") as far, tidings.Client(node.url) as near:
        assert (far.delete_topic("none"), near.delete_topic("none")) == (True, False)
    assert seen == [("http://tidings.test/realtime/v1/streams/none", "Basic YW5uOmh1c2g=")]
    with tidings.Client("https://tidings.test", retry_for=0) as client, pytest.raises(tidings.UnavailableError) as got:
        client.publish("a", "")
    assert got.value.outcome == "refused"
    assert "hush" not in "".join(traceback.format_exception(got.value))


def test_close_during_handshake(served):
    """Python: a connection that closes during the TLS handshake is no wrong certificate, and has stored nothing"""

    class Closing(socketserver.BaseRequestHandler):
        def handle(self):
            self.request.recv(65_536)

    with tidings.Client(served(Closing).replace("http", "https"), retry_for=0) as client:
        with pytest.raises(tidings.UnavailableError) as caught:
            client.publish("a", "")
    assert caught.value.outcome == "refused"


@pytest.mark.parametrize(("scheme", "size", "outcome"), [("https", 1, "refused"), ("http", 16 << 20, "unknown")])
def test_silent_node(scheme, size, outcome):
    """Python: the timeout also ends a handshake, and a body that the node does not read"""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"{scheme}://127.0.0.1:{silent.getsockname()[1]}"
        with tidings.Client(url, timeout=1, retry_for=0) as client, pytest.raises(tidings.UnavailableError) as caught:
            client.publish("a", bytes(size))
    assert caught.value.outcome == outcome


def test_errors_of_http_libraries(node):
    """Python: a token function is called again after an error of aiohttp or httpx"""

    def token():
        if errors:
            raise errors.pop()
        return "any"

    async def main():
        async with tidings.AsyncClient(node.url, token=token) as client:
            await asyncio.wait_for(client.publish("token", ""), PATIENCE)

    errors = [aiohttp.ServerDisconnectedError(), httpx.ReadError("reset")]
    asyncio.run(main())
    assert errors == []
