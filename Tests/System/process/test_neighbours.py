"""With the settings of the tutorials, no member, visitor or stranger harms the others.

Beside each attack, Ann's history is intact, the application publishes, the administrator gets in, and the node stays within its memory.
"""

import contextlib
import http.server
import json
import re
import resource
import signal
import subprocess
import urllib.parse

import pytest

from harness import frames, mercure, pusher_members
from harness import mqtt_packets as mqtt
from harness.access import create_grant, create_token
from harness.clients import running
from harness.cluster import Cluster
from harness.guarded import ADMIN, ADMIN_TOKEN, SECRET, TEXT, GuardedNode, bearer, token
from harness.node import ROOT, until
from harness.pusher_clients import SHOP, Page, configure, server
from harness.resp import RedisConnection
from harness.sse import SSE, HTTPStream
from harness.stored import run, succeed
from harness.users import HASH, basic
from harness.wire import Wire, request

MiB = 1 << 20
ROOM = "rooms/lobby/chat"


class React:
    """docs/tutorials/react.md: the rules have only limits. A member has a token, and a grant for the room."""

    rules = applications = None
    topic = ROOM
    ann = bearer("ann") | {"Tidings-Grant": create_grant(SECRET, "ann", ROOM, 86_400, publish=True)}

    def __init__(self, folder, stack, *options, rules="", memory=128):
        self.stack, self.memory = stack, memory
        self.node = stack.enter_context(
            GuardedNode(
                folder,
                "--memory",
                f"{memory}MiB",
                "--event-loops",
                "2",
                *options,
                rules=(self.rules or "") + rules,
                applications=self.applications,
                has_tls=True,
            )
        )
        self.publish("before")

    def publish(self, text):
        """Publishes as the application's server."""
        self.node.publish(self.topic, text, bearer("application", server=True, manage=[self.topic]) | TEXT)

    def admits_ann(self):
        return self.node.get(f"/v1/history?topic={self.topic}", self.ann)[0] == 200

    def member(self, user):
        """Returns the headers of a member, and a topic on which it may publish."""
        return bearer(user, stamp=["rooms/+/chat"]) | {
            "Tidings-Grant": create_grant(SECRET, user, "rooms/other/chat", publish=True)
        }, "rooms/other/chat"

    def visit(self):
        """Returns the request with which the least privileged client of a page stays connected."""
        headers, topic = self.member("eve")
        return request("GET", f"/v1/events?topic={topic}", headers | SSE)

    def hold(self, data, listener="http", **options):
        """Sends the data on a connection that stays open until the test ends. Returns None if the node refuses it."""
        with contextlib.suppress(ConnectionResetError):
            return self.stack.enter_context(Wire(self.node.ports[listener], 30, **options)).send(data)

    def check(self):
        self.publish("after")
        assert [event["data"] for event in self.node.history(self.topic)] == ["before", "after"]
        # With TLS, the administrator waits behind all handshakes of the attack.
        succeed(
            "status",
            "--url",
            f"https://localhost:{self.node.ports['https']}",
            "--token",
            ADMIN_TOKEN,
            "--ca",
            self.node.authority,
        )
        assert self.node.peak_memory() / MiB < self.memory

    def check_ann(self):
        def is_admitted():
            with contextlib.suppress(ConnectionError):
                return self.admits_ann()

        self.check()
        until(is_admitted, 30, "Ann to get in")


class Compose(React):
    rules = (ROOT / "docker/secure/rules").read_text()
    topic = "users/ann/notes"
    ann = bearer("ann")

    def member(self, user):
        return bearer(user), f"users/{user}/notes"


class Pusher(React):
    applications = {"shop": SHOP}
    topic = "shop/private/orders"

    def publish(self, text):
        server(self.node).trigger("private-orders", "news", text)

    def admits_ann(self):
        with contextlib.closing(Page(self.node)) as page:
            return page.join("presence-room", {"user_id": "ann"})

    def visit(self):
        return frames.handshake(f"/app/{SHOP['key']}?protocol=7", frames.key())


class Mercure(React):
    applications = {"hub": mercure.HUB | {"subscriptions": True}}
    topic = "@hub/public/books"

    @staticmethod
    def user(name, key, **claim):
        return mercure.bearer(create_token(key.encode(), name, 600, mercure=claim))

    def update(self, headers, **fields):
        return self.node.request(
            "POST",
            mercure.PATH,
            urllib.parse.urlencode(fields),
            headers | {"Content-Type": "application/x-www-form-urlencoded"},
        )

    def publish(self, text):
        assert self.update(mercure.bearer(mercure.publisher_token("*")), topic="books", data=text)[0] == 200

    def admits_ann(self):
        with HTTPStream(
            self.node.port, f"{mercure.PATH}?topic=books", self.user("ann", mercure.SUBSCRIBER_KEY, subscribe=["books"])
        ) as stream:
            return stream.status == 200

    def visit(self):
        return request("GET", f"{mercure.PATH}?topic=books")

    def subscribe(self, address, selectors):
        """Subscribes anonymously, from an address with this number."""
        wire = self.stack.enter_context(Wire(self.node.port, 30, source=f"127.1.{address // 250}.{1 + address % 250}"))
        form = urllib.parse.urlencode({"topic": selectors}, doseq=True)
        return wire.send(request("QUERY", mercure.PATH, {"Content-Type": "application/x-www-form-urlencoded"}, form))


SITES = [React, Compose, Pusher, Mercure]


@pytest.fixture
def start(tmp_path):
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with contextlib.ExitStack() as stack:
        yield lambda site, *options, **more: site(tmp_path, stack, *options, **more)


def answer(wire, mark=b""):
    """Waits until the node has answered, or has refused or closed the connection."""
    with contextlib.suppress(ConnectionError):
        while wire and wire.receive_more() and mark not in wire.buffer:
            pass


# -- Writes


def documented_limits(page):
    """The line with `writes` that a page or a deployment tells its readers to use."""
    return re.search(r"users +(?:\w+ \S+, )*writes \w+/day", (ROOT / page).read_text())[0] + "\n"


def write_until_refused(post):
    for _ in range(60):
        status, _, body = post("x" * 1_000_000)
        if status != 200:
            assert (status, b"has reached its limit" in body) == (429, True), body
            return
    pytest.fail("there is no limit on writes")


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["grant", "rule", "device", "Mercure"])
def test_writes(start, kind):
    """However a client has signed in, it cannot push the messages of others out of the log"""
    rules = "user eve publish own\n" + documented_limits("docs/tutorials/react.md")
    site = start(Mercure if kind == "Mercure" else React, "--retention", "16MiB", rules=rules)
    if kind == "Mercure":
        write_until_refused(
            lambda data: site.update(site.user("eve", mercure.PUBLISHER_KEY, publish=["own"]), topic="own", data=data)
        )
        return site.check_ann()
    headers, topic = site.member("fay") if kind == "grant" else (bearer("eve"), "own")
    if kind == "device":
        created = site.node.request(
            "POST", "/v1/devices", json.dumps({"names": ["pump"], "permissions": "publish own"}), ADMIN
        )[2]
        headers = basic("pump", json.loads(created)["items"][0]["secret"])
        until(lambda: site.node.get("/v1/access", headers)[0] == 200, 20, "the device to be known")
    write_until_refused(lambda data: site.node.request("POST", f"/v1/topics/{topic}", data, headers))
    site.check_ann()


@pytest.mark.slow
def test_writes_of_visitors(start):
    """Anonymous readers of a hub, whose subscriptions are stored as events, evict no history and lock out no other reader"""
    site = start(Mercure, "--retention", "16MiB")
    for address in range(300):
        with site.subscribe(address, [f"{number}" + "x" * 900 for number in range(30)]) as wire:
            assert wire.head().status == 200
    site.check_ann()


# -- Connections


@pytest.mark.slow
@pytest.mark.parametrize("kind", SITES)
def test_connections_of_one_client(start, kind):
    """One visitor or member opens more connections than the node has"""
    site = start(kind, "--max-connections", "200")
    for _ in range(250):
        answer(site.hold(site.visit()))
    site.check_ann()


HTTP2 = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes.fromhex("000000040000000000")
BEGINNINGS = {
    "http": ("http", b""),
    "https": ("https", b""),
    "mqtt": ("mqtt", b""),
    "redis": ("redis", b""),
    "http2": ("http", HTTP2),
    # POST / without its body.
    "http2-stream": ("http", HTTP2 + bytes.fromhex("000006010400000001838684410161")),
    "websocket": ("http", frames.handshake("/v1/ws", frames.key())),
    "health": ("http", request("GET", "/healthz")),
}


@pytest.mark.parametrize("beginning", BEGINNINGS)
def test_connections_of_a_stranger(start, beginning):
    """A stranger opens more connections than the node has, and does not sign in"""
    site = start(Compose, "--max-connections", "200")
    listener, data = BEGINNINGS[beginning]
    for _ in range(300):
        wire = site.hold(data, listener)
        if data:
            answer(wire)
    site.check_ann()


@pytest.mark.slow
def test_connections_of_many_members(start):
    """Many members take all connections that they get. There is still room for servers"""
    site = start(React, "--max-connections", "200")
    for number in range(300):
        headers, topic = site.member(f"member-{number}")
        answer(site.hold(request("GET", f"/v1/events?topic={topic}", headers | SSE)))
    site.check()


# -- Memory. Each attack asks for more than the node has.


@pytest.mark.slow
def test_handshakes(start):
    """A stranger announces a ClientHello of 128 KiB on each connection"""
    site = start(React)
    for _ in range(4000):
        site.hold(bytes.fromhex("160301000401020000"), "https")
    site.check_ann()


@pytest.mark.slow
def test_unread_messages(start):
    """A user sends each of its subscriptions a message that is six times as large in JSON, and reads nothing"""
    site = start(Compose)
    for number in range(45):
        topic = f"users/eve/{number}"
        answer(
            site.hold(
                request("GET", f"/v1/events?topic={topic}", bearer("eve") | {"Accept": "application/x-ndjson"}),
                receive_buffer=4096,
            )
        )
        with contextlib.suppress(ConnectionError):
            site.node.request("POST", f"/v1/topics/{topic}", b"\1" * 1_000_000, bearer("eve") | TEXT)
    site.check_ann()


def hold_devices(site, count, packets):
    for _ in range(count):
        answer(site.hold(mqtt.connect() + packets + mqtt.PING, "mqtt"), mqtt.PONG)


@pytest.mark.slow
def test_equal_filters(start):
    """Anonymous MQTT clients subscribe to the same long filters"""
    site = start(React, rules="anyone subscribe news/#")
    hold_devices(site, 800, mqtt.subscribe(1, *[(f"news/{number}" + "x" * 1000, 0) for number in range(64)]))
    site.check_ann()


@pytest.mark.slow
def test_topic_aliases(start):
    """Anonymous MQTT clients set long topic aliases, in messages that are refused"""
    site = start(React, rules="anyone subscribe news/#")
    hold_devices(
        site,
        1800,
        b"".join(mqtt.publish(f"{number}" + "x" * 1000, b"", 1, number, topic_alias=number) for number in range(1, 65)),
    )
    site.check_ann()


@pytest.mark.slow
def test_strangers_on_http2(start):
    """Strangers fill a node with HTTP/2 connections, each with a request that never ends"""
    site = start(React, "--max-connections", "400")
    fields = {
        ":method": "POST",
        ":scheme": "http",
        ":authority": "localhost",
        ":path": "/v1/events",
        "content-length": "10",
    }
    block = b"".join(
        bytes([0, len(name)]) + name.encode() + bytes([len(value)]) + value.encode() for name, value in fields.items()
    )
    settings, headers = bytes([0, 0, 0, 4, 0, 0, 0, 0, 0]), bytes([0, 0, len(block), 1, 4, 0, 0, 0, 1]) + block
    wires = [site.hold(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + settings) for _ in range(200)]
    for wire in wires:
        answer(wire)
    for wire in wires:
        # The answer to the ping shows that the request has arrived.
        wire.send(headers + bytes([0, 0, 8, 6, 0, 0, 0, 0, 0]) + b"ping-one")
        answer(wire, b"ping-one")
    site.check()


@pytest.mark.slow
def test_watched_topics(start):
    """Many users each watch the presence of all the topics that they can"""
    site = start(React, rules="users subscribe news/#", memory=80)
    for user in range(250):
        topics = "".join(f"&presence=news/{user}/{number}" for number in range(256))
        answer(site.hold(request("GET", f"/v1/events?topic=news/0{topics}", bearer(str(user)) | SSE)))
    site.check_ann()


@pytest.mark.slow
def test_tokens(start):
    """Each request has a new large token, as with OpenID. All are served"""
    site = start(React, memory=64)
    wire = site.hold(b"")
    for first in range(0, 5000, 20):
        tokens = [
            create_token(SECRET, "eve", 600, jti=str(number), groups="x" * 4000) for number in range(first, first + 20)
        ]
        wire.send(b"".join(request("GET", "/v1/access", {"Authorization": f"Bearer {each}"}) for each in tokens))
        assert {wire.response().status for _ in tokens} == {200}
    site.check_ann()


@pytest.mark.slow
@pytest.mark.parametrize("is_worker", [False, True])
def test_control_characters(start, is_worker):
    """A message of 16 MiB that would be six times as large in JSON reaches its reader"""
    site = start(React, "--redis-prefix", "none", memory=256)
    reader = site.stack.enter_context(contextlib.closing(site.node.websocket(bearer("ann", subscribe=["jobs"]))))
    reader.send({"op": "subscribe", "id": 1, "topic": "jobs"} | ({"group": "workers"} if is_worker else {}))
    reader.message("subscribed")
    with RedisConnection(site.node.ports["redis"]) as redis:
        assert redis.call("AUTH", token("eve", publish=["jobs"])) == b"+OK"
        assert redis.call("PUBLISH", "jobs", b"\1" * (15 * MiB)) == 0
    assert reader.message("event")["data_base64"] == "AQEB" * (5 * MiB)
    site.check_ann()


# -- What all share


@pytest.mark.slow
def test_values(start):
    """Some users set all the current values that they can. The application and a modest user still create topics"""
    site = start(Compose)
    for user in range(12):
        for size in 1_000_000, 30_000:
            for number in range(100):
                if (
                    status := site.node.request(
                        "PUT", f"/v1/topics/users/{user}/{size}/{number}", b"x" * size, bearer(str(user))
                    )[0]
                ) != 200:
                    break
            assert status == 507
    events = [{"topic": f"orders/{number}", "data": 1} for number in range(1000)]
    results = site.node.request(
        "POST", "/v1/publish", json.dumps(events), bearer("application", server=True, publish=["#"])
    )[2]
    assert [result for result in json.loads(results)["results"] if "error" in result] == []
    site.node.publish("users/ann/new", "x", site.ann, "PUT")
    site.check_ann()


@pytest.mark.slow
def test_groups(start):
    """Some users create all the groups that they can, and leave. The application and a modest user still create theirs"""
    site = start(Compose, "--durability", "memory")

    def create(user, count, **permissions):
        with site.node.device(token(user, **permissions), "worker", clean=False, session_expiry=3600) as device:
            return device.subscribe(*[(f"$share/{number}/users/{user}/jobs", 1) for number in range(count)])[0]

    for user in range(12):
        assert 0x97 in create(str(user), 101)
    assert create("application", 20, server=True, subscribe=["#"]) == [1] * 20
    assert create("ann", 1) == [1]
    site.check_ann()


@pytest.mark.slow
def test_roster_of_a_hub(start):
    """Visitors subscribe to all the selectors that they can. A user's subscription is still listed"""
    site = start(Mercure, "--durability", "memory")
    for address in range(100):
        answer(site.subscribe(address, [f"{address}/{number}" for number in range(400)]))
    headers = site.user("ann", mercure.SUBSCRIBER_KEY, subscribe=["*"])
    assert site.hold(request("GET", f"{mercure.PATH}?topic=books", headers)).head().status == 200
    assert len(site.node.json(f"{mercure.PATH}/subscriptions/books", headers)["subscriptions"]) == 1
    site.check_ann()


@pytest.mark.slow
def test_application_is_a_tenant(start):
    """The only Pusher application has far more members than one user could, and gets every webhook"""
    site = start(Pusher, "--durability", "memory")
    with pusher_members.webhook(site.node) as events:
        for user in range(50):
            channels = [f"presence-{user}-{number}" for number in range(50)]
            assert (
                pusher_members.join(site.stack.enter_context(contextlib.closing(Page(site.node))), str(user), channels)
                == channels
            )
        until(lambda: len(events["member_added"]) == len(events["channel_occupied"]) == 2500, 120, "all webhooks")
    assert site.node.metric("tidings_presence_rows_dropped_total") == 0
    site.check_ann()


@pytest.mark.slow
def test_rows_left_out(tmp_path):
    """When a visitor has more channels than the brokers hold, a metric and the status say so, and a member still joins"""
    with Cluster(
        brokers=1, edges=1, shards=1, options=configure(tmp_path), broker_options=("--memory", "16MiB")
    ) as cluster:
        edge = cluster.edges[0]
        with contextlib.closing(Page(edge)) as visitor, contextlib.closing(Page(edge)) as member:
            for first in range(0, 3000, 100):
                visitor.join_public([str(number).ljust(150, "x") for number in range(first, first + 100)])
            until(
                lambda: sum(node.metric("tidings_presence_rows_dropped_total") for node in cluster.nodes),
                30,
                "a row to be left out",
            )
            until(
                lambda: any("missed members or channels" in notice for notice in edge.status()["cluster"]["notices"]),
                30,
                "the notice",
            )
            assert member.join("presence-room", {"user_id": "ann"})["presence"]["ids"] == ["ann"]


# -- Smaller holes


def test_foreign_link(start, tmp_path):
    """A link on a foreign page, to which the browser adds a remembered password, consumes no message"""
    (tmp_path / "users").write_text(f"ann:{HASH}\n")
    site = start(Compose, "--password-file", str(tmp_path / "users"))
    browser = basic("ann") | {"User-Agent": "Mozilla/5.0"}
    path = f"/v1/events?topic={site.topic}&since=earliest&consumer=mail"
    for referer in {}, {"Referer": "http://evil.example/"}:
        for target in path, f"/v1/events?topic={site.topic}&group=mail":
            assert site.node.get(target, browser | referer)[0] == 403
    assert [event["data"] for event in site.node.json(path, browser | {"Referer": site.node.url + "/"})["events"]] == [
        "before"
    ]


def test_forged_webhook(start):
    """A publisher of the application's topics cannot have a `channel_vacated` signed"""
    site = start(Pusher)
    with pusher_members.webhook(site.node) as events, contextlib.closing(Page(site.node)) as page:
        page.join("news")
        until(lambda: events["channel_occupied"], 20, "the channel to be occupied")
        [real] = site.node.json("/v1/events?topic=shop/webhooks/%2B&since=earliest", ADMIN)["events"]
        site.node.publish(
            real["topic"],
            "{}",
            bearer("eve", publish=["shop/#"]) | {"Tidings-Event": "channel_vacated", "Idempotency-Key": "roster-1"},
        )
        page.join("later")
        until(lambda: len(events["channel_occupied"]) == 2, 20, "the next webhook")
        assert events["channel_vacated"] == set()


def test_empty_key_set(start, tmp_path):
    """A provider that withdraws its last key makes the tokens of that key invalid"""
    subprocess.run(["openssl", "genpkey", "-algorithm", "ed25519", "-out", tmp_path / "key"], check=True)

    class Provider(http.server.BaseHTTPRequestHandler):
        keys = subprocess.run(
            ["openssl", "pkey", "-in", tmp_path / "key", "-pubout"], check=True, capture_output=True
        ).stdout

        def do_GET(self):
            self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(self.keys), self.keys))

    signed = {"Authorization": "Bearer " + run("token", "--key", tmp_path / "key", "--user", "ann").stdout.strip()}
    with running(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Provider)) as provider:
        node = start(Compose, "--jwt-keys", provider.url).node
        until(lambda: node.get("/v1/access", signed)[0] == 200, 20, "the key to be known")
        Provider.keys = b'{"keys":[]}'
        node.process.send_signal(signal.SIGHUP)
        until(lambda: node.get("/v1/access", signed)[0] == 401, 20, "the key to be withdrawn")


def test_misspelt_user(start):
    """`tidings revoke user` warns if nobody has the name"""
    node = start(Compose).node
    assert node.request("POST", "/v1/devices", json.dumps({"names": ["pump-1"]}), ADMIN)[0] == 201
    known, misspelt = (
        run("revoke", "user", name, "--url", node.url, "--token", ADMIN_TOKEN) for name in ("pump-1", "pmup-1")
    )
    assert (known.returncode, misspelt.returncode) == (0, 0)
    assert len(misspelt.stderr.splitlines()) > len(known.stderr.splitlines()) and "pmup-1" in misspelt.stderr
