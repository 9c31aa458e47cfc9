"""A restore takes the cluster back in time, but not its clients. No new message may then count as a repeat."""

import concurrent.futures
import json
import threading

import pytest

from harness.mqtt import wire
from harness.node import Node, free_port, until
from harness.stored import JSON, read, succeed

PERSISTENT = {"clean": False, "session_expiry": 3600, "timeout": 30}
IDENTIFIERS = range(1, 21)


@pytest.fixture
def port():
    return free_port()


@pytest.fixture
def restored(tmp_path, port):
    def restored(*options):
        succeed("restore", "--replace", "--data", tmp_path / "data", *options, tmp_path / "backup")
        return Node("--mqtt", f"127.0.0.1:{port}", data=str(tmp_path / "data"))

    return restored


def expect(client, kind):
    answers = [client.packet() for _ in IDENTIFIERS]
    assert [(each.kind, each.mid, each.code < 0x80) for each in answers] == [(kind, mid, True) for mid in IDENTIFIERS]


def publish_all(client, text):
    """Sends a message with each packet identifier, and returns their data when all are acknowledged."""
    client.send(b"".join(wire.publish(f"orders/{mid}", f"{text} {mid}", 2, mid) for mid in IDENTIFIERS))
    expect(client, wire.PUBREC)
    return [f"{text} {mid}" for mid in IDENTIFIERS]


def release_all(client):
    client.send(b"".join(wire.ack(wire.PUBREL, mid) for mid in IDENTIFIERS))
    expect(client, wire.PUBCOMP)


@pytest.mark.parametrize("options", [(), ("--shards", "3")], ids=["same shards", "other shards"])
def test_busy_publishers_use_every_packet_identifier_again(tmp_path, port, restored, options):
    """The shards are copied one after another, so some also have messages that are newer than the stored session"""
    names, is_over, rounds = [f"busy-{number}" for number in range(6)], threading.Event(), {}

    def keep_publishing(name):
        with wire.Client(port, name, **PERSISTENT) as client:
            while not is_over.is_set():
                publish_all(client, "old")
                release_all(client)
                rounds[name] = rounds.get(name, 0) + 1

    with (
        Node("--shards", "4", "--mqtt", f"127.0.0.1:{port}") as node,
        wire.Client(port, "caught", **PERSISTENT) as caught,
        concurrent.futures.ThreadPoolExecutor(len(names)) as pool,
    ):
        publish_all(caught, "old")
        publishers = [pool.submit(keep_publishing, name) for name in names]
        try:
            until(lambda: len(rounds) == len(names), 30, "all publishers")
            before = dict(rounds)
            succeed("backup", tmp_path / "backup", "--url", node.url)
        finally:
            is_over.set()
        for publisher in publishers:
            publisher.result()
        release_all(caught)

    with restored(*options) as node:
        acknowledged = []
        for name in ("caught", *names):
            with wire.Client(port, name, **PERSISTENT) as client:
                assert client.connack.present
                for number in range(rounds.get(name, 0) - before.get(name, 0) + 1):
                    acknowledged += publish_all(client, f"new {name} {number}")
                    release_all(client)
        stored = [event["data"] for event in read(node, "orders/#")]
        assert sorted(data for data in stored if data.startswith("new")) == sorted(acknowledged)


class Subscriber:
    """Drops a message whose packet identifier has not been released yet, as MQTT prescribes."""

    def __init__(self):
        self.unreleased, self.messages = set(), []

    def receive(self, client, last):
        """Leaves the handshake of the last message unfinished."""
        while True:
            packet = client.packet()
            if packet.kind == wire.PUBREL:
                self.unreleased.discard(packet.mid)
                client.send(wire.ack(wire.PUBCOMP, packet.mid))
                continue
            if packet.qos < 2:  # The gap notice.
                client.send(wire.ack(wire.PUBACK, packet.mid) * packet.qos)
                continue
            if packet.mid not in self.unreleased:
                self.messages.append(packet.payload)
            self.unreleased.add(packet.mid)
            if packet.payload == last:
                return
            client.send(wire.ack(wire.PUBREC, packet.mid))


def test_a_subscriber_that_holds_packet_identifiers_of_lost_messages(tmp_path, port, restored):
    subscriber = Subscriber()
    with Node("--mqtt", f"127.0.0.1:{port}") as node, wire.Client(port, "device", **PERSISTENT) as client:
        client.subscribe(("orders", 2))
        succeed("backup", tmp_path / "backup", "--url", node.url)
        for text in ("lost 1", "lost 2"):
            node.publish("orders", text)
            subscriber.receive(client, text.encode())
    assert len(subscriber.unreleased) == 2

    with restored() as node:
        # The second identifier is first used on another connection.
        for text in ("new 1", "new 2"):
            with wire.Client(port, "device", **PERSISTENT) as client:
                node.publish("orders", text)
                subscriber.receive(client, text.encode())
                client.send(wire.disconnect())
    assert subscriber.messages == [b"lost 1", b"lost 2", b"new 1", b"new 2"]


def test_idempotency_keys_and_producers(tmp_path, restored):
    def publish(node, key):
        node.publish("orders", key, {"Idempotency-Key": key})

    def append(node, sequence):
        producer = {"Producer-Id": "shop", "Producer-Epoch": "0", "Producer-Seq": str(sequence)}
        status, headers, _ = node.request("POST", "/v1/streams/log", json.dumps(sequence), JSON | producer)
        return status, headers.get("Producer-Expected-Seq")

    with Node() as node:
        assert node.request("PUT", "/v1/streams/log", "", JSON)[0] == 201
        publish(node, "saved")
        assert append(node, 0) == (200, None)
        succeed("backup", tmp_path / "backup", "--url", node.url)
        publish(node, "lost")
        assert append(node, 1) == (200, None)

    with restored() as node:
        for key in ("saved", "lost"):
            publish(node, key)
        assert [event["data"] for event in read(node, "orders")] == ["saved", "lost"]
        assert [append(node, sequence) for sequence in (2, 1, 2)] == [(409, "1"), (200, None), (200, None)]
