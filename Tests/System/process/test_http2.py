"""HTTP/2, with curl and with the h2 library of Python."""

import json
import pathlib
import re
import subprocess
import tempfile
import threading
import time
import unittest

import h2.exceptions

from harness.http2 import Connection
from harness.node import Node, until
from harness.search import time_limit


class HTTP2Tests(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.node = Node().start()

    @classmethod
    def tearDownClass(cls):
        cls.node.stop()

    def connect(self, **options):
        connection = Connection(self.node.port, **options)
        self.addCleanup(connection.socket.close)
        return connection

    def curl(self, path, *options):
        command = [
            "curl",
            "-s",
            "--max-time",
            "20",
            "--http2-prior-knowledge",
            "-w",
            "\n%{http_version} %{http_code}",
            *options,
            self.node.url + path,
        ]
        body, _, result = subprocess.run(command, capture_output=True, text=True, check=True).stdout.rpartition("\n")
        self.assertEqual(result.split()[0], "2")
        return int(result.split()[1]), body

    def test_requests(self):
        """curl publishes and reads over HTTP/2 as over HTTP/1.1, also errors and messages of 900 kB"""
        self.assertEqual(self.curl("/v1/topics/h2/a", "-d", "hello")[0], 200)
        status, body = self.curl("/v1/events?topic=h2/a&since=earliest")
        self.assertEqual((status, [event["data"] for event in json.loads(body)["events"]]), (200, ["hello"]))
        self.assertEqual(self.curl("/nowhere")[0], 404)
        self.assertEqual(self.curl("/tidings.js", "--head")[0], 200)
        with tempfile.TemporaryDirectory() as folder:
            large = pathlib.Path(folder) / "large"
            large.write_bytes(b"0123456789abcde\n" * 56_250)
            self.assertEqual(self.curl("/v1/topics/h2/large", "-T", str(large))[0], 200)
            self.assertEqual(self.curl("/v1/topics/h2/large")[1], large.read_text())
            self.assertEqual(
                self.curl("/v1/topics/h2/large", "-T", str(large), "-H", "Content-Length:", "-H", "X-Unused: 1")[0], 200
            )

    def test_too_large(self):
        """curl sees why its upload is refused, and the node does not cancel the request while the client reads the response"""
        with tempfile.NamedTemporaryFile() as large:
            large.write(b"x" * (3 << 20))
            large.flush()
            self.assertEqual(self.curl("/v1/topics/h2/large", "-T", large.name)[0], 413)
        client = self.connect()
        stream = client.state.get_next_available_stream_id()
        head = {
            ":method": "POST",
            ":scheme": "http",
            ":authority": "localhost",
            ":path": "/v1/topics/h2/large",
            "content-length": str(3 << 20),
        }
        client.state.send_headers(stream, list(head.items()))
        client.socket.sendall(client.state.data_to_send())
        self.assertIn("413", client.body(stream))
        client.body(client.request("/healthz"))
        self.assertEqual(client.state.open_outbound_streams, 1)

    def test_websocket(self):
        """A WebSocket shares the connection with requests (RFC 8441)"""
        client = self.connect()
        client.until(lambda: client.state.remote_settings.enable_connect_protocol == 1)
        stream = client.state.get_next_available_stream_id()
        head = {
            ":method": "CONNECT",
            ":protocol": "websocket",
            ":scheme": "http",
            ":authority": "localhost",
            ":path": "/v1/ws",
            "sec-websocket-version": "13",
        }
        client.state.send_headers(stream, list(head.items()))
        text = b'{"op":"subscribe","id":"s","topics":["h2/socket"]}'
        # A text frame whose mask changes nothing.
        client.state.send_data(stream, bytes([0x81, 0x80 | len(text), 0, 0, 0, 0]) + text)
        client.socket.sendall(client.state.data_to_send())
        client.until(lambda: b'"subscribed"' in client.bodies.get(stream, b""))
        self.assertEqual(client.statuses[stream], 200)
        client.body(client.request("/v1/topics/h2/socket", "POST", b"over one connection"))
        client.until(lambda: b"over one connection" in client.bodies[stream])

    def test_slow_stream(self):
        """A stream whose client does not read delays neither the other streams nor the node"""
        client = self.connect(window=1_000)
        slow = client.request("/v1/events?topic=h2/busy", accept="text/event-stream")
        client.until(lambda: b"id:" in client.bodies.get(slow, b""))
        for number in range(100):
            self.node.publish("h2/busy", "x" * 1_000 + str(number))
        answers = [client.request("/v1/topics/h2/other", "POST", b"quick"), client.request("/healthz")]
        self.assertIn("position", client.body(answers[0]))
        self.assertEqual(client.body(answers[1]), self.node.get("/healthz")[2].decode())
        self.assertLessEqual(len(client.bodies[slow]), 1_000)
        # When the client reads again, it gets everything.
        client.state.increment_flow_control_window(1_000_000, slow)
        client.state.increment_flow_control_window(1_000_000)
        client.socket.sendall(client.state.data_to_send())
        client.until(lambda: b"x99\n" in client.bodies[slow])
        self.assertEqual(client.bodies[slow].count(b"data: "), 100)

    def test_closed_stream(self):
        """A subscription ends when its stream is cancelled, and the connection goes on"""

        def count():
            return int(
                re.search(r'^tidings_connections{transport="sse"} (\d+)', self.node.get("/metrics")[2].decode(), re.M)[
                    1
                ]
            )

        before = count()
        client = self.connect()
        stream = client.request("/v1/events?topic=h2/closed", accept="text/event-stream")
        client.until(lambda: stream in client.bodies)
        self.assertEqual(count(), before + 1)
        client.state.reset_stream(stream, 8)
        client.socket.sendall(client.state.data_to_send())
        until(lambda: count() == before, 10, "the end of the subscription")
        self.assertEqual(client.state.open_outbound_streams, 0)
        client.body(client.request("/healthz"))

    def test_rapid_reset(self):
        """A client that opens and cancels requests without pause is disconnected, and the node serves the others"""
        client = self.connect()
        try:
            for _ in range(300):
                client.state.reset_stream(client.request("/v1/events?topic=h2/x"), 8)
            client.until(lambda: client.is_closed)
        except (ConnectionError, h2.exceptions.ProtocolError):
            pass  # The node has closed the connection while the client was still sending.
        else:
            self.assertEqual(client.goaway, 11)
        self.assertEqual(self.curl("/healthz")[0], 200)

    def test_unusual_requests(self):
        """Requests that could be mistaken for something else get an answer, and the node goes on"""
        # HTTP/2 connections begin with this word.
        self.assertGreaterEqual(self.curl("/", "-X", "PRI")[0], 400)
        # A WebSocket at an address without one, with requests in its data.
        client = self.connect(window=0)
        client.until(lambda: client.state.remote_settings.enable_connect_protocol == 1)
        stream = client.state.get_next_available_stream_id()
        head = {
            ":method": "CONNECT",
            ":protocol": "websocket",
            ":scheme": "http",
            ":authority": "localhost",
            ":path": "/healthz",
        }
        client.state.send_headers(stream, list(head.items()))
        client.state.send_data(stream, b"HEAD /healthz HTTP/1.1\r\nHost: a\r\n\r\n" * 3)
        client.socket.sendall(client.state.data_to_send())
        client.until(lambda: stream in client.statuses)
        client.state.increment_flow_control_window(1000, stream)
        client.socket.sendall(client.state.data_to_send())
        client.until(lambda: stream in client.ended)
        self.assertEqual(self.curl("/healthz")[0], 200)

    def test_refused_uploads(self):
        """Data that nobody reads does not reduce what the client may send in other requests"""
        client = self.connect()
        client.until(lambda: client.state.remote_settings.enable_connect_protocol == 1)
        head = {
            ":method": "CONNECT",
            ":protocol": "websocket",
            ":scheme": "http",
            ":authority": "localhost",
            ":path": "/healthz",
        }
        for _ in range(20):
            stream = client.state.get_next_available_stream_id()
            client.state.send_headers(stream, list(head.items()))
            for _ in range(4):
                client.state.send_data(stream, b"x" * 15_000)
            client.socket.sendall(client.state.data_to_send())
            client.until(lambda: stream in client.ended)
        self.assertGreater(client.state.outbound_flow_control_window, 500_000)

    def test_clients_that_do_not_continue(self):
        """A client that accepts no response, or never completes a request, is disconnected"""
        with Node("--write-timeout", "5s") as node:
            waiting = Connection(node.port, window=0)
            self.addCleanup(waiting.socket.close)
            waiting.socket.settimeout(30)
            stream = waiting.request("/tidings.js")
            waiting.until(lambda: stream in waiting.ended)
            self.assertNotIn(stream, waiting.bodies)

            incomplete = Connection(node.port)
            self.addCleanup(incomplete.socket.close)
            incomplete.socket.settimeout(30)
            # HEADERS without END_HEADERS, with the method GET.
            incomplete.socket.sendall(b"\x00\x00\x01\x01\x01\x00\x00\x00\x01\x82")
            incomplete.until(lambda: incomplete.is_closed)

    def test_stop(self):
        """A node that stops ends the event streams, so that their clients connect to another node"""
        node = Node().start()
        self.addCleanup(node.stop)
        client = Connection(node.port)
        stream = client.request("/v1/events?topic=h2/stop", accept="text/event-stream")
        client.until(lambda: stream in client.bodies)
        started = time.monotonic()
        threading.Thread(target=node.terminate).start()
        client.until(lambda: client.is_closed)
        self.assertIn(stream, client.ended)
        self.assertEqual(client.goaway, 0)
        self.assertLess(time.monotonic() - started, time_limit(10))
