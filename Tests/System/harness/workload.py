"""Publishers and subscribers that run during a failure, and a report of what was acknowledged, delivered, lost, duplicated and reordered."""

import collections
import http.client
import json
import random
import threading
import time

from . import search
from .subscriber_pool import SubscriberPool
from .publisher_pool import PublisherPool
from .node import until
from .subscribers import LongPollSubscriber, SSESubscriber, WebSocketSubscriber

GIVE_UP_AFTER = 60.0  # seconds after which a publisher gives up a message
RESPONSE_TIMEOUT = 10.0
RETRY_DELAY = 0.02


class Publisher(threading.Thread):
    """Publishes numbered messages to one topic, through any edge. Resends each with the same idempotency key until it is acknowledged."""

    def __init__(self, edges, topic, rate, seed):
        super().__init__(daemon=True)
        self.edges = edges
        self.topic = topic
        self.pause = 1.0 / rate if rate else 0.0
        self.random = random.Random(seed)
        self.edge = self.random.choice(edges)
        self.stopped = threading.Event()
        self.connection = None
        self.acknowledged = []  # numbers of acknowledged messages
        self.acknowledged_at = []
        self.sent_at = []  # time of the attempt that was acknowledged
        self.unknown = set()
        self.errors = collections.Counter()
        self.failure = None

    def run(self):
        number = 0
        due = time.monotonic()
        try:
            while not self.stopped.is_set():
                self.publish(number)
                number += 1
                due = max(due + self.pause, time.monotonic() - 1)
                self.stopped.wait(max(0.0, due - time.monotonic()))
        except BaseException as error:
            self.failure = error
            raise

    def publish(self, number):
        key = f"{self.topic}-{number}"
        began = time.monotonic()
        while True:
            sent = time.monotonic()
            if self.attempt(str(number), key):
                self.acknowledged.append(number)
                self.sent_at.append(sent)
                self.acknowledged_at.append(time.monotonic())
                return
            if time.monotonic() - began > GIVE_UP_AFTER:
                self.unknown.add(number)
                self.errors["given up"] += 1
                return
            time.sleep(RETRY_DELAY)
            if len(self.edges) > 1:
                self.switch_to(self.random.choice(self.edges))

    def switch_to(self, edge):
        if self.connection:
            self.connection.close()
        self.connection = None
        self.edge = edge

    def attempt(self, body, key):
        try:
            if self.connection is None:
                self.connection = http.client.HTTPConnection(self.edge.host, self.edge.port, timeout=RESPONSE_TIMEOUT)
            self.connection.request("POST", f"/v1/topics/{self.topic}", body=body, headers={"Idempotency-Key": key})
            response = self.connection.getresponse()
            text = response.read()
        except (OSError, http.client.HTTPException) as error:
            self.errors[type(error).__name__] += 1
            self.switch_to(self.edge)
            return False
        if response.status == 200:
            return True
        title = json.loads(text).get("title", "") if text.startswith(b"{") else ""
        self.errors[f"{response.status} {title}".strip()] += 1
        # 502 and 504 come from a proxy whose node has died.
        if response.status not in (429, 502, 503, 504, 507):
            raise AssertionError(f"{self.topic}: {response.status} {text[:300]}")
        if response.status == 503 and "Retry-After" not in response.headers:
            raise AssertionError(f"{self.topic}: 503 without Retry-After: {text[:300]}")
        return False


def reconnecting(kind):
    """Returns a subscriber class that reconnects to another edge from time to time, and resumes with its cursor."""

    class ReconnectingSubscriber(kind):
        read_timeout = 6

        def __init__(self, edges, *filters, connection_seconds=(1.0, 4.0), seed=0):
            self.random = random.Random(seed)
            self.edges = edges
            self.connection_seconds = connection_seconds
            self.disconnects_at = float("inf")
            super().__init__(self.random.choice(edges), *filters)

        def should_disconnect(self):
            return self.stopped.is_set() or (self.started.is_set() and time.monotonic() > self.disconnects_at)

        def run_connection(self):
            self.disconnects_at = time.monotonic() + self.random.uniform(*self.connection_seconds)
            try:
                super().run_connection()
            finally:
                self.node = self.random.choice(self.edges)

    ReconnectingSubscriber.__name__ = f"Reconnecting{kind.__name__}"
    return ReconnectingSubscriber


TRANSPORTS = [reconnecting(SSESubscriber), reconnecting(WebSocketSubscriber), reconnecting(LongPollSubscriber)]


class Workload:
    """One publisher per topic, and subscribers to all topics over every transport.

    `with Workload(cluster, topics) as workload:` starts them. `workload.finish()` stops them and returns the report.
    """

    def __init__(
        self,
        cluster,
        topics,
        rate=50,
        subscribers=3,
        edges=None,
        connection_seconds=(1.0, 4.0),
        seed=None,
        separate_process=False,
        pools=(),
        more_publishers=(),
    ):
        """`rate` is the number of messages per second and topic.

        With `separate_process`, a separate process publishes, which allows higher rates. `pools` are further subscribers, as (SSE,
        WebSocket) counts; each pool has its own process. `more_publishers` publish to their own topics, in threads.
        """
        self.seed = search.seed() if seed is None else seed
        self.edges = list(edges or cluster.edges)
        self.topics = list(topics)
        self.filter = self.topics[0].split("/")[0] + "/#"
        self.publisher_pool = (
            PublisherPool(self.edges, self.topics, rate, self.seed) if separate_process or pools else None
        )
        self.publishers = (
            self.publisher_pool.publishers
            if self.publisher_pool
            else [Publisher(self.edges, topic, rate, self.seed + index) for index, topic in enumerate(self.topics)]
        )
        self.more_publishers = list(more_publishers)
        self.publishers = [*self.publishers, *self.more_publishers]
        self.pools = [
            SubscriberPool(self.edges, self.filter, sse, websockets, connection_seconds, self.seed ^ (index + 100))
            for index, (sse, websockets) in enumerate(pools)
        ]
        self.subscribers = [
            TRANSPORTS[index % len(TRANSPORTS)](
                self.edges, self.filter, connection_seconds=connection_seconds, seed=self.seed ^ (index + 1)
            )
            for index in range(subscribers)
        ]
        self.began = time.monotonic()

    def __enter__(self):
        for subscriber in self.subscribers:
            subscriber.start()
        for pool in self.pools:
            pool.start()
        self.began = time.monotonic()
        if self.publisher_pool:
            self.publisher_pool.start()
        for publisher in self.more_publishers if self.publisher_pool else self.publishers:
            publisher.start()
        return self

    def __exit__(self, kind, error, trace):
        self.stop_publishing()
        for subscriber in [*self.subscribers, *self.pools]:
            subscriber.stop()
        if self.publisher_pool:
            self.publisher_pool.kill()

    def stop_publishing(self):
        if self.publisher_pool:
            self.publisher_pool.stop()
        for publisher in self.publishers:
            publisher.stopped.set()

    def publisher(self, topic):
        return next(each for each in self.publishers if each.topic == topic)

    def acknowledged_after(self, topic, moment, seconds=30.0):
        """Returns the time of the first acknowledgement of a message that was published to the topic after `moment`."""
        publisher = self.publisher(topic)

        def found():
            if publisher.failure:
                raise AssertionError(f"{topic}: {publisher.failure}")
            count = len(publisher.acknowledged_at)
            for index in range(count - 1, -1, -1):
                if publisher.sent_at[index] < moment:
                    return publisher.acknowledged_at[index + 1] if index + 1 < count else None
            return publisher.acknowledged_at[0] if count else None

        return until(found, seconds, f"an acknowledged publish to {topic}")

    def wait_for_publishes(self, seconds=20.0):
        """Waits until every topic has accepted a new message."""
        now = time.monotonic()
        for publisher in self.publishers:
            self.acknowledged_after(publisher.topic, now, seconds)

    # -- Report

    def finish(self, seconds=60.0):
        self.stop_publishing()
        ended = time.monotonic()
        for publisher in self.publishers:
            publisher.join(GIVE_UP_AFTER + RESPONSE_TIMEOUT)
            assert not publisher.is_alive(), f"{publisher.topic}: the publisher did not stop"
            assert publisher.failure is None, publisher.failure
        report = DeliveryReport(self, ended)
        deadline = time.monotonic() + seconds
        while True:
            report.count()
            if report.is_complete or time.monotonic() > deadline:
                break
            time.sleep(0.1)
        for subscriber in [*self.subscribers, *self.pools]:
            subscriber.stop()
        # Count again to find messages that arrived although none was expected.
        report.count()
        return report


class DeliveryReport:
    def __init__(self, workload, ended):
        self.workload = workload
        self.ended = ended
        self.problems = []

    def count(self):
        self.acknowledged = sum(len(each.acknowledged) for each in self.workload.publishers)
        self.unknown = sum(len(each.unknown) for each in self.workload.publishers)
        self.delivered = self.lost = self.duplicated = self.reordered = self.gaps = 0
        self.problems = []
        for subscriber in self.workload.subscribers:
            self.count_subscriber(subscriber)
        for pool in self.workload.pools:
            self.count_pool(pool)
        self.compare_subscribers()

    def count_pool(self, pool):
        expected = [
            publisher.acknowledged[-1] + 1 if publisher.acknowledged else 0 for publisher in self.workload.publishers
        ]
        excused = [
            (index, number) for index, publisher in enumerate(self.workload.publishers) for number in publisher.unknown
        ]
        found = pool.report(expected, excused)
        self.delivered += found["delivered"]
        self.gaps += found["gaps"]
        self.duplicated += found["duplicated"]
        self.reordered += found["reordered"]
        self.lost += found["lost"]
        self.problems += found["problems"]

    def count_subscriber(self, subscriber):
        found = subscriber.by_topic()
        self.gaps += len(subscriber.gaps)
        if subscriber.gaps:
            self.problems.append(f"{subscriber.name} received gaps: {subscriber.gaps[:3]}")
        for publisher in self.workload.publishers:
            numbers = [int(data.rpartition(":")[2]) for data in found.get(publisher.topic, [])]
            seen = collections.Counter(numbers)
            lost = [number for number in publisher.acknowledged if number not in seen]
            duplicated = [number for number, count in seen.items() if count > 1]
            certain = [number for number in numbers if number not in publisher.unknown]
            reordered = sum(later < earlier for earlier, later in zip(certain, certain[1:]))
            self.delivered += len(numbers)
            self.lost += len(lost)
            self.duplicated += len(duplicated)
            self.reordered += reordered
            if lost or duplicated or reordered:
                self.problems.append(
                    f"{subscriber.name}, {publisher.topic}: {len(publisher.acknowledged)} acknowledged, {len(numbers)} delivered; "
                    f"lost {lost[:10]}, duplicated {duplicated[:10]}, out of order {reordered}; {subscriber.errors[-3:]}"
                )

    def compare_subscribers(self):
        """Checks that all subscribers received the same messages at the same positions."""
        seen = []
        for subscriber in self.workload.subscribers:
            topics = {}
            for topic, position, data in list(subscriber.events):
                topics.setdefault(topic, []).append((position, data))
            seen.append(topics)
        self.differing = 0
        for topics in seen[1:]:
            for topic in (publisher.topic for publisher in self.workload.publishers):
                if topics.get(topic) != seen[0].get(topic):
                    self.differing += 1
                    self.problems.append(f"{topic}: two subscribers received different messages")

    @property
    def is_complete(self):
        return not self.lost and not self.differing

    @property
    def is_good(self):
        return not (self.lost or self.duplicated or self.reordered or self.gaps or self.differing)

    @property
    def longest_publish_pause(self):
        """The longest time between two acknowledgements on the same topic."""
        longest = 0.0
        for publisher in self.workload.publishers:
            times = [self.workload.began, *publisher.acknowledged_at]
            longest = max([longest, *(later - earlier for earlier, later in zip(times, times[1:]))])
        return longest

    @property
    def longest_delivery_pause(self):
        """The longest time between two messages for the same subscriber."""
        longest = max([0.0, *(pool.longest_pause for pool in self.workload.pools)])
        for subscriber in self.workload.subscribers:
            times = list(subscriber.received_at)
            longest = max([longest, *(later - earlier for earlier, later in zip(times, times[1:]))])
        return longest

    @property
    def errors(self):
        return sum((publisher.errors for publisher in self.workload.publishers), collections.Counter())

    def __str__(self):
        rate = self.acknowledged / (self.ended - self.workload.began)
        errors = ", ".join(f"{count} × {kind}" for kind, count in sorted(self.errors.items())) or "none"
        all_subscribers = [*self.workload.subscribers, *self.workload.pools]
        connections = ", ".join(f"{subscriber.name} {subscriber.connections}" for subscriber in all_subscribers)
        subscribers = len(self.workload.subscribers) + sum(pool.size for pool in self.workload.pools)
        return (
            f"  acknowledged {self.acknowledged} ({rate:.0f}/s over {len(self.workload.publishers)} topics), given up {self.unknown}\n"
            f"  delivered {self.delivered} to {subscribers} subscribers; connections: {connections}\n"
            f"  lost {self.lost}, duplicated {self.duplicated}, out of order {self.reordered}, gaps {self.gaps}, "
            f"differing subscribers {self.differing}\n"
            f"  longest pause between acknowledgements {self.longest_publish_pause:.2f} s, between deliveries {self.longest_delivery_pause:.2f} s\n"
            f"  publish errors: {errors}; seed {self.workload.seed}"
        )

    def check(self):
        assert self.is_good, "\n".join([str(self), *self.problems[:20]])
        assert self.acknowledged > 0, "no message was acknowledged"
        return self
