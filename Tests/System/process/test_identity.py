"""Who a message is from, and who is present, comes from the credentials. No client can claim another name."""

import json
import pathlib
import secrets
import subprocess
import tempfile
import unittest

from harness.access import create_token
from harness.cluster import Cluster
from harness.node import BINARY, Node, until
from harness.sse import HTTPStream, SSEStream
from harness.websocket import WebSocket
from harness import mqtt_packets as mqtt
from harness.python_client import PATIENCE, tidings

RULES = """
anyone manage #, subscribe #, status, stamp chat/#
user gateway enter-as-anyone rooms/phones
"""
FORGED = [("tidings-sender", "ann"), ("colour", "red"), ("tidings-sender", "ann")]


class IdentityTestCase(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.folder = pathlib.Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.secret = secrets.token_hex(32).encode()
        (cls.folder / "secret").write_bytes(cls.secret)
        (cls.folder / "rules").write_text(RULES)
        cls.options = ("--access", f"{cls.folder}/rules", "--jwt-secret-file", f"{cls.folder}/secret")

    def token(self, user, **claims):
        return create_token(self.secret, user, 600, **claims)

    def headers(self, user, **claims):
        return {"Authorization": f"Bearer {self.token(user, **claims)}"}

    def closing(self, connection):
        self.addCleanup(connection.close)
        return connection

    def socket(self, user):
        return self.closing(WebSocket(self.node.port, headers=[f"Authorization: Bearer {self.token(user)}"]))


class SenderTests(IdentityTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cluster = Cluster(brokers=1, edges=1, options=cls.options, broker_options=("--shards", "2"))
        [cls.mqtt_port] = cluster.serve_mqtt()
        [cls.node] = cls.enterClassContext(cluster).edges

    def device(self, user, **more):
        return self.closing(
            mqtt.Client(self.mqtt_port, timeout=PATIENCE, user="ann", password=self.token(user), **more)
        )

    def senders(self, topic):
        return [
            (event.get("data"), event.get("sender"))
            for event in self.node.json(f"/v1/events?topic={topic}&since=earliest")["events"]
        ]

    def test_publishing(self):
        """Every way to publish stamps the verified user, also if the client claims to be another"""
        topic, bob = "chat/ways", self.headers("bob") | {"Tidings-Sender": "ann", "Content-Type": "text/plain"}
        self.assertEqual(self.node.request("PUT", f"/v1/streams/{topic}", "stream", bob)[0], 201)
        self.node.publish(topic, "post", bob)
        self.node.publish(topic, "leased", bob | {"Tidings-Lease": "1h"})
        self.node.publish(topic, "put", bob, "PUT")
        self.node.publish(topic, None, bob, "DELETE")
        self.node.publish(topic, "split", bob | {"Tidings-Split": "lines", "Tidings-Close": "false"})
        self.node.request("POST", "/v1/publish", json.dumps([{"topic": topic, "data": "batch", "sender": "ann"}]), bob)
        socket = self.socket("bob")
        socket.send({"op": "publish", "ref": 1, "topic": topic, "data": "socket", "sender": "ann"})
        socket.message("published")
        self.device("bob", version=mqtt.V311).publish(topic, b"mqtt 3", 1)
        device = self.device("bob", will=(topic, b"will", 1, False, {"user_property": FORGED}))
        device.publish(topic, b"mqtt 5", 2, user_property=FORGED)
        device.close()
        ways = ["stream", "post", "leased", "put", None, "split", "batch", "socket", "mqtt 3", "mqtt 5", "will"]
        until(lambda: len(self.senders(topic)) == len(ways), PATIENCE, "the will")
        self.assertEqual(self.senders(topic), [(way, "bob") for way in ways])

    def test_delivery(self):
        """Every transport delivers the sender: live, from the log, to consumers and with current values"""
        topic, name = "chat/all", 'zoë "z" '
        query = f"/v1/events?topic={topic}"

        def subscribe(start):
            events = self.closing(SSEStream(self.node.port, f"{query}&format=json&{start}"))
            lines = self.closing(HTTPStream(self.node.port, f"{query}&{start}", {"Accept": "application/x-ndjson"}))
            plain = self.closing(SSEStream(self.node.port, f"{query}&{start}"))
            return lambda: [
                json.loads(events.message()[2])["sender"],
                next(json.loads(line) for line in iter(lines.read_line, None) if b"hello" in line)["sender"],
                next(line for line in iter(plain.read_line, None) if line.startswith(b"sender: ")).decode()[
                    len("sender: ") : -1
                ],
            ]

        streams, socket, devices = (
            subscribe("since=earliest"),
            self.socket("reader"),
            [self.device("reader") for _ in range(3)],
        )
        socket.subscribe(topic)
        for device, subscription in zip(devices, [(topic, 0), (topic, 1), (f"$share/group/{topic}", 1)]):
            device.subscribe(subscription)
        self.device(name).publish(topic, b"hello", 1, retain=True, user_property=FORGED)
        self.assertEqual(streams() + subscribe("retained=true")() + [socket.message("event")["sender"]], [name] * 7)
        devices.append(self.device("reader"))
        devices[-1].buffered += devices[-1].subscribe((topic, 0))[1]
        for device in devices:
            self.assertEqual(
                device.message().properties["user_property"], [("tidings-sender", name), ("colour", "red")]
            )
        for path in (
            f"{query}&since=earliest&wait=5",
            f"{query}&since=earliest&consumer=c",
            f"{query}&retained=true",
            f"/v1/history?topic={topic}",
        ):
            self.assertEqual(self.node.json(path, self.headers("reader"))["events"][0]["sender"], name, path)
        self.assertEqual(self.node.get(f"/v1/topics/{topic}")[1]["Tidings-Sender"], "zo%C3%AB%20%22z%22%20")
        with tidings.Client(self.node.url) as client:
            self.assertEqual(next(client.subscribe(topic, since="earliest")).sender, name)

    def test_without_sender(self):
        """Without a rule, a user or a name that all protocols can carry, a message has no sender, and its publisher cannot add one"""
        reader = self.device("reader")
        reader.subscribe(("other", 1))
        self.device("bob").publish("other", b"x", 1, user_property=FORGED)
        self.assertEqual(reader.receive().properties["user_property"], [("colour", "red")])
        self.node.publish(
            "other", "x", {"Authorization": f"Bearer {tidings.create_token(self.secret, 'bob', stamp='other')}"}
        )
        self.assertEqual(self.senders("other"), [("x", None), ("x", "bob")])
        for headers in ({}, *(self.headers(user) for user in (None, "", "ann\n", "ann\x85", "a" * 129, "a" * 128))):
            self.node.request("POST", "/v1/publish", '[{"topic":"chat/none","data":"x","sender":"ann"}]', headers)
        self.assertEqual(self.senders("chat/none"), [("x", None)] * 6 + [("x", "a" * 128)])

    def test_largest_properties(self):
        """The largest MQTT properties leave room for the longest sender"""
        device = self.device("a" * 128)
        codes = [device.publish("chat/large", b"x", 1, correlation_data=b"c" * size) for size in (65_390, 65_391)]
        self.assertEqual((codes, self.senders("chat/large")), ([0, 0x97], [("x", "a" * 128)]))

    def test_restart(self):
        """A current value keeps its sender through a restart, and an export contains it"""
        with Node(*self.options, "--shards", "1") as node:
            node.publish("chat/kept", "x", self.headers("bob"), "PUT")
            node.terminate()
            exported = subprocess.run([BINARY, "export", "--data", node.data], capture_output=True, check=True).stdout
            self.assertEqual(json.loads(exported)["sender"], "bob")
            self.assertEqual(node.start().get("/v1/topics/chat/kept")[1]["Tidings-Sender"], "bob")


class MemberTests(IdentityTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.node = cls.enterClassContext(Node(*cls.options, "--shards", "1"))

    def expect(self, topic, members):
        def found():
            return {
                member["id"]: member.get("data") for member in self.node.json(f"/v1/presence?topic={topic}")["members"]
            }

        until(lambda: found() == members, PATIENCE, f"the members {members}")

    def enter(self, socket, topic, **member):
        socket.send({"op": "presence", "topic": topic, "member": member})
        while (answer := socket.message())["op"] not in ("entered", "error"):
            pass
        return answer.get("member") or answer["code"]

    def test_own_name(self):
        """A user is present under its own name, and can neither appear as another nor change another's data"""
        self.assertEqual(self.enter(self.socket("ann"), "rooms/1", data="busy"), "ann")
        bob = self.socket("bob")
        self.assertEqual(
            [self.enter(bob, "rooms/1", id=name, data="away") for name in ("ann", "bob")], ["forbidden", "bob"]
        )
        path = "/v1/events?topic=rooms/1&enter=rooms/1&wait=30"
        for accept in ("text/event-stream", "application/x-ndjson", "application/json"):
            status, _, body = self.node.get(f"{path}&member=ann&memberData=1", self.headers("bob") | {"Accept": accept})
            self.assertEqual((status, b"enter-as-anyone" in body), (403, True))
        self.assertEqual(
            [self.node.get(path + name, self.headers(None))[0] for name in ("", "&member=ann")], [400, 403]
        )
        self.closing(SSEStream(self.node.port, path, self.headers("cy")))
        self.expect("rooms/1", {"ann": "busy", "bob": "away", "cy": None})

    def test_grant(self):
        """A permission allows other names on its topics, and these members leave when it is withdrawn"""
        gateway = self.socket("gateway")
        self.assertEqual(
            [self.enter(gateway, topic, id="ann") for topic in ("rooms/2", "rooms/phones")], ["forbidden", "ann"]
        )
        headers = self.headers("bob", tidings={"enter-as-anyone": ["rooms/+"]})
        self.closing(SSEStream(self.node.port, "topic=x&enter=rooms/phones&member=cy", headers))
        self.expect("rooms/phones", {"ann": None, "cy": None})
        (self.folder / "new").write_text(RULES.replace("gateway", "nobody"))
        (self.folder / "new").rename(self.folder / "rules")
        self.expect("rooms/phones", {"cy": None})

    def test_other_user(self):
        """A WebSocket that signs in as another user does not stay present as the first one"""
        socket = self.socket("ann")
        socket.subscribe("x")
        self.assertEqual(self.enter(socket, "rooms/3"), "ann")
        socket.send({"op": "auth", "token": self.token("bob")})
        self.expect("rooms/3", {})
