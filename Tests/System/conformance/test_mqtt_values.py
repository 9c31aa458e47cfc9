"""MQTT retained messages and wills."""

import time

import pytest

from harness.mqtt_packets import (
    RETAIN_AS_PUBLISHED,
    RETAIN_IF_NEW,
    RETAIN_NEVER,
    PING,
    PINGRESP,
    PUBACK,
    PUBLISH,
    PUBREC,
    SUBACK,
    V31,
    V311,
    V5,
    VERSIONS,
    ack,
    disconnect,
    publish,
    subscribe,
)
from harness.mqtt_test import MALFORMED, MQTTTest


class Retained(MQTTTest):
    def values(self, client, *subscriptions, **more):
        """Subscribes, and returns the retained messages that arrive, by topic."""
        codes, before = client.subscribe(*subscriptions, **more)
        client.send(PING)
        while (packet := client.packet()).kind != PINGRESP:
            if packet.qos:
                client.send(ack(PUBACK if packet.qos == 1 else PUBREC, packet.mid))
            before.append(packet)
        return {each.topic: each for each in before}

    def test_closed_topic(self):
        """A late subscriber gets the retained message of a closed topic, and not its last message as if that were new"""
        self.node.publish("closed/command", "idle", method="PUT")
        self.node.publish("closed/command", "reboot", {"Tidings-Close": "true"})
        subscriber = self.client("after-the-end", V311)
        self.assertEqual(self.values(subscriber, ("closed/command", 0))["closed/command"].payload, b"idle")
        self.assertEqual(self.values(subscriber, ("closed/next", 0)), {})
        self.node.publish("closed/next", "new")
        self.assertEqual(subscriber.message().payload, b"new")

    def test_set_replace_clear(self):
        """A retained message is stored, replaced by the next one, and deleted by an empty one [MQTT-3.3.1-5] [MQTT-3.3.1-6] [MQTT-3.3.1-7] [MQTT-3.3.1-8]"""
        for version in VERSIONS:
            with self.subTest(version):
                writer = self.client("keeper", version)
                subscriber = self.client("late", version)
                topic = f"kept/{version}"
                self.assertEqual(self.values(subscriber, (topic, 0)), {})
                writer.publish(topic, "first", 1, retain=True)
                # Existing subscribers receive it as a normal message.
                self.assertEqual(subscriber.packet().bytes, publish(topic, "first", version=version))
                writer.publish(topic, "passing", 1)
                self.assertEqual(subscriber.packet().bytes, publish(topic, "passing", version=version))
                late = self.client("later", version)
                self.assertEqual(
                    self.values(late, (topic, 0))[topic].bytes, publish(topic, "first", retain=True, version=version)
                )
                writer.publish(topic, "second", 2, retain=True)
                self.assertEqual(late.message().payload, b"second")
                self.assertEqual(self.values(self.client("latest", version), (topic, 0))[topic].payload, b"second")
                writer.publish(topic, b"", 1, retain=True)
                self.assertEqual(late.packet().bytes, publish(topic, b"", version=version))
                self.assertEqual(self.values(self.client("none", version), (topic, 0)), {})

    def test_wildcards(self):
        """A subscription with a wildcard receives every matching retained message once [MQTT-3.3.1-9]"""
        writer = self.client("filler")
        for number in range(40):
            writer.publish(f"wild/{number}/x", str(number), 1, retain=True)
        got = self.values(self.client("wildcards"), ("wild/+/x", 1))
        self.assertEqual({int(each.payload) for each in got.values()}, set(range(40)))
        self.assertTrue(all(each.retain and each.qos == 1 for each in got.values()))

    def test_handling(self):
        """Retain handling 0 always sends retained messages, 1 only for new subscriptions, 2 never [MQTT-3.3.1-9] [MQTT-3.8.4-4] [MQTT-3.3.1-10] [MQTT-3.3.1-11]"""
        self.publish("handled", "x", method="PUT")
        client = self.client("handling")
        self.assertEqual(set(self.values(client, ("handled", RETAIN_IF_NEW))), {"handled"})
        self.assertEqual(self.values(client, ("handled", RETAIN_IF_NEW)), {})
        self.assertEqual(set(self.values(client, ("handled", 0))), {"handled"})
        self.assertEqual(set(self.values(client, ("handled", 0))), {"handled"})
        self.assertEqual(self.values(client, ("handled", RETAIN_NEVER)), {})
        client.unsubscribe("handled")
        self.assertEqual(self.values(client, ("handled", RETAIN_NEVER)), {})
        client.unsubscribe("handled")
        self.assertEqual(set(self.values(client, ("handled", RETAIN_IF_NEW))), {"handled"})

    def test_as_published(self):
        """Live messages keep the retain flag for subscriptions with "retain as published" [MQTT-3.3.1-12] [MQTT-3.3.1-13]"""
        asks, plain = self.client("as published"), self.client("plain")
        asks.subscribe(("published/as", RETAIN_AS_PUBLISHED | 1))
        plain.subscribe(("published/as", 1))
        writer = self.client("writer")
        for retain, payload in ((True, "x"), (False, "y"), (True, b"")):
            writer.publish("published/as", payload, 1, retain=retain)
            self.assert_message(asks.receive(), retain=retain)
            self.assert_message(plain.receive(), retain=False)

    def test_more_than_window(self):
        """All retained messages are delivered, even if there are more than the client's receive maximum"""
        writer = self.client("filler")
        count = 200
        for number in range(count):
            self.publish(f"flood/{number}", f"{number}", method="PUT")
        for number in range(0, count, 9):
            writer.publish(f"flood/{number}", f"{number}", 1, retain=True)
        for version, more in ((V5, {"receive_maximum": 3}), (V5, {"receive_maximum": 1}), (V311, {})):
            with self.subTest(version=version, **more):
                client = self.client("flooded", version, **more)
                codes, got = client.subscribe(("flood/+", 2))
                window = more.get("receive_maximum", 1024)
                self.assertLessEqual(len(got), window)
                # Acknowledge one message after another, and receive each once.
                client.buffered = got
                seen = [client.receive() for _ in range(count)]
                self.assertEqual(sorted(int(each.payload) for each in seen), list(range(count)))
                self.assertTrue(all(each.retain for each in seen))
                client.expect_nothing()

    def test_known_while_pending(self):
        """Two subscriptions to the same filter in one write return the retained message once [MQTT-3.3.1-10]"""
        self.publish("twice", "x", method="PUT")
        client = self.client("twice")
        client.send(
            subscribe(1, ("twice", RETAIN_IF_NEW))
            + subscribe(2, ("twice", RETAIN_IF_NEW))
            + subscribe(3, ("elsewhere", 0))
        )
        packets = [client.packet() for _ in range(4)]
        self.assertEqual([each.mid for each in packets if each.kind == SUBACK], [1, 2, 3])
        self.assertEqual([each.payload for each in packets if each.kind == PUBLISH], [b"x"])
        # A duplicate would arrive before the next message.
        self.publish("twice", "y")
        self.assert_message(client.message(), payload=b"y", retain=False)
        client.expect_nothing()

    def test_shared_with_http(self):
        """Values set or deleted over HTTP are MQTT retained messages, and the reverse"""
        client = self.client("both ways")
        self.fetch("PUT", "/v1/topics/both/a", {"Content-Type": "text/css"}, "by HTTP")
        got = self.values(client, ("both/+", 1))
        self.assert_message(got["both/a"], payload=b"by HTTP", retain=True, content_type="text/css", qos=1)
        client.publish("both/b", "by MQTT", 1, retain=True, content_type="text/plain")
        response = self.fetch("GET", "/v1/topics/both/b")
        self.assertEqual((response.body, response["Content-Type"]), (b"by MQTT", "text/plain"))
        self.assertEqual(client.receive().payload, b"by MQTT")
        self.fetch("DELETE", "/v1/topics/both/a")
        self.assert_message(client.receive(), topic="both/a", payload=b"")
        client.publish("both/b", b"", 1, retain=True)
        self.assertEqual(self.fetch("GET", "/v1/topics/both/b").status, 404)

    def test_atomic(self):
        """Between a retained message and the live messages there are no gaps or duplicates"""
        writer = self.client("racer")
        for round in range(20):
            topic = f"race/{round}"
            subscriber = self.client(f"racing {round}")
            writer.send(b"".join(publish(topic, str(number), 1, number, retain=True) for number in range(1, 11)))
            codes, got = subscriber.subscribe((topic, 0))
            writer_acks = [writer.packet() for _ in range(10)]
            self.assertEqual(len(writer_acks), 10)
            while not got or got[-1].payload != b"10":
                got.append(subscriber.message())
            numbers = [int(each.payload) for each in got]
            self.assertEqual(numbers, list(range(numbers[0], 11)), f"round {round}")
            self.assertEqual([each.retain for each in got if each.retain], [True] if got[0].retain else [])


class Wills(MQTTTest):
    def watcher(self, topic, version=V5):
        watcher = self.client(f"watcher {topic}", version)
        watcher.subscribe((topic, 2))
        return watcher

    def test_lost(self):
        """When a connection is lost, the will is sent with its QoS [MQTT-3.1.2-7] [MQTT-3.1.2-8] [MQTT-3.1.2-9]"""
        for version in VERSIONS:
            watcher = self.watcher("will/lost", version)
            for qos in (0, 1, 2):
                with self.subTest(version=version, qos=qos):
                    self.client("loser", version, will=("will/lost", f"{version}", qos, False)).close()
                    self.assert_message(watcher.receive(), payload=str(version).encode(), qos=qos, retain=False)

    def test_disconnect(self):
        """A normal DISCONNECT removes the will. With reason 0x04, or an error, the will is sent [MQTT-3.14.4-3] [MQTT-3.1.2-10] [MQTT-3.14.4-2]"""
        watcher = self.watcher("will/leave")
        for number, (version, packet, sent) in enumerate(
            (
                (V31, disconnect(), False),
                (V311, disconnect(), False),
                (V5, disconnect(), False),
                (V5, disconnect(0), False),
                (V5, disconnect(4), True),
                (V5, disconnect(0x80), True),
                (V5, disconnect(0, reason_string="bye"), False),
            )
        ):
            with self.subTest(packet.hex(), version=version):
                client = self.client("leaver", version, will=("will/leave", str(number), 1, False))
                client.send(packet)
                self.assert_ends(client)
                # The next message shows whether a will was sent before it, because messages of one topic are ordered.
                if not sent:
                    self.publish("will/leave", f"after {number}")
                self.assertEqual(watcher.receive().payload.decode(), str(number) if sent else f"after {number}")

    def test_error(self):
        """The will is sent after a protocol error, and when another connection takes over the client identifier"""
        watcher = self.watcher("will/error")
        client = self.client("breaker", will=("will/error", "broken", 1, False))
        client.send(b"\x00\x00")
        self.assert_ends(client, MALFORMED)
        self.assertEqual(watcher.receive().payload, b"broken")
        client = self.client("twin", will=("will/error", "taken over", 1, False))
        self.client("twin")
        self.assert_ends(client, 0x8E)
        self.assertEqual(watcher.receive().payload, b"taken over")

    @pytest.mark.alone
    def test_keep_alive(self):
        """After 1.5 times the keep-alive without a packet, the client gets 0x8D and is disconnected, and its will is sent. PINGREQ prevents this [MQTT-3.1.2-22] [MQTT-3.12.4-1]"""
        watcher = self.watcher("will/alive")
        began = time.monotonic()
        silent = {
            version: self.client(
                f"silent {version}", version, keep_alive=1, will=("will/alive", str(version), 0, False)
            )
            for version in VERSIONS
        }
        half = self.client("half a packet", keep_alive=1)
        half.send(b"\xc0")
        lively = self.client("lively", keep_alive=1)
        without = self.client("without", keep_alive=0)
        for version, client in silent.items():
            client.socket.settimeout(0.5)
            while True:
                try:
                    self.assert_ends(client, 0x8D, version)
                    break
                except TimeoutError:
                    lively.expect_nothing()
        took = time.monotonic() - began
        self.assertTrue(1.4 < took < 2.5, took)
        self.assert_ends(half, 0x8D)
        lively.expect_nothing()
        without.expect_nothing()
        self.assertEqual({watcher.receive().payload for _ in VERSIONS}, {b"3", b"4", b"5"})

    def test_retained(self):
        """A will can be retained and has its properties. An empty one deletes the retained message [MQTT-3.1.2-14] [MQTT-3.1.2-15] [MQTT-3.1.3-10]"""
        more = {
            "content_type": "text/plain",
            "response_topic": "a/b",
            "correlation_data": b"\1",
            "message_expiry": 500,
            "payload_format": 1,
            "user_property": [("x", "1"), ("x", "2"), ("tidings-event", "gone")],
        }
        watcher = self.watcher("will/kept")
        self.client("retainer", will=("will/kept", "offline", 1, True, more)).close()
        message = self.assert_message(
            watcher.receive(),
            payload=b"offline",
            retain=False,
            content_type="text/plain",
            response_topic="a/b",
            correlation_data=b"\1",
            payload_format=1,
        )
        self.assertEqual(
            sorted(message.properties["user_property"]), [("tidings-event", "gone"), ("x", "1"), ("x", "2")]
        )
        self.assertTrue(499 <= message.properties["message_expiry"] <= 500)
        self.assertEqual(self.retained_value("will/kept"), b"offline")
        self.client("retainer", will=("will/kept", b"", 1, True)).close()
        watcher.receive()
        self.assertIsNone(self.retained_value("will/kept"))

    def test_delay(self):
        """A will is sent after its delay, or when the session ends if that is earlier. If the client reconnects in time, it is not sent [MQTT-3.1.3-9]"""
        watcher = self.watcher("will/late")
        watcher.socket.settimeout(30)
        self.client("returner", session_expiry=60, will=("will/late", "never", 1, False, {"will_delay": 5})).close()
        self.client("returner", clean=False, session_expiry=60)
        began = time.monotonic()
        self.client("delayer", session_expiry=1, will=("will/late", "ended", 1, False, {"will_delay": 60})).close()
        self.client("waiter", session_expiry=60, will=("will/late", "delayed", 1, False, {"will_delay": 5})).close()
        self.assert_message(watcher.receive(), payload=b"ended")
        self.assertGreater(time.monotonic() - began, 0.9)
        self.assert_message(watcher.receive(), payload=b"delayed")
        self.assertGreater(time.monotonic() - began, 4.9)
        self.client("immediate", session_expiry=0, will=("will/late", "at once", 1, False, {"will_delay": 60})).close()
        self.assert_message(watcher.receive(), payload=b"at once")
