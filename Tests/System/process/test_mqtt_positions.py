"""Positions of MQTT messages, which are cursors for all transports."""

import unittest

from harness.mqtt import TIMEOUT, V311, Client, NodeTestCase
from harness.sse import SSEStream
from harness.websocket import WebSocket

COUNT = 40


def position(message):
    """Returns the message's cursor, or None."""
    found = [value for name, value in getattr(message.properties, "UserProperty", []) if name == "tidings-position"]
    assert len(found) < 2, found
    return found[0] if found else None


class Positions(NodeTestCase):
    shards = 16  # With several shards, a cursor has several parts.

    def client(self, **more):
        client = Client(self.mqtt, **more)
        self.addCleanup(client.close)
        return client

    def publish_and_receive(self, root, qos, transport="tcp"):
        """Publishes `COUNT` messages to several shards. Returns the payload and position of each, as an MQTT client received them."""
        port = self.node.port if transport == "websockets" else self.mqtt
        subscriber = Client(port, transport=transport)
        subscriber.subscribe(f"{root}/#", qos, positions=True)
        for number in range(COUNT):
            self.node.publish(f"{root}/{number % 7}", str(number))
        received = [subscriber.message() for _ in range(COUNT)]
        subscriber.close()
        return [(message.payload.decode(), position(message)) for message in received]

    def rest_by_http(self, root, cursor):
        """Returns all messages after the cursor, in pages of three."""
        rest = []
        while True:
            response = self.node.json(f"/v1/events?topic={root}/%23&cursor={cursor}&limit=3")
            if not response["events"]:
                return rest
            rest += [event["data"] for event in response["events"]]
            cursor = response["cursor"]

    def test_every_position(self):
        """From every message's position, HTTP returns exactly the later messages, with QoS 0, 1 and 2, over TCP and WebSocket"""
        for qos, transport in ((0, "tcp"), (1, "tcp"), (2, "tcp"), (0, "websockets")):
            with self.subTest(qos=qos, transport=transport):
                root = f"walk/{qos}/{transport}"
                received = self.publish_and_receive(root, qos, transport)
                everything = sorted(str(number) for number in range(COUNT))
                for place, (_, cursor) in enumerate(received):
                    before = [payload for payload, _ in received[: place + 1]]
                    self.assertEqual(sorted(before + self.rest_by_http(root, cursor)), everything, cursor)

    def test_other_transports(self):
        """SSE, WebSocket and MQTT clients continue after an MQTT message, without gaps or duplicates, and then receive live messages"""
        received = self.publish_and_receive("other", 1)
        seen = [payload for payload, _ in received[:11]]
        cursor = received[10][1]
        stream = SSEStream(self.node.port, {"topic": "other/#", "cursor": cursor}, timeout=TIMEOUT)
        self.addCleanup(stream.close)
        socket = WebSocket(self.node.port)
        self.addCleanup(socket.close)
        socket.message("welcome")
        socket.subscribe("other/#", cursor=cursor)
        again, plain = (
            self.client().subscribe("other/#", 1, cursor=cursor, positions=True),
            self.client().subscribe("other/#", 0, cursor=cursor),
        )
        self.node.publish("other/live", "live")
        everything = sorted([str(number) for number in range(COUNT)] + ["live"])
        left = COUNT - 11 + 1
        resumed = [again.message() for _ in range(left)]
        for name, rest in {
            "sse": [stream.message()[2] for _ in range(left)],
            "websocket": [str(socket.message("event")["data"]) for _ in range(left)],
            "mqtt": [message.payload.decode() for message in resumed],
            "mqtt, plain": [plain.message().payload.decode() for _ in range(left)],
        }.items():
            with self.subTest(name):
                self.assertEqual(sorted(seen + rest), everything)
                self.assertEqual(rest[-1], "live")
        # Continue again from a message of the resumed client.
        seen += [message.payload.decode() for message in resumed[:5]]
        self.assertEqual(sorted(seen + self.rest_by_http("other", position(resumed[4]))), everything)

    def test_only_on_request(self):
        """Only clients that request positions receive them, and retained messages have none"""
        self.node.publish("told/kept", "value", method="PUT")
        with_positions, plain, mqtt311 = self.client(), self.client(), self.client(version=V311)
        with_positions.subscribe("told/#", 1, positions=True)
        plain.subscribe("told/#", 1)
        mqtt311.subscribe("told/#", 1)
        self.node.publish("told/live", "x")
        messages = [client.message() for client in (with_positions, plain, mqtt311) for _ in range(2)]
        self.assertEqual([message.payload for message in messages], [b"value", b"x"] * 3)
        self.assertEqual([position(message) is not None for message in messages[:4]], [False, True, False, False])


if __name__ == "__main__":
    unittest.main()
