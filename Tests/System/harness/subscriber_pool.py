"""Thousands of subscribers in a separate process, over Server-Sent Events and WebSocket.

Each subscriber stores only its cursor and, for the report, the last number of each topic. When its connection ends, it reconnects
immediately to any edge and resumes from the cursor. The messages must come from `PublisherPool`, whose bodies are TOPIC-INDEX:NUMBER.
"""

import collections
import heapq
import json
import os
import random
import re
import select
import socket
import subprocess
import sys
import threading
import time
import urllib.parse

from .sse import offsets_of

RETRY_WITHIN = 0.05  # longest delay before the next attempt, in seconds
RETRY_REFUSED_WITHIN = 0.5  # the same if the only edge refuses connections
READ_TIMEOUT = 10.0  # seconds without data after which a connection counts as dead; longer than the nodes' heartbeat
MAX_CONNECTING = 256  # connections that are opened at the same time

CHUNK_SIZE = re.compile(rb"([0-9a-fA-F]+)\r\n")
EVENT = re.compile(rb"id: ([^\n]+)\ndata: (\d+):(\d+)\n\n|(event: tidings\.gap)\n|id: ([^\n]+)\n\n")
POSITION = re.compile(rb'"position":"(\d+)\.(\d+)"')
BODY = re.compile(rb'"data":"(\d+):(\d+)"')
CURSOR = re.compile(rb'"cursor":"([^"]+)"')


class SubscriberPool:
    """`connection_seconds` is the range for the duration of a connection. If it is short, subscribers keep moving between edges."""

    def __init__(self, edges, filter, sse, websockets, connection_seconds, seed):
        self.size = sse + websockets
        self.name = f"{sse} × SSE and {websockets} × WebSocket"
        self.plan = {
            "edges": [(edge.host, edge.port) for edge in edges],
            "filter": filter,
            "sse": sse,
            "websockets": websockets,
            "connection_seconds": connection_seconds,
            "seed": seed,
        }
        self.process = None
        self.final_report = None

    def start(self):
        self.process = subprocess.Popen(
            [sys.executable, "-B", "-m", __name__, json.dumps(self.plan)],
            cwd=os.path.dirname(os.path.dirname(__file__)),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        self.lock = threading.Lock()
        deadline = time.monotonic() + 60
        while self.query("state")["started"] < self.size:
            assert time.monotonic() < deadline, f"the subscribers did not connect: {self.query('state')}"
            time.sleep(0.1)
        return self

    def query(self, what, **more):
        with self.lock:
            self.process.stdin.write(json.dumps({"what": what, **more}) + "\n")
            self.process.stdin.flush()
            return json.loads(self.process.stdout.readline())

    def state(self):
        """Returns the numbers of connected and started subscribers, of connections and deliveries so far, and of errors by type."""
        return self.query("state")

    def move_to(self, edges):
        """New connections go only to these edges. Existing connections stay until they end."""
        self.query("edges", edges=[(edge.host, edge.port) for edge in edges])

    def behind(self, counts):
        """Returns how many subscribers have not received `counts[n]` messages of topic n."""
        return self.query("behind", counts=counts)["behind"]

    def report(self, counts, excused):
        if self.final_report is None:
            return self.query("result", counts=counts, excused=excused)
        return self.final_report

    @property
    def connections(self):
        return self.final_state["connections"]

    @property
    def longest_pause(self):
        return self.final_state["longest_pause"]

    def stop(self):
        if self.process and self.final_report is None:
            try:
                self.final_state = self.state()
                self.final_report = self.query("last_result")
            except (OSError, ValueError):
                self.final_state = {"connections": 0, "longest_pause": 0.0, "errors": {}}
            self.process.kill()
            self.process.wait()


class PooledSubscriber:
    def __init__(self, index, kind):
        self.index = index
        self.kind = kind
        self.cursor = None
        self.offsets = None  # offsets by shard, from a WebSocket's cursor
        self.next_numbers = []  # next expected number, by topic
        self.missing = set()
        self.duplicated = self.reordered = self.gaps = self.delivered = self.connections = 0
        self.socket = None
        self.is_open = False
        self.buffer = b""
        self.events = b""  # the body of an event stream, without the framing of its chunks
        self.failed_edge = None
        self.last_received_at = self.last_message_at = None
        self.longest_pause = 0.0
        self.disconnects_at = float("inf")


class PoolProcess:
    def __init__(self, plan):
        self.edges = [tuple(edge) for edge in plan["edges"]]
        self.filter = plan["filter"]
        self.connection_seconds = plan["connection_seconds"]
        self.random = random.Random(plan["seed"])
        self.subscribers = [
            PooledSubscriber(index, kind)
            for index, kind in enumerate(["sse"] * plan["sse"] + ["websocket"] * plan["websockets"])
        ]
        self.poll = select.epoll()
        self.by_descriptor = {}
        self.waiting = []
        self.connecting = 0
        self.errors = collections.Counter()
        self.last_report = None
        self.input = b""

    def run(self):
        os.set_blocking(0, False)
        self.poll.register(0, select.EPOLLIN)
        now = time.monotonic()
        for index in range(len(self.subscribers)):
            heapq.heappush(self.waiting, (now, index))
        checked_at = now
        while True:
            now = time.monotonic()
            while self.waiting and self.waiting[0][0] <= now and self.connecting < MAX_CONNECTING:
                self.connect(self.subscribers[heapq.heappop(self.waiting)[1]])
            wait = 0.05 if not self.waiting else max(0.0, min(0.05, self.waiting[0][0] - now))
            for descriptor, events in self.poll.poll(wait if self.connecting < MAX_CONNECTING else 0.05):
                if descriptor == 0:
                    if not self.answer_queries():
                        return
                elif descriptor in self.by_descriptor:
                    self.handle_event(self.by_descriptor[descriptor], events)
            if now > checked_at + 0.1:
                checked_at = now
                for subscriber in self.subscribers:
                    if subscriber.socket and now > subscriber.disconnects_at:
                        self.disconnect(subscriber, None)
                    elif subscriber.socket and now > subscriber.last_received_at + READ_TIMEOUT:
                        self.disconnect(subscriber, "no data")

    # -- Connections

    def connect(self, subscriber):
        # Do not retry the edge that just refused the connection, if there is another one.
        edge = self.random.choice([edge for edge in self.edges if edge != subscriber.failed_edge] or self.edges)
        subscriber.socket = socket.socket()
        subscriber.socket.setblocking(False)
        subscriber.socket.connect_ex(edge)
        subscriber.edge = edge
        subscriber.last_received_at = time.monotonic()
        subscriber.disconnects_at = subscriber.last_received_at + self.random.uniform(*self.connection_seconds)
        subscriber.is_open = subscriber.request_sent = False
        subscriber.buffer = subscriber.events = b""
        self.connecting += 1
        self.by_descriptor[subscriber.socket.fileno()] = subscriber
        self.poll.register(subscriber.socket, select.EPOLLOUT)

    def request_for(self, subscriber):
        host = f"Host: {subscriber.edge[0]}:{subscriber.edge[1]}\r\n"
        if subscriber.kind == "sse":
            query = {"topic": self.filter, **({"cursor": subscriber.cursor} if subscriber.cursor else {})}
            return f"GET /v1/events?{urllib.parse.urlencode(query)} HTTP/1.1\r\n{host}Accept: text/event-stream\r\n\r\n".encode()
        start = {"cursor": subscriber.cursor} if subscriber.cursor else {}
        body = json.dumps({"op": "subscribe", "id": "all", "topics": [self.filter], **start}).encode()
        length = bytes([0x80 | len(body)]) if len(body) < 126 else bytes([0x80 | 126]) + len(body).to_bytes(2, "big")
        upgrade = "Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
        # Sends the first frame together with the handshake. Its mask is zero.
        return f"GET /v1/ws HTTP/1.1\r\n{host}{upgrade}".encode() + b"\x81" + length + b"\0\0\0\0" + body

    def handle_event(self, subscriber, events):
        try:
            if not subscriber.request_sent:
                error = subscriber.socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
                if error:
                    raise OSError(error, os.strerror(error))
                subscriber.request_sent = True
                subscriber.socket.sendall(self.request_for(subscriber))
                self.poll.modify(subscriber.socket, select.EPOLLIN)
                return
            chunk = subscriber.socket.recv(1 << 18)
        except BlockingIOError:
            return
        except OSError as error:
            return self.disconnect(subscriber, type(error).__name__)
        if not chunk:
            return self.disconnect(subscriber, "closed" if subscriber.is_open else "refused")
        subscriber.last_received_at = time.monotonic()
        subscriber.buffer += chunk
        if not subscriber.is_open:
            head, separator, rest = subscriber.buffer.partition(b"\r\n\r\n")
            if not separator:
                return
            if head[9:12] not in (b"200", b"101"):
                return self.disconnect(subscriber, head[9:12].decode())
            subscriber.is_open = True
            subscriber.connections += 1
            subscriber.buffer = rest
            self.connecting -= 1
        if subscriber.kind == "sse":
            self.read_events(subscriber)
        else:
            self.read_frames(subscriber)

    def disconnect(self, subscriber, why):
        if why:
            self.errors[why] += 1
        if not subscriber.is_open:
            self.connecting -= 1
        subscriber.failed_edge = None if subscriber.is_open else subscriber.edge
        pause = RETRY_WITHIN if subscriber.is_open or len(self.edges) > 1 else RETRY_REFUSED_WITHIN
        subscriber.is_open = False
        del self.by_descriptor[subscriber.socket.fileno()]
        subscriber.socket.close()
        subscriber.socket = None
        heapq.heappush(self.waiting, (time.monotonic() + self.random.random() * pause, subscriber.index))

    # -- Messages

    def read_chunks(self, subscriber):
        """A proxy can end a chunk within an event."""
        position = 0
        while line := CHUNK_SIZE.match(subscriber.buffer, position):
            end = line.end() + int(line[1], 16)
            if len(subscriber.buffer) < end + 2:
                break
            subscriber.events += subscriber.buffer[line.end() : end]
            position = end + 2
        subscriber.buffer = subscriber.buffer[position:]

    def read_events(self, subscriber):
        self.read_chunks(subscriber)
        end = subscriber.events.rfind(b"\n\n") + 2
        if end < 2:
            return
        for found in EVENT.finditer(subscriber.events, 0, end):
            event_id, topic, number, gap, id_without_data = found.groups()
            if topic is not None:
                self.record(subscriber, int(topic), int(number))
            elif gap:
                subscriber.gaps += 1
            subscriber.cursor = (event_id or id_without_data or b"").decode() or subscriber.cursor
        subscriber.events = subscriber.events[end:]

    def read_frames(self, subscriber):
        while len(subscriber.buffer) >= 2:
            size, start = subscriber.buffer[1], 2
            if size == 126:
                size, start = int.from_bytes(subscriber.buffer[2:4], "big"), 4
            elif size == 127:
                size, start = int.from_bytes(subscriber.buffer[2:10], "big"), 10
            if len(subscriber.buffer) < start + size:
                return
            kind, frame = subscriber.buffer[0] & 15, subscriber.buffer[start : start + size]
            subscriber.buffer = subscriber.buffer[start + size :]
            if kind == 9:
                try:
                    subscriber.socket.send(b"\x8a" + bytes([0x80 | len(frame)]) + b"\0\0\0\0" + frame)
                except OSError as error:
                    return self.disconnect(subscriber, type(error).__name__)
            elif kind == 8:
                return self.disconnect(subscriber, f"closed {int.from_bytes(frame[:2], 'big')}")
            elif kind == 1:
                self.read_message(subscriber, frame)

    def read_message(self, subscriber, frame):
        if frame.startswith(b'{"op":"event"'):
            shard, offset = (int(part) for part in POSITION.search(frame).groups())
            topic, number = (int(part) for part in BODY.search(frame).groups())
            subscriber.offsets[shard] = max(subscriber.offsets.get(shard, 0), offset)
            subscriber.cursor = None
            self.record(subscriber, topic, number)
        elif frame.startswith(b'{"op":"gap"'):
            subscriber.gaps += 1
        elif frame.startswith(b'{"op":"error"'):
            raise ValueError(frame)
        elif b'"cursor":"' in frame and (frame.startswith(b'{"op":"cursor"') or subscriber.offsets is None):
            cursor = CURSOR.search(frame)[1].decode()
            version, cluster, *_ = cursor.split("~")
            subscriber.version = f"{version}~{cluster}~"
            subscriber.offsets = offsets_of(cursor)
        if subscriber.offsets is not None:
            subscriber.cursor = subscriber.version + "~".join(
                f"{shard}.{offset}" for shard, offset in sorted(subscriber.offsets.items())
            )

    def record(self, subscriber, topic, number):
        now = time.monotonic()
        if subscriber.last_message_at:
            subscriber.longest_pause = max(subscriber.longest_pause, now - subscriber.last_message_at)
        subscriber.last_message_at = now
        subscriber.delivered += 1
        while len(subscriber.next_numbers) <= topic:
            subscriber.next_numbers.append(0)
        expected = subscriber.next_numbers[topic]
        if number == expected:
            subscriber.next_numbers[topic] = number + 1
        elif number > expected:
            subscriber.missing.update((topic, each) for each in range(expected, number))
            subscriber.next_numbers[topic] = number + 1
        elif (topic, number) in subscriber.missing:
            subscriber.missing.discard((topic, number))
            subscriber.reordered += 1
        else:
            subscriber.duplicated += 1

    # -- Queries from the test

    def answer_queries(self):
        chunk = os.read(0, 1 << 20)
        if not chunk:
            return False
        self.input += chunk
        while b"\n" in self.input:
            line, _, self.input = self.input.partition(b"\n")
            query = json.loads(line)
            print(json.dumps(getattr(self, "report_" + query.pop("what"))(**query)), flush=True)
        return True

    def report_state(self):
        subscribers = self.subscribers
        return {
            "connected": sum(subscriber.is_open for subscriber in subscribers),
            "started": sum(subscriber.cursor is not None for subscriber in subscribers),
            "connections": sum(subscriber.connections for subscriber in subscribers),
            "delivered": sum(subscriber.delivered for subscriber in subscribers),
            "longest_pause": max([0.0, *(subscriber.longest_pause for subscriber in subscribers)]),
            "errors": self.errors,
            "edges": collections.Counter(
                f"{subscriber.edge[0]}:{subscriber.edge[1]}" for subscriber in subscribers if subscriber.is_open
            ),
        }

    def report_edges(self, edges):
        self.edges = [tuple(edge) for edge in edges]
        return {}

    def report_behind(self, counts):
        def is_behind(subscriber):
            return any(self.next_number(subscriber, index) < count for index, count in enumerate(counts))

        return {"behind": sum(is_behind(subscriber) for subscriber in self.subscribers)}

    def next_number(self, subscriber, index):
        return subscriber.next_numbers[index] if index < len(subscriber.next_numbers) else 0

    def report_result(self, counts, excused=()):
        excused = {tuple(each) for each in excused}
        lost, problems = 0, []
        for index, subscriber in enumerate(self.subscribers):
            tail = sum(max(0, count - self.next_number(subscriber, topic)) for topic, count in enumerate(counts))
            missing = subscriber.missing - excused
            if tail or missing or subscriber.duplicated or subscriber.reordered or subscriber.gaps:
                problems.append(
                    f"subscriber {index} ({subscriber.kind}): never received {sorted(missing)[:5]} (topic, number) and the last {tail}; "
                    f"duplicated {subscriber.duplicated}, out of order {subscriber.reordered}, gaps {subscriber.gaps}"
                )
            lost += tail + len(missing)
        self.last_report = {
            "lost": lost,
            "problems": problems[:10],
            **{
                each: sum(getattr(subscriber, each) for subscriber in self.subscribers)
                for each in ("delivered", "duplicated", "reordered", "gaps")
            },
        }
        return self.last_report

    def report_last_result(self):
        return self.last_report or self.report_result([])


if __name__ == "__main__":
    PoolProcess(json.loads(sys.argv[1])).run()
