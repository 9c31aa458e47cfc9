"""Its share of the log, or the limit `writes`, bounds what a client makes the node store. That is measured as the growth of the data folder."""

import contextlib
import json
import pathlib
import re
import tempfile
import unittest

from harness.access import create_token
from harness.advice import follow
from harness.mqtt import wire
from harness.node import Node, free_port, until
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

    def test_share(self):
        """A flood is stopped before it displaces the history of others, who go on writing. The status warns first, and then names it"""
        self.start("anyone manage #, subscribe #\n", "--retention", "24h,16MiB")
        self.node.publish("kept", "first", bearer("ann"))
        eve, large = bearer("eve"), b"x" * (256 * KiB)
        self.assertEqual({self.post(large, eve)[0] for _ in range(36)}, {200})
        warning = "user:eve has written most: at least 9[0-9] %; raise the size in the setting 'retention'"
        until(lambda: re.search(warning, self.notices()), 20, "the warning")
        self.assertNotIn("has refused", self.notices())

        status, headers, body = [self.post(large, eve) for _ in range(40)][-1]
        self.assertEqual(status, 429)
        self.assertRegex(json.loads(body)["detail"], r"retention, 16.0 MiB, .* your share of it: about 12")
        self.assertIn(int(headers["Retry-After"]), range(86_000, 86_402))
        until(lambda: "the limit 'retention' has refused user:eve" in self.notices(), 20, "the notice")
        token = create_token(SECRET, "root", 600, tidings={"admin": True})
        self.assertIn("eve", follow(self.notices(), "refusals", "--url", self.node.url, "--token", token))
        metrics = self.node.get("/metrics", bearer("root", admin=True))[2].decode()
        self.assertRegex(metrics, r'tidings_payer_refusals{limit="retention",payer="user:eve"} [1-9]')

        token = create_token(SECRET, "eve", 600)
        device = wire.Client(self.mqtt, "d", user="", password=token, session_expiry=60, will=("a", b"x"), timeout=30)
        self.addCleanup(device.socket.close)
        self.assertEqual(device.publish("a", b"x", qos=1), 0x97)
        self.assertEqual(list(device.subscribe(("commands", 1))[0]), [1])
        self.assertEqual({self.post(large, bearer("bob"))[0] for _ in range(4)}, {200})
        self.assertEqual(len(self.node.json("/v1/history?topic=kept", bearer("ann"))["events"]), 1)

    def test_many_accounts(self):
        """Floods from 40 accounts displace no history"""
        self.start("anyone publish #, subscribe #\n", "--retention", "24h,64MiB")
        self.node.publish("kept", "first", bearer("ann"))
        for account in range(40):
            eve, size = bearer(f"eve-{account}"), 512 * KiB if account < 2 else 32 * KiB
            self.assertIn(429, (self.post(b"x" * size, eve)[0] for _ in range(200)))
        self.node.publish("kept", "second", bearer("ann"))
        self.assertEqual(len(self.node.json("/v1/history?topic=kept", bearer("ann"))["events"]), 2)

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

    def test_lone_writer(self):
        """A writer that displaces only its own history is not slowed, also after a restart"""
        self.start("anyone publish #\n", "--retention", "24h,4MiB")
        for _ in range(2):
            self.assertEqual({self.post(b"x" * (128 * KiB), bearer("ann"))[0] for _ in range(64)}, {200})
            self.node.kill()
            self.node.start()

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


if __name__ == "__main__":
    unittest.main()
