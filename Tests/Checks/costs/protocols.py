"""The ordinary requests of each protocol, and their bytes. Nothing here is an attack: sequences.py makes them large."""

import hashlib
import hmac
import json
import re
import struct
import time
import urllib.parse

from harness import frames, mercure
from harness import mqtt_packets as mqtt
from harness.access import create_token
from harness.node import ROOT
from harness.pusher_clients import SECRET, SHOP

# The node has many topics below DEEP, a long history in LARGE, and a durable stream.
DEEP, LARGE, STREAM = "data/a/a/a/a/a/a/a/a", "data/large", "data/stream"
# Keeps room for the number of a repetition.
NUMBER = "QQQQQ"


class OneOf(tuple):
    """In a template: a value that is chosen when the request is created."""


# Each sequence gets its own {new}, so that it does not find its topic closed or its name taken by an earlier one.
TOPIC = OneOf(["data/{new}", f"{DEEP}/{{new}}"])
STORED = OneOf([LARGE, STREAM, f"{DEEP}/1"])
FILTER = OneOf([f"{DEEP}/+", f"{DEEP}/7", "data/#", LARGE, "data/{new}"])
DATA = OneOf(["x", "x", [0], {"a": "x"}])
START = {"last": 1, "retained": True, "since": "earliest", "newest": True, "consumer": "{new}", "ack": "explicit"}
READ = START | {"wait": 30, "limit": 1000}
MESSAGE = {"retain": True, "type": "t", "key": "k", "ttl": "1s", "close": True, "lease": "1s", "stored": False}
ACCEPT = {
    "Accept": OneOf(["text/event-stream", "text/event-stream; catch-up=gzip", "application/x-ndjson"]),
    "Accept-Encoding": "gzip",
}
PUBLISH = {
    "Tidings-Event": "t",
    "Idempotency-Key": "k",
    "Tidings-TTL": "1s",
    "Tidings-Lease": "1s",
    "Tidings-Ack": "none",
    "Tidings-Stored": "false",
}

# A template is (required fields, optional fields). In HTTP, capitalized fields are headers, and the others are parameters.
HTTP = {
    "POST /v1/topics/": ({"path": TOPIC, "body": "x"}, PUBLISH),
    "POST /v1/topics/ in parts": (
        {"path": TOPIC, "body": "x", "Tidings-Split": OneOf(["lines", "lines", "events", "chunks"])},
        {},
    ),
    "PUT /v1/topics/": ({"path": TOPIC, "body": "x"}, PUBLISH),
    "GET /v1/topics/": ({"path": STORED}, {}),
    "DELETE /v1/topics/": ({"path": TOPIC}, {}),
    "POST /v1/publish": (
        {"json": [OneOf([{"topic": TOPIC, "data": DATA}, {"topic": TOPIC, "data": DATA, "retain": True}])]},
        {},
    ),
    "GET /v1/events": ({"topic": [FILTER]}, READ | ACCEPT | {"group": "{new}"}),
    "GET /v1/events with presence": (
        {"Accept": "text/event-stream", "enter": [TOPIC], "presence": [TOPIC]},
        {"memberData": DATA},
    ),
    "POST /v1/events": ({"topics": [FILTER, FILTER]}, READ | ACCEPT),
    "GET /v1/topics": ({"topic": [FILTER]}, {}),
    "GET /v1/history": ({"topic": STORED}, {"limit": 1000}),
    "GET /v1/presence": ({"topic": [TOPIC]}, {"count": True}),
    "GET /v1/subscribers": ({"topic": [TOPIC]}, {}),
    "POST /v1/consumers/": ({"path": "{new}/reset", "since": "earliest"}, {}),
    "POST /v1/groups/": ({"path": "{new}/ack", "topic": FILTER, "json": {"positions": ["0.1"]}}, {}),
    "POST /v1/groups/ to give up": (
        {
            "path": "{new}/fail",
            "topic": FILTER,
            "json": {"topic": STORED, "position": OneOf(["0.7", "0.45010"]), "reason": "x"},
        },
        {},
    ),
    "PUT /v1/streams/": (
        {"path": TOPIC, "json": [0]},
        {"Stream-TTL": 1, "Stream-Forked-From": f"/v1/streams/{STREAM}"},
    ),
    "POST /v1/streams/": (
        {"path": STREAM, "json": [0], "Producer-Id": "{new}-{i}", "Producer-Epoch": 0, "Producer-Seq": 0},
        {},
    ),
    "GET /v1/streams/": ({"path": STORED, "offset": "-1"}, {"live": OneOf(["sse", "long-poll"])}),
    "DELETE /v1/streams/": ({"path": TOPIC}, {}),
    "DELETE /v1/history": ({"topic": STORED, "position": OneOf(["0.7", "0.45010", "expired"])}, {}),
    "GET /": ({"path": OneOf(["readyz/cluster", "tidings.js", "v1/access", "metrics"])}, {}),
    # No role may do these, but each can ask.
    "POST /v1/revocations": ({"json": {"user": "ann", "topic": TOPIC}}, {}),
    "DELETE /v1/clients": ({"user": "ann"}, {}),
    "POST /v1/webhooks/": ({"path": "{new}", "json": {"url": "http://localhost", "topics": [FILTER]}}, {}),
    "POST /v1/dead-letters/": ({"path": "0.7", "body": "x"}, {}),
}
WEBSOCKET = {
    "subscribe": ({"id": "s{i}", "topics": [FILTER, FILTER]}, START),
    "subscribe group": (
        {"id": "w{i}", "group": "{new}", "topic": FILTER},
        {"limit": 1000, "ackWait": 1, "attempts": 1},
    ),
    "unsubscribe": ({"id": "s{i}"}, {}),
    "publish": ({"topic": TOPIC, "data": DATA}, MESSAGE),
    "presence": ({"topic": TOPIC, "member": {"id": "eve", "data": DATA}}, {"events": True}),
    "presence leave": ({"topic": TOPIC, "leave": True}, {}),
    "ack": ({"consumer": "{new}", "position": "0.1"}, {}),
    "auth": ({"token": "a.b.c"}, {}),
    "ping": ({"ref": DATA}, {}),
}
PROPERTIES = {"user_property": ["p"], "content_type": "t", "message_expiry": 1}
MQTT = {
    "connect": (
        {"client": "{new}-{i}", "clean": OneOf([False, False, True]), "session_expiry": 3600},
        {"will": TOPIC, "payload": "x", "retain": True},
    ),
    "subscribe": ({"filters": [FILTER], "qos": OneOf([0, 1, 1, 2])}, {"share": "{new}", "subscription_identifier": 1}),
    "unsubscribe": ({"filters": [FILTER]}, {"share": "{new}"}),
    "publish": (
        {"topic": TOPIC, "payload": "x", "qos": OneOf([0, 1, 2])},
        PROPERTIES | {"retain": True, "topic_alias": 1},
    ),
    "publish by alias": ({"payload": "x", "qos": OneOf([0, 1])}, {"retain": True}),
    "ack": ({"kind": OneOf([mqtt.PUBACK, mqtt.PUBREC, mqtt.PUBREL])}, {}),
    "ping": ({}, {}),
}
PATTERN = OneOf(["data/*", f"{DEEP}/*7", "data/*a*b"])
REDIS = {
    "PUBLISH": ({"arguments": [TOPIC, "x"]}, {}),
    "SUBSCRIBE": ({"arguments": [TOPIC]}, {}),
    "PSUBSCRIBE": ({"arguments": [PATTERN]}, {}),
    "UNSUBSCRIBE": ({"arguments": [TOPIC]}, {}),
    "PUBSUB CHANNELS": ({"arguments": [PATTERN]}, {}),
    "PUBSUB NUMSUB": ({"arguments": [TOPIC]}, {}),
    "ECHO": ({"arguments": ["x"]}, {}),
}
SELECTOR = OneOf([f"{DEEP}/{{id}}", "data/{+rest}x", "data{/a,b,c}/x", "data/{+a}a{b}{.c}", "data/{new}", "*"])
EVENT_ID = OneOf(["earliest", "known", "{new}"])
MERCURE = {
    "POST hub": ({"topic": [TOPIC], "data": "x"}, {"id": OneOf(["known", "{new}"]), "private": "on", "type": "t"}),
    "GET hub": ({"topic": [SELECTOR]}, {"lastEventID": EVENT_ID}),
    "QUERY hub": (
        {"match_urlpattern": [OneOf(["data/*x", "data/:a/:b?", f"{mercure.PATH}/*"])]},
        {"match": [TOPIC], "last_event_id": EVENT_ID},
    ),
    "GET subscriptions": ({"path": OneOf(["/subscriptions", "/subscriptions/*"])}, {}),
}
# A sequence is encoded before it has a socket ID, so its signatures for channels are wrong.
CHANNEL = OneOf(["{new}-{i}", "{new}", "cache-{new}", "presence-{new}"])
PUSHER = {
    "pusher:subscribe": ({"channel": CHANNEL}, {"auth": f"{SHOP['key']}:00", "channel_data": "{}"}),
    "pusher:unsubscribe": ({"channel": CHANNEL}, {}),
    "pusher:signin": ({"auth": f"{SHOP['key']}:00", "user_data": "{}"}, {}),
    "pusher:ping": ({"data": DATA}, {}),
    "client-event": ({"channel": CHANNEL, "data": DATA}, {}),
}
PUSHER_API = {
    "POST events": ({"name": "e", "channel": CHANNEL, "data": "x"}, {"socket_id": "1.1", "info": "subscription_count"}),
    "POST batch_events": ({"batch": [{"name": "e", "channel": CHANNEL, "data": "x"}]}, {}),
    "GET channels": ({}, {"filter_by_prefix": "n", "info": "subscription_count"}),
    "GET channels/presence-a/users": ({}, {}),
    "POST users/eve/terminate_connections": ({}, {}),
}


def text(value):
    return value if isinstance(value, str) else json.dumps(value, separators=(",", ":"))


class Protocol:
    """`token` is None for a client that does not sign in."""

    listener = "http"
    alpn = ()
    # The plug-ins of the node that answer its requests.
    plugins = ()
    # The request with which each sequence begins, if there is one.
    first = None
    # Whether a client waits for an answer before it sends more than its first bytes.
    has_handshake = True

    def __init__(self, token, compress):
        self.token = token
        self.compress = compress

    def greeting(self):
        return b""

    def numbered(self, data, number):
        """Returns a repetition of an encoded request. This is much faster than encoding it again."""
        return data.replace(NUMBER.encode(), b"%05d" % number)

    def on_wire(self, data, place):
        """Returns what is sent for the encoded request at this place of its connection."""
        return data


class HTTP1(Protocol):
    templates = HTTP
    plugins = (
        "HTTPPlugin",
        "APIPlugin",
        "DurableStreamsPlugin",
        "AdminPlugin",
        "ClientAdminPlugin",
        "WebhookAPIPlugin",
        "DeadLetterAPIPlugin",
    )
    has_handshake = False

    def parts(self, operation, fields):
        method, target = operation.split()[:2]
        target += urllib.parse.quote(fields.pop("path", ""))
        headers = {name: urllib.parse.quote(text(fields.pop(name)), "/") for name in list(fields) if name[0].isupper()}
        if operation == "POST /v1/events":
            fields = {"json": fields}
        headers["Content-Type"] = "application/json" if "json" in fields else "text/plain"
        body = text(fields.pop("json", fields.pop("body", ""))).encode()
        pairs = [
            (name, text(each))
            for name, value in fields.items()
            for each in (value if isinstance(value, list) else [value])
        ]
        if pairs:
            target += "?" + urllib.parse.urlencode(pairs, safe="/")
        if self.token:
            headers["Authorization"] = f"Bearer {self.token}"
        return method, target, headers | {"Content-Length": str(len(body))}, body

    def encode(self, operation, fields):
        method, target, headers, body = self.parts(operation, fields)
        return (
            "\r\n".join(
                [f"{method} {target} HTTP/1.1", "Host: localhost", *map(": ".join, headers.items()), "", ""]
            ).encode()
            + body
        )


class HTTP2(HTTP1):
    """Opens its own windows wide, and ignores those of the node."""

    FRAME_BYTES = 16_384
    alpn = ("h2",)

    @staticmethod
    def frame(kind, flags, stream, payload):
        return len(payload).to_bytes(3, "big") + struct.pack("!BBI", kind, flags, stream) + payload

    def greeting(self):
        window = struct.pack("!I", 1 << 30)
        return (
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
            + self.frame(4, 0, 0, b"\0\4" + window)
            + self.frame(4, 1, 0, b"")
            + self.frame(8, 0, 0, window)
        )

    def encode(self, operation, fields):
        def literal(value):
            return (
                bytes([len(value)]) if len(value) < 127 else b"\x7f" + mqtt.variable(len(value) - 127)
            ) + value.encode()

        method, target, headers, body = self.parts(operation, fields)
        headers = {":method": method, ":scheme": "http", ":authority": "localhost", ":path": target} | headers
        head = b"".join(b"\0" + literal(name.lower()) + literal(value) for name, value in headers.items())
        return struct.pack("!I", len(head)) + head + body

    def on_wire(self, data, place):
        end = 4 + int.from_bytes(data[:4], "big")
        heads = frames.chopped(data[4:end], self.FRAME_BYTES)
        bodies = frames.chopped(data[end:], self.FRAME_BYTES)
        stream = 2 * place + 1
        return b"".join(
            [
                self.frame(9 if index else 1, 4 * (index == len(heads) - 1), stream, each)
                for index, each in enumerate(heads)
            ]
            + [self.frame(0, index == len(bodies) - 1, stream, each) for index, each in enumerate(bodies)]
        )


class Mercure(HTTP1):
    templates = MERCURE
    plugins = ("MercurePlugin",)
    CLAIM = {"publish": ["*"], "subscribe": ["data/{id}", mercure.PATH + "{+rest}"], "payload": "x" * 200}

    def parts(self, operation, fields):
        method = operation.split()[0]
        target = mercure.PATH + urllib.parse.quote(fields.pop("path", ""))
        form = urllib.parse.urlencode(fields, doseq=True, safe="/")
        key = mercure.PUBLISHER_KEY if method == "POST" else mercure.SUBSCRIBER_KEY
        headers = mercure.bearer(create_token(key.encode(), "eve", None, mercure=self.CLAIM)) if self.token else {}
        if method == "GET":
            return method, f"{target}?{form}", headers, b""
        return method, target, headers | {"Content-Length": str(len(form))}, form.encode()


class WebSocket(Protocol):
    templates = WEBSOCKET
    plugins = ("WebSocketPlugin",)
    path = "/v1/ws"
    last = (None, None)

    def greeting(self):
        lines = [
            f"GET {self.path} HTTP/1.1",
            "Host: localhost",
            "Connection: Upgrade",
            "Upgrade: websocket",
            "Sec-WebSocket-Version: 13",
            "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==",
            "Sec-WebSocket-Protocol: tidings.v1",
        ]
        lines += ["Sec-WebSocket-Extensions: permessage-deflate"] * self.compress + [
            f"Authorization: Bearer {self.token}"
        ] * bool(self.token)
        return "\r\n".join([*lines, "", ""]).encode()

    def encode(self, operation, fields):
        return text({"op": operation.split()[0], **fields}).encode()

    def on_wire(self, data, place):
        if data is not self.last[0]:
            payload = frames.deflated(data) if self.compress else data
            self.last = (data, frames.frame(frames.TEXT, payload, reserved=4 * self.compress, mask=bytes(4)))
        return self.last[1]


class Pusher(WebSocket):
    """All roles know the public key."""

    templates = PUSHER
    plugins = ("PusherPlugin",)
    path = f"/app/{SHOP['key']}?protocol=7"

    def __init__(self, token, compress):
        super().__init__(None, False)

    def greeting(self):
        return super().greeting().replace(b"Sec-WebSocket-Protocol: tidings.v1\r\n", b"")

    def encode(self, operation, fields):
        return text({"event": operation} | ({"data": fields} if operation.startswith("pusher:") else fields)).encode()


class PusherAPI(Protocol):
    """Only a user knows the secret. A request is signed when it has its number."""

    templates = PUSHER_API
    has_handshake = False
    last = (None, None)

    def encode(self, operation, fields):
        return f"{operation} {text(fields)}".encode()

    def on_wire(self, data, place):
        if data is not self.last[0]:
            self.last = (data, self.signed(*data.decode().split(" ", 2)))
        return self.last[1]

    def signed(self, method, name, fields):
        path = f"/apps/{SHOP['id']}/{name}"
        body = fields if method == "POST" else ""
        query = {"body_md5": hashlib.md5(body.encode()).hexdigest()} if body else json.loads(fields)
        query |= {"auth_key": SHOP["key"], "auth_timestamp": int(time.time()), "auth_version": "1.0"}
        signed = f"{method}\n{path}\n" + "&".join(f"{key}={query[key]}" for key in sorted(query))
        query["auth_signature"] = hmac.new(
            SECRET.encode() if self.token else b"", signed.encode(), "sha256"
        ).hexdigest()
        return f"{method} {path}?{urllib.parse.urlencode(query)} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()


class MQTT5(Protocol):
    templates = MQTT
    plugins = ("MQTTPlugin",)
    listener = "mqtt"
    first = "connect"
    version = mqtt.V5
    # No text contains these two bytes.
    IDENTIFIER = 0xFFFE

    def numbered(self, data, number):
        return (
            super().numbered(data, number).replace(struct.pack("!H", self.IDENTIFIER), struct.pack("!H", number + 1), 1)
        )

    def encode(self, operation, fields):
        def short(value):
            return value[:65_535] if isinstance(value, str) else value

        payload = fields.pop("payload", "")
        share = f"$share/{fields.pop('share')}/" if "share" in fields else ""
        filters = [short(share + each) for each in fields.pop("filters", [])]
        fields = {
            name: [(short(each), "v") for each in value] if name == "user_property" else short(value)
            for name, value in fields.items()
        }
        match operation:
            case "connect":
                retain = fields.pop("retain", False)
                will = (fields.pop("will"), short(payload), 1, retain) if "will" in fields else None
                return mqtt.connect(
                    version=self.version, will=will, user=self.token and "", password=self.token, **fields
                )
            case "subscribe":
                qos = fields.pop("qos")
                return mqtt.subscribe(
                    self.IDENTIFIER, *[(each, qos) for each in filters], version=self.version, **fields
                )
            case "unsubscribe":
                return mqtt.unsubscribe(self.IDENTIFIER, *filters, version=self.version)
            case "publish":
                return mqtt.publish(payload=payload, mid=self.IDENTIFIER, version=self.version, **fields)
            case "publish by alias":
                return mqtt.publish("", payload, mid=self.IDENTIFIER, version=self.version, topic_alias=1, **fields)
            case "ack":
                return mqtt.ack(fields["kind"], self.IDENTIFIER)
            case "ping":
                return mqtt.PING


class MQTT3(MQTT5):
    templates = {name: template for name, template in MQTT.items() if name != "publish by alias"}
    version = mqtt.V311


class Redis(Protocol):
    templates = REDIS
    plugins = ("RedisPlugin",)
    listener = "redis"

    def greeting(self):
        return self.encode("HELLO 3", {"arguments": ["AUTH", "default", self.token] if self.token else []})

    def encode(self, operation, fields):
        words = operation.split() + fields["arguments"]
        return (f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)).encode()


class Handshake(Protocol):
    """The beginning of TLS, whose message is never complete."""

    templates = {"ClientHello": ({"length": OneOf([131_072, 16_000, 500]), "body": "x"}, {})}
    listener = "https"
    has_handshake = False

    def encode(self, operation, fields):
        message = b"\1" + fields["length"].to_bytes(3, "big") + fields["body"].encode()[: fields["length"] - 1]
        return b"".join(b"\x16\3\1" + mqtt.data(each) for each in frames.chopped(message, 16_384))


PROTOCOLS = {
    "http": HTTP1,
    "http2": HTTP2,
    "websocket": WebSocket,
    "mqtt3": MQTT3,
    "mqtt5": MQTT5,
    "redis": Redis,
    "mercure": Mercure,
    "pusher": Pusher,
    "http-pusher": PusherAPI,
    "tls": Handshake,
}


def uncovered_plugins():
    """Returns the node's plug-ins that no protocol names. Those of Sources/Features have no requests of their own."""
    listed = re.findall(r"\b([A-Z]\w*Plugin)\(", (ROOT / "Sources/Node/Configuration/Plugins.swift").read_text())
    features = [
        name
        for path in (ROOT / "Sources/Features").rglob("*.swift")
        for name in re.findall(r"(\w+): Plugin\b", path.read_text())
    ]
    named = [name for protocol in PROTOCOLS.values() for name in protocol.plugins]
    assert set(named) <= set(listed), "Plugins.swift no longer lists all these plug-ins"
    return sorted(set(listed) - {*features, *named})
