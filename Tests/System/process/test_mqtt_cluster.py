"""MQTT in a cluster: across edges, while leaders are killed, and without any broker."""

import threading
import unittest

from harness.mqtt import TIMEOUT, V311, Client, ClusterTestCase, wire
from harness.node import until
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

    def test_leader_killed(self):
        """When a leader is killed, no acknowledged QoS 1 or 2 message is lost, and no QoS 2 message is stored twice"""
        cluster = self.cluster
        topics = {qos: [f"killed/{qos}/{number}" for number in range(4)] for qos in (1, 2)}
        leader = cluster.leader_of_topic(topics[2][0])
        subscriber = wire.Client(self.ports[1], "witness", timeout=30, keep_alive=0, receive_maximum=65535)
        subscriber.subscribe(("killed/#", 2))
        publishers = [CountingPublisher(self.ports[0], version, qos, topics[qos]) for version in (wire.V311, wire.V5) for qos in (1, 2)]
        try:
            for publisher in publishers:
                publisher.start()
            until(lambda: all(publisher.acknowledged_count > 50 for publisher in publishers), 20, "the first acknowledgements")
            leader.kill()
            marks = [publisher.acknowledged_count for publisher in publishers]
            # All continue. Most of these messages were sent after the kill.
            until(lambda: all(publisher.acknowledged_count > mark + 300 or publisher.error for publisher, mark in zip(publishers, marks)), 30, "more acknowledgements")
        finally:
            for publisher in publishers:
                publisher.finish()
            leader.start(wait=False)
        for publisher in publishers:
            self.assertIsNone(publisher.error)
        cluster.wait_healthy()
        kept = cluster.read_all("killed/#")
        seen = {}
        for topic, data in kept:
            seen[data] = seen.get(data, 0) + 1
        for publisher in publishers:
            lost = [payload for payload in publisher.accepted if payload not in seen]
            self.assertEqual(lost, [], f"lost, of {len(publisher.accepted)}")
            if publisher.qos == 2:
                duplicated = [payload for payload in publisher.accepted if seen[payload] > 1]
                self.assertEqual(duplicated, [], f"stored twice, of {len(publisher.accepted)}; {publisher.refused} were refused, {publisher.connections} connections")
        # The subscriber at the other edge received the same messages, once each.
        expected = {data for _, data in kept if data != "where"}
        got = []
        while not expected <= set(got):
            got.append(subscriber.receive().payload.decode())
        self.assertEqual(len(got), len([data for _, data in kept if data != "where"]))
        subscriber.close()


    def test_brokers_gone(self):
        """Without brokers, subscribers stay connected. Their new subscriptions are confirmed when the brokers are back"""
        cluster = self.cluster
        far = cluster.edges[1]
        far.publish("gone/value", "kept", method="PUT")
        clients = [wire.Client(self.ports[1], f"patient {version}", version, timeout=30, keep_alive=0) for version in wire.VERSIONS]
        for client in clients:
            client.subscribe(("gone/live", 1))
        for broker in cluster.brokers:
            broker.kill()

        def refused():
            return far.get("/v1/topics/gone/value", timeout=20)[0] == 503

        until(refused, 30, "reads to be refused")
        for client in clients:
            client.send(wire.subscribe(9, ("gone/value", 1), version=client.version) + wire.PING)
        for client in clients:
            self.assertEqual(client.packet().bytes, wire.PONG)
        # When these later HTTP reads are refused, the edge has also retried the clients' reads.
        for _ in range(2):
            self.assertTrue(refused())
            for client in clients:
                client.expect_nothing()
        for broker in cluster.brokers:
            broker.start(wait=False)
        cluster.wait_healthy()
        for client in clients:
            packets = {each.kind: each for each in (client.packet(), client.packet())}
            self.assertEqual(packets[wire.SUBACK].bytes, wire.suback(9, 1, version=client.version))
            self.assertEqual(packets[wire.PUBLISH].payload, b"kept")
        far.publish("gone/live", "again")
        for client in clients:
            self.assertEqual(client.receive().payload, b"again")
            client.close()


class CountingPublisher(threading.Thread):
    """A publisher with several messages in flight. It records the acknowledged ones and replaces refused ones."""

    WINDOW = 8

    def __init__(self, port, version, qos, topics):
        super().__init__(daemon=True)
        self.port, self.version, self.qos, self.topics = port, version, qos, topics
        self.accepted, self.refused, self.connections, self.error = [], 0, 0, None
        self.ended = threading.Event()
        self.number = 0

    @property
    def acknowledged_count(self):
        return len(self.accepted)

    def run(self):
        try:
            while not self.ended.is_set():
                self.run_connection()
        except Exception as error:
            self.error = error

    def run_connection(self):
        """Runs one connection, until it ends or the test stops."""
        self.connections += 1
        with wire.Client(self.port, f"publisher {self.version} {self.qos}", self.version, timeout=20) as client:
            waiting, releasing = {}, {}
            while True:
                while not self.ended.is_set() and len(waiting) + len(releasing) < self.WINDOW:
                    self.number += 1
                    mid, payload = self.number % 60_000 + 1, f"{self.version}-{self.qos}-{self.number}"
                    waiting[mid] = payload
                    client.send(wire.publish(self.topics[self.number % len(self.topics)], payload, self.qos, mid, version=self.version))
                if not waiting and not releasing:
                    return
                try:
                    packet = client.packet()
                except wire.ConnectionEnded:
                    return  # Unacknowledged messages may be stored or not.
                if packet.kind == wire.PUBCOMP:
                    self.accepted.append(releasing.pop(packet.mid))
                elif packet.code >= 0x80:
                    waiting.pop(packet.mid)
                    self.refused += 1
                elif packet.kind == wire.PUBACK:
                    self.accepted.append(waiting.pop(packet.mid))
                else:
                    releasing[packet.mid] = waiting.pop(packet.mid)
                    client.send(wire.ack(wire.PUBREL, packet.mid))

    def finish(self):
        self.ended.set()
        self.join(20)


if __name__ == "__main__":
    unittest.main()
