#!/usr/bin/python3 -B
"""Measures what browsers cost an edge: WebSocket with TLS, a token, ten subscriptions, presence, and an offer of compression.

deliveries     connecting, memory, latency, and deliveries of JSON of 300 to 2,000 bytes: to an inbox, to rooms of 20, and to all.
compression    CPU time and bytes of a delivery to browsers that offer compression, and to clients that do not.
subscriptions  CPU time of one subscription, for clients with 5 to 200 of them.

All servers run at the same time and take short turns, so that a busy machine slows them alike. Times are µs of CPU time of the server
that holds the connections, without what it needs when it is idle. This is not a test, but it fails if a delivery is missing.
"""

import os

# Otherwise, the machine's settings of OpenSSL would decide which key exchange is measured. The default is X25519, as in browsers.
os.environ["OPENSSL_CONF"] = "/dev/null"

import argparse
import collections
import contextlib
import functools
import itertools
import json
import pathlib
import random
import re
import resource
import select
import socket
import ssl
import statistics
import subprocess
import sys
import tempfile
import time
import uuid

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from comparison import print_table
from harness import frames
from harness.access import create_token
from harness.bursts import connect
from harness.certificates import write_self_signed
from harness.cluster import Cluster, ClusterNode
from harness.node import BINARY, ROOT, free_port, until
from harness.threads import thread_times
from harness.wire import request

ClusterNode.heartbeat = ()
SECRET = b"the secret for the tokens of the browsers"
RULES = """
anyone        status
user backend  server, publish #
users         subscribe users/{user}/#, subscribe rooms/+, subscribe news/#
"""
NATS_CONFIGURATION = """
listen: "127.0.0.1:{port}"
ping_interval: "1h"
websocket {{
  listen: "127.0.0.1:{tls_port}"
  tls {{ cert_file: "{folder}/certificate.pem", key_file: "{folder}/key.pem" }}
}}
authorization {{ users: [
  {{ user: backend, password: secret }}
  {{ user: browser, password: secret, permissions: {{ subscribe: ["users.>", "rooms.*", "news.>"] }} }}
] }}
"""
ORIGIN = "https://app.example"
# What Chromium sends.
OFFER = "permessage-deflate; client_max_window_bits"
ROOM_SIZE = 20
# So many browsers connect at once.
ARRIVALS = 100
# Each payload ends with its number.
NUMBER = re.compile(rb'"seq":(\d+)}')
PROSE = " ".join(re.findall(r"[A-Za-z]+[,.]?", (ROOT / "docs/guides/guarantees.md").read_text()))


@functools.cache
def payloads(smallest, largest):
    """JSON with IDs, times and English text, like a thread of comments. Each lacks its end, which is the message's number."""
    chance = random.Random(1)

    def identifier():
        return str(uuid.UUID(int=chance.getrandbits(128), version=4))

    def text(length):
        return PROSE[(start := chance.randrange(len(PROSE) - length)) : start + length]

    def payload(size):
        content = {"id": identifier(), "text": ""}

        def room():
            return size - len(compact(content)) - len(',"seq":100000')

        while room() > 230:
            comment = {
                "id": identifier(),
                "author": f"user-{chance.randrange(10_000)}",
                "createdAt": time.strftime("%FT%TZ", time.gmtime(1_700_000_000 + chance.randrange(1_000_000))),
                "text": text(chance.randrange(20, 100)),
            }
            content.setdefault("comments", []).append(comment)
        content["text"] = text(room())
        return compact(content)[:-1] + b',"seq":'

    return [payload(chance.randint(smallest, largest)) for _ in range(97)]


def compact(value):
    return json.dumps(value, separators=(",", ":")).encode()


def operation(name, **fields):
    return frames.frame(frames.TEXT, compact({"op": name, **fields}))


class Tidings:
    """An edge, and a broker to which the backend publishes."""

    path, protocols, welcome, subscribed = (
        "/v1/ws?binary=true",
        "tidings.v1.pages, tidings.v1",
        b"welcome",
        b"subscribed",
    )

    def __init__(self, program, loops, folder, cleanup):
        self.name, self.port = str(program), free_port()
        tls = ("--certificate", folder / "certificate.pem", "--key", folder / "key.pem")
        cluster = Cluster(
            brokers=1,
            edges=1,
            options=("--access", folder / "rules", "--jwt-secret-file", folder / "secret"),
            broker_options=("--event-loops", "1"),
            edge_options=("--event-loops", str(loops), "--https", f"127.0.0.1:{self.port}", "--origins", ORIGIN, *tls),
        )
        for node in cluster.nodes:
            node.program = program
        cleanup.enter_context(cluster)
        (broker,), (edge,) = cluster.brokers, cluster.edges
        broker.wait_for_write_ahead_log()
        self.pid, self.broker_pid, self.backend = edge.process.pid, broker.process.pid, connect(broker.port)
        token = create_token(SECRET, "backend", 3600)
        self.headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}

    def sign_in(self, browser):
        browser.ask(operation("auth", token=create_token(SECRET, browser.user, 3600)), b"authenticated")

    def subscription(self, topics):
        return operation("subscribe", id=topics[0], topics=topics)

    def enter(self, browser, room):
        browser.ask(operation("presence", topic=room, member={"data": {"status": "online"}}, events=True), b"entered")

    def publication(self, topic, payload):
        return request("POST", f"/v1/topics/{topic}", self.headers, payload)


class NATS:
    """nats-server with its defaults. It has a password instead of a token, no presence, and stores and compresses nothing."""

    path, protocols, welcome, subscribed, broker_pid = "/", None, b"INFO", b"PONG", None

    def __init__(self, program, loops, folder, cleanup):
        self.name = subprocess.run([program, "-v"], check=True, capture_output=True, text=True).stdout.strip()
        self.port, port, self.numbers = free_port(), free_port(), itertools.count()
        (folder / "nats.conf").write_text(NATS_CONFIGURATION.format(port=port, tls_port=self.port, folder=folder))
        command = [program, "-c", folder / "nats.conf", "-l", folder / "nats.log"]
        process = cleanup.enter_context(subprocess.Popen(command, env=os.environ | {"GOMAXPROCS": str(loops)}))
        cleanup.callback(process.kill)
        until(lambda: socket.socket().connect_ex(("127.0.0.1", port)) == 0, 20, "nats-server to start")
        self.pid, self.backend = process.pid, connect(port)
        self.backend.sendall(self.credentials("backend"))

    def credentials(self, user):
        return b"CONNECT %s\r\n" % compact({"verbose": False, "user": user, "pass": "secret"})

    def sign_in(self, browser):
        browser.ask(frames.frame(frames.BINARY, self.credentials("browser") + b"PING\r\n"), b"PONG")

    def subscription(self, topics):
        lines = [f"SUB {topic.replace('/', '.')} {next(self.numbers)}\r\n" for topic in topics]
        return frames.frame(frames.BINARY, "".join(lines).encode() + b"PING\r\n")

    def enter(self, browser, room):
        pass

    def publication(self, topic, payload):
        return b"PUB %s %d\r\n%s\r\n" % (topic.replace("/", ".").encode(), len(payload), payload)


class Browser:
    """A client that checks that it receives exactly the messages that it expects, in order. `Stage.wait` lets it read."""

    def __init__(self, stage, server, offer):
        self.stage, self.user = stage, f"user-{next(stage.numbers)}"
        self.expected, self.buffer, self.text = collections.deque(), b"", b""
        self.upgrade = frames.handshake(server.path, frames.key(), offer, server.protocols, [f"Origin: {ORIGIN}"])
        self.is_upgraded, self.answer = False, server.welcome
        stage.missing += 1
        plain = connect(server.port)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        plain.setblocking(False)
        self.socket = stage.context.wrap_socket(plain, server_hostname="localhost", do_handshake_on_connect=False)
        stage.cleanup.enter_context(self.socket)
        stage.watch(self.socket, self.read)
        self.read()

    def ask(self, frame, answer):
        self.answer = answer
        self.stage.missing += 1
        self.socket.sendall(frame)

    def read(self):
        with contextlib.suppress(ssl.SSLWantReadError):
            if self.upgrade:
                self.socket.do_handshake()
                self.socket.sendall(self.upgrade)
                self.upgrade = None
            self.buffer += self.socket.recv(16384) or sys.exit(f"the server has disconnected {self.user}")
            if not self.is_upgraded and b"\r\n\r\n" in self.buffer:
                head, _, self.buffer = self.buffer.partition(b"\r\n\r\n")
                assert head.startswith(b"HTTP/1.1 101"), head
                self.is_upgraded = True
            if self.is_upgraded:
                self.read_frames()

    def read_frames(self):
        while len(self.buffer) >= 2:
            first, length = self.buffer[:2]
            start = {126: 4, 127: 10}.get(length, 2)
            end = start + (int.from_bytes(self.buffer[2:start], "big") if start > 2 else length)
            if len(self.buffer) < end:
                return
            payload, self.buffer = self.buffer[start:end], self.buffer[end:]
            self.stage.frame_bytes += end
            if first & 0x0F == frames.PING:
                self.socket.sendall(frames.frame(frames.PONG, payload))
            else:
                self.receive(frames.inflated(payload) if first & 0x40 else payload)

    def receive(self, data):
        if data.startswith((b'{"op":"error"', b"-ERR")):
            sys.exit(f"{self.user} has received {data}")
        if self.answer and self.answer in data:
            self.answer = None
            self.stage.missing -= 1
        # nats-server may end a frame in the middle of a message.
        *parts, rest = NUMBER.split(self.text + data)
        self.text = rest[-20:]
        for number in map(int, parts[1::2]):
            if not self.expected or self.expected.popleft() != number:
                sys.exit(f"{self.user} has received message {number} out of turn")
            self.stage.missing -= 1


class Cost:
    """What one kind of work has cost a server in all of its turns."""

    def __init__(self):
        self.threads, self.broker, self.count, self.frame_bytes = collections.Counter(), 0, 0, 0

    @property
    def each(self):
        return sum(self.threads.values()) / self.count


class Stage:
    """The servers, each with the same number of event loops, and the connections to them."""

    def __init__(self, options, loops, folder, cleanup):
        self.cleanup, self.numbers = cleanup, itertools.count(100_000)
        self.context = ssl.create_default_context(cafile=folder / "certificate.pem")
        self.poller, self.readers = cleanup.enter_context(select.epoll()), {}
        self.missing = self.frame_bytes = 0
        self.servers = [Tidings(program, loops, folder, cleanup) for program in options.programs]
        self.servers += [NATS(options.nats, loops, folder, cleanup)] if options.nats else []
        self.costs, self.idle = collections.defaultdict(Cost), {}
        for server in self.servers:
            server.backend.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self.watch(server.backend, functools.partial(self.read_answers, server))

    def connect(self, server, count, offer=OFFER):
        """Returns signed-in browsers. They connect at the same time."""
        browsers = [Browser(self, server, offer) for _ in range(count)]
        self.wait()
        for browser in browsers:
            server.sign_in(browser)
        self.wait()
        return browsers

    def watch(self, connection, read):
        self.poller.register(connection, select.EPOLLIN)
        self.readers[connection.fileno()] = read

    def read_answers(self, server):
        answers = server.backend.recv(1 << 16)
        if not answers or re.search(rb"HTTP/1.1 [45]|-ERR", answers):
            sys.exit(f"{server.name} has refused the backend: {answers[:500]}")

    def wait(self):
        """Reads until every expected answer and delivery has arrived."""
        deadline = time.monotonic() + 30
        while self.missing:
            for descriptor, _ in self.poller.poll(1):
                self.readers[descriptor]()
            if time.monotonic() > deadline:
                sys.exit(f"{self.missing} deliveries or answers are missing after 30 s")

    def measure_idle(self, seconds=2):
        """Finds the CPU time per second that each thread needs without work. `turn` subtracts it."""
        time.sleep(0.5)
        pids = [pid for server in self.servers for pid in (server.pid, server.broker_pid) if pid]
        began, before = time.monotonic(), {pid: thread_times(pid) for pid in pids}
        time.sleep(seconds)
        for pid in pids:
            used, passed = thread_times(pid) - before[pid], time.monotonic() - began
            self.idle[pid] = {thread: microseconds / passed for thread, microseconds in used.items()}

    @contextlib.contextmanager
    def turn(self, server, work):
        """Adds the server's CPU time to the cost of this work. The caller adds to its `count`."""
        cost, frame_bytes = self.costs[server, work], self.frame_bytes
        pids = [pid for pid in (server.pid, server.broker_pid) if pid]
        began, before = time.monotonic(), {pid: thread_times(pid) for pid in pids}
        yield cost
        seconds = time.monotonic() - began
        cost.frame_bytes += self.frame_bytes - frame_bytes
        for pid in pids:
            for thread, microseconds in thread_times(pid).items():
                used = microseconds - before[pid][thread] - self.idle[pid].get(thread, 0) * seconds
                if pid == server.pid:
                    cost.threads[thread] += used
                else:
                    cost.broker += used


class Crowd:
    """Browsers on one server. Each has an inbox, is present in a room, and reads the news and seven quiet topics."""

    def __init__(self, stage, server, offer=OFFER):
        self.stage, self.server, self.offer, self.name = stage, server, offer, next(stage.numbers)
        self.audiences = {kind: collections.defaultdict(list) for kind in ("inbox", "room", "all")}
        self.turns = {}

    def grow(self):
        browsers = self.stage.connect(self.server, ARRIVALS, self.offer)
        first = len(self.audiences["inbox"])
        rooms = [f"rooms/{self.name}-{(first + index) // ROOM_SIZE}" for index in range(ARRIVALS)]
        for browser, room in zip(browsers, rooms):
            topics = {"inbox": f"users/{browser.user}/inbox", "room": room, "all": f"news/{self.name}"}
            quiet = [f"users/{browser.user}/{name}" for name in ("settings", "friends", "tasks", "calls")]
            quiet += ["news/releases", "news/outages", "news/offers"]
            browser.ask(self.server.subscription([*topics.values(), *quiet]), self.server.subscribed)
            for kind, topic in topics.items():
                self.audiences[kind][topic].append(browser)
        self.stage.wait()
        for browser, room in zip(browsers, rooms):
            self.server.enter(browser, room)
        self.stage.wait()
        self.turns = {kind: itertools.cycle(audiences.items()) for kind, audiences in self.audiences.items()}

    def publish(self, kind, together, sizes=(300, 2000)):
        """Publishes to the next few topics of this kind at once, and waits. Returns the number of deliveries."""
        publications, choices = [], payloads(*sizes)
        for topic, browsers in itertools.islice(self.turns[kind], together):
            number = next(self.stage.numbers)
            publications.append(self.server.publication(topic, b"%s%d}" % (choices[number % len(choices)], number)))
            self.stage.missing += len(browsers)
            for browser in browsers:
                browser.expected.append(number)
        count = self.stage.missing
        self.server.backend.sendall(b"".join(publications))
        self.stage.wait()
        return count


# A busy server finds several messages whenever it wakes up, so `together` are published at once. Each goes to other browsers,
# which makes every delivery a write of its own. A turn repeats this `steps` times.
Load = collections.namedtuple("Load", "kind together steps")
INBOX, ROOMS = Load("inbox", 200, 5), Load("room", 10, 5)
LOADS = {
    "delivery to an inbox": INBOX,
    "delivery in rooms of 20": ROOMS,
    "delivery to all": Load("all", 1, 2),
}


def deliver(crowd, work, load, sizes=(300, 2000)):
    payloads(*sizes)  # The first call is slow.
    with crowd.stage.turn(crowd.server, work) as cost:
        for _ in range(load.steps):
            cost.count += crowd.publish(load.kind, load.together, sizes)


def resident_bytes(pid):
    return int(pathlib.Path(f"/proc/{pid}/statm").read_text().split()[1]) * resource.getpagesize()


def deliveries(stage, options):
    crowds = {server: Crowd(stage, server) for server in stage.servers}
    stage.measure_idle()
    results = {server: {} for server in crowds}
    empty = {server: resident_bytes(server.pid) for server in crowds}
    for _ in range(options.clients // ARRIVALS):
        for server, crowd in crowds.items():
            with stage.turn(server, "connect") as cost:
                crowd.grow()
                cost.count += ARRIVALS
    # The last notifications of presence come first, and the buffers of each connection have been used once.
    time.sleep(1)
    for server, crowd in crowds.items():
        crowd.publish("all", 1)
        results[server]["kB for a client"] = (resident_bytes(server.pid) - empty[server]) / options.clients / 1000
        results[server]["connect"] = stage.costs[server, "connect"].each
    stage.measure_idle()
    latencies = collections.defaultdict(list)
    for _ in range(options.turns):
        for work, load in LOADS.items():
            for crowd in crowds.values():
                deliver(crowd, work, load)
        for server, crowd in crowds.items():
            with stage.turn(server, "alone") as cost:
                for _ in range(100):
                    began = time.monotonic()
                    cost.count += crowd.publish("inbox", 1)
                    latencies[server].append((time.monotonic() - began) * 1000)
    for server, column in results.items():
        for work in LOADS:
            cost = stage.costs[server, work]
            column[work] = cost.each
            if server.broker_pid:
                column[f"{work}: busiest thread"] = max(cost.threads.values()) / cost.count
                column[f"{work}: the broker, in addition"] = cost.broker / cost.count
                threads = (f"{thread} {used / cost.count:.1f}" for thread, used in sorted(cost.threads.items()))
                print(f"{server.name}, {work}:", ", ".join(threads))
        percentiles = statistics.quantiles(latencies[server], n=100)
        column["one message at a time to an inbox"] = stage.costs[server, "alone"].each
        column["the same: ms from publish to delivery, p50"] = percentiles[49]
        column["the same: ms from publish to delivery, p99"] = percentiles[98]
        column["% of a core when idle"] = sum(stage.idle[server.pid].values()) / 10_000
    return results


def compression(stage, options):
    servers = [server for server in stage.servers if isinstance(server, Tidings)]
    crowds = [Crowd(stage, server, offer) for server in servers for offer in (OFFER, None)]
    for crowd, _ in itertools.product(crowds, range(200 // ARRIVALS)):
        crowd.grow()
    time.sleep(1)
    for crowd in crowds:
        crowd.publish("all", 1)
    stage.measure_idle()
    cases = list(itertools.product((INBOX._replace(steps=1), ROOMS._replace(steps=1)), options.sizes))
    for _, (load, size), crowd in itertools.product(range(options.turns), cases, crowds):
        deliver(crowd, (load, size, crowd.offer), load, (size, size))
    results = {server: {} for server in servers}
    for (load, size), server in itertools.product(cases, servers):
        offered, plain = (stage.costs[server, (load, size, offer)] for offer in (OFFER, None))
        values = {
            "µs if offered": offered.each,
            "µs if not": plain.each,
            "µs, offered ÷ not": offered.each / plain.each,
            "bytes of a frame if offered": offered.frame_bytes / offered.count,
            "bytes of a frame if not": plain.frame_bytes / plain.count,
        }
        results[server] |= {f"{load.kind}, {size:,} bytes: {name}": value for name, value in values.items()}
    return results


def subscriptions(stage, options):
    """Ten clients at a time add one subscription each, so that the server can batch as much for each size."""
    stage.measure_idle()
    sizes = (5, 30, 60, 200)
    for _, size, server in itertools.product(range(max(1, options.turns // 5)), sizes, stage.servers):
        groups = [stage.connect(server, 10) for _ in range(max(1, 120 // size))]
        with stage.turn(server, size) as cost:
            for group, number in itertools.product(groups, range(size)):
                for browser in group:
                    frame = server.subscription([f"users/{browser.user}/documents/{number}"])
                    browser.ask(frame, server.subscribed)
                stage.wait()
                cost.count += len(group)
    return {
        server: {f"a subscription of a client with {size}": stage.costs[server, size].each for size in sizes}
        | {"with 60 ÷ with 5": stage.costs[server, 60].each / stage.costs[server, 5].each}
        for server in stage.servers
    }


def main():
    scenarios = {scenario.__name__: scenario for scenario in (deliveries, compression, subscriptions)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", nargs="*", default=[BINARY], metavar="PROGRAM", help="default: the release build")
    parser.add_argument("--nats", metavar="PROGRAM", help="a nats-server that gets the same load")
    parser.add_argument("--scenario", action="append", choices=scenarios, help="repeatable; default: all")
    parser.add_argument("--loops", type=int, nargs="+", default=[1, 16], help="event loops; default: 1 16")
    parser.add_argument("--clients", type=int, default=1000, help="for deliveries; default: 1000")
    parser.add_argument("--turns", type=int, default=20, help="more turns reduce the noise; default: 20")
    sizes = [100, 300, 1000, 2000, 4000, 16_000]
    parser.add_argument("--sizes", type=int, nargs="+", default=sizes, help=f"for compression; default: {sizes}")
    options = parser.parse_args()
    if options.clients < 200 or options.clients % ARRIVALS or min(options.sizes) < 100:
        parser.error(f"--clients must be a multiple of {ARRIVALS} from 200 on, and --sizes at least 100")
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with tempfile.TemporaryDirectory() as name:
        folder = pathlib.Path(name)
        write_self_signed(folder / "certificate.pem", folder / "key.pem")
        (folder / "rules").write_text(RULES)
        (folder / "secret").touch(0o600)
        (folder / "secret").write_bytes(SECRET)
        for scenario, loops in itertools.product(options.scenario or scenarios, options.loops):
            with contextlib.ExitStack() as cleanup:
                results = scenarios[scenario](Stage(options, loops, folder, cleanup), options)
            names = [server.name for server in results]
            print_table(f"{scenario}, --event-loops {loops}", names, list(results.values()))


if __name__ == "__main__":
    main()
