"""Every way in which a client can get stored messages. Each is a function that takes a `Visit`, and returns the numbers of what it has received."""

import contextlib
import dataclasses
import json
import urllib.parse

from . import access, mercure, traffic
from . import mqtt_packets as wire
from .http2 import Connection as HTTP2Connection
from .node import Node, until
from .sse import LINES, SSE, HTTPStream
from .webhook_load import receiver
from .websocket import WebSocket

HUB = "@shop/public/"
FIRST_UPDATE = "the-first-update"
TIMEOUT = 60  # seconds
LAST = 50
# Consumers and groups belong to a user.
TOKEN_SECRET = "the secret for the tokens of returning users"
TOKEN = access.create_token(TOKEN_SECRET.encode(), "ann", None)
USER = mercure.bearer(TOKEN)


@dataclasses.dataclass
class Visit:
    """A client that comes back. Its filter has a new message at the end of the log, so the node must read up to there."""

    node: Node
    mqtt_port: int
    name: str
    filter: str
    cursor: str
    time: str  # When it left.
    missed: list = dataclasses.field(default_factory=list)

    def query(self, path="/v1/events", **parameters):
        return f"{path}?{urllib.parse.urlencode({'topic': self.filter} | parameters)}"

    def call(self, method, path, body=None):
        status, headers, answer = self.node.request(
            method, path, None if body is None else json.dumps(body), USER, timeout=TIMEOUT
        )
        assert status < 300, f"{method} {path}: {status} {answer}"
        return headers, answer

    def collect(self, receive):
        """Calls `receive` until its bytes contain the newest message."""
        numbers = []
        while self.missed[-1] not in numbers:
            numbers += traffic.numbers_in(receive())
        return numbers

    def stream(self, target, headers=SSE | USER):
        with HTTPStream(self.node.port, target, headers, timeout=TIMEOUT) as stream:
            assert stream.status == 200
            return self.collect(stream.read_line)


@dataclasses.dataclass
class Way:
    read: callable
    module: str  # In Sources/Protocols or Sources/Features.
    transport: str = None  # As in access.py.
    start: str = "after"  # A case of `ReadStart`.
    leave: callable = None  # What the client does before the log is written.
    takes_wildcards: bool = True
    prefix: str = ""  # Of its topics.
    wants: slice = dataclasses.field(default_factory=lambda: slice(None))  # Of the missed messages.


WAYS = {}


def way(module, **more):
    def register(read):
        WAYS[read.__name__] = Way(read, module, **more)

    return register


# -- HTTP and WebSocket


def poll_with(visit, **parameters):
    cursor = visit.cursor

    def receive():
        nonlocal cursor
        _, answer = visit.call("GET", visit.query(cursor=cursor, **parameters))
        cursor = json.loads(answer)["cursor"]
        return answer

    return visit.collect(receive)


@way("API", transport=access.POLL)
def poll(visit):
    return poll_with(visit)


@way("API")
def small_polls(visit):
    return poll_with(visit, limit=10)


@way("API", transport=access.LONG_POLL)
def long_poll(visit):
    return poll_with(visit, wait=TIMEOUT)


@way("API", transport=access.SSE)
def sse(visit):
    return visit.stream(visit.query(), SSE | {"Last-Event-ID": visit.cursor})


@way("API", transport=access.NDJSON)
def ndjson(visit):
    return visit.stream(visit.query(cursor=visit.cursor), LINES)


@way("HTTPServer", transport=access.HTTP2_SSE)
def sse_over_http2(visit):
    connection = HTTP2Connection(visit.node.port, window=1 << 24)
    with connection.socket:
        connection.socket.settimeout(TIMEOUT)
        connection.state.increment_flow_control_window(1 << 24)
        stream = connection.request(visit.query(cursor=visit.cursor), accept=SSE["Accept"])

        def receive():
            connection.receive()
            assert not connection.is_closed and stream not in connection.ended
            lines, _, connection.bodies[stream] = connection.bodies.get(stream, b"").rpartition(b"\n")
            return lines

        return visit.collect(receive)


@way("WebSocketAPI", transport=access.WEBSOCKET)
def websocket(visit):
    with contextlib.closing(
        WebSocket(visit.node.port, timeout=TIMEOUT, headers=[f"Authorization: Bearer {TOKEN}"])
    ) as connection:
        connection.subscribe(visit.filter, cursor=visit.cursor)
        return visit.collect(lambda: connection.receive()[1])


@way("API", start="earliest")
def since_earliest(visit):
    return visit.stream(visit.query(since="earliest"))


@way("API", start="time")
def since_a_time(visit):
    return visit.stream(visit.query(since=visit.time))


@way("API", start="last", wants=slice(-LAST, None))
def last(visit):
    return visit.stream(visit.query(last=LAST))


@way("API", start="current", wants=slice(-1, None))
def current_values(visit):
    return visit.stream(visit.query(retained="true"))


@way("API")
def only_the_newest(visit):
    """The node may leave out any message but the newest, so this reports those that it has passed."""
    received = visit.stream(visit.query(cursor=visit.cursor, newest="true"))
    return sorted({*visit.missed, *received})


@way("API", takes_wildcards=False)
def history(visit):
    numbers, page = [], {}
    while True:
        _, answer = visit.call("GET", visit.query("/v1/history", limit=LAST, **page))
        numbers += traffic.numbers_in(answer)
        if not (before := json.loads(answer).get("before")):
            return numbers[::-1]
        page = {"before": before}


# -- MQTT


def connect(visit, transport, **options):
    version = wire.V311 if transport == access.MQTT_3 else wire.V5
    if transport == access.MQTT_WEBSOCKET:
        connection = access.MQTTOverWebSocket(visit.node.port, version, TIMEOUT)
    else:
        connection = access.MQTTPackets(visit.mqtt_port, version, TIMEOUT)
    assert (
        connection.answer(wire.connect(visit.name, version, keep_alive=0, user="ann", password=TOKEN, **options)).code
        == 0
    )
    return connection


def receive_packets(visit, connection):
    def receive():
        while not connection.data:
            assert connection.receive(), "the node has closed the connection"
        data, connection.data = connection.data, b""
        return data

    return visit.collect(receive)


def disconnect(connection):
    """Waits until the node has closed the connection."""
    connection.send(wire.disconnect())
    while connection.receive():
        pass
    connection.close()


def session(transport):
    options = {"clean": False, "session_expiry": 86_400}

    def leave(visit):
        connection = connect(visit, transport, **options)
        assert connection.answer(wire.subscribe(1, (visit.filter, 1), version=connection.version)).codes == [1]
        disconnect(connection)

    def read(visit):
        with connect(visit, transport, **options) as connection:
            return receive_packets(visit, connection)

    return Way(read, "MQTTSessions", transport, leave=leave)


WAYS["mqtt_3_session"] = session(access.MQTT_3)
WAYS["mqtt_5_session"] = session(access.MQTT_5)
WAYS["mqtt_session_over_websocket"] = session(access.MQTT_WEBSOCKET)


@way("MQTTServer")
def mqtt_with_a_cursor(visit):
    with connect(visit, access.MQTT_5) as connection:
        connection.answer(wire.subscribe(1, (visit.filter, 1), user_property=("tidings-cursor", visit.cursor)))
        return receive_packets(visit, connection)


# -- Cursors that the cluster stores. They are deleted afterwards, because a node measures their lag now and then, which reads too.


@way("Consumers")
def consumer(visit):
    visit.call("GET", visit.query(consumer=visit.name, ack="explicit"))
    visit.call("POST", f"/v1/consumers/{visit.name}/ack", {"cursor": visit.cursor, "reset": True})
    try:
        return visit.stream(visit.query(consumer=visit.name, ack="explicit"))
    finally:
        visit.call("DELETE", f"/v1/consumers/{visit.name}")


@contextlib.contextmanager
def group_behind(visit):
    def without_members(method, path):
        # A group can end with its last member.
        until(
            lambda: visit.node.request(method, path, headers=USER)[0] in (204, 404),
            TIMEOUT,
            "the group to have no members",
        )

    visit.call("GET", visit.query(group=visit.name))
    without_members("POST", visit.query(f"/v1/groups/{visit.name}/reset", since="earliest"))
    try:
        yield
    finally:
        without_members("DELETE", visit.query(f"/v1/groups/{visit.name}"))


@way("ConsumerGroups")
def group_of_workers(visit):
    with (
        group_behind(visit),
        contextlib.closing(
            WebSocket(visit.node.port, timeout=TIMEOUT, headers=[f"Authorization: Bearer {TOKEN}"])
        ) as connection,
    ):
        connection.send(
            {"op": "subscribe", "id": "worker", "group": visit.name, "topic": visit.filter, "limit": 10, "ackWait": 600}
        )

        def receive():
            event = connection.message("event")
            connection.send({"op": "ack", "id": "worker", "position": event["position"]})
            return event["data"].encode()

        return visit.collect(receive)


@way("ConsumerGroups")
def shared_subscription(visit):
    with group_behind(visit), connect(visit, access.MQTT_5) as connection:
        connection.answer(wire.subscribe(1, (f"$share/{visit.name}/{visit.filter}", 1)))
        return receive_packets(visit, connection)


@way("Webhooks")
def webhook(visit):
    """Different topics are posted at the same time, so they have no order. A repeated post has the same identifier."""
    with receiver() as (url, accepted):
        visit.call("POST", f"/v1/webhooks/{visit.name}", {"url": url, "topics": [visit.filter], "cursor": visit.cursor})
        try:
            until(lambda: len(dict(accepted)) >= len(visit.missed), TIMEOUT, "all messages to be posted")
        finally:
            visit.call("DELETE", f"/v1/webhooks/{visit.name}")
    return sorted(number for event in dict(accepted).values() for number in traffic.numbers_in(event["data"].encode()))


# -- Other protocols


@way("DurableStreams", takes_wildcards=False)
def durable_stream(visit):
    offset = "-1"

    def receive():
        nonlocal offset
        headers, answer = visit.call("GET", f"/v1/streams/{visit.filter}?offset={offset}")
        offset = headers["Stream-Next-Offset"]
        return answer

    return visit.collect(receive)


@way("DurableStreams", takes_wildcards=False)
def live_durable_stream(visit):
    return visit.stream(f"/v1/streams/{visit.filter}?offset=-1&live=sse")


def selector(visit):
    return visit.filter.removeprefix(HUB).replace("#", "{box}")


def publish_first_update(visit):
    body = urllib.parse.urlencode({"topic": "opening", "id": FIRST_UPDATE + visit.name, "data": "The hub is open."})
    headers = mercure.bearer(mercure.publisher_token("*")) | {"Content-Type": "application/x-www-form-urlencoded"}
    assert visit.node.request("POST", mercure.PATH, body, headers)[0] == 200


@way("Mercure", prefix=HUB, leave=publish_first_update)
def mercure_hub(visit):
    return visit.stream(
        visit.query(mercure.PATH, topic=selector(visit)), SSE | {"Last-Event-ID": FIRST_UPDATE + visit.name}
    )
