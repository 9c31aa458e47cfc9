"""MQTT sessions in a cluster: clients resume them on any node, also while nodes fail."""

import random
import threading
import time
import unittest
from collections import Counter

import pytest

from harness.mqtt import TIMEOUT, ClusterTestCase, wire
from harness.node import until

PERSISTENT = {"clean": False, "session_expiry": 600}
SEED = 20261121


class MovingClient(threading.Thread):
    """A client that moves its session from edge to edge, also while edges fail."""

    def __init__(self, ports, name):
        super().__init__(daemon=True)
        self.ports, self.name_, self.random = ports, name, random.Random(f"{SEED} {name}")
        self.connections, self.error = 0, None
        self.lost_sessions = 0
        self.ended = threading.Event()

    def run(self):
        try:
            while not self.is_done():
                try:
                    self.run_connection()
                except (OSError, wire.Malformed):
                    time.sleep(0.05)  # The edge is down or closed the connection. Try again, perhaps with another one.
        except Exception as error:
            self.error = error

    def connect(self):
        client = wire.Client(self.random.choice(self.ports), self.name_, timeout=15, keep_alive=0, **PERSISTENT)
        self.connections += 1
        # From now on, every edge must find the session.
        if self.connections > 1 and not client.connack.present:
            self.lost_sessions += 1
        return client

    def finish(self):
        self.ended.set()
        self.join(60)


class ExactlyOncePublisher(MovingClient):
    """Publishes with QoS 2 and completes each handshake, over as many connections as necessary."""

    WINDOW = 8

    def __init__(self, ports, name, topic):
        super().__init__(ports, name)
        self.topic = topic
        # By packet identifier: the payload, and whether the server has received it.
        self.waiting = {}
        self.number, self.done = 0, []

    def is_done(self):
        return self.ended.is_set() and not self.waiting

    def run_connection(self):
        with self.connect() as client:
            for mid, (payload, is_received) in sorted(self.waiting.items()):
                client.send(
                    wire.ack(wire.PUBREL, mid) if is_received else wire.publish(self.topic, payload, 2, mid, dup=True)
                )
            packets_left = self.random.randrange(200, 600)
            while not self.is_done():
                while not self.ended.is_set() and len(self.waiting) < self.WINDOW:
                    self.number += 1
                    # Reuses a few identifiers. If the server did not free one in time, it would drop a message.
                    mid = next(mid for mid in range(1, 20) if mid not in self.waiting)
                    self.waiting[mid] = (f"{self.name_}-{self.number}", False)
                    client.send(wire.publish(self.topic, self.waiting[mid][0], 2, mid))
                packet = client.packet()
                if packet.kind == wire.DISCONNECT:
                    return
                payload, is_received = self.waiting[packet.mid]
                if packet.kind == wire.PUBREC and packet.code < 0x80:
                    self.waiting[packet.mid] = (payload, True)
                    client.send(wire.ack(wire.PUBREL, packet.mid))
                elif packet.kind == wire.PUBREC:
                    # Refused. The message may be stored nevertheless, so the next one has a new payload.
                    del self.waiting[packet.mid]
                else:
                    assert is_received, packet
                    self.done.append(payload)
                    del self.waiting[packet.mid]
                packets_left -= 1
                if packets_left == 0:
                    return client.close()  # Without DISCONNECT.


class RecordingSubscriber(MovingClient):
    """Subscribes with QoS 1 or 2, and records each message as the protocol requires."""

    def __init__(self, ports, name, topic, qos):
        super().__init__(ports, name)
        self.topic, self.qos = topic, qos
        self.got, self.held = [], set()
        self.subscribed = threading.Event()

    def is_done(self):
        return self.ended.is_set()

    def run_connection(self):
        with self.connect() as client:
            if not self.subscribed.is_set():
                client.subscribe((self.topic, self.qos))
                self.subscribed.set()
            packets_left = self.random.randrange(300, 900)
            while not self.ended.is_set():
                packet = client.buffered.pop(0) if client.buffered else client.packet()
                if packet.kind == wire.DISCONNECT:
                    return
                if packet.kind == wire.PUBREL:
                    self.held.discard(packet.mid)
                    client.send(wire.ack(wire.PUBCOMP, packet.mid))
                elif packet.qos == 2:
                    if packet.mid not in self.held:
                        self.held.add(packet.mid)
                        self.got.append(packet.payload.decode())
                    client.send(wire.ack(wire.PUBREC, packet.mid))
                else:
                    self.got.append(packet.payload.decode())
                    client.send(wire.ack(wire.PUBACK, packet.mid))
                packets_left -= 1
                if packets_left == 0:
                    return client.close()


class Sessions(ClusterTestCase):
    shards = 4  # A session is often in another shard than its messages.

    def client(self, edge, name="", **more):
        client = wire.Client(self.ports[edge], name, timeout=TIMEOUT, **more)
        self.addCleanup(client.close)
        return client

    @pytest.mark.alone
    def test_any_edge(self):
        """A client resumes its session at another edge, receives what it missed, and can move back"""
        first = self.client(0, "walker", **PERSISTENT)
        first.subscribe(("walk/#", 1))
        first.close()
        self.client(0).publish("walk/1", "missed", 1)
        second = self.client(1, "walker", **PERSISTENT)
        self.assertEqual(second.connack.present, 1)
        message = second.message()
        self.assertEqual(message.payload, b"missed")
        began = time.monotonic()
        third = self.client(0, "walker", **PERSISTENT)
        # The edge that had the session returned it, including messages in flight.
        again = third.message()
        self.assertEqual((again.payload, again.mid, again.dup), (b"missed", message.mid, True))
        self.assertLess(time.monotonic() - began, 0.45)
        self.assertEqual([(each.kind, each.code) for each in second.read_to_end()], [(wire.DISCONNECT, 0x8E)])

    @pytest.mark.slow
    def test_exactly_once(self):
        """QoS 2 delivers exactly once in both directions while clients move and edges and leaders are killed; QoS 1 loses nothing"""
        cluster, chance = self.cluster, random.Random(SEED)
        print(f"seed {SEED}")
        topics = [f"exact/{number}" for number in range(3)]
        publishers = [
            ExactlyOncePublisher(self.ports, f"writer-{number}", topic) for number, topic in enumerate(topics)
        ]
        exactly_once = [RecordingSubscriber(self.ports, f"exact-{number}", "exact/#", 2) for number in range(2)]
        at_least_once = RecordingSubscriber(self.ports, "least", "exact/#", 1)
        all_clients = [*publishers, *exactly_once, at_least_once]
        for subscriber in (*exactly_once, at_least_once):
            subscriber.start()
            self.assertTrue(subscriber.subscribed.wait(30))
        for publisher in publishers:
            publisher.start()
        for round in range(4):
            counts = [len(publisher.done) for publisher in publishers]
            until(
                lambda: all(
                    len(publisher.done) > count + 150 or publisher.error for publisher, count in zip(publishers, counts)
                ),
                60,
                "more acknowledged messages",
            )
            killed = chance.choice(cluster.edges) if round % 2 else cluster.leader_of_topic(chance.choice(topics))
            killed.kill()
            time.sleep(chance.random())
            killed.start(wait=False)
        cluster.wait_healthy()
        for publisher in publishers:
            publisher.finish()
            self.assertFalse(publisher.is_alive(), "a message was never acknowledged")
        kept = [data for _, data in cluster.read_all("exact/#") if data.startswith("writer-")]
        done = {payload for publisher in publishers for payload in publisher.done}
        for subscriber in (*exactly_once, at_least_once):
            until(
                lambda: set(kept) <= set(subscriber.got) or subscriber.error,
                60,
                f"{subscriber.name_} to receive all messages",
            )
            subscriber.finish()
        for each in all_clients:
            self.assertIsNone(each.error)
            self.assertEqual(each.lost_sessions, 0, f"{each.name_} lost its session")
        print(f"{len(done)} messages over {sum(each.connections for each in all_clients)} connections")
        self.assertEqual(sorted(done - set(kept)), [])
        self.assertEqual(len(kept), len(set(kept)), "a QoS 2 message was stored twice")
        for subscriber in exactly_once:
            twice = {payload for payload, count in Counter(subscriber.got).items() if count > 1 and payload in done}
            self.assertEqual(sorted(twice), [], f"{subscriber.name_} received duplicates")


if __name__ == "__main__":
    unittest.main()
