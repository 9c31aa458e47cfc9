"""Interfaces for operators and browsers: health, metrics, status, web pages and origins."""

import gzip
import json
import re
import time

from harness import prometheus
from harness.frames import Socket
from harness.http2 import Connection
from harness.node_test import NodeTest
from harness.sse import SSEStream
from harness.wire import Wire, fetch, request
from test_socket_protocol import Client


class Operations(NodeTest):
    shards = 16  # The status lists each shard.
    options = ("--hosts", "x.example")

    def metrics(self):
        response = self.fetch("GET", "/metrics")
        self.assertEqual(response.status, 200)
        self.assertRegex(response["Content-Type"], r"^text/plain; version=0\.0\.4")
        return prometheus.read(response.body.decode())

    def total(self, samples, name, **labels):
        return sum(
            value for (each, pairs), value in samples.items() if each == name and labels.items() <= dict(pairs).items()
        )

    def test_health(self):
        """/healthz and /readyz return 200 and plain text"""
        for path in ("/healthz", "/readyz"):
            response = self.fetch("GET", path)
            self.assertEqual(response.status, 200)
            self.assertTrue(response["Content-Type"].startswith("text/plain"))

    def test_metrics(self):
        """The metrics are valid Prometheus text in base units, and count what happens"""
        before, _ = self.metrics()
        with SSEStream(self.port, "topic=measured/%23") as sse, Client(self.port) as socket, Wire(self.port) as poll:
            sse.wait_for_start()
            socket.subscribe("measured/#")
            cursor = fetch(self.port, "GET", "/v1/events?topic=measured/%23").json()["cursor"]
            poll.send(request("GET", f"/v1/events?topic=measured/%23&wait=10&cursor={cursor}"))
            time.sleep(0.1)
            during, kinds = self.metrics()
            for _ in range(10):
                self.publish("measured/a", "x")
            for _ in range(10):
                sse.kind_and_data()
                socket.events(1)
            poll.response()
        after, kinds = self.metrics()
        names = {name for name, _ in after}
        for wanted in (
            r"publish",
            r"deliver",
            r"connections",
            r"latency|_seconds_bucket",
            r"journal",
            r"bytes",
            r"uptime|start_time",
        ):
            self.assertTrue(
                any(re.search(wanted, name) for name in names), f"no metric contains {wanted}: {sorted(names)}"
            )
        self.assertIn("histogram", kinds.values())
        grew = [key for key in after if after[key] > before.get(key, 0)]
        self.assertTrue(any("publish" in name for name, _ in grew))
        for (name, labels), value in before.items():
            if kinds.get(name) == "counter":
                self.assertGreaterEqual(after[name, labels], value, f"{name} decreased")
        published = [
            name
            for name in kinds
            if "publish" in name
            and kinds[name] == "counter"
            and "error" not in name
            and "bytes" not in name
            and "refus" not in name
        ]
        self.assertTrue(
            any(self.total(after, name) - self.total(before, name) == 10 for name in published),
            {name: self.total(after, name) - self.total(before, name) for name in published},
        )
        histograms = [name for name, kind in kinds.items() if kind == "histogram"]
        self.assertTrue(
            any(
                len({dict(pairs).get("transport") for (each, pairs) in after if each == f"{name}_count"} - {None}) >= 3
                for name in histograms
            ),
            "a latency histogram per transport",
        )

    def test_cluster(self):
        """The status of a standalone node has all documented members"""
        status = self.fetch("GET", "/v1/cluster")
        self.assertEqual(status["Content-Type"], "application/json")
        document = status.json()
        self.assertEqual(document.keys() >= {"cluster", "nodes", "shards", "totals"}, True)
        cluster, (node,), shards, totals = (
            document["cluster"],
            document["nodes"],
            document["shards"],
            document["totals"],
        )
        self.assertRegex(cluster["id"], r"^[0-9a-f]{12}$")
        self.assertEqual((cluster["state"], cluster["shards"]), ("healthy", 16))
        self.assertIsInstance(cluster["why"], list)
        self.assertIn("replicas", cluster)
        self.assertLessEqual(
            {
                "id",
                "name",
                "role",
                "state",
                "http",
                "cluster",
                "version",
                "uptime",
                "incarnation",
                "connections",
                "behind",
                "shards",
                "rates",
                "latency",
            },
            node.keys(),
        )
        self.assertEqual((node["role"], node["state"]), ("all", "alive"))
        self.assertIn(str(self.port), node["http"])
        self.assertLessEqual({"sse", "websocket", "longpoll", "total"}, node["connections"].keys())
        self.assertEqual(node["shards"]["leader"], 16)
        self.assertEqual([shard["id"] for shard in shards], list(range(16)))
        for shard in shards:
            self.assertLessEqual(
                {"id", "leader", "term", "state", "replicas", "first", "committed", "bytes"}, shard.keys()
            )
            self.assertEqual((shard["state"], shard["leader"]), ("ok", node["id"]))
        self.assertLessEqual(
            {"connections", "topics", "published", "delivered", "publishRate", "deliverRate", "behind", "latency"},
            totals.keys(),
        )
        self.publish("counted", "x")
        self.assertGreaterEqual(self.fetch("GET", "/v1/cluster").json()["totals"]["published"], totals["published"] + 1)

    def test_cluster_events(self):
        """/v1/cluster/events sends the status immediately"""
        with Wire(self.port) as wire:
            wire.send(request("GET", "/v1/cluster/events", {"Accept": "text/event-stream"}))
            self.assertEqual(wire.head()["Content-Type"], "text/event-stream")
            wire.read_until(b"data: ")
            self.assertIn("cluster", json.loads(wire.read_until(b"\n\n")))

    def test_pages(self):
        """The web page and its scripts have the correct types, ETags and security headers"""
        for path, kind in (
            ("/", "text/html; charset=utf-8"),
            ("/tidings.js", "text/javascript; charset=utf-8"),
            ("/dashboard.js", "text/javascript; charset=utf-8"),
            ("/messages.js", "text/javascript; charset=utf-8"),
            ("/dashboard.css", "text/css; charset=utf-8"),
        ):
            response = self.fetch("GET", path)
            self.assertEqual((response.status, response["Content-Type"]), (200, kind))
            self.assertEqual(response["X-Content-Type-Options"], "nosniff")
            again = self.fetch("GET", path, {"If-None-Match": response["ETag"]})
            self.assertEqual((again.status, again.body), (304, b""))
        self.assertIn(b"connect", self.fetch("GET", "/tidings.js").body)
        policy = self.fetch("GET", "/")["Content-Security-Policy"]
        self.assertIn("default-src 'none'", policy)
        self.assertNotIn("unsafe", policy)

    def test_compressed_pages(self):
        """Clients that accept gzip get the files compressed, with an ETag of their own"""
        accepting = {"Accept-Encoding": "deflate, GZIP;q=0.5, br"}
        for path in ("/dashboard.js", "/dashboard.css", "/tidings.js"):
            plain, packed, head = (
                self.fetch("GET", path),
                self.fetch("GET", path, accepting),
                self.fetch("HEAD", path, accepting),
            )
            self.assertEqual([each["Content-Encoding"] for each in (plain, packed, head)], [None, "gzip", "gzip"])
            self.assertEqual(gzip.decompress(packed.body), plain.body)
            self.assertLess(len(packed.body), len(plain.body) / 2)
            self.assertEqual((head["Content-Length"], head["ETag"]), (str(len(packed.body)), packed["ETag"]))
            unchanged = self.fetch("GET", path, {**accepting, "If-None-Match": packed["ETag"]})
            self.assertEqual(
                (unchanged.status, self.fetch("GET", path, {"If-None-Match": packed["ETag"]}).status), (304, 200)
            )
            for response in (plain, packed, unchanged):
                self.assertIn("Accept-Encoding", response["Vary"])
        for refusing in ("gzip;q=0", "br", "identity", ""):
            self.assertEqual(self.fetch("GET", path, {"Accept-Encoding": refusing}).body, plain.body)
        connection = Connection(self.port, window=1 << 20)
        self.addCleanup(connection.socket.close)
        stream = connection.request(path, **{"accept-encoding": "gzip"})
        connection.until(lambda: stream in connection.ended)
        self.assertEqual(connection.bodies[stream], packed.body)

    def test_origins(self):
        """Pages from the same machine or the same origin can read and publish. Others are refused"""
        for origin, host, allowed in (
            ("http://localhost:3000", "127.0.0.1", True),
            ("http://127.0.0.1", "x.example", True),
            ("http://[::1]:9", "x.example", True),
            ("https://x.example", "x.example", True),
            ("http://x.example:8080", "x.example:8080", True),
            ("https://evil.example", "x.example", False),
            ("null", "x.example", False),
            ("http://x.example:81", "x.example", False),
            ("https://x.example.evil.example", "x.example", False),
            ("http://localhost.evil.example", "x.example", False),
            ("nonsense", "x.example", False),
            ("http://127.0.0.1.evil.example", "x.example", False),
        ):
            for method, path, headers, body in (
                ("GET", "/v1/events?topic=a", {}, None),
                ("POST", "/v1/topics/a", {}, "x"),
                ("GET", "/v1/events?topic=a", {"Accept": "text/event-stream"}, None),
                ("GET", "/healthz", {}, None),
                ("GET", "/v1/cluster", {}, None),
            ):
                with self.subTest(f"{origin} {method} {path} {headers}"), Wire(self.port) as wire:
                    wire.send(request(method, path, {"Origin": origin, **headers}, body, host=host))
                    response = wire.head()
                    if allowed:
                        self.assertEqual(response.status, 200, response)
                        self.assertEqual(response["Access-Control-Allow-Origin"], origin)
                        self.assertIn("Origin", response["Vary"])
                        self.assertIn("Tidings-Cursor", response["Access-Control-Expose-Headers"])
                    else:
                        self.assertEqual(response.status, 403, response)
                        self.assertNotIn("Access-Control-Allow-Origin", response)

    def test_datastar(self):
        """A request of Datastar gets an event stream, also from another origin"""
        asked = {
            "Origin": "http://localhost:1234",
            "Access-Control-Request-Method": "GET",
            "Access-Control-Request-Headers": "datastar-request",
        }
        self.assertIn(
            "Datastar-Request", self.fetch("OPTIONS", "/v1/events", asked)["Access-Control-Allow-Headers"].split(", ")
        )
        self.node.publish(
            "datastar", "elements <p>", {"Tidings-Event": "datastar-patch-elements", "Tidings-Close": "true"}
        )
        headers = {"Accept": "text/event-stream, text/html, application/json", "Datastar-Request": "true"}
        body = self.node.get("/v1/events?topic=datastar&since=earliest&datastar=%7B%22a%22%3A1%7D", headers)[2]
        self.assertIn(b"event: datastar-patch-elements\ndata: elements <p>\n", body)

    def test_preflight(self):
        """The response to a preflight request allows the methods and headers that pages need"""
        asked = {
            "Origin": "http://localhost:1234",
            "Access-Control-Request-Method": "PUT",
            "Access-Control-Request-Headers": "content-type, idempotency-key, if-match",
        }
        for path in ("/v1/topics/a", "/v1/publish", "/v1/events", "/v1/consumers/a/ack"):
            response = self.fetch("OPTIONS", path, asked)
            self.assertEqual(response.status, 204)
            self.assertEqual(response["Access-Control-Allow-Origin"], asked["Origin"])
            self.assertLessEqual(
                {"GET", "POST", "PUT", "DELETE"}, set(response["Access-Control-Allow-Methods"].split(", "))
            )
            allowed = {each.lower() for each in response["Access-Control-Allow-Headers"].split(", ")}
            self.assertLessEqual(
                {
                    "content-type",
                    "idempotency-key",
                    "if-match",
                    "if-none-match",
                    "last-event-id",
                    "tidings-event",
                    "tidings-ttl",
                    "tidings-ack",
                    "authorization",
                },
                allowed,
            )
            self.assertNotIn("Content-Length", response)
        self.assert_problem(self.fetch("OPTIONS", "/v1/topics/a", {**asked, "Origin": "https://evil.example"}), 403)


class AnyOrigin(NodeTest):
    options = ("--origins", "https://app.example.com,https://*.example.org", "--hosts", "x.example")

    def test_listed_origins(self):
        """--origins allows the listed origins, and no longer those on the same machine"""
        for origin, status in (
            ("https://app.example.com", 200),
            ("https://a.b.example.org", 200),
            ("https://example.org", 403),
            ("http://app.example.com", 403),
            ("https://app.example.com:8443", 403),
            ("http://localhost", 403),
        ):
            with self.subTest(origin):
                self.assertEqual(
                    self.fetch("GET", "/v1/events?topic=a", {"Origin": origin}, host="x.example").status, status
                )


class WithoutDiagnostics(NodeTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        from harness.node import Node

        cls.plain = Node()
        cls.addClassCleanup(cls.plain.stop)
        cls.plain.start()

    def test_no_echo(self):
        """The echo service is only available with --diagnostics"""
        self.assertEqual(fetch(self.plain.port, "GET", "/v1/echo").status, 404)
        with self.assertRaises(ConnectionError):
            Socket(self.plain.port, "/v1/echo")
