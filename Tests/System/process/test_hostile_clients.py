"""What one client can take from others. Everything is measured from outside: processor time, resident memory, and written bytes."""

import concurrent.futures
import contextlib
import http.client
import itertools
import json
import pathlib
import re
import select
import socket
import struct
import tempfile
import time
import unittest

import pytest

from harness import frames, http2
from harness.access import create_token
from harness.cluster import Cluster
from harness.mqtt import wire
from harness.node import Node, free_port, until
from harness.websocket import DeflatingSocket, WebSocket, WebSocketClosed

MiB = 1 << 20
SECRET = b"0123456789abcdef" * 2


def bearer(user):
    return {"Authorization": f"Bearer {create_token(SECRET, user, 600)}"}


def json_headers(user):
    return {"Content-Type": "application/json", **bearer(user)}


def overlapping_filters(last_level):
    """512 filters that differ only in where they have wildcards."""
    return [
        "eve/" + "".join("+/" if bits >> level & 1 else "a/" for level in range(9)) + last_level for bits in range(512)
    ]


class HostileTestCase(unittest.TestCase):
    """A node with one event loop, on which eve attacks, and ann has a connection that publishes and subscribes."""

    def start(self, *options, rules="", shards=1):
        folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        (folder / "secret").write_bytes(SECRET)
        (folder / "rules").write_text(
            "user ann publish ann/#\nuser ann subscribe ann/#\nuser eve manage eve/#\nuser eve subscribe eve/#\n"
            + rules
        )
        self.mqtt = free_port()
        self.node = self.enterContext(
            Node(
                "--event-loops",
                "1",
                "--shards",
                str(shards),
                "--mqtt",
                f"127.0.0.1:{self.mqtt}",
                "--access",
                str(folder / "rules"),
                "--jwt-secret-file",
                str(folder / "secret"),
                *options,
            )
        )
        self.ann = self.connect("ann", WebSocket)
        self.ann.subscribe("ann/#")
        # Until then, stored messages wait for the disk, which would look like the effect of an attack.
        self.node.wait_for_write_ahead_log()

    def connect(self, user, kind=DeflatingSocket):
        headers = [f"{name}: {value}" for name, value in (bearer(user) if user else {}).items()]
        client = (
            kind(self.node.port, *headers)
            if kind is DeflatingSocket
            else kind(self.node.port, headers=headers, timeout=120)
        )
        self.addCleanup(client.socket.close)
        return client

    def open_readers(self, count, parameters, kind):
        """Each of these readers of eve/all has a further filter of its own."""
        readers = [
            self.enterContext(socket.create_connection(("127.0.0.1", self.node.port), timeout=120))
            for _ in range(count)
        ]
        for number, reader in enumerate(readers):
            reader.sendall(
                f"GET /v1/events?topic=eve/all&topic=eve/{number}{parameters} HTTP/1.1\r\nHost: localhost\r\nAccept: {kind}\r\n"
                f"Authorization: {bearer('eve')['Authorization']}\r\n\r\n".encode()
            )
        return readers

    def open_subscribers(self, count):
        readers = self.open_readers(count, "", "application/x-ndjson")
        for reader in readers:
            reader.recv(4096)
        return readers

    def deliver_to_ann(self):
        """Returns the least and the most processor time that the node can have used meanwhile. They differ if this test is kept waiting."""
        before = self.node.processor_time()
        self.ann.send({"op": "publish", "topic": "ann/1", "data": "x"})
        sent = missing_at = self.node.processor_time()
        deadline = time.monotonic() + 120
        while time.monotonic() < deadline:
            now = self.node.processor_time()
            if not self.ann.buffer and not select.select([self.ann.socket], [], [], 0.005)[0]:
                missing_at = now
            elif self.ann.message()["op"] == "event":
                return missing_at - sent, self.node.processor_time() - before
        self.fail("ann's message has not arrived")

    def assert_ann_is_served(self, attack):
        """Ann's messages arrive while the attack runs. Processor time of the node is measured, because other tests share the machine."""
        delays = []
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            began = self.node.processor_time()
            attacking = pool.submit(attack)
            until(lambda: self.node.processor_time() > began + 0.05 or attacking.done(), 60, "the attack to begin")
            while not delays or not attacking.done():
                delays.append(self.deliver_to_ann())
                time.sleep(0.005)
            result = attacking.result()
        least, most = zip(*delays)
        print(f"{len(delays)} deliveries, the longest took {max(least):.2f} s of processor time")
        # The disk can be slow too, so a single delivery proves nothing.
        self.assertLessEqual(
            sum(delay for delay in least if delay > 0.25), sum(most) / 2, "most of the time, ann had to wait"
        )
        return result


class ConsensusTests(unittest.TestCase):
    # An election also begins if other tests keep the leader from running.
    @pytest.mark.alone
    def test_no_election(self):
        """Expensive reads, large batches and compressed messages at a leader's only event loop cause no election"""
        cluster = self.enterContext(Cluster(edges=0, shards=1, options=("--event-loops", "1")))
        leader = cluster.leader_of(0)
        kind = {"Content-Type": "application/json"}

        def elections():
            return [
                re.search(r"^tidings_shard_elections_total\S* (\d+)", node.get("/metrics")[2].decode(), re.M)[1]
                for node in cluster.brokers
            ]

        def write(first):
            events = [
                {"topic": f"eve/a/a/a/a/a/a/a/a/a/{number}", "data": 1} for number in range(first, first + 10_000)
            ]
            return leader.request("POST", "/v1/publish", json.dumps(events), kind, timeout=120)[0]

        def read(last_level):
            query = json.dumps({"topics": overlapping_filters(last_level), "last": 1})
            return leader.request("POST", "/v1/events", query, kind, timeout=120)[0]

        before = elections()
        self.assertEqual([write(first) for first in range(0, 40_000, 10_000)], [200] * 4)
        client = DeflatingSocket(leader.port)
        self.addCleanup(client.socket.close)
        client.send({"op": "ping", "padding": [0] * 300_000}, count=200)
        self.assertEqual(read("+"), 200)
        for _ in range(200):
            client.message("pong")
        self.assertEqual(elections(), before)


class TimeTests(HostileTestCase):
    def store_deep_topics(self, count=10_000):
        for first in range(0, count, 1000):
            events = [
                {"topic": f"eve/a/a/a/a/a/a/a/a/a/{number}", "data": 1, "retain": True}
                for number in range(first, first + 1000)
            ]
            self.assertEqual(
                self.node.request("POST", "/v1/publish", json.dumps(events), json_headers("eve"), timeout=60)[0], 200
            )

    def test_repeated_filters(self):
        """A subscription that repeats a filter 170,000 times is refused at little cost, to a stranger even before it is decompressed"""
        self.start()
        message = {
            "op": "subscribe",
            "id": "s",
            "topics": [f"eve/{number}" for number in range(1000)] + ["z"] * 170_000,
        }
        before = self.node.processor_time()
        stranger, eve = self.connect(None), self.connect("eve")
        stranger.send(message, count=4)
        with self.assertRaises(WebSocketClosed) as closed:
            stranger.message("error")
        self.assertEqual(closed.exception.code, 1009)
        eve.send(message)
        self.assertIn("parameters", eve.message("error")["detail"])
        body = json.dumps({"topics": message["topics"]})
        statuses = [
            self.node.request("POST", "/v1/events", body, {"Content-Type": "application/json", **user})[0]
            for user in ({}, bearer("eve"))
        ]
        self.assertEqual(statuses, [401, 400])
        self.assertLess(self.node.processor_time() - before, 1)

    @pytest.mark.slow
    def test_compressed_messages(self):
        """Many connections with messages that decompress to a megabyte each slow down only their own user"""
        self.start()
        clients = [self.connect("eve") for _ in range(50)]

        def attack():
            for client in clients:
                client.send({"op": "ping", "padding": [0] * 300_000}, count=4)
            return [client.message("pong") for client in clients for _ in range(4)]

        self.assertEqual(len(self.assert_ann_is_served(attack)), 200)

    @pytest.mark.slow
    def test_overlapping_filters(self):
        """Reads with 512 overlapping filters over many topics slow down only their own user, and give the right answers"""
        self.start()
        # A search ends after 8 s, and on a busy machine the node gets only a fifth of a processor.
        self.store_deep_topics(5_000)

        def read(last_level, start):
            query = json.dumps({"topics": overlapping_filters(last_level), **start})
            status, _, body = self.node.request("POST", "/v1/events", query, json_headers("eve"), timeout=120)
            self.assertEqual(status, 200, body)
            return [event["topic"] for event in json.loads(body)["events"]]

        before = self.node.processor_time()
        self.assertTrue(read("+", {"last": 1}))
        self.assertLess(self.node.processor_time() - before, 0.5)
        # Nearly every topic follows each of these filters to its last level.
        for start in ({"last": 1}, {"retained": True}, {"since": "earliest"}):
            self.assertEqual(self.assert_ann_is_served(lambda: read("7", start)), ["eve/a/a/a/a/a/a/a/a/a/7"], start)

    @pytest.mark.slow
    def test_many_reads(self):
        """More expensive reads of one user than a shard takes at once do not keep the reads of another waiting"""
        self.start()
        self.store_deep_topics()
        self.assertEqual(self.node.request("PUT", "/v1/topics/ann/1", "x", bearer("ann"))[0], 200)
        query = json.dumps({"topics": overlapping_filters("7"), "retained": True})
        fields = "".join(f"{name}: {value}\r\n" for name, value in json_headers("eve").items())
        for _ in range(300):
            reader = self.enterContext(socket.create_connection(("127.0.0.1", self.node.port), timeout=30))
            reader.sendall(
                f"POST /v1/events HTTP/1.1\r\nHost: localhost\r\n{fields}Content-Length: {len(query)}\r\n\r\n{query}".encode()
            )
        # Eve's input is handled in its order, so this answer shows that her reads have begun.
        self.assertEqual(self.node.request("GET", "/v1/events?topic=ann/1", None, bearer("eve"), timeout=60)[0], 403)
        before = self.node.processor_time()
        for start in ("retained=true", "last=1", "since=earliest"):
            status, _, body = self.node.request(
                "GET", f"/v1/events?topic=ann/%23&{start}", None, bearer("ann"), timeout=60
            )
            self.assertEqual(status, 200, body)
            self.assertEqual([event["topic"] for event in json.loads(body)["events"]], ["ann/1"])
        self.assertLess(self.node.processor_time() - before, 2)

    @pytest.mark.slow
    def test_overlapping_subscriptions(self):
        """The filters that one user may subscribe to, over all its connections, add little time to its messages"""
        self.start()
        mixed = overlapping_filters("z")
        deep = ["eve/" + "a/" * level + "+/" + "a/" * (400 - level) + "z" for level in range(8)]
        answers = [
            self.connect("eve").try_subscribing("s", filters)
            for filters in [mixed[at : at + 16] for at in range(0, 512, 16)] + [deep]
        ]
        topics = ["eve/" + "a/" * levels + last for levels in (9, 401) for last in "xy"]
        batch = json.dumps([{"topic": topic, "data": 1} for topic in topics * 500])
        before = self.node.processor_time()
        self.assertEqual(self.node.request("POST", "/v1/publish", batch, json_headers("eve"), timeout=60)[0], 200)
        self.ann.send({"op": "publish", "topic": "ann/1", "data": "x"})
        self.ann.message("event")
        self.assertLess(self.node.processor_time() - before, 0.25)
        self.assertEqual([answer["op"] for answer in answers], ["subscribed"] + ["error"] * 32)
        self.assertIn("shapes", answers[1]["detail"])

    @pytest.mark.slow
    def test_many_forks(self):
        """Forks of a stream, whose answers arrive together, slow down only their own user and are all created"""
        self.start()
        headers = {"Content-Type": "application/json", **bearer("eve")}
        self.assertEqual(self.node.request("PUT", "/v1/streams/eve/origin", json.dumps([0] * 1000), headers)[0], 201)

        def fork(number):
            return self.node.request(
                "PUT",
                f"/v1/streams/eve/{number}",
                "[0]",
                {**headers, "Stream-Forked-From": "/v1/streams/eve/origin"},
                timeout=60,
            )[0]

        with concurrent.futures.ThreadPoolExecutor(100) as pool:
            self.assertEqual(self.assert_ann_is_served(lambda: list(pool.map(fork, range(200)))), [201] * 200)

    def test_many_groups(self):
        """Thousands of shared subscriptions beyond the quota are refused by the edge, and write nothing"""
        self.start()
        before = self.node.written_bytes()
        for number in range(10):
            client = wire.Client(self.mqtt, user="eve", password=create_token(SECRET, "eve", 600), timeout=60)
            self.addCleanup(client.socket.close)
            codes = client.subscribe(*[(f"$share/{number}-{index}/eve/" + "x" * 500, 1) for index in range(1000)])[0]
            self.assertEqual(codes.count(0x97), 900 if number == 0 else 1000)
        self.assertLess(self.node.written_bytes() - before, 3 * MiB)

    def join_many_groups(self):
        """Returns a client with 1,000 shared subscriptions that are being served, and their filters."""
        self.start("--memory", "4GiB", shards=16)
        client = wire.Client(self.mqtt, user="eve", password=create_token(SECRET, "eve", 600), timeout=60)
        self.addCleanup(client.socket.close)
        filters = [f"$share/a/eve/{number:03}" for number in range(1000)]
        self.assertEqual(set(client.subscribe(*[(each, 1) for each in filters])[0]), {1})
        # A new leader serves no group in its first second. These messages reach all 16 shards, and arrive after that.
        batch = json.dumps([{"topic": f"eve/{number:03}", "data": 1} for number in range(200)])
        self.assertEqual(self.node.request("POST", "/v1/publish", batch, json_headers("eve"), timeout=60)[0], 200)
        for _ in range(200):
            client.receive()
        return client, filters

    def test_idle_groups(self):
        """Groups without messages add no time to the turns of their event loop"""
        client, _ = self.join_many_groups()
        before = self.node.processor_time()
        for _ in range(1000):
            client.expect_nothing()
        self.assertLess(self.node.processor_time() - before, 1.5)

    def test_many_groups_of_one_client(self):
        """A shared subscription does not take longer because its client has many others"""
        client, filters = self.join_many_groups()
        before = self.node.processor_time()
        for _ in range(30):
            self.assertEqual(set(client.unsubscribe(*[each.replace("/a/", "/b/") for each in filters])), {0x11})
        self.assertLess(self.node.processor_time() - before, 0.75)
        self.assertEqual([list(client.unsubscribe(filters[0])) for _ in range(2)], [[0], [0x11]])

    @pytest.mark.slow
    def test_closing_with_many_filters(self):
        """The filters of a connection that closes are removed in steps"""
        self.start(rules="user root status\n")

        def filters():
            return int(
                re.search(
                    rb"^tidings_filters\S* (\d+)", self.node.request("GET", "/metrics", None, bearer("root"))[2], re.M
                )[1]
            )

        usual = filters()
        eve = self.connect("eve")
        for first in range(0, 90_000, 1000):
            self.assertEqual(
                eve.try_subscribing(str(first), [f"eve/{number}" for number in range(first, first + 1000)])["op"],
                "subscribed",
            )

        def attack():
            eve.socket.close()
            until(lambda: filters() == usual, 60, "the filters to be removed")

        before = self.node.processor_time()
        self.assert_ann_is_served(attack)
        self.assertLess(self.node.processor_time() - before, 1.5)

    @pytest.mark.slow
    def test_many_audiences(self):
        """A large batch for many subscribers with different filters slows down only these, and they get all of it"""
        self.start()
        readers = self.open_subscribers(200)
        batch = json.dumps([{"topic": "eve/all", "data": number} for number in range(10_000)])

        def attack():
            for _ in range(3):
                self.assertEqual(
                    self.node.request(
                        "POST", "/v1/publish", batch, {"Content-Type": "application/json", **bearer("eve")}, timeout=120
                    )[0],
                    200,
                )
            numbers = (
                int(found[1]) for line in readers[-1].makefile("rb") if (found := re.search(rb'"data":(\d+)', line))
            )
            return list(itertools.islice(numbers, 30_000))

        before = self.node.peak_memory()
        self.assertEqual(self.assert_ann_is_served(attack), list(range(10_000)) * 3)
        self.assertLess(self.node.peak_memory() - before, 80 * MiB)

    @pytest.mark.slow
    def test_many_audiences_of_unstored_messages(self):
        """They also get all of a batch that no subscriber can read from the log, and others do not wait for it"""
        self.start()
        lines = self.open_subscribers(200)[-1].makefile("rb")
        batch = json.dumps([{"topic": "eve/all", "data": number, "stored": False} for number in range(10_000)])

        def attack():
            self.assertLess(self.node.request("POST", "/v1/publish", batch, json_headers("eve"), timeout=120)[0], 300)
            return list(
                itertools.islice(
                    (int(found[1]) for line in lines if (found := re.search(rb'"data":(\d+)', line))), 10_000
                )
            )

        before = self.node.peak_memory()
        self.assertEqual(self.assert_ann_is_served(attack), list(range(10_000)))
        self.assertLess(self.node.peak_memory() - before, 80 * MiB)

    @pytest.mark.slow
    def test_many_packets_in_one_message(self):
        """One WebSocket message with hundreds of large MQTT packets takes turns, and each packet is answered"""
        self.start()
        client = frames.Socket(self.node.port, "/mqtt", protocol="mqtt", timeout=120)
        self.addCleanup(client.socket.close)
        client.socket.sendall(
            frames.frame(frames.BINARY, wire.connect("eve", user="eve", password=create_token(SECRET, "eve", 600)))
        )
        client.message()
        filters = [(f"eve/{number}/#", 1) for number in range(300)]
        message = frames.frame(frames.BINARY, b"".join(wire.subscribe(number, *filters) for number in range(1, 201)))

        def attack():
            client.socket.sendall(message)
            received = b""
            while wire.suback(200, *[1] * 300) not in received:
                opcode, data, *_ = client.message()
                self.assertEqual(opcode, frames.BINARY, received[-200:])
                received += data

        self.assert_ann_is_served(attack)


class MemoryTests(HostileTestCase):
    @pytest.mark.slow
    def test_large_message_for_many_polls(self):
        """The copies of a large message for many waiting polls count for their user, stored or not"""
        self.start("--memory", "128MiB")
        before = self.node.peak_memory()
        for is_stored in (True, False):
            polls = self.open_readers(200, "&wait=60", "application/json")
            # Eve's input is handled in its order, so this poll begins to wait after the others.
            self.node.get("/v1/events?topic=eve/none&wait=1", bearer("eve"), timeout=60)
            event = {"topic": "eve/all", "data": "x" * 900_000, "stored": is_stored}
            self.assertLess(
                self.node.request("POST", "/v1/publish", json.dumps([event]), json_headers("eve"), timeout=60)[0], 300
            )
            answers = []
            for poll in polls:
                # Eve does not read her other connections meanwhile, so the node may close them.
                with (
                    contextlib.suppress(ConnectionError, http.client.IncompleteRead),
                    http.client.HTTPResponse(poll) as response,
                ):
                    response.begin()
                    answers.append([len(event["data"]) for event in json.load(response)["events"]])
            self.assertEqual(set(map(tuple, answers)), {(900_000,)})
        self.assertLess(self.node.peak_memory() - before, 100 * MiB)

    def test_unfinished_input(self):
        """Messages that never end take no more than the budget of their user, from strangers and from users"""
        self.start("--user-memory", "16MiB")
        before = self.node.peak_memory()
        for user in (None, "eve"):
            fields = "".join(f"{name}: {value}\r\n" for name, value in (bearer(user) if user else {}).items())
            for _ in range(100):
                request = self.enterContext(socket.create_connection(("127.0.0.1", self.node.port), timeout=30))
                starts = {
                    request: f"POST /v1/topics/eve/1 HTTP/1.1\r\nHost: localhost\r\n{fields}Content-Length: 1000000\r\n\r\n".encode(),
                    self.connect(user).socket: struct.pack("!BBQI", 0x81, 0xFF, 1_000_000, 0),
                }
                for connection, start in starts.items():
                    with contextlib.suppress(ConnectionError):
                        connection.sendall(start + b"x" * 999_999)
        self.node.publish("ann/1", "x" * 1_000_000, bearer("ann"))
        self.assertLess(self.node.peak_memory() - before, 80 * MiB)

    def test_history(self):
        """A history of large messages comes in pages"""
        self.start()
        for _ in range(30):
            self.node.publish("eve/1", b"\1" * 300_000, bearer("eve"))
        before = self.node.peak_memory()
        for _ in range(12):
            reader = self.enterContext(socket.create_connection(("127.0.0.1", self.node.port), timeout=30))
            reader.sendall(
                f"GET /v1/history?topic=eve/1 HTTP/1.1\r\nHost: localhost\r\nAuthorization: {bearer('eve')['Authorization']}\r\n\r\n".encode()
            )
            reader.recv(1)
        self.assertLess(self.node.peak_memory() - before, 80 * MiB)
        pages = [self.node.json("/v1/history?topic=eve/1", bearer("eve"))]
        while "before" in pages[-1]:
            pages.append(self.node.json(f"/v1/history?topic=eve/1&before={pages[-1]['before']}", bearer("eve")))
        self.assertEqual(len({event["position"] for page in pages for event in page["events"]}), 30)


class DiskTests(HostileTestCase):
    def test_stored_session(self):
        """A small change of a large stored session writes little, and the session survives a restart"""
        self.start(rules="anyone subscribe news/#\nuser ann publish news/#\n")

        def connect():
            client = wire.Client(self.mqtt, "reader", clean=False, session_expiry=3600, timeout=60)
            self.addCleanup(client.socket.close)
            return client

        filters = [f"news/{number}/" + "x" * 230 for number in range(1000)]
        client = connect()
        self.assertEqual(set(client.subscribe(*[(each, 1) for each in filters])[0]), {1})
        before = self.node.written_bytes()
        for number in range(50):
            client.subscribe(("news/a", 1))
            client.unsubscribe(filters[number * 7])
        self.assertLess(
            self.node.written_bytes() - before, 100 * 25_000, "each change has written a tenth of the session"
        )
        client.send(wire.disconnect())
        self.node.kill()
        self.node.start()
        for topic in (filters[7], filters[8], "news/a"):
            self.node.publish(topic, "x", bearer("ann"))
        client = connect()
        self.assertEqual({client.message().topic for _ in range(2)}, {filters[8], "news/a"})

    def test_held_messages(self):
        """Messages with QoS 2 that wait together for their session to be saved end at the limit of writes"""
        self.start(rules="user eve writes 20kB/day\n")
        client = wire.Client(
            self.mqtt, "eve", clean=False, session_expiry=3600, user="eve", password=create_token(SECRET, "eve", 600)
        )
        self.addCleanup(client.socket.close)
        client.send(b"".join(wire.publish("eve/1", b"x" * 3000, qos=2, mid=number) for number in range(1, 10)))
        self.assertEqual(
            [b"reached its limit 'writes" in client.packet().bytes for _ in range(9)], [False] * 7 + [True] * 2
        )

    def test_wills(self):
        """Wills count for the limit of messages"""
        self.start(rules="user eve messages 5/s\n")
        accepted, began = 0, time.monotonic()
        for _ in range(100):
            with contextlib.suppress(ConnectionError):
                wire.Client(
                    self.mqtt, user="eve", password=create_token(SECRET, "eve", 600), will=("eve/will", b"x")
                ).socket.close()
                accepted += 1
        self.assertIn(accepted, range(5, 7 + int(5 * (time.monotonic() - began))))


class OperatorTests(HostileTestCase):
    def test_readiness(self):
        """Anonymous requests that wait at /readyz/cluster do not keep the operator from it"""
        self.start()
        for _ in range(1200):
            waiting = self.enterContext(socket.create_connection(("127.0.0.1", self.node.port), timeout=30))
            waiting.sendall(b"GET /readyz/cluster?wait=60 HTTP/1.1\r\nHost: localhost\r\n\r\n")
        self.assertEqual(self.node.get("/readyz/cluster", timeout=30)[0], 200)

    def test_http2_without_a_user(self):
        """An HTTP/2 connection on which nobody signs in ends with GOAWAY, and one that a user has used stays"""
        self.start()
        user, stranger = http2.Connection(self.node.port), http2.Connection(self.node.port)
        self.addCleanup(user.socket.close)
        self.addCleanup(stranger.socket.close)

        def publish():
            self.assertIn(
                "position",
                user.body(user.request("/v1/topics/ann/1", "POST", b"x", authorization=bearer("ann")["Authorization"])),
            )

        publish()
        stranger.socket.settimeout(30)
        stranger.until(lambda: stranger.is_closed)
        publish()
        self.assertEqual((stranger.goaway, user.goaway), (0, None))

    def test_full_of_strangers(self):
        """Strangers that have taken all connections keep out no user, and no user loses a connection"""
        self.start("--max-connections", "50")
        reader, stranger = http2.Connection(self.node.port), http2.Connection(self.node.port)
        self.addCleanup(reader.socket.close)
        self.addCleanup(stranger.socket.close)
        events = reader.request(
            "/v1/events?topic=ann/1", accept="text/event-stream", authorization=bearer("ann")["Authorization"]
        )
        reader.until(lambda: b"id:" in reader.bodies.get(events, b""))

        def assert_served(text):
            self.node.publish("ann/1", text, bearer("ann"))
            self.assertEqual(self.ann.message("event")["data"], text)
            reader.until(lambda: reader.is_closed or text.encode() in reader.bodies[events])
            self.assertFalse(reader.is_closed)

        for stream in range(1, 180, 2):
            stranger.state.send_headers(
                stream,
                [(":method", "POST"), (":scheme", "http"), (":authority", "localhost"), (":path", "/v1/topics/a")],
            )
        stranger.body(stranger.request("/healthz"))
        assert_served("beside streams")
        for _ in range(200):
            self.enterContext(socket.create_connection(("127.0.0.1", self.node.port), timeout=30))
        assert_served("beside sockets")


if __name__ == "__main__":
    unittest.main()
