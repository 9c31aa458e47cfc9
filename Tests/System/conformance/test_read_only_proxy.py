"""nginx with docs/proxies/nginx-read-only.conf allows all reads, and no client can change anything."""

import json
import pathlib
import socket
import unittest
import urllib.parse

from harness.documents import blocks
from harness.node import ROOT, Node
from harness.sse import SSEStream
from harness import proxies

UPGRADE = "Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n"


class ReadOnlyProxyTests(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.node = Node()
        cls.addClassCleanup(cls.node.stop)
        cls.node.start()
        cls.node.mqtt = 0
        cls.node.request("PUT", "/v1/topics/orders/1", b"first")
        cls.node.publish("orders/1", "second")
        # A consumer that still has events to read.
        cls.node.get("/v1/events?consumer=billing&topic=orders/%23&since=earliest&limit=1")
        cls.proxy = proxies.ReadOnlyNginx([cls.node])
        cls.addClassCleanup(cls.proxy.stop)
        cls.proxy.start()

    def status_line(self, request):
        """Sends a request unchanged and returns the status line of the response."""
        with socket.create_connection((self.proxy.host, self.proxy.port), timeout=10) as line:
            line.sendall(request.encode())
            return line.recv(1 << 16).split(b"\r\n")[0].decode()

    def state(self):
        """Returns everything that a client could have changed: messages, values, consumers, present members and nodes."""
        status = self.node.json("/v1/cluster")
        return {
            "messages": [shard["committed"] for shard in status["shards"]],
            "consumers": [{**each, "lag": None} for each in self.node.json("/v1/consumers")["items"]],
            "present": self.node.json("/v1/presence?topic=%23"),
            "nodes": [(node["name"], node["state"]) for node in status["nodes"]],
        }

    def test_reading(self):
        """Clients can read values, history, events, streams and presence"""
        self.assertEqual(self.proxy.get("/v1/topics/orders/1")[2], b"first")
        self.assertEqual(len(self.proxy.json("/v1/history?topic=orders/1&limit=2")["events"]), 2)
        polled = self.proxy.json("/v1/events?topic=orders/%23&since=earliest")
        self.assertEqual([event["data"] for event in polled["events"]], ["first", "second"])
        self.assertEqual(self.proxy.json(f"/v1/events?topic=orders/%23&cursor={polled['cursor']}")["events"], [])
        self.assertEqual(self.proxy.json("/v1/events?topic=orders/%23&since=earliest&wait=25&round=0"), polled)
        self.assertEqual(self.proxy.json("/v1/presence?topic=%23&count=true")["count"], 0)
        stream = SSEStream(self.proxy.port, "topic=orders/%23&last=1&format=json", timeout=10)
        self.addCleanup(stream.close)
        self.assertEqual(json.loads(stream.message()[2])["data"], "second")

    def test_nothing_changes(self):
        """All other requests are refused and change nothing"""
        before = self.state()
        get = "GET {} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n".format
        body = json.dumps({"consumer": "billing"})
        requests = [
            *(
                f"{method} /v1/topics/orders/1 HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nx"
                for method in ("POST", "PUT", "DELETE")
            ),
            'POST /v1/publish HTTP/1.1\r\nHost: a\r\nContent-Length: 26\r\n\r\n{"topic":"a","data":"b"}',
            *(
                f"{method} /v1/events HTTP/1.1\r\nHost: a\r\nContent-Length: {len(body)}\r\n\r\n{body}"
                for method in ("POST", "QUERY")
            ),
            # Both protocols could publish after the handshake.
            *(
                f"GET {path} HTTP/1.1\r\nHost: a\r\n{UPGRADE}Sec-WebSocket-Protocol: {name}\r\n\r\n"
                for path, name in (("/v1/ws", "tidings.v1"), ("/mqtt", "mqtt"))
            ),
            # Reading as a consumer advances its position, however its name is encoded.
            *(
                get(f"/v1/events?{query}")
                for query in (
                    "consumer=billing",
                    "topic=a&consumer=billing",
                    "%63onsumer=billing",
                    "topic=a&&consumer=billing",
                    "consumer=new&topic=a",
                    "Consumer=billing",
                    "enter=orders/1&member=me&wait=1",
                    "%65nter=orders/1&member=me&wait=1",
                    "topic=a&ente%72=orders/1&member=me&wait=1",
                )
            ),
            *(
                get(path)
                for path in (
                    "//v1/events?consumer=billing",
                    "/v1/%65vents?consumer=billing",
                    "/v1/x/../events?consumer=billing",
                    "/v1/topics/../events?consumer=billing",
                )
            ),
            *(
                get(path)
                for path in (
                    "/",
                    "/metrics",
                    "/v1/cluster",
                    "/v1/cluster/events",
                    "/v1/consumers",
                    "/v1/consumers/billing",
                    "/v1/echo",
                )
            ),
            *(
                f"POST /v1/cluster/nodes/{urllib.parse.quote(name)}/drain HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n"
                for name, _ in before["nodes"]
            ),
        ]
        for request in requests:
            with self.subTest(request.split("\r\n")[0]):
                self.assertRegex(self.status_line(request), "^HTTP/1.1 (403|405) ")
        self.assertEqual(self.state(), before)

    def test_document(self):
        """The lines that docs/operate/access/proxy.md shows are in the configuration file"""
        shown = [
            block
            for block in blocks(ROOT / "docs" / "operate" / "access" / "proxy.md")
            if block.kind == "nginx" and "$is_reading" in block.lines[0]
        ]
        self.assertEqual(len(shown), 1)
        lines = [
            line.strip() for line in (pathlib.Path(proxies.FILES) / proxies.ReadOnlyNginx.file).read_text().splitlines()
        ]
        for line in shown[0].lines:
            self.assertIn(line.strip(), lines)


if __name__ == "__main__":
    unittest.main()
