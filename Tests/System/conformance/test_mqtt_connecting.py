"""MQTT CONNECT, and other packets before it, in versions 3.1, 3.1.1 and 5.0.

Statements have the numbers of the 5.0 specification. Those of 3.1.1 are marked.
"""

import threading
import time

from harness.mqtt_packets import (
    AUTH,
    CONNACK,
    RETAIN_IF_NEW,
    RawConnection,
    PING,
    PINGRESP,
    PONG,
    PUBACK,
    PUBCOMP,
    PUBLISH,
    PUBREC,
    PUBREL,
    SUBACK,
    SUBSCRIBE,
    UNSUBACK,
    V31,
    V311,
    V5,
    VERSIONS,
    ack,
    connack,
    connect,
    disconnect,
    packet,
    properties,
    publish,
    suback,
    subscribe,
    unsuback,
    unsubscribe,
)
from harness.mqtt_test import MALFORMED, PROTOCOL_ERROR, ANNOUNCED_LIMITS, MQTTTest


class Connecting(MQTTTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        # Clients have ten seconds for a complete CONNECT. The last test of the class checks this.
        cls.began = time.monotonic()
        cls.silent = {
            "nothing": RawConnection(cls.mqtt, timeout=15),
            "half a CONNECT": RawConnection(cls.mqtt, timeout=15),
            "the first byte": RawConnection(cls.mqtt, timeout=15),
        }
        cls.silent["half a CONNECT"].send(connect("half")[:9])
        cls.silent["the first byte"].send(b"\x10")
        cls.ended = {}

        def wait(name, connection):
            cls.ended[name] = (connection.read_to_end(), time.monotonic() - cls.began)

        cls.waiting = [threading.Thread(target=wait, args=each, daemon=True) for each in cls.silent.items()]
        for thread in cls.waiting:
            thread.start()

    def test_exact(self):
        """CONNECT is answered with CONNACK, with the exact bytes of each version [MQTT-3.2.0-1] [MQTT-3.2.2-1] [MQTT-3.2.2-2]"""
        cases = {
            V31: (bytes.fromhex("10 0f 00 06 4d 51 49 73 64 70 03 02 00 3c 00 01 61"), bytes.fromhex("20 02 00 00")),
            V311: (bytes.fromhex("10 0d 00 04 4d 51 54 54 04 02 00 3c 00 01 61"), bytes.fromhex("20 02 00 00")),
            V5: (
                bytes.fromhex("10 0e 00 04 4d 51 54 54 05 02 00 3c 00 00 01 61"),
                bytes.fromhex("20 0e 00 00 0b 21 04 00 27 00 11 00 00 22 00 40"),
            ),
        }
        for version, (sent, expected) in cases.items():
            for suffix, size in (("", len(sent)), (", byte by byte", 1)):
                with self.subTest(f"{version}{suffix}"):
                    connection = self.raw_connection(version).send_in_pieces(sent, size)
                    self.assertEqual(connection.packet().bytes, expected)
                    connection.send(PING)
                    self.assertEqual(connection.packet().bytes, PONG)

    def test_announced_limits(self):
        """CONNACK announces the node's limits, and the session expiry if it is shorter than requested"""
        self.assertEqual(self.client("terms").connack.properties, ANNOUNCED_LIMITS)
        self.assertEqual(self.client("expiry", session_expiry=300).connack.properties, ANNOUNCED_LIMITS)
        self.assertEqual(
            self.client("expiry", session_expiry=0xFFFFFFFF).connack.properties,
            {"session_expiry": 7 * 24 * 3600, **ANNOUNCED_LIMITS},
        )

    def test_assigned_identifier(self):
        """A client without an identifier gets a unique one in MQTT 5, and is accepted in 3.1.1 [MQTT-3.1.3-6] [MQTT-3.1.3-7] [MQTT-3.2.2-16]"""
        names = {self.client().connack.properties["assigned_client_identifier"] for _ in range(5)}
        self.assertEqual(len(names), 5)
        self.assertNotIn("", names)
        self.assertEqual(self.client("", V311).connack.bytes, connack(version=V311))

    def test_empty_identifier(self):
        """Without an identifier, MQTT 3.1.1 allows no persistent session, and 3.1 no connection: return code 2 [MQTT-3.1.3-8 of 3.1.1] [MQTT-3.1.3-9 of 3.1.1]"""
        for version, clean in ((V311, False), (V31, True), (V31, False)):
            with self.subTest(version=version, clean=clean):
                connection = self.raw_connection(version).send(connect("", version, clean))
                self.assertEqual([each.bytes for each in connection.read_to_end()], [connack(2, version=version)])

    def test_names_and_levels(self):
        """A wrong protocol name closes the connection. A wrong protocol level returns 0x84 or return code 1 [MQTT-3.1.2-1] [MQTT-3.1.2-2] [MQTT-3.1.2-2 of 3.1.1]"""
        for name in ("MQTTX", "mqtt", "", "MQIsdP", "HTTP", "M" * 60):
            with self.subTest(name):
                self.assert_ends(self.raw_connection().send(connect("a", V311, name=name)))
        cases = (
            ("MQTT", 6, V5, 0x84),
            ("MQTT", 3, V311, 1),
            ("MQTT", 2, V311, 1),
            ("MQTT", 0x85, V311, 1),
            ("MQIsdp", 4, V31, 1),
            ("MQIsdp", 5, V31, 1),
        )
        for name, level, answered, code in cases:
            with self.subTest(name, level=level):
                packets = self.raw_connection(answered).send(connect("a", V311, name=name, level=level)).read_to_end()
                self.assertEqual([(each.kind, each.code, each.present) for each in packets], [(CONNACK, code, 0)])

    def test_before_connect(self):
        """Any other packet before CONNECT closes the connection without a response [MQTT-3.1.0-1] [MQTT-3.14.0-1]"""
        early = {
            "PUBLISH": publish("early/message", "x", retain=True, version=V311),
            "SUBSCRIBE": subscribe(1, ("#", 0), version=V311),
            "PINGREQ": PING,
            "DISCONNECT": disconnect(),
            "PUBREL": ack(PUBREL, 1),
            "UNSUBSCRIBE": unsubscribe(1, "#", version=V311),
            "AUTH": packet(AUTH, 0, b""),
            "CONNACK": connack(),
            "an HTTP request": b"GET / HTTP/1.1\r\nHost: a\r\n\r\n",
            "zeros": bytes(20),
            "TLS": bytes.fromhex("16 03 01 02 00 01 00"),
        }
        for name, sent in early.items():
            with self.subTest(name):
                self.assert_ends(self.raw_connection().send(sent + connect("late")))
        self.assertIsNone(self.retained_value("early/message"))

    def test_bad_connects(self):
        """An invalid CONNECT gets a reason code in MQTT 5; earlier versions close the connection [MQTT-3.1.2-3] [MQTT-3.1.2-11] [MQTT-3.1.2-12] [MQTT-3.1.2-13] [MQTT-3.1.4-1] [MQTT-3.1.4-6] [MQTT-3.2.2-6] [MQTT-3.2.2-7] [MQTT-4.12.0-1]"""
        will = ("w", "x")
        cases = [
            ("a reserved flag", dict(flags=0x03), MALFORMED),
            ("will QoS without a will", dict(flags=0x0A), MALFORMED),
            ("will retain without a will", dict(flags=0x22), MALFORMED),
            ("will QoS 3", dict(will=will, flags=0x1E), MALFORMED),
            ("a missing user name", dict(flags=0x82), MALFORMED),
            ("an identifier that is not UTF-8", dict(client=b"\xc3\x28"), MALFORMED),
            ("an identifier with a null", dict(client=b"a\0b"), MALFORMED),
            ("an identifier that is too long", dict(client="x" * 1025), 0x85),
            ("a will with a wildcard", dict(client="a", will=("w/#", "x")), 0x90),
            ("a will without a topic", dict(client="a", will=("", "x")), 0x90),
        ]
        for version in (V311, V5):
            for name, more, code in cases:
                with self.subTest(name, version=version):
                    packets = (
                        self.raw_connection(version)
                        .send(
                            connect(version=version, **{"client": "bad", **more})
                            + publish("bad/connect", "x", retain=True, version=version)
                        )
                        .read_to_end()
                    )
                    expected = (
                        [(CONNACK, code)]
                        if version == V5
                        else [(CONNACK, {0x85: 2, 0x90: 5}[code])]
                        if code in (0x85, 0x90)
                        else []
                    )
                    self.assertEqual([(each.kind, each.code) for each in packets], expected)
        fives = [
            ("a receive maximum of 0", dict(receive_maximum=0), PROTOCOL_ERROR),
            ("a packet size of 0", dict(maximum_packet_size=0), PROTOCOL_ERROR),
            ("request problem information 2", dict(request_problem_information=2), PROTOCOL_ERROR),
            ("session expiry twice", dict(session_expiry=[1, 2]), PROTOCOL_ERROR),
            ("a property of PUBLISH", dict(topic_alias=1), MALFORMED),
            ("authentication data without a method", dict(authentication_data=b"x"), PROTOCOL_ERROR),
            ("authentication", dict(authentication_method="SCRAM-SHA-1", authentication_data=b"x"), 0x8C),
            ("a will delay outside of the will", dict(will_delay=3), MALFORMED),
            ("a will declared as UTF-8 that is not", dict(will=("w", b"\xff", 0, False, {"payload_format": 1})), 0x99),
        ]
        for name, more, code in fives:
            with self.subTest(name):
                packets = self.raw_connection().send(connect(**{"client": "bad", **more})).read_to_end()
                self.assertEqual([(each.kind, each.code) for each in packets], [(CONNACK, code)])
        with self.subTest("extra bytes after the payload"):
            whole = connect("a")
            packets = self.raw_connection().send(bytes([0x10, whole[1] + 1]) + whole[2:] + b"x").read_to_end()
            self.assertEqual([(each.kind, each.code) for each in packets], [(CONNACK, MALFORMED)])
        with self.subTest("a password without a name [MQTT-3.1.2-22 of 3.1.1]"):
            self.assert_ends(self.raw_connection(V311).send(connect("a", V311, password="x")))
            self.assertEqual(self.client("a", V5, password="x").connack.code, 0)
        self.assertIsNone(self.retained_value("bad/connect"))

    def test_lenient(self):
        """User names, passwords, wills and long identifiers are accepted in all versions"""
        for version in VERSIONS:
            client = self.client(
                "n" * 100, version, user="me", password=b"\xff\0", will=("will/here", b"\xff", 1, True)
            )
            client.expect_nothing()
            client.send(disconnect())
            self.assert_ends(client)
        self.assertIsNone(self.retained_value("will/here"))

    def test_at_once(self):
        """A client can send packets immediately after CONNECT, without waiting for CONNACK [MQTT-3.2.0-1] [MQTT-3.2.0-2]"""
        for version in VERSIONS:
            with self.subTest(version):
                connection = self.raw_connection(version)
                connection.send(
                    connect("eager", version)
                    + subscribe(1, ("eager/+", 1), version=version)
                    + publish("eager/one", "1", 1, 2, version=version)
                    + publish("eager/two", "2", version=version)
                    + unsubscribe(3, "eager/+", version=version)
                    + PING
                    + disconnect()
                )
                packets = connection.read_to_end()
                kinds = [each.kind for each in packets]
                self.assertEqual(kinds[0], CONNACK)
                self.assertEqual(kinds.count(CONNACK), 1)
                self.assertIn(PINGRESP, kinds)

    def test_pipelined(self):
        """All packets in one write are answered, those of the same type in order [MQTT-3.8.4-1] [MQTT-2.2.1-5] [MQTT-2.2.1-6]"""
        for version in VERSIONS:
            with self.subTest(version):
                client = self.client("pipes", version)
                client.send(
                    subscribe(3, ("pipe/b", 1), ("pipe/c", 2), version=version)
                    + subscribe(4, ("pipe/b", 2), version=version)
                    + publish("pipe/x", "1", 1, 5, version=version)
                    + publish("pipe/x", "2", 2, 6, version=version)
                    + PING
                )
                responses = [client.packet().bytes for _ in range(5)]
                expected = [
                    suback(3, 1, 2, version=version),
                    suback(4, 2, version=version),
                    ack(PUBACK, 5),
                    ack(PUBREC, 6),
                    PONG,
                ]
                self.assertEqual(sorted(responses), sorted(expected))
                self.assertLess(responses.index(expected[0]), responses.index(expected[1]))
                self.assertLess(responses.index(expected[2]), responses.index(expected[3]))
                client.send(ack(PUBREL, 6))
                self.assertEqual(client.packet().bytes, ack(PUBCOMP, 6))

    def test_subscribe_and_unsubscribe_together(self):
        """SUBSCRIBE and UNSUBSCRIBE for the same filters in one write both take effect [MQTT-3.8.4-1] [MQTT-3.10.4-4]"""
        self.publish("back/a", "value", method="PUT")
        for version in VERSIONS:
            for held in (False, True):
                with self.subTest(version=version, held=held):
                    client = self.client("back", version)
                    if held:
                        client.subscribe(("other", 1))
                    client.send(
                        subscribe(11, ("back/a", 0), version=version)
                        + unsubscribe(12, "back/a", version=version)
                        + PING
                    )
                    packets = [client.packet() for _ in range(3)]
                    self.assertEqual(
                        sorted(each.kind for each in packets if each.kind != PUBLISH), [SUBACK, UNSUBACK, PINGRESP]
                    )
                    client.send(
                        subscribe(13, ("back/b", 0), ("back/c", 1), version=version)
                        + unsubscribe(14, "back/b", "back/a", version=version)
                    )
                    packets = [client.packet().bytes for _ in range(2)]
                    self.assertEqual(
                        packets, [suback(13, 0, 1, version=version), unsuback(14, 0, 0x11, version=version)]
                    )
                    self.publish("back/b", "no")
                    self.publish("back/c", "yes")
                    self.assert_message(client.receive(), topic="back/c")
                    client.expect_nothing()
                    # A subscription to a filter that was unsubscribed is a new one.
                    options = RETAIN_IF_NEW if version == V5 else 0
                    codes, got = client.subscribe(("back/a", options))
                    while not got:
                        got.append(client.message())
                    self.assertEqual([each.payload for each in got], [b"value"])

    def test_slow_senders(self):
        """Clients may send packets byte by byte"""
        for version in VERSIONS:
            with self.subTest(version):
                client = self.client("slow", version)
                client.send_in_pieces(subscribe(9, ("slow/topic", 1), version=version))
                self.assertEqual(client.packet().bytes, suback(9, 1, version=version))
                client.send_in_pieces(publish("slow/topic", "a" * 200, 1, 10, version=version))
                packets = {each.kind: each for each in (client.packet(), client.packet())}
                self.assertEqual(packets[PUBACK].bytes, ack(PUBACK, 10))
                self.assert_message(packets[PUBLISH], topic="slow/topic", payload=b"a" * 200, qos=1)
                client.send_in_pieces(
                    ack(PUBACK, packets[PUBLISH].mid) + unsubscribe(11, "slow/topic", version=version)
                )
                self.assertEqual(client.packet().bytes, unsuback(11, 0, version=version))

    def test_takeover(self):
        """If two connections use the same client identifier, the first one gets DISCONNECT 0x8E [MQTT-3.1.4-3]"""
        for version in VERSIONS:
            with self.subTest(version):
                last = self.client("the same", version)
                for _ in range(30):  # Some pairs are on the same event loop, others on different ones.
                    first, last = last, self.client("the same", version)
                    self.assert_ends(first, 0x8E, version)
                    last.expect_nothing()
        # Identifiers are compared as bytes. These two only look equal.
        one, other = self.client("caf\u00e9"), self.client("cafe\u0301")
        one.expect_nothing()
        other.expect_nothing()

    def test_authentication(self):
        """AUTH is an error without an authentication method, and unknown before MQTT 5 [MQTT-4.12.0-7]"""
        client = self.client("auth")
        client.send(packet(AUTH, 0, b"\x18" + properties(authentication_method="x")))
        self.assert_ends(client, PROTOCOL_ERROR)
        client = self.client("auth", V311)
        client.send(packet(AUTH, 0, b""))
        self.assert_ends(client, None, V311)

    def test_problem_information(self):
        """Reason strings are only sent to clients that request them [MQTT-3.1.2-29]"""
        for wanted in (1, 0):
            client = self.client("words", request_problem_information=wanted)
            client.send(packet(SUBSCRIBE, 2, b"\0\1\0"))
            (response,) = client.read_to_end()
            self.assertEqual((response.code, "reason_string" in response.properties), (PROTOCOL_ERROR, bool(wanted)))

    def test_zz_half_open(self):
        """Connections without a complete CONNECT are closed after ten seconds"""
        for thread in self.waiting:
            thread.join(15)
        for name, connection in self.silent.items():
            with self.subTest(name):
                packets, after = self.ended[name]
                self.assertEqual(packets, [])
                self.assertTrue(9.5 < after < 13, after)
                connection.close()
