"""The log has only the limits that the operator has set. `writes` bounds what a client makes the node store."""

import contextlib
import json
import pathlib
import subprocess
import tempfile
import unittest
import uuid

from harness.access import create_token
from harness.advice import follow
from harness.mqtt import wire
from harness.node import BINARY, Node, free_port, until
from harness.pusher_clients import SHOP
from harness.upload import Upload
from harness.websocket import WebSocket

KiB, MiB = 1 << 10, 1 << 20
SECRET = b"0123456789abcdef" * 2
LONG_TOPIC = "t" * 1000
RULES = "anyone manage #, subscribe #, writes 1MiB/day\nuser server writes unlimited\n"


def bearer(user, **permissions):
    return {"Authorization": f"Bearer {create_token(SECRET, user, 600, tidings=permissions)}"}


class WriteLimitTests(unittest.TestCase):
    def start(self, rules=RULES, *options):
        folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        (folder / "secret").write_bytes(SECRET)
        self.rules = folder / "rules"
        self.rules.write_text(rules)
        self.mqtt = free_port()
        self.node = self.enterContext(
            Node(
                "--event-loops",
                "2",
                "--shards",
                "1",
                "--mqtt",
                f"127.0.0.1:{self.mqtt}",
                "--access",
                str(self.rules),
                "--jwt-secret-file",
                str(folder / "secret"),
                *options,
            )
        )
        self.before = self.stored_bytes()

    def stored_bytes(self):
        """Files can be filled with zeros in advance, so these are not counted."""
        total = 0
        for path in pathlib.Path(self.node.data).rglob("*"):
            with contextlib.suppress(FileNotFoundError, IsADirectoryError):
                content = path.read_bytes()
                total += len(content) - content.count(0)
        return total

    def assert_stored(self, limit):
        """A record can be in the write-ahead log and in the log of its shard."""
        # The unlimited user is still served, and everything that was accepted before is on disk afterwards.
        self.node.publish("end", "x", bearer("server"))
        self.assertIn(self.stored_bytes() - self.before, range(limit // 4, limit * 3))

    def post(self, body, headers=None):
        return self.node.request("POST", "/v1/topics/a", body, headers, timeout=60)

    def split_line_feeds(self):
        """Each line feed becomes a record with the whole topic. Together they would have 200 MiB."""
        with Upload(self.node.port, LONG_TOPIC, "lines", timeout=120) as upload:
            upload.piece(b"\n" * (200 * KiB))
            return upload.end()

    def test_split(self):
        """A body of line feeds is stored only up to the limit, which all clients without a user share"""
        self.start()
        response = self.split_line_feeds()
        self.assertEqual(response.status, 429)
        self.assertIn("writes 1MiB/day", response.json()["detail"])
        self.assert_stored(MiB)
        self.assertIn(429, [self.post(b"x" * 10_000)[0] for _ in range(4)])
        self.assertEqual(self.post(b"x", bearer("ann"))[0], 200)

    def notices(self):
        return " ".join(self.node.json("/v1/cluster", bearer("root", admin=True))["cluster"]["notices"])

    def history(self, topic):
        return self.node.json(f"/v1/history?topic={topic}", bearer("ann"))["events"]

    def test_flood(self):
        """A flood stops at its limit, the others keep their history and go on, and the operator learns the account"""
        self.start("anyone manage #, subscribe #, writes 1MiB/day\n", "--retention", "24h,4MiB")
        self.node.publish("kept", "first", bearer("ann"))
        eve, large = bearer("eve"), b"x" * (256 * KiB)
        status, headers, body = [self.post(large, eve) for _ in range(40)][-1]
        problem = json.loads(body)
        self.assertEqual((status, int(headers["Retry-After"])), (429, problem["retryAfter"]))
        self.assertIn("user:eve has reached its limit 'writes 1MiB/day'", problem["detail"])
        until(lambda: "the limit 'writes' has refused user:eve" in self.notices(), 20, "the notice")
        token = create_token(SECRET, "root", 600, tidings={"admin": True})
        self.assertIn("eve", follow(self.notices(), "refusals", "--url", self.node.url, "--token", token))
        metrics = self.node.get("/metrics", bearer("root", admin=True))[2].decode()
        self.assertRegex(metrics, r'tidings_account_refusals{limit="writes",account="user:eve"} [1-9]')
        self.assertEqual(
            self.node.json("/v1/access", eve)["limits"],
            [{"account": "user:eve", "writeBytes": MiB, "writeSeconds": 86_400}],
        )
        self.assertEqual((self.post(large, bearer("bob"))[0], len(self.history("kept"))), (200, 1))

    def test_without_limits(self):
        """Without limits, a gateway writes ten times the size of the log. The status warns, and names the largest writer"""
        self.start("users publish #, subscribe #\n", "--retention", "24h,2MiB")
        self.node.publish("kept", "first", bearer("ann"))
        self.assertEqual({self.post(b"x" * (128 * KiB), bearer("gateway"))[0] for _ in range(160)}, {200})
        until(lambda: "the largest writers are user:gateway" in self.notices(), 20, "the notice")
        self.assertIn("add a line such as 'users writes 10MiB/day'", self.notices())
        self.assertEqual(self.post(b"x", bearer("ann"))[0], 200)

    def test_warning(self):
        """check-config warns of a rule that lets many clients publish without a limit, until the operator decides"""
        rules = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory())) / "rules"
        for text, warns in (("anyone publish a\n", True), ("anyone publish a, writes unlimited\n", False)):
            rules.write_text(text)
            command = [BINARY, "check-config", "--json", "--access", rules, "--data", rules.parent / "data"]
            hints = [each["hint"] for each in json.loads(subprocess.check_output(command))["warnings"]]
            self.assertEqual(any("'anyone writes 10MiB/day'" in hint for hint in hints), warns)

    def test_deleting_frees_room(self):
        """After a flood was deleted, the others can use its room, also without rules for topics"""
        self.start("anyone manage #, subscribe #\n", "--retention", "24h,4MiB")
        self.node.publish("kept", "first", bearer("ann"))
        for _ in range(3):
            self.assertEqual({self.post(b"x" * (128 * KiB), bearer("eve"))[0] for _ in range(24)}, {200})
            self.assertEqual(self.node.request("DELETE", "/v1/streams/a", None, bearer("eve"))[0], 204)
        self.assertEqual(len(self.history("kept")), 1)

    def test_events_evict_nothing(self):
        """Stored events of clients that only connect evict no message of an application"""
        self.start("anyone subscribe #\nuser ann publish #\n", "--retention", "24h,1MiB", "--client-events", "stored")
        self.node.publish("kept", "first", bearer("ann"))
        self.assertEqual({self.post(b"x" * (10 * KiB), bearer("ann"))[0] for _ in range(80)}, {200})

        def event_bytes():
            for number in range(100):
                wire.Client(self.mqtt, f"{number}-" + "x" * 120, timeout=30).socket.close()
            return self.stored_bytes() - self.before

        self.before = self.stored_bytes()
        until(lambda: event_bytes() > MiB, 60, "the events to fill the rest of the log twice")
        self.assertEqual(len(self.history("kept")), 1)

    def test_keys_of_guests(self):
        """Guest tokens together lose their own idempotency keys, and a server's retry is still recognized"""
        self.start("anyone publish #, writes unlimited\n", "--memory", "32MiB")
        server = bearer(None, server=True) | {"Idempotency-Key": "order-1"}
        self.assertFalse(json.loads(self.post(b"x", server)[2])["duplicate"])

        def guest_token(guest):
            return {"Authorization": f"Bearer {create_token(SECRET, None, 600, jti=str(guest))}"}

        def is_duplicate(guest, key):
            return json.loads(self.post(b"x", guest_token(guest) | {"Idempotency-Key": key})[2])["duplicate"]

        self.assertFalse(is_duplicate(0, "first"))
        # A few large requests fill most of the table at once, and many small ones take the rest.
        for guest, keys in enumerate([500] * 10 + [7] * 500):
            batch = [{"topic": "a", "data": 1, "key": f"{number}" + "k" * 250} for number in range(keys)]
            self.assertEqual(self.node.request("POST", "/v1/publish", json.dumps(batch), guest_token(guest))[0], 200)
        # Only a new key makes the table forget an old one.
        until(
            lambda: not is_duplicate(0, uuid.uuid4().hex) and not is_duplicate(0, "first"),
            30,
            "the oldest key of the guests to be forgotten",
        )
        self.assertTrue(json.loads(self.post(b"x", server)[2])["duplicate"])

    def test_silent_devices(self):
        """Throttled and dropped MQTT messages are counted, and the status names the device"""
        self.start("users publish a, messages 5/s\nuser meter writes 1KiB/day\nuser pump writes unlimited\n")

        def count(name):
            page = self.node.get("/metrics", bearer("root", admin=True))[2].decode()
            return next(int(line.split()[-1]) for line in page.splitlines() if line.startswith(name))

        for user, size, messages in (("meter", 2000, 4), ("pump", 1, 20)):
            device = wire.Client(self.mqtt, f"{user}-7", user="", password=create_token(SECRET, user, 600), timeout=30)
            self.addCleanup(device.socket.close)
            device.send(wire.publish("a", b"x" * size) * messages)
        until(lambda: count("tidings_mqtt_dropped_messages_total") == 3, 20, "the dropped messages")
        until(lambda: count("tidings_mqtt_throttled_messages_total") > 0, 20, "the throttled messages")
        until(lambda: all(each in self.notices() for each in ("user:meter (meter-7)", "user:pump (pump-7)")), 20)

    def test_device_before_mqtt_5(self):
        """A device that cannot be told of its limit gets its commands, and repeats its message on a later connection"""
        self.start("anyone publish a, subscribe commands, writes 10KiB/s\nuser server publish #, writes unlimited\n")
        for qos in (1, 2):
            self.post(b"x" * (30 * KiB))
            device = wire.Client(self.mqtt, f"device-{qos}", wire.V311, clean=False, timeout=30)
            self.addCleanup(device.socket.close)
            device.send(wire.publish("a", b"reading", qos, 77, version=wire.V311))
            self.assertEqual(list(device.subscribe(("commands", 1))[0]), [1])
            self.node.publish("commands", "reboot", bearer("server"))
            self.assertEqual(device.receive().payload, b"reboot")
            self.assertEqual(device.read_to_end(), [], "the reading is not acknowledged")
            device = wire.Client(self.mqtt, f"device-{qos}", wire.V311, clean=False, timeout=30)
            self.addCleanup(device.socket.close)
            device.mid = 76
            self.assertEqual(device.publish("a", b"reading", qos, dup=True), 0)

    def test_views(self):
        """The views of a public page are charged only if they are announced"""
        applications = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory())) / "applications"
        applications.write_text(json.dumps({"shop": SHOP}))
        self.start("anyone writes 10KiB/day\n", "--applications", str(applications))
        for _ in range(50):
            page = WebSocket(self.node.port, f"/app/{SHOP['key']}?protocol=7", protocol=None)
            self.addCleanup(page.close)
            page.receive()
            page.send({"event": "pusher:subscribe", "data": {"channel": "news"}})
            self.assertEqual(json.loads(page.receive()[1])["event"], "pusher_internal:subscription_succeeded")

    def test_topic_alias(self):
        """An MQTT message pays for its whole topic, also if it sends only an alias"""
        self.start()
        client = wire.Client(self.mqtt, timeout=30)
        self.addCleanup(client.socket.close)
        self.assertEqual(client.publish(LONG_TOPIC, b"x", qos=1, topic_alias=1), 0)
        client.send(wire.publish("", b"x", topic_alias=1) * 20_000)
        self.assertIn(0x97, [client.publish("", b"x" * 10_000, qos=1, topic_alias=1) for _ in range(4)])
        self.assert_stored(MiB)

    def test_wills(self):
        """A will pays for its session and for its message when its client connects"""
        self.start()
        for _ in range(100):
            with contextlib.suppress(ConnectionError):
                wire.Client(self.mqtt, will=("a", b"x" * 60_000), timeout=30).socket.close()
        self.assert_stored(MiB)

    def test_sessions(self):
        """Changes of a stored session count too"""
        self.start()
        client = wire.Client(self.mqtt, "reader", clean=False, session_expiry=3600, timeout=30)
        self.addCleanup(client.socket.close)
        for number in range(200):
            filters = [f"{number}/{index}/" + "x" * 900 for index in range(50)]
            if set(client.subscribe(*[(each, 1) for each in filters])[0]) == {0x97}:
                break
            client.unsubscribe(*filters)
        self.assert_stored(MiB)

    def test_batch(self):
        """A batch is stored completely or not at all, and Retry-After says when the debt is paid"""
        self.start("anyone publish #, writes 100KiB/day\n")
        batch = json.dumps([{"topic": "a", "data": "x" * 1000}] * 200)
        status, _, body = self.node.request("POST", "/v1/publish", batch)
        self.assertEqual((status, json.loads(body)["published"]), (200, 200))
        status, headers, _ = self.node.request("POST", "/v1/publish", batch)
        self.assertEqual(status, 429)
        self.assertIn(int(headers["Retry-After"]), range(80_000, 120_000))

    def test_token(self):
        """A token can carry the limit"""
        self.start("user nobody status\n")
        limited = bearer("ann", publish=["a"], writes="1KiB/day")
        self.assertEqual([self.post(b"x" * 2000, limited)[0] for _ in range(2)], [200, 429])
        self.assertEqual(self.post(b"x", bearer("bob", publish=["a"], writes=1000))[0], 401)

    def test_two_rates(self):
        """What guests write under their higher rate is no debt for the clients without a token"""
        self.start("anyone publish #, writes 10KiB/day\nusers writes 10MiB/day\n")
        guest = {"Authorization": f"Bearer {create_token(SECRET, None, 600)}"}
        self.assertEqual(self.post(b"x" * (100 * KiB), guest)[0], 200)
        self.assertEqual([self.post(b"x" * (20 * KiB))[0] for _ in range(2)], [200, 429])

    def test_claim_with_several_values(self):
        """A list is not the name of a tenant, even if only one of its items is a string"""
        self.start("users publish #, writes 1MiB/day per org\n")
        token = {"Authorization": f"Bearer {create_token(SECRET, 'ann', 600, org=['acme', 5])}"}
        accounts = [limit["account"] for limit in self.node.json("/v1/access", token)["limits"]]
        self.assertIn("org=(none)", accounts)

    def test_at_the_limit(self):
        """At the limit, a user can remove a message, and a refused consumer is told the limit and the real wait"""
        self.start("users manage #, subscribe #, writes 10KiB/day\n")
        ann = bearer("ann")
        position = json.loads(self.post(b"x" * (20 * KiB), ann)[2])["position"]
        status, headers, body = self.node.request("GET", "/v1/events?topic=a&consumer=c", None, ann)
        self.assertEqual(status, 429)
        self.assertIn("writes 10KiB/day", json.loads(body)["detail"])
        self.assertGreater(int(headers["Retry-After"]), 80_000)
        self.assertEqual(self.node.request("DELETE", f"/v1/history?topic=a&position={position}", None, ann)[0], 204)

    def test_mqtt_3_is_told(self):
        """MQTT 3.1.1 has no code for a quota, so a client beyond `connections` gets 'server unavailable'"""
        self.start("users subscribe #, connections 1\n")
        credentials = {"user": "ann", "password": create_token(SECRET, "ann", 600)}
        self.addCleanup(wire.Client(self.mqtt, "first", **credentials).socket.close)
        second = wire.RawConnection(self.mqtt, 4)
        self.addCleanup(second.socket.close)
        second.send(wire.connect("second", 4, **credentials))
        self.assertEqual(second.socket.recv(4), wire.connack(3, version=4))

    def test_gap_with_audit_events(self):
        """A gap says how many messages were lost, also in a shard that has audit events"""
        self.start("users publish #, subscribe #\n", "--retention", "24h,2MiB")
        ann, root = bearer("ann"), bearer("root", admin=True, subscribe=["$tidings/access"])
        self.node.request("DELETE", "/v1/clients?user=nobody", None, root)
        until(lambda: self.node.json("/v1/history?topic=%24tidings/access", root)["events"], 20, "the audit event")
        cursor = json.loads(self.post(b"first", ann)[2])["cursor"]
        self.assertEqual({self.post(b"x" * (128 * KiB), ann)[0] for _ in range(32)}, {200})

        def skipped():
            page = self.node.json(f"/v1/events?topic=%23&limit=1&cursor={cursor}", ann)
            return (page.get("gap") or {}).get("skipped")

        until(skipped, 20, "a gap with the number of lost messages")


if __name__ == "__main__":
    unittest.main()
