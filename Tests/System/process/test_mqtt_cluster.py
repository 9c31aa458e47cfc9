"""MQTT in a cluster, across edges."""

import unittest

from harness.mqtt import TIMEOUT, V311, Client, ClusterTestCase
from harness.sse import SSEStream


class ClusterTests(ClusterTestCase):
    def test_across_edges(self):
        """What is published at one edge arrives at the other, over MQTT, SSE and WebSocket, including retained messages and wills"""
        near, far = self.cluster.edges
        subscriber = Client(self.ports[1], version=V311).subscribe("across/#", 2)
        stream = SSEStream(far.port, {"topic": "across/#"}, timeout=TIMEOUT).wait_for_start()
        writer = Client(self.ports[0], will=("across/will", "gone", 1))
        try:
            for qos in (0, 1, 2):
                writer.publish("across/topic", f"{qos}", qos)
                message = subscriber.message()
                self.assertEqual((message.payload, message.qos), (b"%d" % qos, qos))
                self.assertEqual(stream.message()[2], str(qos))
            writer.publish("across/value", "kept", 1, retain=True)
            subscriber.message(), stream.message()
            late = Client(self.ports[1]).subscribe("across/value")
            self.assertEqual((message := late.message()).payload, b"kept")
            self.assertTrue(message.retain)
            late.close()
            far.publish("across/topic", "by HTTP")
            self.assertEqual(subscriber.message().payload, b"by HTTP")
            writer.paho._sock_close()
            self.assertEqual(subscriber.message().payload, b"gone")
        finally:
            for client in (subscriber, writer):
                client.close()
            stream.close()


if __name__ == "__main__":
    unittest.main()
