"""nginx, HAProxy and Caddy with the configurations in docs/proxies: no data is delayed, cut off or lost."""

import socket
import ssl
import time
import unittest

from harness.cluster import Cluster
from harness.mqtt_publisher import MQTTPublisher, MQTTOverWebSocket
from harness.node import free_port, until
from harness.search import time_limit
from harness.sse import HTTPStream, UnpackingStream
from harness.websocket import WebSocket
from harness.workload import Workload
from harness import downloads, mqtt_packets as mqtt, proxies
from harness.upload import check_streamed_publish

IMMEDIATE = 2  # seconds; much less than any buffering or timeout would cause
EVENTS = {"Accept": "text/event-stream"}


class Address:
    """The address that a publisher connects to."""

    host = "127.0.0.1"

    def __init__(self, port):
        self.port = port


class ProxyTests:
    kind = None

    @classmethod
    def setUpClass(cls):
        cls.cluster = Cluster(brokers=1, edges=2)
        cls.addClassCleanup(cls.cluster.stop)
        for edge in cls.cluster.edges:
            edge.mqtt = free_port()
            edge.options += ("--mqtt", f"127.0.0.1:{edge.mqtt}", "--heartbeat", "1s", "--drain-window", "2s")
            edge.options += ("--trusted-proxies", "127.0.0.1", "--proxy-protocol", "mqtt")
        cls.cluster.start()
        cls.proxy = cls.kind(cls.cluster.edges)
        cls.addClassCleanup(cls.proxy.stop)
        cls.proxy.send_proxy_protocol().start()

    def assert_immediate(self, began):
        self.assertLess(time.monotonic() - began, time_limit(IMMEDIATE), f"{self.proxy.file} delays data")

    def stream_lines(self, path, headers):
        stream = HTTPStream(self.proxy.port, path, headers, timeout=5)
        self.addCleanup(stream.close)
        self.assertEqual(stream.status, 200)
        return (line.decode() for line in stream.lines())

    def test_streams(self):
        """Events and heartbeats of Server-Sent Events, and lines of NDJSON, are forwarded one by one and immediately"""
        lines = self.stream_lines("/v1/events?topic=stream", EVENTS)
        next(line for line in lines if line.startswith("id:"))
        for number in range(5):
            began = time.monotonic()
            self.proxy.publish("stream", f"event {number}")
            self.assertEqual(next(line for line in lines if line.startswith("data:")), f"data: event {number}\n")
            self.assert_immediate(began)
        began = time.monotonic()
        self.assertTrue(next(line for line in lines if line.startswith(":")))
        self.assertLess(time.monotonic() - began, time_limit(1 + IMMEDIATE))
        lines = self.stream_lines("/v1/events?topic=stream", {"Accept": "application/x-ndjson"})
        began = time.monotonic()
        self.proxy.publish("stream", "a line")
        self.assertIn("a line", next(line for line in lines if "data" in line))
        self.assert_immediate(began)

    def test_compressed_stream(self):
        """A client that catches up gets its messages compressed, and then the request to reconnect"""
        downloads.publish(self.proxy, downloads.answer("answer", 1000), 500)
        with UnpackingStream(self.proxy.port, "topic=answer&since=earliest&format=json") as stream:
            self.assertEqual([kind for _, kind, _ in stream.rest()], [None] * 1000 + ["tidings.reconnect"])
        self.assertIn(stream.received, range(1, 20_000))

    def test_streamed_publish(self):
        """A streamed publish passes piece by piece, also after a pause beyond the usual timeouts, and can be larger than a message"""
        proxy = self.kind(self.cluster.edges).shorten_timeouts(2)
        self.addCleanup(proxy.stop)
        check_streamed_publish(proxy.start(), self.cluster.brokers[0], "streamed", pause=3)

    def test_long_polling(self):
        """A long-poll returns as soon as there is a message"""
        cursor = self.proxy.get("/v1/events?topic=poll")[1]["Tidings-Cursor"]
        stream = HTTPStream(self.proxy.port, f"/v1/events?topic=other&wait=1&cursor={cursor}", timeout=5)
        self.assertEqual(stream.status, 204)
        stream.close()
        with socket.create_connection(("127.0.0.1", self.proxy.port), timeout=5) as line:
            line.sendall(f"GET /v1/events?topic=poll&wait=20&cursor={cursor} HTTP/1.1\r\nHost: a\r\n\r\n".encode())
            began = time.monotonic()
            self.proxy.publish("poll", "something")
            self.assertIn(b"200 OK", line.recv(1 << 16))
            self.assert_immediate(began)

    def test_websocket(self):
        """A WebSocket works in both directions"""
        stream = WebSocket(self.proxy.port, timeout=5)
        self.addCleanup(stream.close)
        stream.subscribe("socket/#")
        began = time.monotonic()
        stream.send({"op": "publish", "ref": "p", "topic": "socket/a", "data": "hello"})
        self.assertEqual({stream.message()["op"], stream.message()["op"]}, {"event", "published"})
        self.assert_immediate(began)

    def test_origin(self):
        """Pages from the proxy's own address can use the node, other pages cannot"""
        for origin, status in ((f"http://127.0.0.1:{self.proxy.port}", 200), ("https://elsewhere.example", 403)):
            self.assertEqual(self.proxy.request("POST", "/v1/topics/page", b"x", {"Origin": origin})[0], status, origin)

    def clients(self, name):
        yield MQTTOverWebSocket(self.proxy.port, f"{name}-socket")
        if self.proxy.has_mqtt_over_tcp:
            yield mqtt.Client(self.proxy.mqtt, f"{name}-tcp")

    def test_address(self):
        """The node sees the address of the client, not that of the proxy or one that the client claims"""
        head = f"POST /v1/topics/$where HTTP/1.1\r\nHost: 127.0.0.1:{self.proxy.port}\r\nX-Forwarded-For: 192.0.2.1\r\nContent-Length: 0\r\n\r\n"
        sent = {self.proxy.port: head.encode()}
        if self.proxy.has_mqtt_over_tcp:
            sent[self.proxy.mqtt] = mqtt.connect("where") + mqtt.publish("$where", qos=1, mid=1)
        for port, data in sent.items():
            line = socket.create_connection(("127.0.0.1", port), 5, ("127.0.0.2", 0))
            self.addCleanup(line.close)
            line.sendall(data)

        def refusals():
            return self.proxy.json("/v1/refusals?search=$where")["items"]

        until(lambda: len(refusals()) == len(sent), 5, "the refusals")
        self.assertEqual({item["address"].split(":")[0] for item in refusals()}, {"127.0.0.2"})

    def test_mqtt(self):
        """MQTT works over WebSocket, and over TCP if the proxy supports it"""
        for client, other in zip(self.clients("a"), self.clients("b")):
            self.addCleanup(client.close)
            self.addCleanup(other.close)
            client.subscribe(("devices/#", 1))
            began = time.monotonic()
            self.assertEqual(other.publish("devices/a", b"on", 1), 0)
            self.assertEqual(client.receive().payload, b"on")
            self.assert_immediate(began)
            client.expect_nothing()

    def test_z_drain(self):
        """When a node is drained, its clients move to the other node, and no message is lost"""
        address = Address(self.proxy.port)
        devices = [MQTTPublisher([address], "drained/socket", 10, 1, over_websocket=True)]
        if self.proxy.has_mqtt_over_tcp:
            devices.append(MQTTPublisher([Address(self.proxy.mqtt)], "drained/tcp", 10, 2))
        edge = self.cluster.edges[0]
        with Workload(
            None, ["drained/a", "drained/b"], rate=10, subscribers=6, edges=[self.proxy], more_publishers=devices
        ) as workload:
            workload.wait_for_publishes()
            self.assertEqual(edge.terminate(), 0)
            workload.wait_for_publishes()
            edge.start()
            workload.wait_for_publishes()
            workload.finish().check()


class TLS(ProxyTests):
    def test_tls(self):
        """The proxy terminates TLS for HTTP and MQTT"""
        context = ssl.create_default_context(cafile=self.proxy.certificate)
        with (
            socket.create_connection(("127.0.0.1", self.proxy.tls), timeout=5) as plain,
            context.wrap_socket(plain, server_hostname="localhost") as line,
        ):
            origin = f"https://localhost:{self.proxy.tls}"
            line.sendall(
                f"POST /v1/topics/tls HTTP/1.1\r\nHost: localhost:{self.proxy.tls}\r\nOrigin: {origin}\r\nContent-Length: 1\r\n\r\nx".encode()
            )
            self.assertIn(b"200 OK", line.recv(1 << 16))
        with (
            socket.create_connection(("127.0.0.1", self.proxy.mqtts), timeout=5) as plain,
            context.wrap_socket(plain, server_hostname="localhost") as line,
        ):
            line.sendall(mqtt.connect("secret"))
            self.assertEqual(line.recv(2)[0] >> 4, mqtt.CONNACK)


class NginxTests(TLS, unittest.TestCase):
    kind = proxies.Nginx


class HAProxyTests(TLS, unittest.TestCase):
    kind = proxies.HAProxy


class CaddyTests(ProxyTests, unittest.TestCase):
    kind = proxies.Caddy


if __name__ == "__main__":
    unittest.main()
