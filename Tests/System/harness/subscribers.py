"""Subscribers that survive every failure: each stores its cursor and resumes with it. There is one class per transport."""

import asyncio
import json
import subprocess
import threading
import time
import urllib.parse

import websockets
import websockets.exceptions

from .node import BINARY
from .sse import SSEStream, offsets_of

PAUSE = 0.02  # seconds between connection attempts; short, so that some reach the node while it starts


class Subscriber:
    """Collects (topic, position, data) in a thread until it is stopped."""

    def __init__(self, node, *filters):
        self.node = node
        self.filters = filters
        self.events = []
        self.received_at = []  # time of each event
        self.gaps = []
        self.connections = 0
        self.errors = []
        self.cursor = None
        self.stopped = threading.Event()
        self.started = threading.Event()
        self.thread = threading.Thread(target=self._run, daemon=True)

    name = "reader"

    def start(self):
        self.thread.start()
        assert self.started.wait(10), f"{self.name} did not start: {self.errors[-3:]}"
        return self

    def stop(self):
        self.stopped.set()
        self.interrupt()
        if self.thread.ident:
            self.thread.join(10)

    def interrupt(self):
        pass

    def should_disconnect(self):
        """Returns whether the subscriber ends its connection now."""
        return self.stopped.is_set()

    def _run(self):
        while not self.stopped.is_set():
            try:
                self.run_connection()
            except (OSError, websockets.exceptions.WebSocketException, ValueError) as error:
                self.errors.append(repr(error))
                self.stopped.wait(PAUSE)

    def record(self, event):
        self.received_at.append(time.monotonic())
        self.events.append((event["topic"], event["position"], event.get("data")))

    def query(self, **more):
        pairs = [("topic", each) for each in self.filters]
        if self.cursor:
            pairs.append(("cursor", self.cursor))
        return urllib.parse.urlencode(pairs + list(more.items()), quote_via=urllib.parse.quote)

    def by_topic(self):
        found = {}
        for topic, _, data in list(self.events):
            found.setdefault(topic, []).append(data)
        return found


class SSESubscriber(Subscriber):
    name = "Server-Sent Events"
    stream = None
    read_timeout = 20  # seconds; longer than the node's heartbeat

    def run_connection(self):
        self.stream = SSEStream(
            self.node.port, self.query(format="json"), timeout=self.read_timeout, host=self.node.host
        )
        self.connections += 1
        try:
            if self.stream.status != 200:
                raise ValueError(f"status {self.stream.status}")
            while not self.should_disconnect():
                cursor, kind, data = self.stream.event()
                if kind == "tidings.gap":
                    self.gaps.append(data)
                elif data is not None:
                    self.record(json.loads(data))
                self.cursor = cursor
                self.started.set()
        finally:
            self.stream.close()

    def interrupt(self):
        if self.stream:
            self.stream.close()


class LongPollSubscriber(Subscriber):
    name = "long-poll"

    def run_connection(self):
        # The first request returns the current end of the log immediately.
        wait = {"wait": 2} if self.cursor else {}
        status, headers, body = self.node.get("/v1/events?" + self.query(**wait), timeout=10)
        self.connections += 1
        if status == 200:
            response = json.loads(body)
            for event in response["events"]:
                self.record(event)
            if "gap" in response:
                self.gaps.append(response["gap"])
            self.cursor = response["cursor"]
        elif status == 204:
            self.cursor = headers["Tidings-Cursor"]
        else:
            raise ValueError(f"{status} {body[:200]}")
        self.started.set()


class WebSocketSubscriber(Subscriber):
    """Uses python3-websockets, an independent client, with its default offer of permessage-deflate."""

    name = "WebSocket"

    def run_connection(self):
        asyncio.run(self._run_connection())

    async def _run_connection(self):
        uri = f"ws://{self.node.address}/v1/ws"
        # With an unlimited queue, the library decodes a whole backlog before it returns the first message.
        async with websockets.connect(
            uri, subprotocols=["tidings.v1"], open_timeout=5, close_timeout=0.2, max_queue=64
        ) as socket:
            self.connections += 1
            start = {"cursor": self.cursor} if self.cursor else {}
            await socket.send(json.dumps({"op": "subscribe", "id": "all", "topics": list(self.filters), **start}))
            while not self.should_disconnect():
                try:
                    message = json.loads(await asyncio.wait_for(socket.recv(), 1))
                except asyncio.TimeoutError:
                    continue
                if message["op"] == "event":
                    self.record(message)
                    self.advance(message["position"])
                elif message["op"] == "gap":
                    self.gaps.append(message)
                elif message["op"] == "subscribed":
                    if self.cursor is None:
                        self.cursor = message["cursor"]
                    self.started.set()
                elif message["op"] == "error":
                    raise ValueError(message)

    def advance(self, position):
        self.cursor = advance_cursor(self.cursor, position)


class CommandSubscriber(Subscriber):
    """Runs `tidings sub --cursor-file`. The test may kill the process; then it is started again."""

    name = "tidings sub"
    process = None

    def __init__(self, node, *filters, cursor_file):
        super().__init__(node, *filters)
        self.cursor_file = cursor_file
        self.restarts = 0

    def run_connection(self):
        command = [
            str(BINARY),
            "sub",
            "--url",
            self.node.url,
            "--json",
            "--cursor-file",
            str(self.cursor_file),
            *self.filters,
        ]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        self.connections += 1
        threading.Thread(target=self._watch_file, daemon=True).start()
        for line in self.process.stdout:
            event = json.loads(line)
            if "gap" in event:
                self.gaps.append(event)
            else:
                self.record(event)
        code = self.process.wait()
        if code != 0 and not self.stopped.is_set():
            raise ValueError(f"tidings sub exited with code {code}: {self.process.stderr.read()[-500:]}")

    def _watch_file(self):
        while not self.cursor_file.exists() and not self.stopped.is_set():
            time.sleep(0.01)
        self.started.set()

    def interrupt(self):
        if self.process:
            self.process.terminate()


def advance_cursor(cursor, position):
    """Returns the cursor after one more received message."""
    shard, offset = (int(part) for part in position.split("."))
    if offset <= offsets_of(cursor).get(shard, 0):
        return cursor
    # As the documentation tells clients: without unpacking the cursor.
    return "~".join([part for part in cursor.split("~") if not part.startswith(f"{shard}.")] + [position])
