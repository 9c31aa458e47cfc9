"""Shared subscriptions in a cluster: each message goes to one member, also while members fail."""

import json
import pathlib
import subprocess
import tempfile
import time
import unittest


from harness.mqtt import V5, V31, V311, Client, ClusterTestCase, wire
from harness.node import Node, free_port, until
from harness.sse import SSEStream
from harness.websocket import WebSocket

NAMES = {V31: "mqttv31", V311: "mqttv311", V5: "mqttv5"}


def publish_all(node, topics, payloads):
    """Publishes over HTTP in batches. All messages are acknowledged."""
    payloads = list(payloads)
    for start in range(0, len(payloads), 500):
        lines = [
            json.dumps({"topic": topics[number % len(topics)], "data": payload})
            for number, payload in enumerate(payloads[start : start + 500])
        ]
        code, _, body = node.request(
            "POST", "/v1/publish", "\n".join(lines).encode(), {"Content-Type": "application/x-ndjson"}, timeout=30
        )[:3]
        assert code == 200 and not any(
            "error" in each or "status" in each for each in json.loads(body).get("results", [])
        ), body[:300]


class Member:
    """A member that acknowledges every message, as paho does."""

    def __init__(self, port, filter, qos=1, version=V5):
        self.received = []
        self.client = Client(port, version=version)
        self.client.paho.on_message = lambda client, data, message: self.received.append(
            (message.topic, message.payload.decode())
        )
        self.client.subscribe(filter, qos)

    @property
    def payloads(self):
        return [payload for _, payload in self.received]

    def close(self):
        self.client.close()


class GroupTestCase(ClusterTestCase):
    brokers = 1  # Several brokers would soon move a leader, and a group may then repeat messages.
    shards = 4  # A group has state in each shard.

    def member(self, edge, filter, **more):
        member = Member(self.ports[edge], filter, **more)
        self.addCleanup(member.close)
        return member

    def unacknowledging(self, edge, filter, count):
        """A member that receives up to `count` messages and acknowledges none."""
        client = wire.Client(self.ports[edge], timeout=20, keep_alive=0, receive_maximum=count)
        self.addCleanup(client.close)
        self.assertEqual(client.subscribe((filter, 1))[0], [1])
        return client

    def all_of(self, expected, *members, seconds=20):
        """Checks that the members together received each expected message once."""

        def received():
            return [payload for member in members for payload in member.payloads]

        try:
            until(lambda: set(received()) >= set(expected), seconds, "all messages")
        finally:
            if missing := set(expected) - set(received()):
                print(f"missing {len(missing)}: {sorted(missing)[:10]}")
        time.sleep(0.3)
        self.assertEqual(sorted(received()), sorted(expected))


class ClusterTests(GroupTestCase):
    def test_spread(self):
        """Two members at two edges share 2,000 messages about evenly. Each message is delivered once, in order per topic"""
        members = [self.member(edge, "$share/even/even/#") for edge in (0, 1)]
        payloads = [f"{number:05}" for number in range(2000)]
        publish_all(self.cluster.edges[0], [f"even/{number}" for number in range(40)], payloads)
        self.all_of(payloads, *members)
        for member in members:
            self.assertGreater(len(member.received), 600)
            for topic in {topic for topic, _ in member.received}:
                received_on_topic = [payload for each, payload in member.received if each == topic]
                self.assertEqual(received_on_topic, sorted(received_on_topic))

    def test_mixed_workers(self):
        """Workers over WebSocket, SSE, MQTT and a poll share one group. What one does not acknowledge goes to another, and any node accepts acknowledgements"""
        first, second = self.cluster.edges
        query = "group=mixed&topic=mixed"
        socket = WebSocket(first.port)
        self.addCleanup(socket.close)
        socket.subscribe("mixed", group="mixed")
        stream = SSEStream(second.port, query, {"Accept": "text/event-stream"})
        self.addCleanup(stream.close)
        device = self.unacknowledging(1, "$share/mixed/mixed", 1)
        publish_all(first, ["mixed"], "abcd")

        def streamed():
            return json.loads(stream.message()[2])

        def acknowledge(event):
            return first.request(
                "POST", "/v1/groups/mixed/ack?topic=mixed", json.dumps({"positions": [event["position"]]})
            )[0]

        of_socket, of_stream, of_device = socket.message("event"), streamed(), device.message().payload.decode()
        [polled] = first.json(f"/v1/events?{query}&wait=9&ackWait=1")["events"]
        self.assertEqual(sorted([of_socket["data"], of_stream["data"], of_device, polled["data"]]), list("abcd"))
        self.assertEqual(acknowledge(of_stream), 204)
        self.assertEqual(streamed(), polled | {"attempt": 2})
        device.close()
        socket.send({"op": "ack", "id": "s1", "position": of_socket["position"]})
        of_socket = socket.message("event")
        self.assertEqual(of_socket["data"], of_device)

        self.assertEqual(
            [acknowledge(of_socket), acknowledge(polled), second.request("DELETE", "/v1/groups/mixed?topic=mixed")[0]],
            [204, 204, 409],
        )
        socket.close()
        stream.close()
        publish_all(first, ["mixed"], "e")
        self.assertEqual(
            [event["data"] for event in second.json(f"/v1/events?{query}&wait=9&limit=9")["events"]], ["e"]
        )

    def test_groups_apart(self):
        """Each group, and each normal subscriber, receives all messages. Members may use different MQTT versions"""
        alone = self.member(0, "apart/#")
        first = [
            self.member(edge, "$share/one/apart/#", version=version) for edge, version in ((0, V311), (1, V5), (1, V5))
        ]
        second = [self.member(1, "$share/two/apart/#", qos=2)]
        both = Client(self.ports[0], version=V311)
        self.addCleanup(both.close)
        payloads = [str(number) for number in range(300)]
        publish_all(self.cluster.edges[1], [f"apart/{number}" for number in range(16)], payloads)
        for members in ([alone], first, second):
            self.all_of(payloads, *members)
        self.assertTrue(all(len(member.received) > 50 for member in first), [len(member.received) for member in first])

    def test_member_gone(self):
        """When a member disconnects, its unacknowledged messages are delivered to other members, at the same edge or another one"""
        for edge in (0, 1):
            with self.subTest(edge=edge):
                topic, payloads = f"gone/{edge}", [str(number) for number in range(200)]
                unacknowledging = self.unacknowledging(0, f"$share/gone/{topic}", 50)
                other = self.member(edge, f"$share/gone/{topic}")
                publish_all(self.cluster.edges[0], [topic], payloads)
                had = [unacknowledging.message().payload.decode() for _ in range(50)]
                until(lambda: len(other.received) >= 100, 20, "the other messages")
                self.assertFalse(set(had) & set(other.payloads))
                unacknowledging.close()
                self.all_of(payloads, other)


class EndingTests(GroupTestCase):
    """These tests have their own cluster, because the metrics count all groups."""

    def wait_for_end_of_groups(self):
        until(
            lambda: not any(broker.metric("tidings_shard_groups") for broker in self.cluster.brokers),
            20,
            "the group to end in all shards",
        )

    def test_ends(self):
        """A group ends with its last session, after a DISCONNECT or a lost connection. Later members do not receive old messages"""
        filter, topics = "$share/ends/ends/#", [f"ends/{number}" for number in range(16)]
        for version, is_lost in ((V5, False), (V311, False), (V311, True)):
            with self.subTest(version=version, is_lost=is_lost):
                worker = self.member(0, filter, version=version)
                publish_all(self.cluster.edges[1], topics, ["its"] * 16)
                until(lambda: len(worker.received) == 16, what="all messages")
                if is_lost:
                    worker.client.paho._sock_close()
                worker.close()
                self.wait_for_end_of_groups()
                publish_all(self.cluster.edges[1], topics, ["unsubscribed"] * 16)
                later = self.member(1, filter, version=version)
                publish_all(self.cluster.edges[1], topics, ["new"] * 16)
                until(lambda: len(later.received) >= 16, what="the new messages")
                self.assertEqual(set(later.payloads), {"new"})
                later.close()
                self.wait_for_end_of_groups()


class MosquittoTests(unittest.TestCase):
    def setUp(self):
        self.mqtt = free_port()
        self.node = Node("--mqtt", f"127.0.0.1:{self.mqtt}")
        self.addCleanup(self.node.stop)
        self.node.start()

    def test_mosquitto(self):
        """Three mosquitto_sub share the lines of mosquitto_pub, with every MQTT version and QoS"""

        def heard(output):
            return [line.split(" ")[1:] for line in output.read_text().splitlines() if line.startswith("heard ")]

        folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        for version in (V31, V311, V5):
            for qos in ("0", "1", "2"):
                with self.subTest(version=version, qos=qos):
                    filter = f"$share/tools/tools/{version}/{qos}"
                    processes, outputs = [], [folder / f"{version}-{qos}-{number}" for number in range(3)]
                    for output in outputs:
                        command = [
                            "stdbuf",
                            "-oL",
                            "mosquitto_sub",
                            "-h",
                            "127.0.0.1",
                            "-p",
                            str(self.mqtt),
                            "-V",
                            NAMES[version],
                            "-d",
                            "-t",
                            filter,
                            "-q",
                            qos,
                            "-F",
                            "heard %q %p",
                        ]
                        with open(output, "w") as sink:
                            processes.append(subprocess.Popen(command, stdout=sink))
                        self.addCleanup(processes[-1].kill)
                        until(lambda: "Subscribed" in output.read_text(), 20, "mosquitto_sub to subscribe")
                    lines = [str(number) for number in range(300)]
                    subprocess.run(
                        [
                            "mosquitto_pub",
                            "-h",
                            "127.0.0.1",
                            "-p",
                            str(self.mqtt),
                            "-V",
                            NAMES[version],
                            "-t",
                            f"tools/{version}/{qos}",
                            "-q",
                            qos,
                            "-l",
                        ],
                        input="\n".join(lines) + "\n",
                        text=True,
                        check=True,
                        timeout=20,
                    )
                    until(lambda: sum(len(heard(output)) for output in outputs) >= len(lines), 20, "all lines")
                    for process in processes:
                        process.terminate()
                        process.wait(10)
                    shares = [heard(output) for output in outputs]
                    self.assertEqual(sorted(payload for share in shares for _, payload in share), sorted(lines))
                    self.assertEqual({received for share in shares for received, _ in share}, {qos})
                    self.assertTrue(all(len(share) >= 20 for share in shares), [len(share) for share in shares])


if __name__ == "__main__":
    unittest.main()
