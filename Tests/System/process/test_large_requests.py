"""Whatever a node accepts can be stored, sent between nodes and read again. Everything else is refused with a reason."""

import concurrent.futures
import contextlib
import http.client
import json
import pathlib
import unittest

from harness.cluster import Cluster
from harness.mqtt import Client, ClusterTestCase, NodeTestCase
from harness.node import Node, until
from harness.sse import SSEStream
from harness.stored import succeed
from harness.websocket import WebSocket

JSON = {"Content-Type": "application/json"}


def create_consumer(node, name, topics):
    status, _, body = node.request(
        "POST", "/v1/events", json.dumps({"consumer": name, "topics": topics}), JSON, timeout=30
    )
    return status, json.loads(body)


class StandaloneTests(unittest.TestCase):
    def test_consumer_with_many_topics(self):
        """A consumer can have 256 topics. One with more is refused, and the node starts again"""
        with Node() as node:
            status, problem = create_consumer(node, "wide", [f"t/{number}" for number in range(257)])
            self.assertEqual(status, 400, problem)
            self.assertIn("at most 256 filters", problem["detail"])
            self.assertEqual(create_consumer(node, "wide", [f"t/{number}" for number in range(256)])[0], 200)
            node.kill()
            self.assertEqual(len(node.start().json("/v1/consumers/wide")["topics"]), 256)

    def test_cursor_with_unknown_shards(self):
        """An acknowledgement that names shards which do not exist is refused, and the node starts again"""
        with Node() as node:
            cursor = create_consumer(node, "c", ["t"])[1]["cursor"]
            for first in 100, 1000:
                forged = "~".join(cursor.split("~")[:2] + [f"{shard}.1" for shard in range(first, first + 600)])
                # As for a read: a node that has just started may not have heard of a split yet.
                status, _, body = node.request("POST", "/v1/consumers/c/ack", json.dumps({"cursor": forged}), JSON)
                self.assertEqual(status, 503)
                self.assertIn(b"a shard that this node does not know yet", body)
            self.assertEqual(node.terminate(), 0)
            self.assertEqual(node.start().json("/v1/consumers/c")["cursor"], cursor)

    def test_unreadable_shard(self):
        """If the files of one shard cannot be read, the other shards serve, and the log says what to do"""
        with Node(shards=16) as node:
            shards = {
                f"t/{number}": int(node.publish(f"t/{number}", "kept")["cursor"].split("~")[2].split(".")[0])
                for number in range(8)
            }
            broken = shards["t/0"]
            self.assertEqual(node.terminate(), 0)
            # The node cannot write this file when a folder has its name.
            mark = pathlib.Path(node.data, "shards", str(broken), "durable.mark")
            mark.unlink()
            mark.mkdir()
            node.start()
            self.assertIn(f"Check the disk and the folder shards/{broken}", node.log())
            for topic, shard in shards.items():
                # The node keeps trying to open the shard, so readers and publishers are both told to come back.
                expected = 503 if shard == broken else 200
                self.assertEqual(node.get(f"/v1/events?topic={topic}&since=earliest")[0], expected)
                self.assertEqual(node.request("POST", f"/v1/topics/{topic}", b"more")[0], expected)
            self.assertEqual(node.terminate(), 0)
            mark.rmdir()
            self.assertEqual(
                [event["data"] for event in node.start().json("/v1/events?topic=t/0&since=earliest")["events"]],
                ["kept"],
            )


class BetweenNodesTests(unittest.TestCase):
    def test_many_consumers_at_once(self):
        """Eighty large consumers that are created at the same time are all replicated"""
        with Cluster(edges=1, options=("--shards", "1")) as cluster, concurrent.futures.ThreadPoolExecutor(80) as pool:
            edge, topics = cluster.edges[0], [f"{number}/{'x' * 600}" for number in range(256)]
            answers = list(pool.map(lambda number: create_consumer(edge, f"c{number}", topics), range(80)))
            self.assertEqual(
                [status for status, _ in answers], [200] * 80, [answer for answer in answers if answer[0] != 200][:1]
            )
            edge.publish("after", "stored")

    def test_larger_than_the_other_nodes_accept(self):
        """A stored message is replicated and delivered, even if the nodes have a smaller max-message by then"""
        with Cluster(edges=1, shards=1) as cluster:
            edge, leader = cluster.edges[0], cluster.leader_of(0)
            late = next(broker for broker in cluster.brokers if broker is not leader)
            succeed("settings", "set", "max-message", "20MiB", "--url", edge.url)
            late.terminate()
            offset = int(edge.publish("large", b"x" * (17 << 20), method="PUT")["position"].split(".")[1])
            succeed("settings", "set", "max-message", "1KiB", "--url", edge.url)
            late.start()
            until(lambda: late.committed_offset(0) >= offset, 30, "the third replica")
            self.assertEqual([len(node.get("/v1/topics/large")[2]) for node in (late, edge)], [17 << 20] * 2)

    def test_largest_message_for_a_worker(self):
        """A worker of a group gets messages of max-message from another node, one after the other"""
        with Cluster(brokers=1, edges=1, shards=1, options=("--max-message", "16MiB")) as cluster:
            edge = cluster.edges[0]
            self.assertEqual(edge.get("/v1/events?group=g&topic=a")[0], 204)
            for letter in "xy":
                edge.publish("a", letter * (16 << 20))
                status, _, body = edge.get("/v1/events?group=g&topic=a&wait=30", timeout=60)
                self.assertEqual(status, 200)
                [event] = json.loads(body)["events"]
                self.assertEqual(event["data"].count(letter), 16 << 20)
                self.assertEqual(
                    edge.request("POST", "/v1/groups/g/ack?topic=a", json.dumps({"positions": [event["position"]]}))[0],
                    204,
                )

    def test_more_reads_than_a_link_holds(self):
        """Readers that together ask for more than a link can queue are all answered, and the link stays open"""
        with Cluster(edges=1, shards=1) as cluster, contextlib.ExitStack() as stack:
            edge, values = cluster.edges[0], [bytes([number]) * (1 << 20) for number in range(48)]
            readers = [
                stack.enter_context(contextlib.closing(http.client.HTTPConnection(edge.address, timeout=20)))
                for _ in values
            ]
            for number, (reader, value) in enumerate(zip(readers, values)):
                reader.request("PUT", f"/v1/topics/large/{number}", value)
                self.assertIn(b'"position"', reader.getresponse().read())
            # So the requests arrive in one turn.
            edge.pause()
            for number, reader in enumerate(readers):
                reader.request("GET", f"/v1/topics/large/{number}")
            edge.resume()
            self.assertEqual(
                [number for number, reader in enumerate(readers) if reader.getresponse().read() != values[number]], []
            )
            self.assertEqual([broker.name for broker in cluster.brokers if "does not read" in broker.whole_log()], [])


def set_values(node, topics):
    for start in range(0, len(topics), 200):
        batch = [{"topic": topic, "data": "x" * 4000, "retain": True} for topic in topics[start : start + 200]]
        status, _, body = node.request("POST", "/v1/publish", json.dumps(batch), JSON)
        assert status == 200, body


def count_values(stream):
    """Returns the number of events before the first cursor."""
    count = 0
    while stream.event()[0] is None:
        count += 1
    return count


class ValueMemoryTests(NodeTestCase):
    options = ("--user-memory", "4MiB")

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        set_values(cls.node, [f"v/{number}" for number in range(1500)])

    def test_many_subscribers(self):
        """Subscribers that start at the same time, with more current values than their user's budget, all get them"""
        streams = [SSEStream(self.node.port, "topic=v/%23&retained=true") for _ in range(10)]
        for stream in streams:
            self.addCleanup(stream.close)
        self.assertEqual([count_values(stream) for stream in streams], [1500] * 10)


class CurrentValueTests(ClusterTestCase):
    """More current values in one shard than a message between nodes should carry."""

    COUNT = 2500

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.edge = cls.cluster.edges[0]
        cls.topics = [f"@one/v/{number}" for number in range(cls.COUNT)] + [
            f"spread/v/{number}" for number in range(300)
        ]
        set_values(cls.edge, cls.topics)

    def test_sse(self):
        """A stream gets all current values, and only then its first cursor"""
        stream = SSEStream(self.edge.port, "topic=%2B/v/%23&retained=true&format=json")
        self.addCleanup(stream.close)
        self.assertEqual(count_values(stream), len(self.topics))

    def test_polls(self):
        """Polls get the current values in several responses, each value once"""
        found, query, responses = [], "retained=true", 0
        while events := (response := self.edge.json(f"/v1/events?topic=%2B/v/%23&{query}"))["events"]:
            self.assertTrue(all(event["retained"] for event in events))
            found += [event["topic"] for event in events]
            query, responses = "cursor=" + response["cursor"], responses + 1
        self.assertCountEqual(found, self.topics)
        self.assertGreater(responses, 10)

    def test_websocket(self):
        """A WebSocket subscription gets each current value once, and then the messages that were published meanwhile"""
        socket = WebSocket(self.edge.port)
        self.addCleanup(socket.close)
        socket.subscribe("@one/v/#", "@one/marker", retained=True)
        self.edge.publish("@one/marker", "last")
        found = [socket.message()["topic"] for _ in range(self.COUNT + 1)]
        self.assertEqual(found, self.topics[: self.COUNT] + ["@one/marker"])

    def test_mqtt(self):
        """An MQTT client gets its SUBACK and all retained messages, with QoS 0 and 1"""
        for qos in 0, 1:
            client = Client(self.ports[0]).subscribe("+/v/#", qos)
            self.addCleanup(client.close)
            self.assertCountEqual([client.message().topic for _ in self.topics], self.topics)
