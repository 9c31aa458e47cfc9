"""What a client creates belongs to its owner: others can neither use it nor use up the room for it, and an administrator can remove it."""

import json
import pathlib
import secrets
import shutil
import subprocess
import tempfile
import unittest

from harness.access import create_token
from harness.cluster import Cluster
from harness.mqtt import wire
from harness.node import BINARY, Node, free_port, until
from harness.websocket import WebSocket

# The harness reads the status of all nodes without signing in.
RULES = "anyone status, subscribe news/#\nusers manage #, subscribe #, writes unlimited\nuser root admin\n"
STORED = {"clean": False, "session_expiry": 100}


class OwnerTestCase(unittest.TestCase):
    """`node` serves HTTP, and MQTT on the port `mqtt`."""

    @classmethod
    def access_options(cls):
        folder = pathlib.Path(tempfile.mkdtemp(prefix="tidings-owners-"))
        cls.addClassCleanup(shutil.rmtree, folder)
        cls.secret = secrets.token_hex(32).encode()
        (folder / "secret").write_bytes(cls.secret)
        (folder / "rules").write_text(RULES)
        return "--access", f"{folder}/rules", "--jwt-secret-file", f"{folder}/secret"

    def token(self, user):
        return create_token(self.secret, user, 600)

    def call(self, user, method, path, body=None, **headers):
        """Returns the status and the JSON of the response."""
        status, _, data = self.node.request(
            method, path, body, {"Authorization": f"Bearer {self.token(user)}", **headers}, timeout=30
        )
        return status, data and json.loads(data)

    def connect(self, token, name="", **more):
        client = wire.Client(self.mqtt, name, timeout=30, **({"user": "", "password": token} if token else {}), **more)
        self.addCleanup(client.socket.close)
        return client

    def publish(self, user, topic, key):
        """Returns whether the message was a duplicate."""
        return self.call(user, "POST", f"/v1/topics/{topic}", "data", **{"Idempotency-Key": key})[1]["duplicate"]


class SeparationTests(OwnerTestCase):
    @classmethod
    def setUpClass(cls):
        cls.mqtt = free_port()
        # With one shard, everything competes for the same tables.
        cls.node = Node(*cls.access_options(), "--shards", "1", "--mqtt", f"127.0.0.1:{cls.mqtt}").start()
        cls.addClassCleanup(cls.node.stop)

    def test_consumer_names(self):
        """Each user has its own consumers: another one cannot take the name, see the topics, move the cursor or delete it"""
        created = self.call("ann", "GET", "/v1/events?consumer=billing&topic=secret/plans&ack=explicit")[1]
        reset = json.dumps({"cursor": created["cursor"], "reset": True})
        for method, path, body in (("GET", "", None), ("POST", "/ack", reset), ("DELETE", "", None)):
            self.assertEqual(self.call("bob", method, f"/v1/consumers/billing{path}", body)[0], 404)
            self.assertEqual(self.call("bob", method, f"/v1/consumers/billing{path}?owner=user:ann", body)[0], 403)
        self.assertEqual(self.call("bob", "GET", "/v1/events?consumer=billing&topic=other")[0], 200)
        self.assertEqual(self.call("bob", "DELETE", "/v1/consumers/billing")[0], 204)
        self.assertEqual(self.call("root", "POST", "/v1/consumers/billing/ack?owner=user:ann", reset)[0], 200)
        shown = self.call("ann", "GET", "/v1/consumers/billing")[1]
        self.assertEqual((shown["name"], shown["owner"], shown["topics"]), ("billing", "user:ann", ["secret/plans"]))

    def test_similar_names(self):
        """Users are different owners even if their names look the same, contain a zero byte, or are very long"""
        for user in ("\u00e9", "e\u0301", "%C3%A9", "a", "a\0b", "anonymous", "", "x" * 900 + "1", "x" * 900 + "2"):
            self.assertFalse(self.publish(user, "similar", "key"), user)
            self.assertTrue(self.publish(user, "similar", "key"), user)

    def test_consumer_quota(self):
        """A user whose consumers have reached the quota is told so, and others can still create theirs"""
        topics = [f"{number}/" + "x" * 1000 for number in range(250)]

        def create(user, number):
            return self.call(
                user,
                "POST",
                "/v1/events",
                json.dumps({"consumer": f"c{number}", "topics": topics}),
                **{"Content-Type": "application/json"},
            )

        answers = [create("greedy", number) for number in range(26)]
        self.assertEqual([status for status, _ in answers], [200] * 25 + [403])
        self.assertIn("Delete consumers", answers[-1][1]["detail"])
        self.assertEqual(create("modest", 0)[0], 200)
        self.assertEqual(self.call("greedy", "DELETE", "/v1/consumers/c0")[0], 204)
        self.assertEqual(create("greedy", 25)[0], 200)

    def test_session_quota(self):
        """A user whose sessions have reached the quota can neither add one nor let one grow, and others can"""
        token = self.token("hoarder")
        client = self.connect(token, "first", **STORED)
        with self.assertRaisesRegex(ConnectionError, "not accepted"):
            for number in range(900):
                self.connect(
                    token, f"{number}", will=("will", b"x" * 65_000, 0, False, {"will_delay": 100}), **STORED
                ).socket.close()
        filters = [(f"{number}/" + "x" * 1000, 1) for number in range(100)]
        client.send(wire.subscribe(1, *filters))
        answer = client.packet()
        self.assertEqual((answer.kind, answer.code), (wire.DISCONNECT, 0x97))
        self.assertEqual(self.connect(self.token("modest"), "0", **STORED).subscribe(*filters)[0], [1] * 100)
        self.assertEqual(
            self.call("root", "DELETE", "/v1/owned?kind=sessions&owner=user:hoarder"), (200, {"removed": number + 1})
        )

    def test_keys(self):
        """The idempotency key of one user does not suppress the message of another, over HTTP or MQTT"""
        self.assertEqual(
            [self.publish(user, "payments", "invoice-7") for user in ("ann", "bob", "ann")], [False, False, True]
        )
        for user in ("ann", "eve"):
            self.connect(self.token(user)).publish("payments", b"data", 1, user_property=[("tidings-key", "invoice-7")])
        self.assertEqual(len(self.call("ann", "GET", "/v1/history?topic=payments")[1]["events"]), 3)

    def test_tokens_without_user(self):
        """Two tokens without `sub` do not share an MQTT session, and the same token resumes its own"""
        first, second = (create_token(self.secret, None, 600, jti=name) for name in ("first", "second"))
        client = self.connect(first, "device", **STORED)
        client.subscribe(("private", 1))
        self.assertFalse(self.connect(second, "device", **STORED).connack.present)
        client.expect_nothing()
        self.assertTrue(self.connect(first, "device", **STORED).connack.present)

    def test_shared_subscriptions(self):
        """A client of another owner cannot take messages from a group by using its name"""
        clients = [self.connect(token) for token in (self.token("ann"), self.token("bob"), None)]
        for client in clients:
            client.subscribe(("$share/workers/news/jobs", 1))
        for number in range(3):
            self.call("ann", "POST", "/v1/topics/news/jobs", str(number))
        for client in clients:
            self.assertEqual([client.receive().payload for _ in range(3)], [b"0", b"1", b"2"])
            client.unsubscribe("$share/workers/news/jobs")

    def test_anonymous_groups(self):
        """Clients that have not signed in cannot use up the shared subscriptions"""
        anonymous = self.connect(None)
        codes, _ = anonymous.subscribe(*((f"$share/{number}/news/a", 1) for number in range(1000)))
        self.assertEqual(self.connect(self.token("ann")).subscribe(("$share/mine/news/a", 1))[0], [1])
        self.assertEqual(set(codes[500:]), {0x97})
        anonymous.unsubscribe(*(f"$share/{number}/news/a" for number in range(500)))

    def test_wills_of_closed_topics(self):
        """Wills that their topic refuses do not hold up the wills of others"""
        self.call("bob", "POST", "/v1/topics/ended", "last", **{"Tidings-Close": "true"})
        for number in range(70):
            self.connect(self.token("bob"), f"blocker-{number}", will=("ended", b"gone")).socket.close()
        self.connect(self.token("ann"), "sensor", will=("sensor/state", b"offline")).socket.close()
        until(lambda: self.call("ann", "GET", "/v1/history?topic=sensor/state")[1]["events"], 10, "the will")


class ValueQuotaTests(OwnerTestCase):
    # In the only shard, an owner has room for the large value and one small one, but not two.
    VALUE = "x" * 2000
    LARGE = "x" * 258_000
    LIMITS = ("--shards", "1", "--memory", "10MiB")

    def put(self, user, topic, value=VALUE, **headers):
        return self.call(user, "PUT", f"/v1/topics/{topic}", value, **headers)[0]

    def test_restart(self):
        """A user whose current values have reached the quota is told so, also after a restart, and others can still store theirs"""
        self.node = self.enterContext(Node(*self.access_options(), *self.LIMITS))
        self.assertEqual(
            [
                self.put("greedy", "a"),
                self.put("greedy", "b", self.LARGE, **{"Idempotency-Key": "k"}),
                self.put("greedy", "a"),
            ],
            [200] * 3,
        )
        status, problem = self.call("greedy", "PUT", "/v1/topics/c", self.VALUE)
        self.assertEqual(status, 507)
        self.assertIn("quota for topics and current values", problem["detail"])
        self.assertEqual(self.put("modest", "m"), 200)
        events = self.call("modest", "GET", "/v1/history?topic=a")[1]["events"]
        self.assertEqual(len(events), 2)
        self.assertNotIn("user:greedy", json.dumps(events))
        self.node.kill()
        self.node.start()
        self.assertEqual([self.put("greedy", "c"), self.put("modest", "n"), self.put("modest", "o")], [507, 200, 200])
        self.assertEqual(self.call("greedy", "DELETE", "/v1/topics/a")[0] // 100, 2)
        self.assertEqual(self.put("greedy", "c"), 200)

    def test_ways_of_publishing(self):
        """Values from batches, WebSockets, MQTT and wills count for their user"""
        # A group is confirmed when all shards have it.
        cluster = Cluster(brokers=3, edges=1, options=self.access_options(), broker_options=self.LIMITS, shards=4)
        (self.mqtt,) = cluster.serve_mqtt()
        self.addCleanup(cluster.stop)
        self.node = cluster.start().edges[0]

        def values(user):
            return [
                {"topic": f"{user}/{number}", "data": value, "retain": True}
                for number, value in enumerate([self.VALUE, self.VALUE, self.LARGE])
            ]

        results = self.call("batch", "POST", "/v1/publish", json.dumps(values("batch")))[1]["results"]
        self.assertEqual([result.get("error", {}).get("status") for result in results], [None, None, 507])

        socket = WebSocket(self.node.port, headers=[f"Authorization: Bearer {self.token('socket')}"])
        self.addCleanup(socket.close)
        socket.message("welcome")
        for value in values("socket"):
            socket.send({"op": "publish", "ref": "r", **value})
        self.assertEqual([socket.message().get("code") for _ in range(3)], [None, None, "memory-full"])

        client = self.connect(self.token("device"), "device")
        codes = [
            client.publish(value["topic"], value["data"], qos, retain=True)
            for value, qos in zip(values("device"), [1, 2, 1])
        ]
        self.assertEqual(codes, [0, 0, 0x97])

        for number in range(2):
            self.connect(
                self.token("mortal"), f"{number}", will=(f"wills/{number}", self.VALUE.encode(), 1, True)
            ).socket.close()
        until(
            lambda: all(
                self.call("root", "GET", f"/v1/history?topic=wills/{number}")[1]["events"] for number in range(2)
            ),
            30,
            "the wills",
        )

        self.assertEqual(
            [self.put(user, "more", self.LARGE) for user in ("batch", "socket", "device", "mortal", "modest")],
            [507] * 4 + [200],
        )


class AdministrationTests(OwnerTestCase):
    """On a cluster, so that all lists and removals cross the links."""

    @classmethod
    def setUpClass(cls):
        cluster = Cluster(brokers=3, edges=1, options=cls.access_options(), broker_options=("--shards", "3"))
        (cls.mqtt,) = cluster.serve_mqtt()
        cls.addClassCleanup(cluster.stop)
        cls.node = cluster.start().edges[0]

    def listed(self, query, path="/v1/owned"):
        """Returns all items, from pages of three."""
        items, after = [], ""
        while after is not None:
            status, page = self.call("root", "GET", f"{path}?{query}&limit=3&after={after}")
            self.assertEqual(status, 200, page)
            self.assertLessEqual(len(page["items"]), 3)
            items, after = items + page["items"], page.get("next")
        return items

    def command(self, *words):
        return subprocess.run(
            [BINARY, *words, "--url", self.node.url, "--token", self.token("root")],
            capture_output=True,
            text=True,
            check=True,
        ).stdout

    def test_consumers(self):
        """An administrator lists the consumers of all users in pages, and removes those of one"""
        expected = [(f"user:{user}", f"c{number}") for user in ("ann", "bob") for number in range(4)]
        for owner, name in expected:
            self.call(owner[5:], "GET", f"/v1/events?consumer={name}&topic=a")
        self.assertEqual([(each["owner"], each["name"]) for each in self.listed("", "/v1/consumers")], expected)
        self.assertEqual(self.call("root", "DELETE", "/v1/owned?kind=consumers&owner=user:ann"), (200, {"removed": 4}))
        self.command("consumers", "delete", "c0", "--owner", "user:bob")
        self.assertEqual(
            self.command("owned", "consumers").split(), "NAME OWNER c1 user:bob c2 user:bob c3 user:bob".split()
        )

    def test_sessions(self):
        """Removing a session disconnects its client, which then starts with a new one"""
        clients = [self.connect(token, "device", **STORED) for token in (None, self.token("ann"))]
        self.assertEqual(
            self.listed("kind=sessions"),
            [{"name": "device", "owner": "anonymous"}, {"name": "device", "owner": "user:ann"}],
        )
        self.command("owned", "sessions", "device", "--owner", "anonymous", "--remove")
        self.assertEqual(clients[0].packet().kind, wire.DISCONNECT)
        clients[1].expect_nothing()
        self.assertFalse(self.connect(None, "device", **STORED).connack.present)

    def test_shared_subscriptions(self):
        """A removed shared subscription is gone, unless it has connected members: they continue with new messages"""
        absent, present = self.connect(self.token("cat"), "absent", **STORED), self.connect(self.token("cat"))
        absent.subscribe(("$share/old/jobs/#", 1))
        present.subscribe(("$share/busy/jobs/#", 1))
        absent.send(wire.disconnect())
        absent.read_to_end()
        self.assertEqual(
            [(each["name"], each["topic"]) for each in self.listed("kind=groups")],
            [("busy", "jobs/#"), ("old", "jobs/#")],
        )
        self.assertEqual(self.call("root", "DELETE", "/v1/owned?kind=groups&owner=user:cat"), (200, {"removed": 6}))
        until(lambda: [each["name"] for each in self.listed("kind=groups")] == ["busy"], 10, "the member to join again")
        # Another member is confirmed when all shards have the group.
        other = self.connect(self.token("cat"))
        other.subscribe(("$share/busy/jobs/#", 1))
        other.unsubscribe("$share/busy/jobs/#")
        self.call("cat", "POST", "/v1/topics/jobs/1", "new")
        self.assertEqual(present.receive().payload, b"new")
        self.call("root", "DELETE", "/v1/owned?kind=sessions&owner=user:cat")

    def test_keys(self):
        """A removed idempotency key can be used again"""
        for key in ("one", "two"):
            self.publish("ann", "payments", key)
        self.assertEqual(self.listed("kind=keys&name=two"), [{"name": "two", "owner": "user:ann"}])
        self.assertEqual(
            self.call("root", "DELETE", "/v1/owned?kind=keys&owner=user:ann&name=one"), (200, {"removed": 1})
        )
        self.assertEqual([self.publish("ann", "payments", key) for key in ("one", "two")], [False, True])

    def test_refusals(self):
        """Only administrators list and remove, and a removal must name an owner"""
        for method in ("GET", "DELETE"):
            self.assertEqual(self.call("ann", method, "/v1/owned?kind=keys&owner=user:ann")[0], 403)
        self.assertEqual(self.call("root", "DELETE", "/v1/owned?kind=keys")[0], 400)
        for query in (
            "",
            "kind=forks",
            "kind=keys&limit=1001",
            "kind=keys&after=*",
            "kind=keys&owner=%00",
            "kind=keys&onwer=a",
        ):
            self.assertEqual(self.call("root", "GET", f"/v1/owned?{query}")[0], 400, query)


if __name__ == "__main__":
    unittest.main()
