"""Access rules on real nodes: changes reach connected clients, mistakes change nothing, and no secret is logged."""

import http.server
import pathlib
import re
import secrets
import select
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
import unittest

import pytest

from harness.access import MQTTPackets
from harness.barrier import settle
from harness.cluster import Cluster
from harness.mqtt import wire
from harness.node import BINARY, Node, free_port, until

# The harness reads the status of all nodes without signing in.
RULES = "anyone status, subscribe news/#\nusers subscribe orders/#\nuser writer publish #\n"


def has_input(stream):
    # select() cannot handle descriptors above 1023.
    poll = select.poll()
    poll.register(stream, select.POLLIN)
    return bool(poll.poll(0))


class AccessTests(unittest.TestCase):
    def setUp(self):
        self.beginnings = {}
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="tidings-access-"))
        self.addCleanup(shutil.rmtree, self.folder)
        (self.folder / "rules").write_text(RULES)
        (self.folder / "secret").write_text(secrets.token_hex(32))
        self.options = ("--access", str(self.folder / "rules"), "--jwt-secret-file", str(self.folder / "secret"))

    def set_rules(self, text):
        """Replaces the file at once, as editors and deployment tools do."""
        (self.folder / "new").write_text(text)
        (self.folder / "new").rename(self.folder / "rules")

    def header(self, user, *options):
        command = [BINARY, "token", "--secret-file", self.folder / "secret", "--user", user, *options]
        return {
            "Authorization": f"Bearer {subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()}"
        }

    def open_streams(self, node, topic, headers, count):
        lines = [
            f"GET /v1/events?topic={topic} HTTP/1.1",
            f"Host: {node.address}",
            "Accept: text/event-stream",
            *(f"{k}: {v}" for k, v in headers.items()),
        ]
        streams = []
        for _ in range(count):
            stream = socket.create_connection((node.host, node.port), timeout=20)
            self.addCleanup(stream.close)
            stream.sendall(("\r\n".join(lines) + "\r\n\r\n").encode())
            streams.append(stream)
        for stream in streams:
            received = b""
            # The stream's first position says that it has begun.
            while b"\nid: " not in received:
                received += stream.recv(4096)
                self.assertTrue(received.startswith(b"HTTP/1.1 200"), received)
            self.beginnings[stream] = received
            stream.setblocking(False)
        return streams

    def ended(self, streams):
        """Returns the streams that have ended, after reading what has arrived."""
        ended = []
        for stream in streams:
            while has_input(stream):
                if not stream.recv(65536):
                    ended.append(stream)
                    break
        return ended

    @pytest.mark.alone
    def test_revocation(self):
        """A thousand streams on a cluster end within two seconds when their rule is removed, also while a broker is down; others continue"""
        with Cluster(options=self.options) as cluster:
            headers = self.header("ann")
            writer = self.header("writer")
            revoked = [stream for edge in cluster.edges for stream in self.open_streams(edge, "orders/1", headers, 500)]
            others = [stream for edge in cluster.edges for stream in self.open_streams(edge, "news/1", headers, 5)]
            cluster.brokers[0].kill()
            began = time.monotonic()
            self.set_rules(RULES.replace("users subscribe", "user bob subscribe"))
            waiting = revoked
            while waiting and time.monotonic() - began < 10:
                ended = self.ended(waiting)
                waiting = [stream for stream in waiting if stream not in ended]
                time.sleep(0.01)
            duration = time.monotonic() - began
            self.assertEqual(waiting, [], "these streams did not end")
            self.assertLess(duration, 2.0)
            self.assertEqual(self.ended(others), [])
            cluster.edges[0].publish("news/1", "still there", headers=writer)
            for stream in others:
                until(lambda: has_input(stream) and b"still there" in stream.recv(65536), 20, "the message")

    def read_until(self, stream, mark):
        received = self.beginnings.pop(stream, b"")
        stream.settimeout(20)
        while mark not in received:
            part = stream.recv(65536)
            self.assertTrue(part, f"the stream has ended after {received}")
            received += part
        return received

    def test_remaining_topics(self):
        """A stream that loses one topic is told so, and continues with the other"""
        with Node("--shards", "1", *self.options) as node:
            [stream] = self.open_streams(node, "orders/1&topic=news/1", self.header("ann"), 1)
            self.set_rules(RULES.replace("users subscribe", "user bob subscribe"))
            self.read_until(stream, b'event: tidings.revoked\ndata: {"topics":["orders/1"]}')
            # In one shard, the first message would arrive before the second.
            node.publish("orders/1", "secret", self.header("writer"))
            node.publish("news/1", "public", self.header("writer"))
            self.assertNotIn(b"secret", self.read_until(stream, b"public"))

    def test_new_token(self):
        """Streams on all event loops and an MQTT 3.1.1 client replace their token, and continue after the old one has expired"""
        port = free_port()
        with Node(*self.options, "--event-loops", "2", "--mqtt", f"127.0.0.1:{port}") as node:
            old, new = self.header("ann", "--expires", "8s"), self.header("ann")
            streams = self.open_streams(node, "orders/1", old, 16)
            unchanged = self.open_streams(node, "orders/1", self.header("bob", "--expires", "10s"), 1)
            device = MQTTPackets(port, wire.V311, 20)
            self.addCleanup(device.socket.close)
            self.assertEqual(
                device.answer(
                    wire.connect("device", wire.V311, user="", password=old["Authorization"].split()[1])
                ).code,
                0,
            )
            device.answer(wire.subscribe(1, ("orders/1", 0), version=wire.V311))
            while b'"at"' not in device.data:
                self.assertTrue(device.receive())

            device.answer(wire.publish("$tidings/auth", new["Authorization"].split()[1], 1, 2, version=wire.V311))
            for stream in streams:
                number = re.search(rb'"stream":"([^"]+)"', self.read_until(stream, b'"}\n'))[1].decode()
                self.assertEqual(node.request("POST", f"/v1/session?stream={number}", headers=new)[0], 204)
            until(lambda: self.ended(unchanged), 20, "the end of the stream whose token was not replaced")
            node.publish("orders/1", "later", self.header("writer"))
            for stream in streams:
                self.read_until(stream, b"later")
            self.assertEqual(device.receive().payload, b"later")

    def test_mistake(self):
        """A mistake in a changed file is reported with its line, and the earlier rules remain"""
        with Node(*self.options) as node:
            headers = self.header("ann")
            self.assertEqual(node.get("/v1/events?topic=orders/1", headers)[0], 200)
            self.set_rules("anyone status\nusers subscribe orders/#/x\n")
            self.assertIn("line 2", node.wait_for_event("access", "error"))
            self.assertEqual(node.get("/v1/events?topic=orders/1", headers)[0], 200)
            self.set_rules("anyone status\n")
            settle(node, shows=lambda node: node.get("/v1/events?topic=orders/1", headers)[0] == 403)

    def test_keys_at_a_url(self):
        """The node downloads the keys for tokens from the provider, follows their replacement, and continues while the provider is down"""

        def create_key(name):
            subprocess.run(["openssl", "genpkey", "-algorithm", "ed25519", "-out", self.folder / name], check=True)
            return subprocess.run(
                ["openssl", "pkey", "-in", self.folder / name, "-pubout"], check=True, capture_output=True
            ).stdout

        def token(name):
            command = [BINARY, "token", "--key", self.folder / name, "--user", "ann"]
            return {
                "Authorization": f"Bearer {subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()}"
            }

        class Provider(http.server.BaseHTTPRequestHandler):
            keys = create_key("first")

            def do_GET(self):
                self.send_response(200 if self.path == "/realms/a/certs" else 404)
                self.send_header("Content-Length", len(self.keys))
                self.end_headers()
                self.wfile.write(self.keys)

            def log_message(self, *_):
                pass

        def start_provider():
            provider = http.server.ThreadingHTTPServer(("127.0.0.1", port), Provider)
            threading.Thread(target=provider.serve_forever, daemon=True).start()
            return provider

        port = free_port()
        path = "/v1/events?topic=orders/1"
        with Node(
            "--access", str(self.folder / "rules"), "--jwt-keys", f"http://127.0.0.1:{port}/realms/a/certs"
        ) as node:
            self.assertEqual(node.get(path, token("first"))[0], 503)
            self.assertIn("cannot be downloaded", node.wait_for_event("access", "error"))
            provider = start_provider()
            until(lambda: node.get(path, token("first"))[0] == 200, 15, "the first download")
            Provider.keys = create_key("second")
            self.assertEqual(node.get(path, token("second"))[0], 401)
            node.process.send_signal(signal.SIGHUP)
            until(lambda: node.get(path, token("second"))[0] == 200, 10, "the new key")
            self.assertEqual(node.get(path, token("first"))[0], 401)
            provider.shutdown()
            provider.server_close()
            node.process.send_signal(signal.SIGHUP)
            self.assertIn("cannot be downloaded", node.wait_for_event("access", "error", count=2))
            self.assertEqual(node.get(path, token("second"))[0], 200)

    def test_a_password_as_a_redis_command(self):
        """A password that a Redis client sends without AUTH does not appear in the log"""
        password, port = secrets.token_hex(16), free_port()
        self.set_rules("users subscribe #\n")
        with (
            Node(*self.options, "--redis", f"127.0.0.1:{port}") as node,
            socket.create_connection(("127.0.0.1", port)) as client,
        ):
            client.sendall(f"{password}\r\n".encode())
            self.assertIn("unknown command", node.wait_for_event("refused"))
            self.assertNotIn(password, node.log())

    def test_secrets(self):
        """Passwords and tokens never appear in the log, whatever the client does with them"""
        password, users = secrets.token_hex(16), self.folder / "users"
        subprocess.run([BINARY, "passwd", users, "ann"], input=password, text=True, check=True)
        with Node(
            *self.options, "--password-file", str(users), "--log-level", "debug", "--mqtt", "127.0.0.1:0"
        ) as node:
            token = self.header("ann")["Authorization"].split()[1]
            requests = [
                {"Authorization": f"Bearer {token}"},
                {"Authorization": f"Bearer {token}x"},
                {"Cookie": f"tidings-token={token}"},
                {"Authorization": f"Basic {password}"},
                {"Authorization": password},
                {"X-Other": token},
            ]
            node.get(f"/v1/events?{password}=1", requests[0])
            self.assertIn("Unknown parameter", node.wait_for_event("refused"))
            for headers in requests:
                for path in (
                    "/v1/events?topic=orders/1",
                    f"/v1/events?topic=orders/1&access_token={token}",
                    f"/{token}",
                    f"/v1/events?{password}=1",
                ):
                    node.get(path, headers)
            log = node.log_path.read_text()
            self.assertNotIn(password, log)
            self.assertNotIn(token[:40], log)
            self.assertNotIn(users.read_text().split("$")[-1].strip(), log)


if __name__ == "__main__":
    unittest.main()
