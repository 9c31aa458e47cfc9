"""A client that tries one operation on one transport. It says what happened in the same words on all transports."""

import base64
import hashlib
import hmac
import json
import select
import socket
import time

from .http2 import Connection as HTTP2Connection
from .mqtt import wire
from .node import until
from .websocket import BINARY, WebSocket, WebSocketClosed

ALLOWED, REFUSED, NOT_SIGNED_IN = "allowed", "refused", "not signed in"

HTTP, HTTP2 = "HTTP/1.1 request", "HTTP/2 request"
POLL, LONG_POLL, SSE, HTTP2_SSE, NDJSON = "poll", "long-poll", "SSE", "SSE over HTTP/2", "NDJSON"
WEBSOCKET, MQTT_3, MQTT_5, MQTT_WEBSOCKET = "WebSocket", "MQTT 3.1.1", "MQTT 5", "MQTT over WebSocket"

# The data of a topic's value, and of messages that are published while a client is connected.
VALUE, LIVE = b"the value", b"a new message"

# What the answers of the protocols mean. Any other answer is reported as it is, and no test expects it.
STATUSES = {200: ALLOWED, 202: ALLOWED, 204: ALLOWED, 401: NOT_SIGNED_IN, 403: REFUSED}
ERROR_CODES = {"forbidden": REFUSED, "unauthorized": NOT_SIGNED_IN}
CONNACK_CODES = {
    MQTT_3: {0: ALLOWED, 4: NOT_SIGNED_IN, 5: REFUSED},
    MQTT_5: {0: ALLOWED, 0x86: NOT_SIGNED_IN, 0x87: REFUSED},
}
ACK_CODES = {MQTT_3: {0: ALLOWED, 1: ALLOWED, 0x80: REFUSED}, MQTT_5: {0: ALLOWED, 1: ALLOWED, 0x87: REFUSED}}
CONNACK_CODES[MQTT_WEBSOCKET], ACK_CODES[MQTT_WEBSOCKET] = CONNACK_CODES[MQTT_5], ACK_CODES[MQTT_5]

# The answer to each operation of a WebSocket. `ack` has none, so a `ping` follows it.
ANSWERS = {"publish": "published", "subscribe": "subscribed", "ack": "pong", "enter": "entered", "watch": "presence"}


def create_token(secret, user, lifetime, **claims):
    """Signs a token for a user, or for none. It has no grants of its own unless `claims` has. The lifetime is in seconds; a negative one has passed."""

    def encode(data):
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    expiry = {} if lifetime is None else {"exp": time.time() + lifetime}
    text = (
        encode(b'{"alg":"HS256"}')
        + b"."
        + encode(json.dumps(expiry | claims | ({} if user is None else {"sub": user})).encode())
    )
    return (text + b"." + encode(hmac.digest(secret, text, hashlib.sha256))).decode()


def create_grant(secret, user, topic, lifetime=600, **more):
    """Signs the grant for one topic. Like most tokens, it names only the second in which it was issued."""
    return create_token(secret, user, lifetime, iat=int(time.time()), tidings={"topic": topic, **more})


class HTTPExchange:
    """A request on a connection of its own, whose response can be endless."""

    def __init__(self, port, method, path, body, headers):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=10)
        headers = {"Host": "localhost", "Connection": "close", **headers} | (
            {} if body is None else {"Content-Length": len(body)}
        )
        lines = [f"{method} {path} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items())]
        self.socket.sendall("\r\n".join([*lines, "", body or ""]).encode())
        self.data = b""

    # Whether `receive` returns without waiting for the socket.
    has_input = False

    def receive(self):
        """Waits for more `data`. Returns False at the end of the response."""
        received = self.socket.recv(65_536)
        self.data += received
        return bool(received)

    @property
    def status(self):
        while b"\r\n\r\n" not in self.data:
            if not self.receive():
                raise ConnectionError(f"the response ended after {self.data}")
        return int(self.data.split()[1])


class HTTP2Exchange:
    """The same as a stream of an HTTP/2 connection."""

    def __init__(self, port, method, path, body, headers):
        self.connection = HTTP2Connection(port)
        self.socket = self.connection.socket
        self.stream = self.connection.request(
            path, method, body and body.encode(), **{name.lower(): value for name, value in headers.items()}
        )

    @property
    def has_input(self):
        return self.stream in self.connection.ended or self.connection.is_closed

    def receive(self):
        if self.has_input:
            return False
        self.connection.receive()
        return True

    @property
    def data(self):
        return self.connection.bodies.get(self.stream, b"")

    @property
    def status(self):
        while self.stream not in self.connection.statuses:
            if not self.receive():
                raise ConnectionError("the stream ended without a response")
        return self.connection.statuses[self.stream]


class SocketMessages:
    """The messages of a WebSocket. `data` is everything that has arrived."""

    def __init__(self, port, headers):
        self.connection = WebSocket(port, headers=[f"{name}: {value}" for name, value in headers.items()])
        self.socket = self.connection.socket
        self.data = b""

    @property
    def has_input(self):
        return bool(self.connection.buffer)

    def receive(self):
        try:
            self.data += self.connection.receive()[1]
            return True
        except WebSocketClosed:
            return False


class MQTTPackets(wire.RawConnection):
    """An MQTT connection. `data` are the payloads of all messages that have arrived."""

    data = b""

    @property
    def has_input(self):
        return bool(self.buffer)

    def receive(self):
        """Returns the next packet, or None at the end of the connection."""
        try:
            packet = self.packet()
        except wire.ConnectionEnded:
            return None
        if packet.kind == wire.PUBLISH:
            self.data += packet.payload
            if packet.qos:
                self.send(wire.ack(wire.PUBACK, packet.mid))
        return packet

    def answer(self, packet):
        self.send(packet)
        while (received := self.receive()) and received.kind == wire.PUBLISH:
            pass
        if not received:
            raise ConnectionError("the node has closed the connection")
        return received


class MQTTOverWebSocket(MQTTPackets):
    def __init__(self, port, version, timeout):
        self.frames = WebSocket(port, "/mqtt", "mqtt", timeout)
        self.socket, self.version, self.buffer, self.ended = self.frames.socket, version, b"", False

    @property
    def has_input(self):
        return bool(self.buffer or self.frames.buffer)

    def send(self, data):
        self.frames.frame(BINARY, data)

    def receive_more(self):
        try:
            self.buffer += self.frames.receive()[1]
            return True
        except WebSocketClosed:
            return False


class Client:
    """Tries an operation on a topic of its own. `connection` stays open afterwards, if the transport has connections."""

    def __init__(self, node, transport, topic, observer):
        self.node, self.transport, self.topic = node, transport, topic
        # The headers of a user who may read and publish everything.
        self.observer = observer
        self.name = topic.replace("/", ".")
        # None: the client does not sign in.
        self.token = None
        self.cursor = None
        self.connection = None

    @property
    def headers(self):
        return {"Authorization": f"Bearer {self.token}"} if self.token else {}

    def fill(self, value):
        """Replaces {topic}, {name}, {cursor} and {node} in a text, or in all texts of a message."""
        if isinstance(value, dict):
            return {name: self.fill(each) for name, each in value.items()}
        if isinstance(value, list):
            return [self.fill(each) for each in value]
        if not isinstance(value, str):
            return value
        for name, text in {
            "{topic}": self.topic,
            "{name}": self.name,
            "{cursor}": self.cursor,
            "{node}": self.node.name,
        }.items():
            value = value.replace(name, text or "")
        return value

    def close(self):
        if self.connection:
            self.connection.socket.close()

    # -- What the observer does and sees

    def prepare(self, consumer_owner):
        """Sets the topic's value, and remembers the cursor before it. With the headers of an owner, creates a consumer that has read nothing."""
        self.cursor = self.node.json(f"/v1/events?topic={self.topic}", self.observer)["cursor"]
        self.node.publish(self.topic, VALUE, self.observer | {"Content-Type": "text/plain"}, "PUT")
        if consumer_owner:
            self.node.json(
                f"/v1/events?topic={self.topic}&consumer={self.name}&cursor={self.cursor}&ack=explicit", consumer_owner
            )

    def stored(self):
        """Returns the data of all messages of the topic."""
        return [
            event.get("data", "")
            for event in self.node.json(f"/v1/history?topic={self.topic}", self.observer)["events"]
        ]

    def is_member(self):
        return self.node.json(f"/v1/presence?topic={self.topic}", self.observer)["count"] > 0

    # -- Connections

    def wait_for(self, mark):
        """Waits until `mark` arrives, or the connection ends. Returns the outcome."""

        def is_finished():
            # Not every transport says when it begins to deliver new messages, so one message is not enough.
            if mark == LIVE:
                self.node.publish(self.topic, LIVE, self.observer | {"Content-Type": "text/plain"})
            while mark not in self.connection.data:
                if not self.connection.has_input and not select.select([self.connection.socket], [], [], 0.05)[0]:
                    return False
                if not self.connection.receive():
                    return True
            return True

        until(is_finished, 10, mark)
        return ALLOWED if mark in self.connection.data else f"ended after {self.connection.data[-500:]}"

    def wait_for_end(self):
        """Returns when the connection has ended, as monotonic time. Fails if it does not end in 10 s."""
        while self.connection.receive():
            pass
        if self.transport == LONG_POLL and self.connection.status != 204:
            raise AssertionError(f"the long-poll ended with {self.connection.data}")
        return time.monotonic()

    # -- HTTP

    def request(self, method, path, body=None, **headers):
        exchange = HTTP2Exchange if self.transport in (HTTP2, HTTP2_SSE) else HTTPExchange
        return exchange(self.node.port, method, self.fill(path), self.fill(body), self.headers | headers)

    def fetch(self, method, path, body=None, **headers):
        """Returns the status and the data of a complete response."""
        response = self.request(method, path, body, **headers)
        while response.receive():
            pass
        response.socket.close()
        return response.status, response.data

    def read(self, path, mark):
        """Reads events until `mark` arrives. Returns the outcome."""
        path += "&wait=30" if self.transport == LONG_POLL else ""
        accepted = {SSE: "text/event-stream", HTTP2_SSE: "text/event-stream", NDJSON: "application/x-ndjson"}.get(
            self.transport, "*/*"
        )
        self.close()
        self.connection = self.request("GET", path, Accept=accepted)
        received = self.wait_for(mark)
        outcome = STATUSES.get(self.connection.status, received)
        if outcome == ALLOWED and self.transport == LONG_POLL:
            # The next request continues after the newest message, so it waits.
            self.cursor = self.node.json(f"/v1/events?topic={self.topic}", self.observer)["cursor"]
            self.close()
            self.connection = self.request("GET", path.replace("retained=true", "cursor={cursor}"))
        return received if outcome == ALLOWED else outcome

    # -- WebSocket

    def operate(self, message):
        """Sends an operation and waits for its answer. Returns the outcome."""
        operation, kind = self.fill(message), message["op"]
        if not self.connection:
            try:
                self.connection = SocketMessages(self.node.port, self.headers)
            except ConnectionError as error:
                return STATUSES.get(int(str(error).split()[2]), str(error))
        socket = self.connection.connection
        socket.send(operation | {"op": "presence"} if kind in ("enter", "watch") else operation)
        if kind == "ack":
            socket.send({"op": "ping"})
        while True:
            text = socket.receive()[1]
            self.connection.data += text
            answer = json.loads(text)
            if answer["op"] == "error":
                return ERROR_CODES.get(answer["code"], str(answer))
            if answer["op"] == ANSWERS[kind]:
                return ALLOWED

    # -- MQTT

    @property
    def version(self):
        return wire.V311 if self.transport == MQTT_3 else wire.V5

    def connect(self, **values):
        """Connects with MQTT. Returns the outcome. A client that connects again takes over its session."""
        is_framed = self.transport == MQTT_WEBSOCKET
        connection = (
            MQTTOverWebSocket(self.node.port, self.version, 10)
            if is_framed
            else MQTTPackets(self.node.mqtt, self.version, 10)
        )
        credentials = {"user": "", "password": self.token} if self.token else {}
        code = connection.answer(wire.connect(self.name, self.version, **credentials, **values)).code
        self.close()
        self.connection = connection if code == 0 else None
        return CONNACK_CODES[self.transport].get(code, f"CONNACK {code:#x}")

    def exchange(self, encode, *fields, **values):
        """Sends a packet that is acknowledged, after connecting if necessary. Returns the outcome."""
        outcome = ALLOWED if self.connection else self.connect()
        if outcome != ALLOWED:
            return outcome
        answer = self.connection.answer(encode(*fields, version=self.version, **values))
        return ACK_CODES[self.transport].get(
            answer.codes[0] if answer.kind == wire.SUBACK else answer.code, str(answer)
        )

    def publish(self, payload, retain=False):
        count = len(self.stored())
        outcome = self.exchange(wire.publish, self.topic, payload, 1, 1, retain)
        is_stored = len(self.stored()) > count
        # Before MQTT 5, refused messages are acknowledged too.
        if self.transport == MQTT_3 and outcome == ALLOWED:
            return ALLOWED if is_stored else REFUSED
        return outcome if is_stored == (outcome == ALLOWED) else f"{outcome}, but is_stored is {is_stored}"
