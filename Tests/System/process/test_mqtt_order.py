"""A client's MQTT packets take effect in the order in which it sent them, even if it does not wait for responses."""

import unittest

from harness.mqtt import V5, V31, V311, Client, ClusterTestCase, NodeTestCase, wire

ROUNDS = 15


def publish_and_subscribe(test, ports, name):
    """Two messages, a subscription to their topics, and a third message, sent without waiting."""
    for version in (V31, V311, V5):
        for qos in (0, 1, 2):
            with test.subTest(version=version, qos=qos):
                for attempt in range(ROUNDS):
                    client = Client(ports[attempt % len(ports)], version=version)
                    topic = f"{name}/{version}/{qos}/{attempt}"
                    client.paho.publish(f"{topic}/kept", "before", qos, retain=True)
                    client.paho.publish(f"{topic}/passing", "before", qos)
                    client.paho.subscribe(f"{topic}/#", qos)
                    client.paho.publish(f"{topic}/passing", "after", qos)
                    received = [client.message() for _ in range(2)]
                    client.publish(f"{topic}/passing", "end")
                    received.append(client.message())
                    client.close()
                    test.assertEqual(
                        sorted((each.topic.rsplit("/", 1)[1], each.payload, each.retain) for each in received),
                        [("kept", b"before", True), ("passing", b"after", False), ("passing", b"end", False)],
                        f"attempt {attempt}",
                    )


class NodeTests(NodeTestCase):
    shards = 16  # The order of a topic must survive the mixing of shards.

    def test_in_order(self):
        """A subscription returns the retained message that the client published before it, and delivers what it publishes afterwards"""
        publish_and_subscribe(self, [self.mqtt], "order")

    def test_disconnects_immediately(self):
        """Messages sent after SUBSCRIBE are published even if the client disconnects before SUBACK"""
        subscriber = Client(self.mqtt).subscribe("left/#")
        self.addCleanup(subscriber.close)
        for version in wire.VERSIONS:
            for last in (wire.disconnect(), b""):
                client = wire.Client(self.mqtt, f"leaving {version}", version)
                packets = [
                    wire.publish("left/a", "1", version=version),
                    wire.subscribe(7, ("#", 0), version=version),
                    wire.publish("left/b", "2", version=version),
                ]
                client.send(b"".join(packets) + last)
                client.close()
                self.assertEqual(sorted(subscriber.message().payload for _ in range(2)), [b"1", b"2"])


class ClusterTests(ClusterTestCase):
    shards = 4  # The order of a topic must survive the mixing of shards.

    def test_in_order(self):
        """The order is kept if the topics' brokers are not the node that the client is connected to"""
        publish_and_subscribe(self, self.ports, "order")


if __name__ == "__main__":
    unittest.main()
