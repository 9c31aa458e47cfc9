"""One address attacks a public page. Its viewers are served as before, a new reader and a user get in, the node and its
sockets stay within the memory, and the status says which limit is reached."""

import contextlib
import pathlib
import resource
import urllib.parse

import pytest

from harness import mercure, mqtt_packets
from harness.access import create_token
from harness.guarded import ADMIN, SECRET, TEXT, GuardedNode, bearer
from harness.node import until
from harness.sse import SSE
from harness.wire import Wire, request

MiB = 1 << 20
OFFICE, HOME, ATTACKER = "127.1.0.7", "127.1.0.8", "127.1.0.66"


class Page:
    """A node whose news anybody can read, and 100 viewers in one office."""

    def __init__(self, folder, stack, memory, *options, rules="anyone subscribe news/#"):
        self.stack, self.memory, self.peak = stack, memory * MiB, 0
        options += ("--memory", f"{memory}MiB", "--event-loops", "2")
        self.node = stack.enter_context(GuardedNode(folder, *options, rules=rules, applications={"hub": mercure.HUB}))
        self.viewers = [self.view(OFFICE) for _ in range(100)]

    def connect(self, address, data=b"", **options):
        return self.stack.enter_context(Wire(self.node.port, 30, source=address, **options)).send(data)

    def view(self, address, topic="news/today", headers=()):
        wire = self.connect(address, request("GET", f"/v1/events?topic={topic}", SSE | dict(headers)))
        assert wire.head().status == 200
        return wire

    def measure(self):
        """The kernel also lists the sockets that the node has closed."""
        rows = [line.split() for line in pathlib.Path("/proc/net/tcp").read_text().splitlines()[1:]]
        queues = [row[4] for row in rows if row[1].endswith(f":{self.node.port:04X}")]
        queued = sum(int(part, 16) for queue in queues for part in queue.split(":"))
        self.peak = max(self.peak, self.node.memory() + queued)

    def check(self):
        self.measure()
        print(f"process and sockets: at most {self.peak // MiB} MiB")
        assert self.peak < self.memory
        self.viewers += [self.view(HOME, "news/%2B"), self.view(ATTACKER, headers=bearer("ann"))]
        self.node.publish("news/today", "still here", bearer("editor", publish=["news/#"]) | TEXT)
        for viewer in self.viewers:
            viewer.read_until(b"still here")

        def notices():
            return " ".join(self.node.json("/v1/cluster", ADMIN)["cluster"]["notices"])

        until(lambda: "--" in notices(), 20, "the status to name the option that sets the limit")
        assert "block" not in notices()


@pytest.fixture
def start(tmp_path):
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with contextlib.ExitStack() as stack:
        yield lambda *options: Page(tmp_path, stack, *options)


def status(wire):
    """Returns None if the node has closed the connection."""
    with contextlib.suppress(ConnectionError):
        return wire.head().status


def test_silent_sockets(start):
    """The attacker opens twice as many sockets as the node has connections, and sends nothing"""
    page = start(256, "--max-connections", "400")
    for _ in range(800):
        page.connect(ATTACKER)
    page.check()


def test_guests(start):
    """The attacker fills the node with the Mercure tokens of 32 guests. It has all room until others come"""
    page = start(256, "--max-connections", "640")
    claims = {"subscribe": ["books"]}
    tokens = [create_token(mercure.SUBSCRIBER_KEY.encode(), None, 600, jti=str(n), mercure=claims) for n in range(32)]
    statuses = [
        status(page.connect(ATTACKER, request("GET", f"{mercure.PATH}?topic=books", mercure.bearer(tokens[n % 32]))))
        for n in range(640)
    ]
    assert set(statuses[:490]) == {200} and 503 in statuses
    page.check()


def store(node, kind, address, number, user=None):
    """Stores something large with a new guest token if it is the attacker's, and else something small. Returns whether that
    was accepted."""
    allowed = {"subscribe": ["own/#"], "publish": ["own/#"]}
    guest = create_token(SECRET, user, 600, jti=f"{address} {number}", tidings=allowed)
    scale = 100 if address == ATTACKER else 1
    with mqtt_packets.RawConnection(
        node.ports["mqtt" if kind == "session" else "http"], timeout=30, source=address
    ) as wire:
        if kind == "session":
            will = ("own/will", b"x" * (600 * scale), 0, False, {"will_delay": 600})
            wire.send(mqtt_packets.connect("d", user="", password=guest, session_expiry=600, will=will))
            return wire.packet().code == 0
        topics = urllib.parse.urlencode({"topic": [f"own/{n}/" + "x" * 50 for n in range(scale)]}, doseq=True)
        method, path, body = {
            "consumer": ("GET", f"/v1/events?consumer=c&{topics}", None),
            "group": ("GET", "/v1/events?group=g&topic=own/jobs", None),
            "value": ("PUT", f"/v1/topics/own/{address}/{number}", "x" * (2000 * scale)),
        }[kind]
        # A worker's poll would wait for a job.
        headers = {"Authorization": f"Bearer {guest}"} | (SSE if kind == "group" else {})
        return wire.send(request(method, path, headers, body)).head().status < 300


@pytest.mark.parametrize("kind", ["session", "consumer", "value"])
def test_stored_state(start, kind):
    """The attacker stores as much as it can, with a new guest token each time. All guests then have used their quota, and a user still has room"""
    node = start(256).node
    assert not all(store(node, kind, ATTACKER, number) for number in range(2000))
    assert not store(node, kind, ATTACKER, 2000) and store(node, kind, ATTACKER, 2000, user="ann")


@pytest.mark.parametrize("memory", [256, 512])
def test_filters(start, memory):
    """The attacker subscribes to wildcards, within what is free for a connection, until it is refused"""
    page = start(memory)
    for number in range(5 * memory):
        query = urllib.parse.urlencode({"topic": [f"news/{number}/{part}/#" for part in range(6)]}, doseq=True)
        if (last := status(page.connect(ATTACKER, request("GET", f"/v1/events?{query}", SSE)))) == 429:
            break
    assert last == 429
    page.viewers += [page.view(HOME, f"news/today&topic=news/home/{number}/%23") for number in range(20)]
    page.check()


@pytest.mark.parametrize(("memory", "ends"), [(256, False), (256, True), (512, False)])
def test_unread_downloads(start, memory, ends):
    """The attacker asks for more copies of /tidings.js than fit into the memory, and reads nothing. It can also end each
    connection, so that only the kernel has the rest"""
    page = start(memory)
    for number in range(12 * memory):
        wire = page.connect(ATTACKER, request("GET", "/tidings.js"), receive_buffer=4096)
        if ends:
            with contextlib.suppress(OSError):  # The node can have reset it already.
                wire.finish_sending()
        if number % 256 == 255:
            page.measure()
    until(lambda: page.node.metric("tidings_memory_disconnects_total"), 30, "the node to close downloads")
    page.check()


@pytest.mark.slow
def test_large_sessions_leave_room_for_a_user(tmp_path):
    """Their 256 MiB reach the log as commands, which must not count as a flood that stops all changes in the shard"""
    filters = [(f"news/{number}/{'x' * 1000}", 1) for number in range(120)]
    with GuardedNode(tmp_path, "--shards", "1", "--memory", "4GiB", rules="anyone subscribe news/#") as node:
        count = 0
        with contextlib.suppress(ConnectionError, mqtt_packets.Malformed):
            while count < 3000:
                with mqtt_packets.Client(node.ports["mqtt"], f"c{count}", timeout=30, session_expiry=3600) as client:
                    client.subscribe(*filters)
                    client.send(mqtt_packets.disconnect()).read_to_end()
                count += 1
        assert 2100 < count < 2300, "they have half of 512 MiB"
        with node.device(create_token(SECRET, "ann", 600), "phone", session_expiry=3600) as user:
            assert user.subscribe(("news/today", 1))[0] == [1]
