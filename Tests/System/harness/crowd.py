"""A cluster that is crowded with everything that it can store or hold, and the events that it then has to handle by itself."""

import contextlib
import itertools
import json
import os
import pathlib
import re
import resource
import select
import socket
import struct
import subprocess
import threading
import time

from . import frames, long_turns, mqtt_packets, pusher_clients, splitting
from .access import create_token
from .cluster import Cluster
from .node import BINARY, until
from .resp import RedisConnection, command
from .sse import SSE
from .wire import Wire, request

PATIENCE = 180
SECRET = "the secret for the tokens of the crowd"
RULES = "anyone status\nusers server, admin, subscribe #, publish #, manage #, enter-as-anyone #\n"
JSON = {"Content-Type": "application/json"}
# A process may have 20,000 descriptors, so there are fewer connections than anything else.
CONNECTIONS_PER_ITEM = 0.15


def token(user):
    return create_token(SECRET.encode(), user, 3600)


def bearer(user):
    return {"Authorization": f"Bearer {token(user)}"}


def in_parts(count, size):
    return [range(first, min(count, first + size)) for first in range(0, count, size)]


def total(node, metric):
    """The sum over all labels."""
    return sum(
        map(
            float,
            re.findall(
                rf"^{metric}(?:{{.*}})? (\S+)", node.get("/metrics", timeout=PATIENCE)[2].decode(), re.MULTILINE
            ),
        )
    )


class Listeners(threading.Thread):
    """Connections that read and forget everything, and show that they are alive."""

    def __init__(self):
        super().__init__(daemon=True)
        self.sockets, self.websockets, self.poller, self.stopped = {}, [], select.epoll(), threading.Event()
        self.start()

    def add(self, connection, is_websocket=False):
        self.sockets[connection.fileno()] = connection
        self.poller.register(connection, select.EPOLLIN)
        if is_websocket:
            self.websockets.append(connection)

    def run(self):
        pinged = time.monotonic()
        while not self.stopped.is_set():
            for number, _ in self.poller.poll(0.1):
                with contextlib.suppress(BlockingIOError, ConnectionError):
                    if not os.read(number, 1 << 20):
                        self.poller.unregister(number)
            if time.monotonic() - pinged > 3:
                pinged = time.monotonic()
                for connection in self.websockets[:]:
                    with contextlib.suppress(ConnectionError):
                        connection.sendall(frames.frame(frames.PONG))

    def close(self):
        self.stopped.set()
        self.join()
        self.poller.close()
        for connection in self.sockets.values():
            connection.close()


class Bystander(threading.Thread):
    """Publishes one message after the other through a node, and remembers its longest wait for an answer, in seconds."""

    def __init__(self, node):
        super().__init__(daemon=True)
        self.node, self.longest, self.stopped = node, 0.0, threading.Event()

    def run(self):
        headers = bearer("bystander")
        # With several topics, some are in each half of a split.
        for number in itertools.cycle(range(16)):
            if self.stopped.wait(0.02):
                return
            began = time.monotonic()
            # Some events stop the node.
            with contextlib.suppress(ConnectionError):
                self.node.request("POST", f"/v1/topics/bystander/{number}", "x", headers, PATIENCE)
            self.longest = max(self.longest, time.monotonic() - began)

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.stopped.set()
        self.join()


class Crowd:
    """Three brokers with ten times `count` topics, and `count` of everything else. All clients are on the first of two edges."""

    def __init__(self, folder, count):
        resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
        self.count, self.rules, self.listeners, self.visits = count, pathlib.Path(folder, "rules"), None, 0
        options = pusher_clients.configure(pathlib.Path(folder))
        self.rules.write_text(RULES)
        pathlib.Path(folder, "secret").write_text(SECRET)
        options += (
            "--jwt-secret-file",
            f"{folder}/secret",
            "--event-loops",
            "1",
            "--memory",
            "16GiB",
            "--log-level",
            "debug",
            "--redis-prefix",
            "none",
        )
        self.cluster = Cluster(
            shards=1, options=options, edge_options=("--max-connections", "19000", "--drain-window", "2s")
        )
        for edge, mqtt, redis in zip(self.cluster.edges, self.cluster.serve_mqtt(), self.cluster.serve_redis()):
            edge.mqtt, edge.redis = mqtt, redis
        for node in self.cluster.nodes:
            node.heartbeat = ()
        self.edge, self.quiet = self.cluster.edges

    def __enter__(self):
        self.cluster.__enter__()
        return self

    def __exit__(self, *error):
        if self.listeners:
            self.listeners.close()
        self.cluster.__exit__(*error)

    def watch(self, event):
        """Lets an event happen. Returns its turns as (milliseconds, work, node), the longest first, and the leaders that have lost their office."""
        before = [len(node.whole_log()) for node in self.cluster.nodes]
        event(self)
        self.cluster.wait_healthy(PATIENCE)
        logs = {node.name: node.whole_log()[length:] for node, length in zip(self.cluster.nodes, before)}
        turns = [(*turn, name) for name, log in logs.items() for turn in long_turns.find(log)]
        deposed = [name for name, log in logs.items() for _ in range(log.count("leads-no-more"))]
        # After a split one broker leads both halves, and is told to hand one over. That can be during the next event.
        is_planned = len(deposed) == 1 and any("transferLeadership" in log for log in logs.values())
        return sorted(turns, reverse=True), [] if is_planned else deposed

    def call(self, method, path, fields=None):
        status, _, body = self.quiet.request(
            method, path, fields and json.dumps(fields), bearer("app") | JSON, PATIENCE
        )
        assert status < 300, body
        return json.loads(body or "null")

    def publish(self, count, event):
        for numbers in in_parts(count, min(1000, 500_000 // len(json.dumps(event(0))))):
            assert not (answer := self.call("POST", "/v1/publish", [event(number) for number in numbers]))["failed"], (
                str(answer)[:500]
            )

    def request_all(self, count, make):
        """The requests of one connection wait for each other's commits, so it uses many."""
        with contextlib.ExitStack() as stack:
            wires = [stack.enter_context(Wire(self.quiet.port, PATIENCE)) for _ in range(500)]
            for numbers in in_parts(count, len(wires)):
                for wire in [wire.send(make(number)) for wire, number in zip(wires, numbers)]:
                    assert (response := wire.response()).status < 300, response

    def wait_for(self, metric, condition):
        until(
            lambda: condition(sum(total(broker, metric) for broker in self.cluster.running(self.cluster.brokers))),
            PATIENCE,
            metric,
        )

    def wait_for_clients(self, are_there):
        """Waits until the leaders know all that the clients hold, or nothing of it."""
        last = self.count - 1
        with RedisConnection(self.quiet.redis, PATIENCE) as redis:
            redis.call("AUTH", token("app"))
            until(
                lambda: redis.call("PUBSUB", "NUMSUB", f"rooms/{last}")[1] == int(are_there), PATIENCE, "the channels"
            )
        self.wait_for("tidings_presence_members", lambda members: members >= self.count if are_there else members == 0)

    # -- The events, in an order in which each can follow the previous one

    def topics_are_stored(self):
        self.publish(7 * self.count, lambda number: {"topic": f"topics/{number % 1000}/{number}", "data": "x"})
        self.publish(
            self.count, lambda number: {"topic": f"values/{number}", "data": "x", "retain": True, "key": str(number)}
        )
        self.publish(self.count, lambda number: {"topic": f"runs/{number}", "data": "x", "lease": "1h"})
        headers = bearer("app") | {"Content-Type": "text/plain"}
        self.request_all(self.count, lambda number: request("PUT", f"/v1/streams/streams/{number}", headers, "x"))

    def consumers_and_sessions_are_stored(self):
        headers, password = bearer("app"), token("app")
        self.request_all(
            self.count, lambda number: request("GET", f"/v1/events?consumer=c{number}&topic=inboxes/{number}", headers)
        )
        for numbers in in_parts(self.count, 500):
            devices = [Wire(self.quiet.mqtt, PATIENCE) for _ in numbers]
            for number, device in zip(numbers, devices):
                device.send(
                    mqtt_packets.connect(
                        f"device-{number}", mqtt_packets.V311, clean=False, user="app", password=password
                    )
                )
            for device in devices:
                assert device.read_exactly(4) == b"\x20\x02\x00\x00"
                # A reset frees the port at once.
                device.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                device.close()

    def clients_arrive(self):
        self.visits += 1
        self.listeners = Listeners()
        headers, streams = bearer(f"crowd-{self.visits}"), int(self.count * CONNECTIONS_PER_ITEM)
        for numbers in in_parts(streams, 500):
            queries = ["&".join(f"topic=pages/{number}/{part}" for part in range(7)) for number in numbers]
            for wire in [
                Wire(self.edge.port, PATIENCE).send(request("GET", f"/v1/events?topic=all&{query}", headers | SSE))
                for query in queries
            ]:
                assert wire.head().status == 200
                self.listeners.add(wire.socket)
        for numbers in in_parts(self.count, 250):
            member = frames.Socket(
                self.edge.port, "/v1/ws", headers=[f"Authorization: {headers['Authorization']}"], timeout=PATIENCE
            )
            entries = (
                {"op": "presence", "ref": 1, "topic": f"lobbies/{number}", "member": {"id": "ann"}, "events": True}
                for number in numbers
            )
            member.socket.sendall(b"".join(frames.frame(frames.TEXT, json.dumps(entry).encode()) for entry in entries))
            self.listeners.add(member.socket, is_websocket=True)
        for numbers in in_parts(self.count, 10_000):
            page = frames.Socket(
                self.edge.port, f"/app/{pusher_clients.SHOP['key']}?protocol=7", protocol=None, timeout=PATIENCE
            )
            self.listeners.add(page.socket)
            entries = ({"event": "pusher:subscribe", "data": {"channel": f"news-{number}"}} for number in numbers)
            page.socket.sendall(b"".join(frames.frame(frames.TEXT, json.dumps(entry).encode()) for entry in entries))
        for numbers in in_parts(self.count, 10_000):
            redis = RedisConnection(self.edge.redis, PATIENCE)
            assert redis.call("AUTH", token(f"crowd-{self.visits}")) == b"+OK"
            self.listeners.add(redis.socket)
            redis.send(
                b"".join(
                    command("SUBSCRIBE", *(f"rooms/{numbers[index]}" for index in part))
                    for part in in_parts(len(numbers), 100)
                )
            )
        self.wait_for_clients(True)

    def a_burst_for_everybody(self):
        def delivered():
            return total(self.edge, "tidings_delivered_total")

        goal = delivered() + 200 * int(self.count * CONNECTIONS_PER_ITEM)
        self.publish(200, lambda number: {"topic": "all", "data": number})
        until(lambda: delivered() >= goal, PATIENCE, "all deliveries")

    def a_snapshot(self):
        before = [total(broker, "tidings_snapshots_total") for broker in self.cluster.brokers]

        def have_snapshots():
            self.publish(1000, lambda number: {"topic": f"topics/{number}/{number}", "data": "x"})
            self.publish(400, lambda _: {"topic": "bulk", "data": "x" * 10_000})
            return all(
                total(broker, "tidings_snapshots_total") > count for broker, count in zip(self.cluster.brokers, before)
            )

        until(have_snapshots, PATIENCE, "a snapshot on each broker")

    def new_access_rules(self):
        self.rules.with_name("new").write_text(RULES + "anyone subscribe public\n")
        self.rules.with_name("new").replace(self.rules)
        until(lambda: self.edge.get("/v1/events?topic=public", timeout=PATIENCE)[0] == 200, PATIENCE, "the new rules")

    def the_leader_dies_and_restarts(self):
        leader = self.cluster.leader_of(0)
        leader.kill()
        self.cluster.wait_for_leaders()
        self.wait_for_clients(True)
        leader.start(wait=False)

    def erasing(self):
        # A deletion that is smaller than the snapshot would wait for an hour.
        self.publish(self.count // 5, lambda _: {"topic": "bulk", "data": "x" * 10_000})
        subprocess.run(
            [BINARY, "topics", "delete", "bulk", "--yes", "--url", self.quiet.url, "--token", token("app")],
            check=True,
            capture_output=True,
        )
        until(
            lambda: all(total(broker, "tidings_journal_erased_bytes_total") for broker in self.cluster.brokers),
            PATIENCE,
            "erased bytes",
        )

    def a_split(self):
        self.call("POST", splitting.SHARDS, {"to": 2})
        until(lambda: not self.call("GET", splitting.SHARDS)["splitting"], PATIENCE, "the split")
        self.wait_for_clients(True)

    def retention(self):
        self.call("POST", "/v1/settings?confirm=true", {"retention": "1d,16MiB"})

        def have_forgotten():
            self.publish(100, lambda number: {"topic": f"filler/{number}", "data": "x" * 10_000})
            return all(total(broker, "tidings_shard_topics") < 5 * self.count for broker in self.cluster.brokers)

        until(have_forgotten, PATIENCE, "the brokers to forget the old topics")

    def everybody_leaves_at_once(self):
        self.listeners.close()
        self.listeners = None
        self.wait_for_clients(False)

    def a_revocation(self):
        self.call("POST", "/v1/revocations", {"user": f"crowd-{self.visits}"})
        self.wait_for_clients(False)
        self.everybody_leaves_at_once()

    def a_drain(self):
        self.edge.terminate(PATIENCE)
        self.everybody_leaves_at_once()
        self.edge.start()

    def the_edge_dies(self):
        self.edge.kill()
        self.everybody_leaves_at_once()
        self.edge.start()


EVENTS = [
    Crowd.topics_are_stored,
    Crowd.consumers_and_sessions_are_stored,
    Crowd.clients_arrive,
    Crowd.a_burst_for_everybody,
    Crowd.a_snapshot,
    Crowd.new_access_rules,
    Crowd.the_leader_dies_and_restarts,
    Crowd.erasing,
    Crowd.a_split,
    Crowd.retention,
    Crowd.everybody_leaves_at_once,
    Crowd.clients_arrive,
    Crowd.a_revocation,
    Crowd.clients_arrive,
    Crowd.a_drain,
    Crowd.clients_arrive,
    Crowd.the_edge_dies,
]
