"""MQTT sessions that persist after their connections end."""

import json
import time

from harness.node import until
from harness.mqtt_packets import (
    PUBACK,
    PUBCOMP,
    PUBLISH,
    PUBREC,
    PUBREL,
    V5,
    V31,
    V311,
    VERSIONS,
    ack,
    connack,
    connect,
    disconnect,
    publish,
    subscribe,
    unsubscribe,
)
from harness.mqtt_test import MQTTTest

# How a client requests a persistent session, by version.
PERSISTENT = {V31: {"clean": False}, V311: {"clean": False}, V5: {"clean": False, "session_expiry": 300}}


class Sessions(MQTTTest):
    def kept(self, name, version, present=None):
        client = self.client(f"{name}-{version}", version, **PERSISTENT[version])
        if present is not None:
            self.assertEqual(client.connack.present, present if version != V31 else 0)
        return client

    def publisher(self):
        return self.client("", V5)

    def test_present(self):
        """CONNACK says "session present" only if there is a session: not the first time, and not after a clean start [MQTT-3.1.2-5] [MQTT-3.1.2-6] [MQTT-3.2.2-2] [MQTT-3.2.2-3]"""
        for version in (V311, V5):
            with self.subTest(version):
                self.kept("present", version, 0).close()
                self.kept("present", version, 1).close()
                self.client(f"present-{version}", version).close()
                self.kept("present", version, 0).close()
        # A clean start with an expiry creates a new session, which persists.
        self.assertEqual(self.client("present-5", session_expiry=60).connack.present, 0)
        self.assertEqual(self.client("present-5", clean=False).connack.present, 1)
        # The last connection's expiry counts: that one had none.
        self.assertEqual(self.client("present-5", clean=False).connack.present, 0)

    def test_disconnect_changes_expiry(self):
        """DISCONNECT can change the expiry of a session, and end it immediately"""
        client = self.client("expiring", clean=False, session_expiry=100)
        client.send(disconnect(0, session_expiry=0))
        self.assertEqual(client.read_to_end(), [])
        self.assertEqual(self.client("expiring", clean=False, session_expiry=1).connack.present, 0)
        time.sleep(0.2)
        self.assertEqual(self.client("expiring", clean=False, session_expiry=1).connack.present, 1)

    def test_disconnect_before_suback(self):
        """A client that sends DISCONNECT without waiting for SUBACK or UNSUBACK has changed its session, and misses no later message"""
        publisher = self.publisher()
        for version in (V311, V5):
            for case in ("alone", "after a message", "with CONNECT"):
                with self.subTest(version=version, case=case):
                    name = f"hasty/{version}/{case}"
                    first = publish("elsewhere", b"x", version=version) if case == "after a message" else b""
                    if case == "with CONNECT":
                        client, first = (
                            self.raw_connection(version),
                            connect(f"{name}-{version}", version, **PERSISTENT[version]),
                        )
                    else:
                        client = self.kept(name, version, 0)
                    client.send(first + subscribe(1, (f"{name}/#", 1), version=version) + disconnect())
                    client.read_to_end()
                    publisher.publish(f"{name}/a", b"missed", 1)
                    client = self.kept(name, version, 1)
                    self.assertEqual(client.receive().payload, b"missed")
                    client.send(
                        publish("elsewhere", b"x", version=version)
                        + unsubscribe(2, f"{name}/#", version=version)
                        + disconnect()
                    )
                    client.read_to_end()
                    self.assertEqual(
                        list(self.kept(name, version, 1).unsubscribe(f"{name}/#")), [0x11] if version == V5 else []
                    )

    def test_expires(self):
        """A session ends after its expiry interval [MQTT-3.1.2-23]"""
        self.client("mayfly", clean=False, session_expiry=1).close()

        def has_begun_to_expire():
            status, _, body = self.node.get("/v1/devices/mayfly")
            return status == 404 or "expiresAt" in json.loads(body).get("session", {})

        # The interval begins when the node has stored the disconnect.
        until(has_begun_to_expire, 30, "the node to store the disconnect")
        time.sleep(1.3)
        self.assertEqual(self.client("mayfly", clean=False, session_expiry=1).connack.present, 0)

    def test_missed(self):
        """QoS 1 and 2 messages that a disconnected client missed are delivered after it reconnects, in order and once [MQTT-3.1.2-4 of 3.1.1] [MQTT-4.5.0-1]"""
        for version in VERSIONS:
            with self.subTest(version):
                topics = [f"missed/{version}/{qos}" for qos in range(3)]
                client = self.kept("missed", version, 0)
                client.subscribe(*[(topic, qos) for qos, topic in enumerate(topics)])
                client.close()
                publisher = self.publisher()
                for number in range(20):
                    for topic in topics:
                        publisher.publish(topic, str(number), qos=2)
                client = self.kept("missed", version, 1)
                got = {topic: [] for topic in topics}
                for _ in range(40):
                    message = client.receive()
                    self.assertFalse(message.dup)
                    got[message.topic].append(int(message.payload))
                client.expect_nothing()
                self.assertEqual(got, {topics[0]: [], topics[1]: list(range(20)), topics[2]: list(range(20))})
                # All subscriptions persist, including those with QoS 0.
                publisher.publish(topics[0], "plain")
                self.assert_message(client.receive(), payload=b"plain", qos=0)

    def test_sent_again(self):
        """Unacknowledged messages are resent with their packet identifier and the DUP flag, before new ones [MQTT-4.4.0-1] [MQTT-3.3.1-1] [MQTT-4.6.0-1]"""
        for version in VERSIONS:
            with self.subTest(version):
                topic = f"again/{version}"
                client = self.kept("again", version)
                client.subscribe((topic, 2))
                publisher = self.publisher()
                for number, qos in enumerate((1, 2, 1, 2, 2)):
                    publisher.publish(topic, str(number), qos=qos)
                first = [client.message() for _ in range(5)]
                self.assertEqual([message.payload for message in first], [b"0", b"1", b"2", b"3", b"4"])
                self.assertEqual([message.qos for message in first], [1, 2, 1, 2, 2])
                # The third message is complete. The fourth was received, so only its PUBREL is left.
                client.send(ack(PUBACK, first[2].mid) + ack(PUBREC, first[3].mid))
                release = client.packet()
                self.assertEqual(release.bytes, ack(PUBREL, first[3].mid))
                client.close()
                publisher.publish(topic, "new", qos=1)
                for _ in range(2):
                    client = self.kept("again", version)
                    packets = [client.packet() for _ in range(5)]
                    self.assertIn(ack(PUBREL, first[3].mid), [packet.bytes for packet in packets])
                    messages = [packet for packet in packets if packet.kind == PUBLISH]
                    self.assertEqual(
                        [(each.payload, each.mid, each.dup) for each in messages[:3]],
                        [(first[index].payload, first[index].mid, True) for index in (0, 1, 4)],
                    )
                    self.assertEqual(messages[3].payload, b"new")
                    client.close()
                client = self.kept("again", version)
                packets = [client.packet() for _ in range(5)]
                for packet in packets:
                    if packet.kind == PUBREL:
                        client.send(ack(PUBCOMP, packet.mid))
                    elif packet.qos == 1:
                        client.send(ack(PUBACK, packet.mid))
                    else:
                        client.send(ack(PUBREC, packet.mid))
                        self.assertEqual(client.packet().bytes, ack(PUBREL, packet.mid))
                        client.send(ack(PUBCOMP, packet.mid))
                client.expect_nothing()
                client.close()
                self.kept("again", version).expect_nothing()

    def test_quota_of_resent(self):
        """The receive maximum of the new connection also applies to resent messages [MQTT-3.3.4-9]"""
        client = self.kept("quota", V5)
        client.subscribe(("quota", 1))
        publisher = self.publisher()
        for number in range(6):
            publisher.publish("quota", str(number), qos=1)
        for number in range(6):
            self.assert_message(client.message(), payload=str(number).encode())
        client.close()
        client = self.client("quota-5", receive_maximum=2, **PERSISTENT[V5])
        for number in range(0, 6, 2):
            pair = [client.message(), client.message()]
            self.assertEqual(
                [(each.payload, each.dup) for each in pair],
                [(str(number).encode(), True), (str(number + 1).encode(), True)],
            )
            client.expect_nothing()
            for message in pair:
                client.send(ack(PUBACK, message.mid))

    def test_incoming_twice(self):
        """A QoS 2 message that a client resends over another connection is stored once, before and after PUBREC [MQTT-4.3.3-10] [MQTT-4.3.3-12]"""
        subscriber = self.client("counter")
        subscriber.subscribe(("twice/#", 2))
        for version in VERSIONS:
            with self.subTest(version):
                for waits in (True, False):
                    client = self.kept("twice", version)
                    client.send(publish(f"twice/{version}/{waits}", "x", 2, 77, version=version))
                    if waits:
                        self.assertEqual(client.packet().bytes, ack(PUBREC, 77))
                    client.close()
                    for _ in range(2):
                        client = self.kept("twice", version)
                        client.send(publish(f"twice/{version}/{waits}", "x", 2, 77, dup=True, version=version))
                        self.assertEqual(client.packet().bytes, ack(PUBREC, 77))
                        client.close()
                    client = self.kept("twice", version)
                    client.send(ack(PUBREL, 77))
                    self.assertEqual(client.packet().bytes, ack(PUBCOMP, 77))
                    # After PUBREL, an equal message with the same packet identifier is a new message.
                    client.send(publish(f"twice/{version}/{waits}", "x", 2, 77, version=version))
                    self.assertEqual(client.packet().bytes, ack(PUBREC, 77))
                    client.send(ack(PUBREL, 77))
                    self.assertEqual(client.packet().bytes, ack(PUBCOMP, 77))
                    client.close()
                    got = [subscriber.receive().topic for _ in range(2)]
                    self.assertEqual(got, [f"twice/{version}/{waits}"] * 2)
                    subscriber.expect_nothing()

    def test_clean_start_forgets(self):
        """A clean start deletes subscriptions and the state of messages in both directions [MQTT-3.1.2-4]"""
        client = self.kept("forgetful", V5)
        client.subscribe(("forgotten", 1))
        self.publisher().publish("forgotten", "x", qos=1)
        client.message()
        client.send(publish("other", "x", 2, 5))
        self.assertEqual(client.packet().bytes, ack(PUBREC, 5))
        client.close()
        self.client("forgetful-5").close()
        client = self.kept("forgetful", V5, 0)
        client.send(ack(PUBREL, 5))
        self.assertEqual(client.packet().bytes, ack(PUBCOMP, 5, 0x92))
        self.publisher().publish("forgotten", "y", qos=1)
        client.expect_nothing()

    def test_unsubscribed(self):
        """A resumed session has the latest version of each subscription, and no removed ones [MQTT-3.10.4-1] [MQTT-3.8.4-3]"""
        client = self.kept("changing", V5)
        client.subscribe(("changing/a", 1), ("changing/b", 1), subscription_identifier=3)
        client.unsubscribe("changing/a")
        client.subscribe(("changing/b", 2), subscription_identifier=4)
        client.close()
        publisher = self.publisher()
        publisher.publish("changing/a", "x", qos=2)
        publisher.publish("changing/b", "y", qos=2)
        client = self.kept("changing", V5, 1)
        message = client.receive()
        self.assertEqual(
            (message.topic, message.qos, message.properties["subscription_identifier"]), ("changing/b", 2, [4])
        )
        client.expect_nothing()

    def test_retained_not_again(self):
        """Retained messages are sent after SUBSCRIBE, not after each connection. Unacknowledged ones are resent with the retain flag [MQTT-3.3.1-9]"""
        publisher = self.publisher()
        for number in range(3):
            publisher.publish(f"kept/{number}", str(number), qos=1, retain=True)
        client = self.client("holder", receive_maximum=2, **PERSISTENT[V5])
        client.subscribe(("kept/+", 1))
        first = [client.message(), client.message()]
        client.send(ack(PUBACK, first[0].mid))
        third = client.message()
        client.close()
        client = self.client("holder", **PERSISTENT[V5])
        again = [client.message(), client.message()]
        self.assertEqual(
            [(each.payload, each.retain, each.dup) for each in again],
            [(each.payload, True, True) for each in (first[1], third)],
        )
        for message in again:
            client.send(ack(PUBACK, message.mid))
        client.expect_nothing()
        client.close()
        self.client("holder", **PERSISTENT[V5]).expect_nothing()

    def test_takeover(self):
        """A second connection takes over the session and its messages in flight. The first one gets DISCONNECT 0x8E [MQTT-3.1.4-3] [MQTT-3.1.4-2 of 3.1.1]"""
        for version in VERSIONS:
            with self.subTest(version):
                topic = f"taken/{version}"
                first = self.kept("taken", version)
                first.subscribe((topic, 1))
                self.publisher().publish(topic, "x", qos=1)
                message = first.message()
                second = self.kept("taken", version, 1)
                again = second.message()
                self.assertEqual((again.payload, again.mid, again.dup), (b"x", message.mid, True))
                self.assert_ends(first, 0x8E, version)

    def test_more_than_the_window(self):
        """Messages beyond the receive maximum wait in the log, not in a queue. All are delivered in order"""
        client = self.client("slow", receive_maximum=3, **PERSISTENT[V5])
        client.subscribe(("slow/topic", 1))
        client.close()
        publisher = self.publisher()
        for number in range(300):
            publisher.publish("slow/topic", str(number), qos=1)
        client = self.client("slow", receive_maximum=3, **PERSISTENT[V5])
        for number in range(300):
            self.assert_message(client.receive(), payload=str(number).encode(), dup=False)
        client.expect_nothing()

    def test_without_identifier(self):
        """A client without an identifier can have a session, under the identifier that it is assigned"""
        client = self.client("", session_expiry=60)
        name = client.connack.properties["assigned_client_identifier"]
        client.subscribe(("nameless", 1))
        client.close()
        self.publisher().publish("nameless", "x", qos=1)
        client = self.client(name, clean=False, session_expiry=60)
        self.assertEqual(client.connack.present, 1)
        self.assert_message(client.receive(), payload=b"x")

    def test_exact_bytes(self):
        """The CONNACK of a resumed session has the flag 01"""
        self.kept("bytes", V311).close()
        connection = self.raw_connection(V311)
        self.assertEqual(self.kept("bytes", V311).connack.bytes, connack(version=V311, present=1))
        connection.close()


class Retention(MQTTTest):
    extra_options = ("--retention", "1h,1MiB", "--shards", "1")

    def test_gap_is_not_lost(self):
        """A gap is reported again until the client has acknowledged the message after it"""
        subscriber = self.client("behind", **PERSISTENT[V5])
        subscriber.subscribe(("behind", 1))
        self.publish("behind", "first")
        self.assertEqual(subscriber.receive().payload, b"first")
        subscriber.expect_nothing()
        subscriber.send(disconnect())
        start = self.fetch("GET", "/v1/events?topic=behind").json()["cursor"]

        def expired():
            for _ in range(20):
                self.publish("behind", "x" * 50_000)
            return "gap" in self.fetch("GET", f"/v1/events?topic=behind&cursor={start}&limit=1").json()

        until(expired, 30, "the first messages to be deleted")
        # The client receives the gap and a message, but acknowledges neither.
        for _ in range(2):
            subscriber = self.client("behind", receive_maximum=1, **PERSISTENT[V5])
            gap = subscriber.packet()
            self.assertEqual((gap.topic, json.loads(gap.payload)["reason"]), ("$tidings/gap", "expired"))
            self.assertEqual(subscriber.message().topic, "behind")
            subscriber.close()
        subscriber = self.client("behind", receive_maximum=1, **PERSISTENT[V5])
        self.assertEqual(subscriber.packet().topic, "$tidings/gap")
        self.assertEqual(subscriber.receive().topic, "behind")
        subscriber.message()
        subscriber.close()
        subscriber = self.client("behind", receive_maximum=1, **PERSISTENT[V5])
        self.assertEqual(subscriber.message().topic, "behind")
