"""MQTT with limits set by the operator, and MQTT over WebSocket."""

import select
import struct
import time

import pytest

from harness.node import until
from harness.frames import BINARY, Socket, TEXT, frame, handshake, key
from harness.mqtt_packets import (
    PING,
    PONG,
    PUBACK,
    PUBCOMP,
    PUBREC,
    PUBREL,
    V31,
    V311,
    V5,
    VERSIONS,
    ack,
    connack,
    connect,
    disconnect,
    publish,
    suback,
    subscribe,
)
from harness.mqtt_test import ANNOUNCED_LIMITS, MQTTTest
from harness.wire import Wire


class Limits(MQTTTest):
    extra_options = (
        "--mqtt-max-keepalive",
        "1s",
        "--max-message",
        "1KiB",
        "--mqtt-max-inflight",
        "2",
        "--max-connections",
        "20",
    )
    largest_packet = 65 << 10

    def test_announced(self):
        """CONNACK announces every limit that the operator sets [MQTT-3.2.2-21]"""
        connection = self.raw_connection().send(connect("limits", keep_alive=60))
        self.assertEqual(
            connection.packet().bytes,
            connack(
                receive_maximum=1024,
                maximum_packet_size=self.largest_packet,
                topic_alias_maximum=64,
                server_keep_alive=1,
            ),
        )
        # The client's own keep-alive is kept if it is short enough.
        self.assertNotIn("server_keep_alive", self.client("short", keep_alive=1).connack.properties)
        self.assertEqual(self.client("none", keep_alive=0).connack.properties["server_keep_alive"], 1)

    @pytest.mark.alone
    def test_keep_alive(self):
        """The keep-alive that the server announces applies [MQTT-3.2.2-22] [MQTT-3.1.2-21]"""
        clients = {version: self.client(f"overruled {version}", version, keep_alive=600) for version in VERSIONS}
        began = time.monotonic()
        self.assert_ends(clients[V5], 0x8D, V5)
        self.assertTrue(1.2 < time.monotonic() - began < 2.5)
        # Before MQTT 5, the server cannot announce it, so the client's own keep-alive applies.
        for version in (V31, V311):
            self.assertEqual(clients[version].send(PING).packet().bytes, PONG)

    def test_in_flight(self):
        """The operator's limit for messages in flight applies even if the client accepts more"""
        client = self.client("flight", keep_alive=0)
        client.subscribe(("flight", 1))
        for number in range(5):
            self.publish("flight", str(number))
        first, second = client.message(), client.message()
        client.expect_nothing()
        client.send(ack(PUBACK, first.mid))
        third = client.message()
        self.assertEqual([each.payload for each in (first, second, third)], [b"0", b"1", b"2"])

    def test_packet_size(self):
        """A packet of the maximum size is answered. A larger one ends the connection with 0x95, or is skipped before MQTT 5 [MQTT-3.2.2-15]"""
        for version in VERSIONS:
            room = self.largest_packet - len(publish("sized", "", 1, 1, version=version)) - 2
            client = self.client("sized", version)
            self.assertEqual(client.publish("sized", "x" * 1024, 1, retain=True), 0)
            exact = publish("sized", "x" * room, 1, 1, version=version)
            self.assertEqual(len(exact), self.largest_packet)
            # The node reads the packet, and refuses only its message.
            answer = client.send(exact).packet()
            self.assertEqual((answer.kind, answer.mid, self.retained_value("sized")), (PUBACK, 1, b"x" * 1024))
            large = publish("sized", "x" * (room + 1), 1, 2, version=version)
            if version == V5:
                client.send(large[:4])  # The fixed header contains the size, so the rest is not needed.
                self.assert_ends(client, 0x95, version)
            else:
                client.send(large + PING)
                self.assertEqual([client.packet().bytes for _ in range(2)], [ack(PUBACK, 2), PONG])
        self.assert_ends(
            self.raw_connection(V311).send(connect("large", V311, user="x" * 40_000, password="x" * 40_000)[:1024])
        )

    def test_aliases(self):
        """A topic alias above the maximum is refused with 0x94 [MQTT-3.3.2-9]"""
        client = self.client("alias")
        client.send(publish("alias/a", "x", topic_alias=64) + publish("", "x", 1, 1, topic_alias=64))
        self.assertEqual(client.packet().bytes, ack(PUBACK, 1))
        client.send(publish("alias/a", "x", topic_alias=65))
        self.assert_ends(client, 0x94)

    def test_connections(self):
        """Beyond --max-connections, MQTT clients are disconnected without a packet"""
        connections = [self.raw_connection() for _ in range(30)]
        closed = set()

        def refused():
            readable, _, _ = select.select(
                [connection.socket for connection in connections if connection.socket not in closed], [], [], 0.2
            )
            for each in readable:
                self.assertEqual(each.recv(100), b"")
                closed.add(each)
            return len(closed) >= 10

        until(refused, 5, "the node to close the additional connections")
        for connection in connections:
            connection.close()
        until(
            lambda: Wire(self.port).send(b"GET /readyz HTTP/1.1\r\nHost: a\r\n\r\n").response().status == 200,
            5,
            "a free connection",
        )


class FlowControl(MQTTTest):
    window = range(1, ANNOUNCED_LIMITS["receive_maximum"] + 1)

    def test_receive_maximum(self):
        """Clients can send as many messages at the same time as the receive maximum allows, again and again [MQTT-3.3.4-7]"""
        client = self.client("quota")
        for _ in range(4):
            client.send(b"".join(publish("quota", "x", 1, mid) for mid in self.window))
            self.assertEqual([client.packet().bytes for _ in self.window], [ack(PUBACK, mid) for mid in self.window])

    def test_exceeded(self):
        """One QoS 2 message beyond the receive maximum ends the connection with 0x93. MQTT 3.1.1 has no such limit [MQTT-3.3.4-7]"""
        client = self.client("greedy")
        client.send(b"".join(publish("greedy", "x", 2, mid) for mid in self.window))
        self.assertEqual([client.packet().bytes for _ in self.window], [ack(PUBREC, mid) for mid in self.window])
        client.send(publish("greedy", "zero"))  # QoS 0 does not count.
        client.send(publish("greedy", "x", 2, 3, dup=True))  # Resent messages do not count either.
        self.assertEqual(client.packet().bytes, ack(PUBREC, 3))
        client.send(ack(PUBREL, 2))
        self.assertEqual(client.packet().bytes, ack(PUBCOMP, 2))
        client.send(publish("greedy", "x", 2, 2000))
        self.assertEqual(client.packet().bytes, ack(PUBREC, 2000))
        client.send(publish("greedy", "leak", 2, 2001, retain=True))
        self.assert_ends(client, 0x93)
        self.assertIsNone(self.retained_value("greedy"))
        old = self.client("old", V311)
        more = range(1, len(self.window) + 6)
        old.send(b"".join(publish("greedy", "x", 2, mid, version=V311) for mid in more))
        self.assertEqual([old.packet().bytes for _ in more], [ack(PUBREC, mid) for mid in more])


class OverWebSocket(MQTTTest):
    def socket(self, early=b"", **more):
        socket = Socket(self.port, "/mqtt", protocol=more.pop("protocol", "mqtt"), **more)
        self.addCleanup(socket.close)
        return socket

    def bytes_of(self, socket, count):
        """Returns `count` bytes from binary messages of any size [MQTT-6.0.0-2]."""
        got = b""
        while len(got) < count:
            opcode, payload = socket.message()
            self.assertEqual(opcode, BINARY)
            got += payload
        self.assertEqual(len(got), count)
        return got

    def test_subprotocol(self):
        """The subprotocol is mqtt. Without it, the upgrade is refused [MQTT-6.0.0-3] [MQTT-6.0.0-4]"""
        self.assertEqual(self.socket().protocol, "mqtt")
        for offered in (None, "tidings.v1", "mqttv5"):
            with Wire(self.port) as wire:
                wire.send(handshake("/mqtt", key(), None, offered))
                self.assertEqual(wire.head().status, 400)

    def test_conversation(self):
        """The packets over WebSocket are the same as over TCP, and frames may be split anywhere [MQTT-6.0.0-2]"""
        for version in VERSIONS:
            for size in (1, 3, 1000):
                with self.subTest(version=version, size=size):
                    socket = self.socket()
                    topic = "web/topic"
                    sent = connect("web", version) + subscribe(1, (topic, 1), version=version)
                    for start in range(0, len(sent), size):
                        socket.send(frame(BINARY, sent[start : start + size]))
                    welcome = connack(version=version, **(ANNOUNCED_LIMITS if version == V5 else {}))
                    response = welcome + suback(1, 1, version=version)
                    self.assertEqual(self.bytes_of(socket, len(response)), response)
                    socket.send(frame(BINARY, publish(topic, "x" * 300, version=version)))
                    message = publish(topic, "x" * 300, version=version)
                    self.assertEqual(self.bytes_of(socket, len(message)), message)
                    socket.send(frame(BINARY, PING + disconnect()))
                    rest = socket.read_to_close()
                    self.assertEqual(rest[0], (BINARY, PONG))
                    self.assertEqual(rest[-1][:2], (8, 1000))

    def test_shared_stream(self):
        """Subscribers with QoS 0 receive complete packets in complete WebSocket messages"""
        sockets = []
        for version in (V311, V5, V311, V5):
            socket = self.socket()
            socket.send(
                frame(BINARY, connect("", version, keep_alive=0) + subscribe(1, ("shared/#", 0), version=version))
            )
            suffix = suback(1, 0, version=version)
            got = b""
            while not got.endswith(suffix):
                got += socket.message()[1]
            sockets.append((socket, version))
        for number in range(20):
            self.publish("shared/x", str(number))
        for socket, version in sockets:
            expected = b"".join(publish("shared/x", str(number), version=version) for number in range(20))
            self.assertEqual(self.bytes_of(socket, len(expected)), expected)

    def test_text(self):
        """A text frame ends the connection [MQTT-6.0.0-1]"""
        socket = self.socket()
        socket.send(frame(TEXT, connect("text", V311)))
        self.assertEqual(socket.read_to_close(), [(8, 1003, "MQTT requires binary messages")])

    def test_bad(self):
        """A malformed packet is answered in a binary message, then the WebSocket is closed"""
        socket = self.socket()
        socket.send(frame(BINARY, connect("bad") + b"\x00\x00"))
        messages = socket.read_to_close()
        self.assertEqual(messages[-1][:2], (8, 1000))
        whole = b"".join(payload for kind, payload in messages[:-1])
        self.assertTrue(whole.startswith(connack(**ANNOUNCED_LIMITS)))
        self.assertEqual(whole[len(connack(**ANNOUNCED_LIMITS))], 0xE0)

    def test_will(self):
        """If a WebSocket closes without DISCONNECT, the will is sent"""
        watcher = self.client("watcher")
        watcher.subscribe(("web/will", 0))
        for ending in (frame(8, struct.pack("!H", 1000)), None):
            socket = self.socket()
            socket.send(frame(BINARY, connect("dying", will=("web/will", "gone"))))
            socket.message()
            if ending:
                socket.send(ending)
            socket.close()
            self.assert_message(watcher.message(), payload=b"gone")
