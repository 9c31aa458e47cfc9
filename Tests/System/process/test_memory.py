"""A node stays within its memory, and only messages displace messages.

Some nodes have several shards, because their limits must hold for all shards together.
"""

import concurrent.futures
import contextlib
import json
import os
import pathlib
import socket
import subprocess
import tempfile
import unittest

import pytest

from harness.access import create_token
from harness.cluster import Cluster
from harness.mqtt import wire
from harness.node import BINARY, Node, free_port, until

MiB = 1 << 20
SECRET = b"0123456789abcdef" * 2
RULES = (
    "".join(
        f"user {user} {permission} {user}/#\n" for user in ("ann", "eve") for permission in ("publish", "subscribe")
    )
    + "user root admin\n"
)


def bearer(user):
    return {"Authorization": f"Bearer {create_token(SECRET, user, 3600)}"}


def publish_all(node, events, headers=()):
    """Returns how many of the events are stored."""
    status, _, body = node.request(
        "POST", "/v1/publish", json.dumps(events), {"Content-Type": "application/json", **dict(headers)}, timeout=60
    )
    return sum("error" not in result for result in json.loads(body)["results"]) if status in (200, 207) else 0


class ConfinedNode(Node):
    """A node in a control group with a limit of memory. Where the test may not create one, the node gets the limit as an option."""

    def __init__(self, limit, *options, **more):
        super().__init__(*options, **more)
        try:
            self.confine(limit)
        except OSError as error:
            print(f"no control group: {error}")
            self.options += ("--memory", f"{limit // MiB}MiB")


class AccessTestCase(unittest.TestCase):
    def options(self, rules=""):
        folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        (folder / "secret").write_bytes(SECRET)
        (folder / "rules").write_text(RULES + rules)
        self.mqtt = free_port()
        return (
            "--mqtt",
            f"127.0.0.1:{self.mqtt}",
            "--access",
            str(folder / "rules"),
            "--jwt-secret-file",
            str(folder / "secret"),
        )


class GroupTests(AccessTestCase):
    """Each group has its own copy of a message."""

    GROUPS = [(f"$share/g{number}/eve/#", 1) for number in range(25)]

    def test_groups_that_acknowledge_nothing(self):
        """A reader with many groups and a large backlog neither fills the node nor stops the groups of others"""
        with ConfinedNode(
            512 * MiB,
            "--event-loops",
            "1",
            *self.options("anyone subscribe eve/#\nuser eve writes unlimited\n"),
            shards=16,
        ) as node:
            with wire.Client(self.mqtt, "absent", clean=False, session_expiry=3600, timeout=60) as absent:
                absent.subscribe(*self.GROUPS)
            worker = wire.Client(self.mqtt, user="ann", password=create_token(SECRET, "ann", 600), timeout=60)
            self.enterContext(worker.socket)
            worker.subscribe(("$share/workers/ann/#", 0))
            for number in range(120):
                node.publish(f"eve/{number}", b"x" * 1_000_000, bearer("eve"))
            for group in self.GROUPS:
                reader = wire.Client(self.mqtt, timeout=60, receive_buffer=4096)
                self.enterContext(reader.socket)
                reader.subscribe(group)
                node.publish("ann/job", "work", bearer("ann"))
                self.assertEqual(worker.message().payload, b"work")
            print(f"peak: {node.peak_memory() // MiB} MiB")
            self.assertLess(node.peak_memory(), 250 * MiB)

    @pytest.mark.slow
    def test_large_messages_for_many_groups(self):
        """All groups get their messages, and the link to their edge stays open"""
        cluster = Cluster(brokers=1, edges=1, shards=4, options=("--event-loops", "1"))
        (port,) = cluster.serve_mqtt()
        with cluster:
            edge = cluster.edges[0]
            worker = wire.Client(port, timeout=60)
            self.enterContext(worker.socket)
            worker.subscribe(*[(f"$share/g{number}/eve/#", 0) for number in range(100)])
            links = len(edge.events("linked"))
            edge.publish("eve/large", b"x" * 1_000_000)
            for _ in range(100):
                self.assertEqual(len(worker.message().payload), 1_000_000)
            self.assertEqual(len(edge.events("linked")), links)


class HostileUserTests(AccessTestCase):
    LIMIT = 512 * MiB

    def open_request(self, head):
        connection = self.enterContext(socket.create_connection(("127.0.0.1", self.node.port), timeout=60))
        connection.sendall(
            f"{head} HTTP/1.1\r\nHost: localhost\r\nAuthorization: {self.eve['Authorization']}\r\n".encode()
        )
        return connection

    def fill_topics(self):
        for first in range(0, 200_000, 1000):
            events = [{"topic": f"eve/{number}/" + "t" * 800, "data": 1} for number in range(first, first + 1000)]
            if publish_all(self.node, events, self.eve) == 0:
                return first
        self.fail("the topics have no limit")

    def fill_keys(self):
        for first in range(0, 100_000, 2000):
            events = [
                {"topic": f"eve/{number % 64}", "data": 1, "key": f"{number}" + "k" * 240}
                for number in range(first, first + 2000)
            ]
            self.assertEqual(publish_all(self.node, events, self.eve), len(events))

    def fill_sessions(self):
        filters = [(f"eve/{number}/" + "f" * 900, 1) for number in range(100)]
        for number in range(150):
            with (
                contextlib.suppress(ConnectionError, AssertionError),
                contextlib.closing(
                    (
                        client := wire.Client(
                            self.mqtt,
                            f"{number}",
                            clean=False,
                            session_expiry=3600,
                            user="eve",
                            password=create_token(SECRET, "eve", 600),
                            timeout=60,
                        )
                    ).socket
                ),
            ):
                client.subscribe(*filters)

    def flood(self):
        """Publishes on many connections at once, without waiting for answers, and opens subscriptions that are never read."""

        def publish(number):
            with contextlib.suppress(ConnectionError):
                self.node.request("POST", f"/v1/topics/eve/{number % 64}", b"x" * 1_000_000, self.eve, timeout=120)

        with concurrent.futures.ThreadPoolExecutor(300) as pool:
            list(pool.map(publish, range(600)))
        for number in range(1500):
            with contextlib.suppress(ConnectionError):
                self.open_request(
                    f"GET /v1/events?topic=eve/{number % 64}&topic=eve/own/{number}&since=earliest"
                ).sendall(b"Accept: text/event-stream\r\n\r\n")
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            list(pool.map(publish, range(128)))

    @pytest.mark.slow
    def test_everything_at_once(self):
        """A user without limits takes all that it can of a node with 512 MiB. The node serves another user, and starts again"""
        self.node = self.enterContext(ConfinedNode(self.LIMIT, "--event-loops", "2", *self.options(), shards=16))
        self.eve = bearer("eve")
        self.assertEqual(self.node.json("/v1/cluster", bearer("root"))["nodes"][0]["memory"], self.LIMIT)
        for number in range(64):
            self.node.publish(f"eve/{number}", "x", self.eve)
        for attack in (self.fill_topics, self.fill_keys, self.fill_sessions, self.flood):
            attack()
            self.node.publish(f"ann/{attack.__name__}", "x", bearer("ann"), method="PUT")
            print(f"{attack.__name__}: at most {self.node.peak_memory() // MiB} MiB")
        self.assertLess(self.node.peak_memory(), self.LIMIT * 0.9)
        self.node.kill()
        self.node.start(wait=False).wait_ready(60)
        self.assertEqual(self.node.get("/v1/topics/ann/flood", bearer("ann"))[2], b"x")

        def limit_of_all_shards():
            lines = self.node.get("/metrics", bearer("root"))[2].splitlines()
            return sum(
                int(line.split()[-1]) for line in lines if line.startswith(b"tidings_shard_topic_memory_limit_bytes")
            )

        until(lambda: limit_of_all_shards() < self.LIMIT * 0.26, 20, "the shards to hear of each other")
        self.assertEqual(self.node.request("POST", "/v1/topics/eve/" + "t" * 1000, "x", self.eve)[0], 507)
        self.assertLess(self.node.peak_memory(), self.LIMIT * 0.9)


class SmallestBrokerTests(unittest.TestCase):
    def test_limit(self):
        """A cluster accepts only what its smallest broker can load, also while that is down, and the status says when that is nearly full"""
        cluster = Cluster(brokers=3, edges=1, shards=1)
        small = cluster.brokers[2]
        small.options += ("--memory", "8MiB")
        with cluster:
            edge = cluster.edges[0]
            limits = {2 * MiB}
            until(
                lambda: (
                    {broker.metric("tidings_shard_topic_memory_limit_bytes") for broker in cluster.brokers} == limits
                ),
                20,
                "the limit",
            )
            small.kill()
            until(lambda: any(node["state"] == "dead" for node in edge.status()["nodes"]), 60, "the broker to be dead")
            cluster.wait_for_leaders()
            statuses = [edge.request("PUT", f"/v1/topics/value/{number}", b"x" * 500_000)[0] for number in range(6)]
            self.assertEqual(statuses, [200] * 4 + [507] * 2)
            self.assertIn("more memory", until(lambda: " ".join(edge.status()["cluster"]["notices"]), 20, "the notice"))


class DisplacementTests(AccessTestCase):
    @pytest.mark.slow
    def test_sessions(self):
        """An anonymous reader that keeps changing its stored session deletes no message, and the disk gets its space back"""
        rules = "anyone subscribe news/#\n"
        node = self.enterContext(Node("--shards", "1", "--retention", "24h,2MiB", *self.options(rules)))
        node.publish("ann/1", "kept", bearer("ann"))
        for _ in range(60):
            client = wire.Client(self.mqtt, "reader", clean=True, session_expiry=3600, timeout=60)
            self.assertEqual(set(client.subscribe(*[(f"news/{os.urandom(115).hex()}", 1) for _ in range(800)])[0]), {1})
            client.socket.close()

        def log_size():
            return node.json("/v1/cluster", bearer("root"))["shards"][0]["bytes"]

        self.assertGreater(node.written_bytes(), 10 * MiB)
        until(lambda: log_size() < 3 * MiB, 90, "the changes to leave the disk")
        node.kill()
        node.start()
        self.assertEqual(
            [event["data"] for event in node.json("/v1/history?topic=ann/1", bearer("ann"))["events"]], ["kept"]
        )

    def test_status(self):
        """The status says when the size of the log deletes messages, and who has written most"""
        rules = "users writes unlimited\n"
        node = self.enterContext(Node("--shards", "1", "--retention", "24h,2MiB", *self.options(rules)))

        def notices():
            node.publish("ann/1", "x" * 20_000, bearer("ann"))
            node.publish("eve/1", "x" * 200_000, bearer("eve"))
            return node.json("/v1/cluster", bearer("root"))["cluster"]["notices"]

        self.assertEqual(notices(), [])
        until(notices, 60, "a notice")
        token = create_token(SECRET, "root", 600)
        text = subprocess.run(
            [BINARY, "status", "--url", node.url, "--token", token], capture_output=True, text=True, check=True
        ).stdout
        self.assertIn("is healthy", text)
        self.assertRegex(
            text,
            r"note: shard 0: the size of its retention deletes messages after \w+, before their age does; the largest writers are user:eve \(at least [89]\d %\)",
        )


if __name__ == "__main__":
    unittest.main()
