"""Frameworks use a cluster as their backplane, unchanged and with the settings of docs/guides/backplane.md, while a broker is killed."""

import contextlib
import json
import os
import re
import select
import signal
import socket
import subprocess
import threading

import pytest

from harness import tools
from harness.clients import Balancer, running
from harness.cluster import Cluster
from harness.documents import blocks
from harness.node import ROOT, free_port, until
from harness.sse import SSEStream
from harness.websocket import TEXT, WebSocket
from harness.wire import Wire, request

GUIDE = ROOT / "docs/guides/backplane.md"
DRIVERS = ROOT / "Tests/System/harness/drivers"
PATIENCE = 60  # seconds
# With everything that they need, except Django, Flask and Uvicorn: those are Debian's.
REQUIREMENTS = """
    redis==8.2.1 async-timeout==5.0.1
    python-socketio==5.20.0 python-engineio==4.16.1 bidict==0.24.1 simple-websocket==1.3.1
    channels==4.0.0 channels-redis==4.2.1 msgpack==1.2.4
    flask-sse==1.0.0 six==1.17.0
    faststream==0.7.8 fast-depends==3.0.11 anyio==4.16.0 typing-extensions==4.16.0
    pydantic==2.14.4 pydantic-core==2.50.5 annotated-types==0.8.0 typing-inspection==0.4.5
""".split()


class Watcher(Balancer):
    """Stands before an edge and notes what happens to subscribers. The frameworks would reconnect without a word."""

    def __init__(self, port):
        super().__init__([port])
        self.confirmed = set()  # channels
        self.disconnected = set()

    def forward(self, client, server):
        channels = set()
        poll = select.poll()
        for each in (client, server):
            each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            poll.register(each, select.POLLIN)
        try:
            while True:
                source, target = (client, server) if poll.poll()[0][0] == client.fileno() else (server, client)
                if not (data := source.recv(65_536)):
                    return
                target.sendall(data)
                if source is server:
                    channels.update(name.decode() for name in re.findall(rb"\nsubscribe\r\n\$\d+\r\n(.+)\r\n", data))
                    self.confirmed |= channels
        finally:
            self.disconnected |= channels


class Page:
    """The client of one application server. `channel` is the name under which the framework broadcasts."""

    def listen(self):
        def collect():
            # The test ends the servers. If one ends earlier, lines are missing.
            with contextlib.suppress(OSError):
                for line in self.lines():
                    self.heard.append(line)

        self.heard = []
        threading.Thread(target=collect, daemon=True).start()
        return self


class SocketPage(Page):
    def __init__(self, path, port):
        self.socket = WebSocket(port, path, protocol=None, timeout=PATIENCE)

    def say(self, text):
        self.socket.frame(TEXT, text.encode())

    def lines(self):
        while True:
            yield self.socket.receive()[1].decode()


class Channels(SocketPage):
    channel = "asgi__group__lobby"

    def __init__(self, side):
        super().__init__("/channels", side.python)


class FastStream(SocketPage):
    channel = "orders"

    def __init__(self, side):
        super().__init__("/faststream", side.python)


class SocketIO(SocketPage):
    """In its protocol, 2 and 3 are ping and pong, 40 joins the namespace, and 42 is an event."""

    channel = "socketio"

    def __init__(self, side):
        super().__init__("/socket.io/?EIO=4&transport=websocket", side.python)
        self.socket.receive()
        super().say("40")
        assert self.socket.receive()[1].startswith(b"40")

    def say(self, text):
        super().say("42" + json.dumps(["say", text]))

    def lines(self):
        for packet in super().lines():
            if packet == "2":
                super().say("3")
            elif packet.startswith("42"):
                yield json.loads(packet[2:])[1]


class ActionCable(SocketPage):
    channel = "chat:lobby"
    identifier = json.dumps({"channel": "ChatChannel"})

    def __init__(self, side):
        super().__init__("/cable", side.ruby)
        assert self.socket.message()["type"] == "welcome"
        self.socket.send({"command": "subscribe", "identifier": self.identifier})
        while self.socket.message()["type"] != "confirm_subscription":
            pass

    def say(self, text):
        self.socket.send({"command": "message", "identifier": self.identifier, "data": json.dumps({"text": text})})

    def lines(self):
        return (packet["message"]["text"] for packet in map(json.loads, super().lines()) if "type" not in packet)


class FlaskSSE(Page):
    channel = "sse"

    def __init__(self, side):
        self.port = side.python
        self.requests = []

    def say(self, text):
        # The response comes only when there is a leader, and the other pages must not wait for it.
        self.requests.append(Wire(self.port).send(request("POST", "/stream/say", body=text)))

    def lines(self):
        stream = SSEStream(self.port, "/stream", timeout=PATIENCE)
        while True:
            yield stream.message()[2]


class RedisCLI(Page):
    channel = "news"

    def __init__(self, side):
        command = ["redis-cli", "-u", side.url]
        self.subscriber = side.start([*command, "subscribe", self.channel], stdout=subprocess.PIPE, text=True)
        self.publisher = side.start(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, bufsize=0)

    def say(self, text):
        self.publisher.stdin.write(f"publish {self.channel} {text}\n".encode())

    def lines(self):
        words = (line.strip() for line in self.subscriber.stdout)
        return (text for kind, _, text in zip(words, words, words) if kind == "message")


FRAMEWORKS = [SocketIO, Channels, FlaskSSE, FastStream, ActionCable, RedisCLI]


class Side:
    """One edge, with the ports of its application servers and their settings."""

    def __init__(self, name, port, folder, stack):
        self.name, self.folder, self.stack = name, folder, stack
        self.watcher = stack.enter_context(running(Watcher(port)))
        self.url = self.watcher.url.replace("http", "redis")
        self.python, self.ruby = free_port(), free_port()
        for server in (self.python, self.ruby):
            (folder / str(server)).mkdir()
            for block in blocks(GUIDE):
                if block.kind != "console" and block.words:
                    (folder / str(server) / block.words[0]).write_text(
                        "\n".join(block.lines).replace("redis://127.0.0.1:6379", self.url)
                    )

    def start(self, command, **more):
        process = self.stack.enter_context(subprocess.Popen(command, cwd=self.folder, start_new_session=True, **more))
        self.stack.callback(os.killpg, process.pid, signal.SIGKILL)
        return process

    def is_serving(self):
        with contextlib.suppress(ConnectionRefusedError), Wire(self.python), Wire(self.ruby):
            return True


@pytest.mark.slow
def test_broker_killed(tmp_path):
    """Each page gets every line of both application servers once, no subscriber is disconnected, and SSE resumes what Rails has published"""

    def say(number):
        for (_, side), page in pages.items():
            page.say(f"{side.name}/{number}")
        said.extend(f"{side.name}/{number}" for side in sides)

    def converse(numbers):
        for number in numbers:
            say(number)
            with contextlib.suppress(AssertionError):  # The comparison tells more than the timeout.
                until(lambda: all(len(page.heard) >= len(said) for page in pages.values()), PATIENCE)
            assert {
                (kind.__name__, side.name): sorted(page.heard)
                for (kind, side), page in pages.items()
                if sorted(page.heard) != sorted(said)
            } == {}

    def read(stream, count):
        with stream:
            return [json.loads(stream.message()[2])["text"] for _ in range(count)]

    libraries = next(tools.installed("frameworks", "--no-deps", *REQUIREMENTS).glob("lib/*/site-packages"))
    # With one shard, the broker that is killed leads the channels of all frameworks.
    cluster = Cluster(shards=1, options=("--event-loops", "1"))
    with contextlib.ExitStack() as stack:
        sides = [Side(edge.name, port, tmp_path, stack) for edge, port in zip(cluster.edges, cluster.serve_redis())]
        stack.enter_context(cluster)
        sides[0].start(
            ["/usr/bin/python3", "-P", DRIVERS / "frameworks.py", *(str(side.python) for side in sides)],
            env={"PYTHONPATH": libraries},
        )
        sides[0].start(["ruby", DRIVERS / "action_cable.rb", *(str(side.ruby) for side in sides)])
        until(lambda: all(side.is_serving() for side in sides), PATIENCE, "the application servers")
        pages = {(kind, side): kind(side).listen() for kind in FRAMEWORKS for side in sides}
        until(
            lambda: all(kind.channel in side.watcher.confirmed for kind, side in pages), PATIENCE, "the subscriptions"
        )
        address = re.search(r'new EventSource\("http://127.0.0.1:8080(.+?)"', GUIDE.read_text())[1]
        stream = SSEStream(cluster.edges[0].port, address, timeout=PATIENCE).wait_for_start()

        said = []
        converse(range(3))
        before = read(stream, len(said))
        leader = cluster.leader_of(0)
        say(3)  # These lines are on their way when the leader dies, and the next ones find no leader.
        leader.kill()
        converse(range(4, 8))

        assert [side.watcher.disconnected for side in sides] == [set(), set()]
        resumed = SSEStream(cluster.edges[1].port, address, {"Last-Event-ID": stream.id}, timeout=PATIENCE)
        assert sorted(before + read(resumed, len(said) - len(before))) == sorted(said)
