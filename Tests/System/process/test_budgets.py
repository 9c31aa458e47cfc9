"""What a client can make a node hold, compared with what it has sent."""

import contextlib
import json
import pathlib
import socket
import tempfile
import unittest

import pytest

from harness.access import create_token
from harness.cluster import Cluster
from harness.http2 import Connection
from harness.mqtt import wire
from harness.node import Node, free_port, until
from harness.resp import RedisConnection
from harness.websocket import DeflatingSocket, WebSocket, WebSocketClosed

KiB, MiB = 1 << 10, 1 << 20
MULTIPLE = 100
# The constants, as far as they apply to an attack: the largest part is the 16 MiB of filters.
CONNECTION, STREAM = 24 * MiB, 12 * KiB
# The queues and caches of the one or two shards that an attack uses, and freed memory that the allocator keeps.
NODE = 40 * MiB
LONG_TOPIC = "t/" + "x" * 1000


def deep_filters(name, count, levels):
    return [f"news/{name}/{number}" + "/" * (levels - 3) + "/#" for number in range(count)]


class BudgetTestCase(unittest.TestCase):
    def start(self, *options):
        self.mqtt = free_port()
        # Several shards, because each has queues and tables of its own.
        self.node = Node("--event-loops", "1", "--mqtt", f"127.0.0.1:{self.mqtt}", *options, shards=16)
        self.addCleanup(self.node.stop)
        self.node.start()
        self.before = self.node.peak_memory()

    def keep(self, client):
        self.addCleanup(client.socket.close)
        return client

    def assert_ratio(self, sent, constant):
        held = self.node.peak_memory() - self.before
        self.assertLess(
            held, MULTIPLE * sent + constant + NODE, f"{sent // KiB} KiB made the node hold {held // MiB} MiB"
        )


class FilterTests(BudgetTestCase):
    def test_levels(self):
        """Filters with many levels are refused on every transport before they take much memory"""
        self.start()
        filters = deep_filters("a", 200, 1000)
        client = self.keep(DeflatingSocket(self.node.port))
        self.assertIn("fewer levels", client.try_subscribing("all", filters).get("detail", "accepted"))
        answers = [
            client.try_subscribing(str(first), filters[first : first + 3]).get("code") for first in range(0, 30, 3)
        ]
        self.assertEqual(answers, [None] * 2 + ["too-many"] * 8)
        self.assert_ratio(client.sent, CONNECTION)
        status, _, body = self.node.request(
            "POST", "/v1/events", json.dumps({"topics": filters}), {"Content-Type": "application/json"}
        )
        self.assertEqual((status, b"fewer levels" in body), (400, True))
        codes, _ = self.keep(wire.Client(self.mqtt, timeout=60)).subscribe(*[(each, 0) for each in filters])
        self.assertEqual(list(codes), [0] * 8 + [0x97] * 192)

    def test_long_names(self):
        """Long channels take about as much memory as their user is charged"""
        port = free_port()
        self.start("--redis", f"127.0.0.1:{port}", "--user-memory", "16MiB", "--shards", "1")
        client = self.keep(RedisConnection(port))
        accepted = 0
        while isinstance(client.call("SUBSCRIBE", f"{accepted:0900}"), list):
            accepted += 1
        self.assertGreater(accepted, 1000)
        self.assertLess(self.node.peak_memory() - self.before, 40 * MiB)

    def test_abandoned(self):
        """Filters that a client has left behind do not add up"""
        self.start()
        client = self.keep(DeflatingSocket(self.node.port))
        for number in range(36):
            self.assertEqual(client.try_subscribing("s", deep_filters(number, 2, 1000))["op"], "subscribed")
            client.send({"op": "unsubscribe", "id": "s"})
        self.assert_ratio(client.sent, CONNECTION)

    def test_user(self):
        """All connections of a user share a budget for filters. It does not affect other users or small subscriptions, and it is returned"""
        folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        secret = b"0123456789abcdef" * 2
        (folder / "secret").write_bytes(secret)
        (folder / "rules").write_text("anyone subscribe news/#\n")
        self.start(
            "--user-memory", "1MiB", "--access", str(folder / "rules"), "--jwt-secret-file", str(folder / "secret")
        )

        def connect(user):
            return self.keep(
                DeflatingSocket(
                    self.node.port, *([f"Authorization: Bearer {create_token(secret, user, 600)}"] if user else [])
                )
            )

        for user in (None, "ann", "bob"):
            clients = [connect(user) for _ in range(4)]
            answers = [
                client.try_subscribing("s", deep_filters(f"{user}{number}", 4, 50))
                for number, client in enumerate(clients)
            ]
            self.assertEqual([answer.get("code") for answer in answers], [None, None, "too-many", "too-many"])
            self.assertIn("--user-memory", answers[2]["detail"])
            self.assertEqual(clients[2].try_subscribing("small", [f"news/{user}/+"])["op"], "subscribed")
        clients[0].close()
        until(
            lambda: clients[3].try_subscribing("s", deep_filters("later", 4, 50))["op"] == "subscribed",
            10,
            "the budget to be returned",
        )


class InputTests(BudgetTestCase):
    def test_deferred(self):
        """Compressed operations that wait for an earlier one are limited by their size"""
        cluster = self.enterContext(Cluster(brokers=1, edges=1, options=("--event-loops", "1"), shards=4))
        [self.node] = cluster.edges
        self.before = self.node.peak_memory()
        client = self.keep(DeflatingSocket(self.node.port))
        cluster.brokers[0].pause()
        client.send({"op": "subscribe", "id": "first", "topics": ["news/#"]})
        client.send({"op": "unsubscribe", "id": "none", "padding": "x" * 1_000_000}, count=40)
        with self.assertRaises(WebSocketClosed) as closed:
            client.message("error")
        self.assertEqual(closed.exception.code, 1008)
        self.assert_ratio(client.sent, 0)

    def test_compressed_publishes(self):
        """Compressed messages are read only as fast as they are stored"""
        self.start()
        client = self.keep(DeflatingSocket(self.node.port))
        client.send({"topic": "t/a"}, count=80, payload=b"\xff" * 1_000_000)
        client.message("welcome")
        self.assertEqual([client.message()["op"] for _ in range(80)], ["published"] * 80)
        self.assert_ratio(client.sent, 0)
        client.send({"topic": "t/a", "ref": "r" * 300}, payload=b"")
        self.assertIn("'ref' exceeds", client.message()["detail"])

    def test_split(self):
        """A split body is read only as fast as its messages are stored"""
        self.start()
        for split, body in [("lines", b"\n" * 70_000), ("events", b"data:\n\n" * 10_000)]:
            status, _, text = self.node.request(
                "POST", f"/v1/topics/{LONG_TOPIC}", body, {"Tidings-Split": split, "Tidings-Close": "false"}, timeout=60
            )
            self.assertEqual((status, json.loads(text).get("messages")), (200, body.count(b"data") or len(body)), text)
        self.assertGreaterEqual(
            int(json.loads(text)["cursor"].rpartition(".")[2]), 80_000, "every message has an offset"
        )
        self.assert_ratio(140_000, 0)

    @pytest.mark.slow
    def test_cluster(self):
        """Small requests that become large batches reach the brokers: one split body, and many MQTT clients with topic aliases in one turn"""
        cluster = Cluster(brokers=1, edges=1, options=("--event-loops", "1", "--shards", "1"))
        [port] = cluster.serve_mqtt()
        with cluster:
            [edge] = cluster.edges
            status, _, text = edge.request(
                "POST",
                f"/v1/topics/{LONG_TOPIC}",
                b"\n" * 10_000,
                {"Tidings-Split": "lines", "Tidings-Close": "false"},
                timeout=30,
            )
            self.assertEqual((status, json.loads(text).get("messages")), (200, 10_000), text)
            clients = [self.keep(wire.Client(port, timeout=30)) for _ in range(10)]
            edge.pause()
            for client in clients:
                client.send(
                    b"".join(
                        wire.publish("" if mid > 1 else LONG_TOPIC, b"", 1, mid, topic_alias=1)
                        for mid in range(1, 1001)
                    )
                )
            edge.resume()
            self.assertEqual({client.packet().code for client in clients for _ in range(1000)}, {0})


class OutputTests(BudgetTestCase):
    def request_without_reading(self, path, connections, streams, window=0):
        """Returns the connections when all responses have begun or ended."""
        clients = [self.keep(Connection(self.node.port, window=window)) for _ in range(connections)]
        for client in clients:
            client.socket.settimeout(60)
            numbers = [client.request(path) for _ in range(streams)]
            client.until(lambda: all(number in client.statuses or number in client.ended for number in numbers))
        return clients

    def test_http2(self):
        """HTTP/2 streams whose client accepts nothing hold no copy of the response, whichever window is closed"""
        self.start()
        for window in (0, 1 << 30):
            self.request_without_reading("/tidings.js", 15, 100, window)
        self.assert_ratio(3000 * 15, 3000 * STREAM)

    def test_current_values(self):
        """When the responses that a user does not read exceed its budget, the oldest are cancelled, and clients that read are served"""
        self.start("--user-memory", "4MiB")
        for number in range(10):
            self.node.publish(f"news/{number}", "x" * 20_000, method="PUT")
        path = "/v1/events?topic=news/%23&retained=true"
        clients = self.request_without_reading(path, 40, 10)
        self.assert_ratio(400 * 50, 400 * STREAM + 4 * MiB)
        clients[0].until(lambda: len(clients[0].ended) == 10)
        self.assertGreater(self.node.metric("tidings_write_timeouts_total"), 350)
        self.assertEqual(len(self.node.json(path)["events"]), 10)


def mix(a, b):
    product = a * b
    return (product >> 64 ^ product) & (1 << 64) - 1


def stable_hash(name):
    """The hash that selects the shard, for a name of up to seven bytes."""
    first, second = 0xA0761D6478BD642F, 0xE7037ED1A0B428DB
    return mix(mix(first ^ int.from_bytes(name.encode(), "little"), second) ^ len(name), first)


class WaitingInputTests(BudgetTestCase):
    def test_behind_long_polls(self):
        """Requests that wait behind a long-poll count for the memory of the node, however many connections they use"""
        self.start("--memory", "256MiB", "--user-memory", "8MiB")
        request = b"GET /v1/events?topic=silent&wait=60 HTTP/1.1\r\nHost: localhost\r\n\r\n"
        for _ in range(900):
            client = self.enterContext(socket.create_connection(("127.0.0.1", self.node.port), timeout=10))
            with contextlib.suppress(ConnectionError):  # The node may close it at once.
                client.sendall(request * 2000)
            self.assertEqual(self.node.get("/healthz")[0], 200)
        self.assertLess(self.node.peak_memory() - self.before, 64 * MiB)


class RandomnessTests(BudgetTestCase):
    @pytest.mark.slow
    def test_colliding_topics(self):
        """Topics whose public hashes collide cost no more time than others"""
        self.start("--shards", "1")
        names = [f"{number:x}" for number in range(110_000)]
        colliding = [name for name in names if stable_hash(name) % 16_384 < 1024][:6000]

        def cost(topics):
            before = self.node.processor_time()
            body = json.dumps([{"topic": topic} for topic in topics])
            self.assertEqual(
                self.node.request("POST", "/v1/publish", body, {"Content-Type": "application/json"}, timeout=120)[0],
                200,
            )
            return self.node.processor_time() - before

        usual = cost([f"u{name}" for name in names[:6000]])
        self.assertLess(cost(colliding), 2 * usual + 0.05)

    def test_assigned_identifiers(self):
        """An assigned client identifier does not reveal the next ones"""
        self.start()
        first, second = (
            int(self.keep(wire.Client(self.mqtt)).connack.properties["assigned_client_identifier"][-16:], 16)
            for _ in range(2)
        )

        def state(number):
            """Inverts the output function of SplitMix64."""
            for shift, factor in [(31, 0x94D049BB133111EB), (27, 0xBF58476D1CE4E5B9), (30, 1)]:
                number = (number ^ number >> shift ^ number >> 2 * shift) * pow(factor, -1, 1 << 64) % (1 << 64)
            return number

        steps = (state(second) - state(first)) * pow(0x9E3779B97F4A7C15, -1, 1 << 64) % (1 << 64)
        self.assertGreater(steps, 1 << 20)


class NumberTests(BudgetTestCase):
    def test_extremes(self):
        """The largest and smallest numbers get an answer wherever a client can send a number"""
        self.start()
        _, cluster, position = self.node.publish("n/a", "1")["cursor"].split("~")
        shard = position.split(".")[0]
        numbers = [0, -1, 2**31, 2**32, 10**10, 2**63 - 1, -(2**63), 2**64 - 1, 2**64, "1e308"]
        for number in numbers:
            cursor = f"v1~{cluster}" + "".join(f"~{shard}.{number}" for shard in range(16))
            starts = [
                f"cursor={cursor}",
                f"last={number}",
                f"limit={number}",
                f"since=earliest&wait={number}",
                *(f"since={number}{unit}" for unit in ("ms", "d")),
            ]
            paths = [f"/v1/events?topic=n/%23&{start}" for start in starts] + [
                f"/v1/history?topic=n/a&before={shard}.{number}",
                f"/v1/history?topic=n/a&limit={number}",
                f"/v1/presence?topic=n/a&limit={number}",
                "/v1/events?topic=n/a&since=9999-12-31T23:59:60-23:59",
                "/v1/events?topic=n/a&since=0000-01-01T00:00:00%2B23:59",
            ]
            for path in paths:
                self.assertLess(self.node.get(path)[0], 500, path)
            self.assertIn(self.node.get(f"/v1/events?topic=n/%23&cursor={cursor}~65535.{number}")[0], (200, 400, 503))
            for headers in [{"If-Match": str(number)}, {"Tidings-TTL": f"{number}ms"}, {"Tidings-TTL": f"{number}d"}]:
                self.assertLess(self.node.request("POST", "/v1/topics/n/b", "x", headers)[0], 500, headers)
            for framing in [
                f"Content-Length: {number}\r\n\r\n",
                f"Transfer-Encoding: chunked\r\n\r\n{abs(int(float(number))):x}\r\n",
            ]:
                for split in ("", "Tidings-Split: lines\r\nTidings-Close: false\r\n"):
                    with socket.create_connection(("127.0.0.1", self.node.port), timeout=10) as raw:
                        raw.sendall(f"POST /v1/topics/n/c HTTP/1.1\r\nHost: localhost\r\n{split}{framing}x\n".encode())
                        raw.shutdown(socket.SHUT_WR)
                        raw.recv(1)
            client = self.keep(WebSocket(self.node.port))
            client.send({"op": "subscribe", "id": "s", "topics": ["n/#"], "cursor": cursor})
            client.send({"op": "publish", "topic": "n/b", "ifMatch": number, "ttl": f"{number}ms"})
            client.send({"op": "ping"})
            client.message("pong")
            longest = 2**32 - 1
            for _ in range(2):
                device = self.keep(
                    wire.Client(
                        self.mqtt,
                        "device",
                        clean=False,
                        keep_alive=65535,
                        session_expiry=longest,
                        maximum_packet_size=longest,
                    )
                )
                device.send(wire.publish("n/d", b"x", message_expiry=longest))
                device.subscribe(("n/#", 1), user_property=[("tidings-cursor", cursor)])
                device.send(wire.disconnect())
        self.assertEqual(self.node.get("/healthz")[0], 200)


if __name__ == "__main__":
    unittest.main()
