"""Kills a node again and again while clients publish and subscribe, and checks that no acknowledged message is lost.

The nodes have several shards, because only writes to several go through the write-ahead log.
"""

import http.client
import json
import pathlib
import random
import tempfile
import threading
import time
import unittest

import pytest

from harness import search
from harness.cluster import Cluster
from harness.node import Node, until
from harness.subscribers import CommandSubscriber, LongPollSubscriber, SSESubscriber, WebSocketSubscriber

KILLS = 5 if search.TAKES_SAMPLES else 20
TOPICS = 5  # per publisher


class SmallClusterTests(unittest.TestCase):
    def test_single_broker(self):
        """A cluster with one broker publishes again after it was killed, however early"""
        with Cluster(brokers=1, edges=1, options=("--replicas", "1"), shards=4) as cluster:
            cluster.edges[0].publish("a", "first")
            for _ in range(2):
                cluster.brokers[0].kill()
                cluster.brokers[0].start()
                until(lambda: cluster.edges[0].request("POST", "/v1/topics/a", b"again")[0] == 200, 20, "a leader")
            events = cluster.edges[0].json("/v1/history?topic=a")["events"]
            self.assertEqual([event["data"] for event in events][-1], "first")


class Publisher(threading.Thread):
    """Publishes numbered messages to its topics, one after another, as fast as the node responds.

    `acknowledged` contains the numbers of the stored messages by topic. `unknown` contains those that may be stored or not, because the
    node was killed before it responded and the publisher did not retry.
    """

    def __init__(self, node, name):
        super().__init__(daemon=True)
        self.node = node
        self.topics = [f"kill/{name}/{index}" for index in range(TOPICS)]
        self.acknowledged = {topic: [] for topic in self.topics}
        self.unknown = {topic: set() for topic in self.topics}
        self.stopped = threading.Event()
        self.connection = None
        self.failure = None

    def run(self):
        number = 0
        try:
            while not self.stopped.is_set():
                self.publish(number)
                number += 1
        except BaseException as error:
            self.failure = error
            raise

    def send(self, path, body, headers):
        """Returns the response, or None."""
        try:
            if self.connection is None:
                self.connection = http.client.HTTPConnection("127.0.0.1", self.node.port, timeout=10)
            self.connection.request("POST", path, body=body, headers=headers)
            response = self.connection.getresponse()
            text = response.read()
        except (OSError, http.client.HTTPException):
            self.connection.close()
            self.connection = None
            time.sleep(0.005)
            return None
        if response.status in (429, 503):
            time.sleep(0.01)
            return None
        assert response.status == 200, f"{response.status} {text[:300]}"
        return json.loads(text)


class Persistent(Publisher):
    """Retries with the same idempotency key until the node responds. No message is unknown or duplicated."""

    def publish(self, number):
        topic = self.topics[number % TOPICS]
        while self.send(f"/v1/topics/{topic}", str(number), {"Idempotency-Key": f"{topic}-{number}"}) is None:
            pass
        self.acknowledged[topic].append(str(number))


class Unreliable(Publisher):
    """Continues with the next message if the node does not respond."""

    def publish(self, number):
        topic = self.topics[number % TOPICS]
        if self.send(f"/v1/topics/{topic}", str(number), {}) is None:
            self.unknown[topic].add(str(number))
        else:
            self.acknowledged[topic].append(str(number))


class Batching(Publisher):
    """Publishes batches of forty messages, and retries the whole batch with the same keys."""

    def publish(self, number):
        messages = [
            {
                "topic": self.topics[index % TOPICS],
                "data": f"{number}.{index}",
                "key": f"{self.topics[0]}-{number}.{index}",
            }
            for index in range(40)
        ]
        body = "\n".join(json.dumps(message) for message in messages)
        while True:
            response = self.send("/v1/publish", body, {"Content-Type": "application/x-ndjson"})
            if response is not None and response["failed"] == 0:
                break
        for message in messages:
            self.acknowledged[message["topic"]].append(message["data"])


def count_acknowledged(publishers):
    return sum(len(numbers) for publisher in publishers for numbers in publisher.acknowledged.values())


class KillTests(unittest.TestCase):
    def setUp(self):
        self.seed = search.seed()
        self.random = random.Random(self.seed)
        self.folder = tempfile.TemporaryDirectory(prefix="tidings-test-")
        self.addCleanup(self.folder.cleanup)

    @pytest.mark.sampled
    def test_killed_at_random(self):
        """A node is killed again and again while clients publish: every subscriber gets every acknowledged message exactly once, in order per topic"""
        with Node(shards=16) as node:
            cursor_file = pathlib.Path(self.folder.name) / "cursor"
            subscribers = [
                SSESubscriber(node, "kill/#"),
                WebSocketSubscriber(node, "kill/#"),
                LongPollSubscriber(node, "kill/#"),
                CommandSubscriber(node, "kill/#", cursor_file=cursor_file),
            ]
            publishers = [
                Persistent(node, "persistent"),
                Persistent(node, "other"),
                Unreliable(node, "careless"),
                Batching(node, "batching"),
            ]
            try:
                for subscriber in subscribers:
                    subscriber.start()
                for publisher in publishers:
                    publisher.start()
                for kill in range(KILLS):
                    time.sleep(self.random.uniform(0.05, 0.6))
                    node.kill()
                    if kill % 5 == 4:
                        # The node may also stay down for a while.
                        time.sleep(self.random.uniform(0.1, 0.5))
                    node.start()
                goal = max(1000, count_acknowledged(publishers) + 200)
                until(lambda: count_acknowledged(publishers) > goal, 60, "enough messages for a meaningful result")
                for publisher in publishers:
                    publisher.stopped.set()
                for publisher in publishers:
                    publisher.join(20)
                    self.assertFalse(publisher.is_alive(), "a publisher did not stop")
                    self.assertIsNone(publisher.failure)
                for subscriber in subscribers:
                    self.check(subscriber, publishers)
            finally:
                for publisher in publishers:
                    publisher.stopped.set()
                for subscriber in subscribers:
                    subscriber.stop()
            print(
                f"  seed {self.seed}: {count_acknowledged(publishers)} acknowledged, "
                + ", ".join(f"{subscriber.name} connected {subscriber.connections} times" for subscriber in subscribers)
            )

    def check(self, subscriber, publishers):
        expected = {topic: numbers for publisher in publishers for topic, numbers in publisher.acknowledged.items()}
        unknown = {topic: numbers for publisher in publishers for topic, numbers in publisher.unknown.items()}

        def certain():
            found = subscriber.by_topic()
            return {topic: [data for data in found.get(topic, []) if data not in unknown[topic]] for topic in expected}

        def has_all():
            return all(len(numbers) >= len(expected[topic]) for topic, numbers in certain().items())

        try:
            until(has_all, 60, "all messages to arrive")
        except AssertionError:
            pass  # The check below reports what is missing.
        context = f"{subscriber.name}, seed {self.seed}"
        found = certain()
        for topic, numbers in expected.items():
            if found[topic] == numbers:
                continue
            missing = [number for number in numbers if number not in set(found[topic])]
            duplicated = sorted({number for number in found[topic] if found[topic].count(number) > 1})
            self.fail(
                f"{context}, {topic}: {len(numbers)} acknowledged, {len(found[topic])} received; missing {missing[:10]}, duplicated {duplicated[:10]}, "
                f"in order: {found[topic] == sorted(found[topic], key=numbers.index) if not missing and not duplicated else 'unknown'}; {subscriber.errors[-3:]}"
            )
        every = subscriber.by_topic()
        for topic, numbers in unknown.items():
            for number in numbers:
                self.assertLessEqual(
                    every.get(topic, []).count(number), 1, f"{context}: {topic} {number} was received twice"
                )
        self.assertEqual(subscriber.gaps, [], context)
        positions = [position for _, position, _ in subscriber.events]
        self.assertEqual(len(positions), len(set(positions)), f"{context}: a position was received twice")

    def test_subscriber_killed(self):
        """`tidings sub --cursor-file` misses nothing when it is killed repeatedly"""
        with Node(shards=16) as node:
            cursor_file = pathlib.Path(self.folder.name) / "cursor"
            publisher = Persistent(node, "persistent")
            subscriber = CommandSubscriber(node, "kill/#", cursor_file=cursor_file).start()
            try:
                publisher.start()
                for _ in range(6):
                    time.sleep(self.random.uniform(0.05, 0.3))
                    subscriber.process.kill()
                publisher.stopped.set()
                publisher.join(20)
                expected = {topic: set(numbers) for topic, numbers in publisher.acknowledged.items() if numbers}
                until(
                    lambda: all(
                        numbers <= set(subscriber.by_topic().get(topic, [])) for topic, numbers in expected.items()
                    ),
                    30,
                    "all messages to arrive",
                )
            finally:
                publisher.stopped.set()
                subscriber.stop()


if __name__ == "__main__":
    unittest.main()
