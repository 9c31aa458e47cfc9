"""A message that is refused permanently does not block its client, in any version of MQTT."""

import unittest

from harness.mqtt import TIMEOUT, V31, V311, Client, NodeTestCase, wire
from harness.node import until

LARGEST = 1 << 20
REFUSED = {
    "one byte too large": ("refused/large", b"x" * (LARGEST + 1), 0x97),
    "a topic that is too long": ("refused/" + "t" * 1024, b"x", 0x90),
    "a topic with a control character": ("refused/\x07", b"x", 0x90),
    "a packet twice as large as the limit": ("refused/huge", b"x" * (2 * LARGEST), 0x95),
}


class RefusedTests(NodeTestCase):
    def dropped(self):
        lines = self.node.get("/metrics")[2].decode().splitlines()
        return sum(
            int(float(line.rsplit(" ", 1)[1]))
            for line in lines
            if line.startswith("tidings_mqtt_dropped_messages_total")
        )

    def test_before_5(self):
        """Before MQTT 5, a refused message is acknowledged and dropped. Later messages arrive once, and the log names the client and the reason"""
        subscriber = Client(self.mqtt).subscribe("refused/#", 2)
        self.addCleanup(subscriber.close)
        for version in (V31, V311):
            for qos in (0, 1, 2):
                for number, (name, (topic, payload, _)) in enumerate(REFUSED.items()):
                    with self.subTest(name, version=version, qos=qos):
                        before = self.dropped()
                        client = Client(self.mqtt, f"trapped-{version}{qos}{number}", version)
                        self.addCleanup(client.close)
                        sent = [
                            client.paho.publish("refused/good", "before", qos),
                            client.paho.publish(topic, payload, qos),
                            client.paho.publish("refused/good", "after", qos),
                        ]
                        for each in sent:
                            each.wait_for_publish(TIMEOUT)
                            self.assertTrue(each.is_published())
                        self.assertEqual([subscriber.message().payload for _ in range(2)], [b"before", b"after"])
                        self.assertTrue(client.disconnects.empty(), "the client was disconnected")
                        self.assertEqual(self.dropped(), before + 1)
        # The log limits these lines: ten per interval, and one per client.
        lines = [
            line
            for line in self.node.log_path.read_text().splitlines()
            if "mqtt-message-dropped" in line and "trapped-310" in line
        ]
        self.assertEqual(len(lines), 1)
        self.assertIn("0x97", lines[0])
        self.assertTrue(subscriber.messages.empty())

    def test_reasons(self):
        """In MQTT 5, the acknowledgement contains the reason, and later messages arrive once"""
        subscriber = Client(self.mqtt).subscribe("refused/#", 2)
        self.addCleanup(subscriber.close)
        client = wire.Client(self.mqtt, "told")
        self.addCleanup(client.close)
        for name, (topic, payload, reason) in REFUSED.items():
            if reason == 0x95:
                continue  # CONNACK announces the largest packet; libraries do not send larger ones.
            for qos in (1, 2):
                with self.subTest(name, qos=qos):
                    self.assertEqual(client.publish(topic, payload, qos), reason)
                    self.assertEqual(client.publish("refused/good", "after", qos), 0)
                    self.assertEqual(subscriber.message().payload, b"after")

    def test_will(self):
        """CONNECT is refused if its will could not be published. If the client cannot be told why, the log names the reason"""
        for version in wire.VERSIONS:
            for number, will in enumerate([("$mine", "x"), ("w", b"x" * 65535, 2), ("t" * 1025, "x")]):
                if number < 2:
                    wire.Client(self.mqtt, f"will-{version}{number}", version, will=will).close()
                    continue
                with self.assertRaises((ConnectionError, wire.Malformed)):
                    wire.Client(self.mqtt, f"will-{version}{number}", version, will=will)
                if version != wire.V5:
                    # An event loop logs a reason only every 10 s, so the second line can come that much later.
                    until(
                        lambda: any(
                            self.node.events(event, naming=f"will-{version}{number}")
                            for event in ("refused", "sign-in-refused")
                        ),
                        seconds=30,
                        what="an event that names the client",
                    )


if __name__ == "__main__":
    unittest.main()
