"""An administrator sees who is connected to any node, disconnects clients, and finds the sessions of absent ones."""

import json
import pathlib
import shutil
import tempfile
import unittest

from harness.access import create_token
from harness.cluster import Cluster
from harness.mqtt import wire
from harness.node import until
from harness.resp import RedisConnection
from harness.sse import SSEStream
from harness.websocket import WebSocket, WebSocketClosed

SECRET = b"the secret that signs the tokens of these tests"
# The harness reads the status of all nodes without signing in.
RULES = "anyone status\nusers publish #, subscribe #\nuser root admin\n"


def bearer(user):
    return {"Authorization": f"Bearer {create_token(SECRET, user, 600)}"}


class ClientListTests(unittest.TestCase):
    """Clients connect to the first edge and the administrator to the second, so every question passes through the broker."""

    @classmethod
    def setUpClass(cls):
        folder = pathlib.Path(tempfile.mkdtemp(prefix="tidings-clients-"))
        cls.addClassCleanup(shutil.rmtree, folder)
        (folder / "secret").write_bytes(SECRET)
        (folder / "rules").write_text(RULES)
        options = "--access", f"{folder}/rules", "--jwt-secret-file", f"{folder}/secret", "--client-events", "stored"
        cluster = Cluster(brokers=1, edges=2, options=options, broker_options=("--replicas", "1"))
        cls.mqtt, cls.redis = cluster.serve_mqtt()[0], cluster.serve_redis()[0]
        cls.addClassCleanup(cluster.stop)
        cls.edge, cls.other = cluster.start().edges

    def call(self, method, path, status=200):
        found, _, body = self.other.request(method, path, headers=bearer("root"))
        self.assertEqual(found, status, body)
        return json.loads(body)

    def listed(self, target):
        """Returns all items, from pages of two."""
        items, after = [], ""
        while after is not None:
            page = self.call("GET", f"{target}&limit=2&after={after}")
            self.assertNotIn("missing", page)
            items, after = items + page["items"], page.get("next")
        return items

    def device(self, user, name, **more):
        client = wire.Client(self.mqtt, name, timeout=20, user="", password=create_token(SECRET, user, 600), **more)
        self.addCleanup(client.socket.close)
        return client

    def stream(self, user, target, **more):
        stream = SSEStream(self.edge.port, target, bearer(user), **more)
        self.addCleanup(stream.socket.close)
        return stream

    def test_transports(self):
        """Clients of all transports are listed and found, and are told when an administrator disconnects them"""
        device, spared = self.device("ann", "<b>ann's</b>"), self.device("bob", "spared")
        device.subscribe(*((name, 0) for name in ("a/#", "b", "c", "d")))
        stream = self.stream("ann", "/v1/events?topic=a/1").wait_for_start()
        socket = WebSocket(self.edge.port, headers=["Authorization: " + bearer("ann")["Authorization"]])
        self.addCleanup(socket.close)
        socket.subscribe("b")
        redis = RedisConnection(self.redis)
        self.addCleanup(redis.socket.close)
        redis.call("HELLO", "2", "AUTH", "default", create_token(SECRET, "ann", 600), "SETNAME", "cache")

        clients = {client["transport"]: client for client in self.listed("/v1/clients?user=ann")}
        self.assertEqual(
            {
                name: (client.get("clientId"), client["subscriptions"], client["node"])
                for name, client in clients.items()
            },
            {
                "mqtt": ("<b>ann's</b>", 4, self.edge.name),
                "sse": (None, 1, self.edge.name),
                "websocket": (None, 1, self.edge.name),
                "redis": ("cache", 0, self.edge.name),
            },
        )
        self.assertRegex(clients["mqtt"]["address"], r"^127\.0\.0\.1\b")
        self.assertEqual(
            sorted(self.call("GET", f"/v1/clients/{clients['mqtt']['id']}")["filters"]), ["a/#", "b", "c", "d"]
        )
        for query, transports in (
            ("search=cach", ["redis"]),
            ("search=127.0.0.1", sorted(clients)),
            ("topic=a/1", ["mqtt", "sse"]),
            ("transport=websocket", ["websocket"]),
            (f"node={self.other.name}", []),
        ):
            self.assertEqual(
                sorted(client["transport"] for client in self.listed(f"/v1/clients?user=ann&{query}")),
                transports,
                query,
            )

        self.call("DELETE", "/v1/clients", 400)
        self.assertEqual(self.call("DELETE", f"/v1/clients/{clients['mqtt']['id']}"), {"disconnected": 1})
        self.assertEqual(device.packet().code, 0x98)
        self.call("DELETE", f"/v1/clients/{clients['mqtt']['id']}", 404)
        self.assertEqual(self.call("DELETE", "/v1/clients?user=ann"), {"disconnected": 3})
        list(stream.lines())
        with self.assertRaisesRegex(WebSocketClosed, "1008"):
            socket.message("never")
        self.assertIn(b"administrator", redis.rest())
        spared.expect_nothing()

    def test_workers(self):
        """A worker is found by the filter of its group"""
        self.stream("fay", "/v1/events?topic=jobs/%2B&group=crew")
        self.assertEqual(
            [client["filters"] for client in until(lambda: self.listed("/v1/clients?topic=jobs/1"))], [["jobs/+"]]
        )

    def test_events(self):
        """Connects and disconnects are events with their reasons, which only administrators can read and nobody can publish"""
        for method, path in (("GET", "/v1/events?topic=$tidings/clients"), ("POST", "/v1/topics/$tidings/clients")):
            self.assertEqual(self.edge.request(method, path, headers=bearer("eve"))[0], 403)
        events = self.stream("root", "/v1/events?topic=$tidings/clients").wait_for_start()
        self.device("eve", "silent", keep_alive=1)
        self.device("eve", "polite").send(wire.disconnect())
        self.device("eve", "gone").socket.close()
        self.device("eve", "garbled").send(b"\0\0")
        self.device("eve", "twice")
        self.device("eve", "twice")
        self.call("DELETE", "/v1/clients?clientId=twice")
        seen = {}
        while sum(map(len, seen.values())) < 12:
            event = json.loads(events.message()[2])
            if event.get("user") == "eve":
                seen.setdefault(event["clientId"], []).append(event.get("reason", event["event"]))
        self.assertEqual(
            {name: sorted(reason for reason in found if reason != "connected") for name, found in seen.items()},
            {
                "silent": ["keep-alive-timeout"],
                "polite": ["client-left"],
                "gone": ["connection-closed"],
                "garbled": ["protocol-error"],
                "twice": ["administrator", "taken-over"],
            },
        )

    def test_behind(self):
        """A device that acknowledges nothing is listed as behind, and one that keeps up is not"""
        slow = self.device("dan", "slow", receive_maximum=1)
        slow.subscribe(("load", 1))
        publisher = self.device("dan", "publisher")
        for _ in range(5):
            publisher.publish("load", b"x", qos=1)
        behind = until(
            lambda: [
                client for client in self.listed("/v1/clients?user=dan&behind=true") if client["behind"]["entries"] >= 4
            ]
        )
        self.assertEqual([client["clientId"] for client in behind], ["slow"])
        self.assertEqual(
            [client["clientId"] for client in self.listed("/v1/clients?user=dan&behind=false")], ["publisher"]
        )

    def test_sessions(self):
        """The sessions of absent devices are listed, each with the messages that wait for it"""
        names = [f"meter-{number}" for number in range(5)]
        for name in names:
            meter = self.device("cat", name, clean=False, session_expiry=600)
            meter.subscribe((f"to/{name}", 1))
            meter.subscribe(("to/+", 1))
            if name != "meter-0":
                meter.send(wire.disconnect())
        publisher = self.device("cat", "meter-without-session")
        until(
            lambda: [device["name"] for device in self.listed("/v1/devices?search=meter-&state=offline")] == names[1:]
        )
        for topic in ("to/meter-1", "to/all", "elsewhere"):
            publisher.publish(topic, b"12345", qos=1)
        (session,) = self.call("GET", "/v1/devices/meter-1")["sessions"]
        self.assertEqual(
            (sorted(session["filters"]), session["waiting"]),
            (["to/+", "to/meter-1"], {"messages": 2, "bytes": 10, "more": False}),
        )
        self.call("GET", "/v1/devices/meter-1?owner=user:ann", 404)
