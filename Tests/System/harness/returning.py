"""Clients that come back to the log of traffic.py, and what they cost the nodes."""

import json
import multiprocessing
import pathlib
import resource
import selectors
import socket
import time

from . import traffic
from .node import until
from .threads import thread_files
from .wire import fetch, request

# A node without work still reads a little, from /proc and from the descriptors that wake its threads.
QUIET_BYTES_PER_SECOND = 50_000
# One page for each reading thread.
BYTES_AFTER_LEAVING = 4 * (4 << 20)


def allowed(messages, resumes=1):
    """The bytes that a node may read for clients that return. This says what users need: do not raise it."""
    return 4_000 * messages + 1_000_000 * resumes


def allowed_with_wildcards(log_bytes):
    """The same for a rare message whose filter has a wildcard before its last level: 25 MB for a log of 227 MB."""
    return log_bytes * 25 / 227


def bytes_read(pid):
    """Counts what a process has read from files, also if the page cache had it. The kernel counts, so this works for every version."""
    return int(pathlib.Path(f"/proc/{pid}/io").read_text().split()[1])


def processor_seconds(pid):
    """It is more precise than `Node.processor_time`, but leaves out threads that have ended."""
    return sum(int(text.split()[0]) for text in thread_files(pid, "schedstat").values()) / 1e9


class Meter:
    """What some nodes have used since the meter was created. A node that is killed counts as it was when the meter was last read."""

    def __init__(self, *nodes):
        self.nodes, self.latest = nodes, {}
        self.began = time.monotonic()
        self.at_start = self._totals()

    def _totals(self):
        for node in self.nodes:
            if node.process.poll() is None:
                self.latest[node] = bytes_read(node.process.pid), processor_seconds(node.process.pid)
        return [sum(column) for column in zip(*self.latest.values(), strict=True)]

    @property
    def bytes(self):
        return self._totals()[0] - self.at_start[0]

    @property
    def processor_seconds(self):
        return self._totals()[1] - self.at_start[1]

    @property
    def seconds(self):
        return time.monotonic() - self.began


def is_quiet(*nodes, seconds=1.0):
    """Watches the nodes for this time, and returns whether they have read next to nothing."""
    meter = Meter(*nodes)
    time.sleep(seconds)
    return meter.bytes < QUIET_BYTES_PER_SECOND * seconds


def wait_until_alone(*nodes):
    """Waits until the nodes have noticed that all clients have left. The request for the metrics is a connection too."""
    until(lambda: all(node.metric("tidings_connections") <= 1 for node in nodes), 60, "all connections to end")


class Subscriber:
    """An SSE client that compares each message with the one that it expects."""

    def __init__(self, port, filters, cursor, expected, number):
        self.filters, self.expected = filters, expected
        self.received, self.rest = 0, b""
        # A node lets the addresses take turns. With only one, a whole crowd would count as one user.
        address = f"127.1.{number // 250}.{1 + number % 250}"
        self.socket = socket.create_connection(("127.0.0.1", port), source_address=(address, 0))
        # An answer in HTTP/1.0 has no chunks, which could divide a message.
        body = json.dumps({"topics": filters, "cursor": cursor})
        self.socket.sendall(
            request(
                "POST",
                "/v1/events",
                {"Accept": "text/event-stream", "Content-Type": "application/json"},
                body,
                version="HTTP/1.0",
            )
        )

    @property
    def is_current(self):
        return self.received == len(self.expected)

    def receive(self):
        """Reads once. Returns False if the node has ended the stream, or has refused it."""
        try:
            data = self.socket.recv(1 << 18)
        except ConnectionResetError:
            return False
        lines, _, self.rest = (self.rest + data).rpartition(b"\n")
        assert b"tidings.gap" not in lines, f"{self.filters[:3]} got a gap"
        numbers = traffic.numbers_in(lines)
        expected = self.expected[self.received : self.received + len(numbers)]
        assert numbers == expected, f"{self.filters[:3]} got the messages {numbers} instead of {expected}"
        self.received += len(numbers)
        return bool(data)


class Crowd:
    """Clients that return at the same moment, in one thread. Each of `clients` is a list of filters and the numbers that it has missed."""

    def __init__(self, nodes, cursor, clients):
        _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
        self.selector = selectors.DefaultSelector()
        self.subscribers = [
            Subscriber(nodes[index % len(nodes)].port, filters, cursor, missed, index)
            for index, (filters, missed) in enumerate(clients)
        ]
        for subscriber in self.subscribers:
            self.selector.register(subscriber.socket, selectors.EVENT_READ, subscriber)
        self.waiting = {subscriber for subscriber in self.subscribers if not subscriber.is_current}
        self.missed = sum(len(subscriber.expected) for subscriber in self.subscribers)
        self.received = 0
        self.ended = 0

    @property
    def current(self):
        return sum(subscriber.is_current for subscriber in self.subscribers)

    def catch_up(self, stops):
        """Reads until each client is current or has lost its stream, or until `stops` returns True."""
        while self.waiting and not stops():
            for key, _ in self.selector.select(0.1):
                subscriber, before = key.data, key.data.received
                is_open = subscriber.receive()
                self.received += subscriber.received - before
                if not is_open:
                    self.ended += 1
                    self.selector.unregister(subscriber.socket)
                if subscriber.is_current or not is_open:
                    self.waiting.discard(subscriber)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.selector.close()
        for subscriber in self.subscribers:
            subscriber.socket.close()


class Bystander:
    """Another user, who opens a room again and again. It has its own process, so that it does not wait for the thread of a crowd."""

    LAST = 50
    PAUSE = 0.2  # seconds

    def __init__(self, node, log):
        # Each room only once in a while, so that no cache answers.
        topics = traffic.rooms(traffic.room_with(200), 40)
        self.rooms = [(topic, log.matching([topic])[-self.LAST :]) for topic in topics]
        self.port = node.port
        self.waits = []  # in seconds
        self.failures = []

    def _open(self, topic, expected):
        """Returns what went wrong, or None."""
        try:
            response = fetch(self.port, "GET", f"/v1/events?topic={topic}&last={self.LAST}", timeout=30)
        except OSError as error:
            return repr(error)
        if response.status != 200:
            return f"status {response.status}"
        return None if traffic.numbers_in(response.body) == expected else "wrong messages"

    def _run(self, pipe):
        while True:
            began = time.monotonic()
            failure = self._open(*self.rooms[len(self.waits) % len(self.rooms)])
            self.waits.append(time.monotonic() - began)
            if failure:
                self.failures.append(failure)
            if pipe.poll(self.PAUSE):
                pipe.send((self.waits, self.failures))
                return

    def __enter__(self):
        """Enter it before a crowd connects. The new process would keep the sockets of that crowd open."""
        self.pipe, other_end = multiprocessing.Pipe()
        self.process = multiprocessing.get_context("fork").Process(target=self._run, args=(other_end,))
        self.process.start()
        other_end.close()
        return self

    def __exit__(self, *_):
        self.pipe.send("stop")
        self.waits, self.failures = self.pipe.recv()
        self.process.join()
