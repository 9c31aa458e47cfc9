"""Plays a sequence against a real node, and measures from outside what it costs. Only the length of a turn comes from the node itself."""

import contextlib
import dataclasses
import itertools
import json
import os
import pathlib
import select
import shutil
import socket
import ssl
import time

from harness import long_turns, mercure
from harness.guarded import ADMIN, GuardedNode, token
from harness.pusher_clients import SHOP
from harness.threads import thread_files
from harness.websocket import WebSocket
from protocols import DEEP, LARGE, PROTOCOLS, STREAM
from sequences import MEMORY_MIB, encode

RULES = """
anyone writes 100MiB/day
user root  server, manage #
user ann   publish #, subscribe #
users      manage data/#, subscribe data/#, publish @redis/#, subscribe @redis/#
"""
TOPICS = 40_000
SECURE = {"http": "https", "mqtt": "mqtts", "redis": "redis-tls"}
UPDATES = f"@hub/public/{DEEP}"

# A sequence is cut off after this much processor time of the node, and after this much real time, for each thousand connections.
PROCESSOR_SECONDS = 1.0
REAL_SECONDS = 3.0
# A connection with TLS counts as this many.
TLS_FACTOR = 3
# So many connections are opened at once.
WAVE = 500
# Nobody needs to know how long a longer stall is.
LONGEST_STALL = 0.4
# A node that does not answer for this long hangs, even if it uses no processor time.
HANG_SECONDS = 30
PROBE_INTERVAL = 0.004
# The node is idle if it delivers this many probes in a row, and uses less than the time for each.
IDLE_PROBES = 5
IDLE_SECONDS = 0.001


def tls_context(protocol):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.set_alpn_protocols(protocol.alpn)
    return context


@dataclasses.dataclass
class Cost:
    stall: float = 0  # Seconds of the event loop's processor time, while one message of another user waited.
    turn: tuple = (0, "")  # The longest one that the node has logged: milliseconds of processor time, and its work.
    memory: int = 0  # How far resident memory has risen.
    room: int = 1  # How far it could rise within the memory of the node.
    written: int = 0  # To files.
    sent: int = 0  # Without compression, because a compressed message is stored at its full size on purpose.
    sends: int = 0  # Requests that were sent together count once.
    failure: str = ""
    asks_for_copies: bool = False


class Target(GuardedNode):
    """A node with a copy of the prepared state. It has the default options, but one event loop, which the probe shares with the attack."""

    def __init__(self, folder, is_public, options, is_confined):
        # A running node would load the files of the other one.
        files = folder / f"public-{is_public}"
        files.mkdir(exist_ok=True)
        hub = mercure.HUB | {"anonymous": is_public, "subscriptions": True}
        memory = () if is_confined else ("--memory", f"{MEMORY_MIB}MiB")
        super().__init__(
            files,
            "--event-loops",
            "1",
            *memory,
            *options,
            rules=RULES + "anyone subscribe data/#, subscribe @redis/#\n" * is_public,
            applications={"shop": SHOP | {"subscriptionCounts": True}, "hub": hub},
            has_tls=True,
        )
        if is_confined:
            self.confine(MEMORY_MIB << 20)
        if (folder / "state").exists():
            shutil.copytree(folder / "state", self.data, dirs_exist_ok=True)

    def save_state(self, folder):
        def send(method, path, body, kind="application/json"):
            status, _, answer = self.request(
                method, path, body, {"Authorization": f"Bearer {token('root')}", "Content-Type": kind}, timeout=60
            )
            assert status < 300, answer

        for first in range(0, TOPICS, 1000):
            send(
                "POST",
                "/v1/publish",
                json.dumps(
                    [{"topic": f"{DEEP}/{number}", "data": 1, "retain": True} for number in range(first, first + 1000)]
                ),
            )
        for _ in range(5):
            send(
                "POST",
                "/v1/publish",
                json.dumps([{"topic": f"{UPDATES}/{number}", "data": 1} for number in range(1000)]),
            )
        for _ in range(30):
            send("POST", f"/v1/topics/{LARGE}", b"\1" * 300_000, "text/plain")
        send("PUT", f"/v1/streams/{STREAM}", json.dumps([0] * 1000))
        self.terminate()
        shutil.copytree(self.data, folder / "state")


class Probe:
    """Another user, who publishes to itself all the time. Its messages are not stored, so they neither wait for the disk nor write to it."""

    def __init__(self, node):
        self.client = WebSocket(node.port, headers=[f"Authorization: Bearer {token('ann')}"])
        self.client.subscribe("ann/probe")
        (loop,) = [path.parent for path, name in thread_files(node.process.pid, "comm").items() if name == "loop-0\n"]
        self.statistics = open(loop / "schedstat", "rb", buffering=0)
        self.began = None

    def close(self):
        self.client.socket.close()
        self.statistics.close()

    def clock(self):
        """Returns the processor time of the event loop."""
        return int(os.pread(self.statistics.fileno(), 100, 0).split()[0]) / 1e9

    def publish(self, topic):
        self.client.send({"op": "publish", "topic": topic, "data": 1, "stored": False})

    def send(self):
        self.publish("ann/probe")
        self.began = self.clock()

    def waited(self):
        """Returns how long the probe has waited at least, or None if it has arrived.

        The clock is read after sending, and before looking for the message. So a busy machine can make the result too low, but never too high.
        """
        now = self.clock()
        while self.client.buffer or select.select([self.client.socket], [], [], 0)[0]:
            message = self.client.message()
            if message["op"] == "error":
                raise ConnectionError(f"the message of another user was refused: {message}")
            if message["op"] == "event":
                self.began = None
                return None
        return now - self.began


class Connection:
    # A request that has no answer holds up the next one only for this long.
    PATIENCE = 0.01
    buffer = bytearray(1 << 20)

    # One address would run out of ports, and an attacker has many.
    sources = itertools.cycle(f"127.1.0.{number}" for number in range(1, 251))

    def __init__(self, port, units, pace, has_handshake, tls):
        self.socket = socket.create_connection(("127.0.0.1", port), HANG_SECONDS, (next(self.sources), 0))
        self.socket.setblocking(False)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        # What the TLS handshake waits for, or 0 after it.
        self.awaited = select.POLLOUT if tls else 0
        if tls:
            self.socket = tls.wrap_socket(self.socket, do_handshake_on_connect=False)
        self.units = units[::-1]
        self.pace = pace
        self.is_greeting = has_handshake
        self.rest = b""
        self.resumes_at = 0
        self.sent = 0
        self.sends = 0

    @property
    def has_output(self):
        return bool(self.rest or self.units)

    def events(self, now):
        is_reading = self.pace != "deaf" or self.resumes_at > now
        return self.awaited or select.POLLIN * is_reading | select.POLLOUT * (
            self.has_output and now >= self.resumes_at
        )

    def handle(self, events, now):
        with contextlib.suppress(BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError):
            if self.awaited:
                self.awaited = select.POLLIN
                self.socket.do_handshake()
                self.awaited = 0
                return
            if events & ~select.POLLOUT:
                self.read()
            if events & select.POLLOUT:
                self.write(now)

    def read(self):
        if not self.socket.recv_into(self.buffer):
            raise ConnectionError
        self.resumes_at = 0

    def write(self, now):
        if not self.rest:
            waits = self.is_greeting or self.pace == "wait"
            batch = [self.units.pop()]
            size = len(batch[0][0])
            while self.units and not waits and size < 65_536:
                batch.append(self.units.pop())
                size += len(batch[-1][0])
            self.rest = memoryview(batch[0][0] if len(batch) == 1 else b"".join(data for data, _ in batch))
            self.sent += sum(length for _, length in batch)
            self.sends += 1
        self.rest = self.rest[self.socket.send(self.rest) :]
        if not self.rest:
            self.resumes_at = now + (REAL_SECONDS if self.is_greeting else self.PATIENCE if self.pace == "wait" else 0)
            self.is_greeting = False


class Run:
    def __init__(self, node, probe):
        self.node = node
        self.probe = probe
        self.cost = Cost()
        self.connections = {}
        self.is_idle = False
        self.waiting = iter(())
        self.thousands = 1

    def play(self, sequence, new):
        protocol = PROTOCOLS[sequence["protocol"]]
        self.cost.asks_for_copies = any(
            field in str(sequence) for field in ("Stream-Forked-From", "Tidings-Split", "POST /v1/streams/", " hub")
        )
        scripts = encode(sequence, token("eve") if sequence["role"] == "user" else None, new)
        # This resets the highest resident memory.
        pathlib.Path(f"/proc/{self.node.process.pid}/clear_refs").write_text("5")
        memory = self.node.memory()
        written = self.node.written_bytes()
        logged = len(self.node.whole_log())
        self.cost.room = self.node.limit - memory
        tls = tls_context(protocol) if sequence["tls"] and protocol.listener in SECURE else None
        port = self.node.ports[SECURE[protocol.listener] if tls else protocol.listener]
        self.waiting = map(
            lambda units: Connection(port, units, sequence["pace"], protocol.has_handshake, tls), scripts
        )
        self.thousands = max(1, len(scripts) / 1000 * (TLS_FACTOR if tls else 1))
        try:
            self.until_idle()
            self.waiting = iter(())
            if self.is_idle:
                # What the client has left in the node can make the messages of others expensive, and so can its end.
                for number in range(10):
                    self.probe.publish(f"{DEEP}/{number}")
                    self.probe.publish(f"{UPDATES}/{number}")
                self.until_idle(share=0.3)
            self.disconnect(*self.connections)
            self.until_idle(share=0.3)
            self.cost.memory = self.node.peak_memory() - memory
            self.cost.written = self.node.written_bytes() - written
        except OSError as error:
            self.is_idle = False
            self.cost.failure = f"{error!r}; the node's log ends with: {self.node.log()[-500:]}"
        self.disconnect(*self.connections)
        log = self.node.whole_log()[logged:]
        self.cost.turn = max(long_turns.find(log), default=self.cost.turn)
        if "leads-no-more" in log:
            self.cost.failure = "a shard has lost its leader"
        return self.cost

    def disconnect(self, *descriptors):
        for descriptor in descriptors:
            connection = self.connections.pop(descriptor)
            self.cost.sent += connection.sent
            self.cost.sends += connection.sends
            connection.socket.close()

    def until_idle(self, share=1):
        """Sends, reads and probes until nothing happens any more, or this share of the time is over. It waits for the last probe."""
        began = probed_at = time.monotonic()
        first_clock = last_clock = self.probe.clock()
        quiet = 0
        share *= self.thousands
        self.is_idle = False
        while self.cost.stall < LONGEST_STALL:
            now = time.monotonic()
            if self.probe.began is None and now >= probed_at + PROBE_INTERVAL:
                clock = self.probe.clock()
                quiet = quiet + 1 if clock - last_clock < IDLE_SECONDS else 0
                last_clock = clock
                self.is_idle = quiet > IDLE_PROBES
                if (
                    self.is_idle
                    or clock > first_clock + share * PROCESSOR_SECONDS
                    or now > began + share * REAL_SECONDS
                ):
                    return
                probed_at = now
                self.probe.send()
            if now > probed_at + HANG_SECONDS:
                raise TimeoutError("the message of another user has not arrived")
            if self.exchange(now):
                quiet = 0
            if self.probe.began is not None:
                self.cost.stall = max(self.cost.stall, self.probe.waited() or 0)

    def exchange(self, now):
        """Returns whether a connection has sent or received something."""
        # The first connections must not time out while this program is busy with the handshakes of the last.
        with contextlib.suppress(ConnectionResetError):
            for connection in itertools.islice(
                self.waiting, max(0, WAVE - sum(bool(each.awaited) for each in self.connections.values()))
            ):
                self.connections[connection.socket.fileno()] = connection
        poll = select.poll()
        for descriptor, connection in self.connections.items():
            poll.register(descriptor, connection.events(now))
        ready = poll.poll(PROBE_INTERVAL * 1000)
        for descriptor, events in ready:
            try:
                self.connections[descriptor].handle(events, now)
            except (ConnectionError, ssl.SSLError):
                self.disconnect(descriptor)
        return bool(ready)


class Bench:
    """Keeps a node with and one without a rule for `anyone`. Starting one costs more than most sequences, so it serves until it has changed much."""

    WORN_BYTES = 24 << 20

    def __init__(self, folder, options, is_confined):
        self.folder = folder
        self.options = options
        self.is_confined = is_confined
        self.nodes = {}
        self.numbers = itertools.count()
        with Target(folder, False, options, is_confined) as node:
            node.save_state(folder)

    def measure(self, sequence, is_fresh=False):
        is_public = sequence["role"] == "reader"
        if is_fresh:
            self.stop(is_public)
        if is_public not in self.nodes:
            self.start(is_public)
        node, probe, used, _ = self.nodes[is_public]
        run = Run(node, probe)
        cost = run.play(sequence, f"n{next(self.numbers):06}")
        if not run.is_idle or node.memory() + node.written_bytes() > used + self.WORN_BYTES:
            self.stop(is_public)
        return cost

    def start(self, is_public):
        with contextlib.ExitStack() as stack:
            node = Target(self.folder, is_public, self.options, self.is_confined)
            stack.callback(node.stop)
            probe = Probe(node.start())
            stack.callback(probe.close)
            node.limit = node.json("/v1/cluster", ADMIN)["nodes"][0]["memory"]
            Run(node, probe).until_idle()
            self.nodes[is_public] = (node, probe, node.memory() + node.written_bytes(), stack.pop_all())

    def stop(self, is_public):
        if is_public in self.nodes:
            self.nodes.pop(is_public)[-1].close()

    def close(self):
        for is_public in list(self.nodes):
            self.stop(is_public)
