"""With `publish` alone or `subscribe` alone, no request takes anything from another user.

The requests come from the program: routes and fields from docs/openapi.yaml, which conformance/test_openapi.py keeps complete, and the
operations, commands and extensions of the other protocols from their sources. A new one is tried without a change here.
"""

import concurrent.futures
import contextlib
import functools
import itertools
import json
import re
import urllib.parse

import pytest
import yaml

from harness import mqtt_packets as mqtt
from harness.guarded import ADMIN, TEXT, GuardedNode, bearer, token
from harness.node import ROOT, until
from harness.resp import RedisConnection, command
from harness.websocket import BINARY
from harness.wire import Wire, request

DOCUMENT = yaml.load((ROOT / "docs/openapi.yaml").read_text(), yaml.CSafeLoader)
# Every field is tried with these. The times are over before the test looks for harm.
TEXTS = ["true", "1", "1s", "999999999", "2001-01-01T00:00:00Z", "tidings.removed", "tidings.interrupted"]
VALUES = [True, 1, *TEXTS]
OPTIONS = ("--durability", "memory", "--diagnostics", "--redis-prefix", "none")
OWNER = {"server": True, "manage": ["#"], "subscribe": ["#"]}


def in_source(files, pattern):
    found = {
        name for path in (ROOT / "Sources/Protocols").glob(files) for name in re.findall(pattern, path.read_text())
    }
    assert found, f"{files} no longer contains {pattern}"
    return sorted(found)


EXTENSIONS = in_source("**/*.swift", r'"((?i:tidings|stream|producer)-[A-Za-z-]*[A-Za-z])"')


class Victim:
    """Ann has a topic, a durable stream, a topic that she will use later, a connection, a consumer, a group and an MQTT session."""

    def __init__(self, node, name):
        self.node, self.name, self.headers = node, name, bearer("ann", **OWNER) | TEXT
        self.topics = self.topic, self.stream, self.unused = [
            f"{name}/{kind}" for kind in ("topic", "stream", "unused")
        ]
        self.socket = node.websocket(self.headers)
        self.work()
        self.socket.send({"op": "unsubscribe", "id": "worker"})
        self.socket.message("unsubscribed")
        with self.session() as device:
            device.subscribe((self.topic, 1))
            device.send(mqtt.disconnect()).read_to_end()
        self.position = node.publish(self.topic, "before", self.headers)["position"]
        self.consume("&since=earliest")
        assert node.request("PUT", f"/v1/streams/{self.stream}", None, self.headers)[0] == 201
        self.append("before", 0)
        # What an attacker would write into the fields with these names.
        self.known = {
            "name": name,
            "consumer": name,
            "group": name,
            "clientId": name,
            "user": "ann",
            "owner": "user:ann",
            "position": self.position,
            "positions": [self.position],
            "cursor": node.json(f"/v1/events?topic={self.topic}", self.headers)["cursor"],
            "force": True,
            "id": node.json("/v1/clients?user=ann&limit=1", ADMIN)["items"][0]["id"],
            "key": name,
            "Idempotency-Key": name,
            "Producer-Id": name,
            "Producer-Epoch": 9,
            "Producer-Seq": 0,
        }

    def session(self):
        return self.node.device(token("ann", **OWNER), self.name, clean=False, session_expiry=3600)

    def work(self):
        self.socket.send({"op": "subscribe", "id": "worker", "group": self.name, "topic": self.topic})
        self.socket.message("subscribed")

    def consume(self, start=""):
        return self.node.json(
            f"/v1/events?topic={self.topic}&consumer={self.name}&ack=explicit&limit=1{start}", self.headers
        )

    def append(self, text, number):
        producer = {"Producer-Id": self.name, "Producer-Epoch": 0, "Producer-Seq": number, "Stream-Seq": number}
        status, _, body = self.node.request("POST", f"/v1/streams/{self.stream}", text, self.headers | producer)
        assert status == 200, f"appending: {status} {body}"

    def check(self):
        self.work()
        self.append("after", 1)
        self.node.publish(self.topic, "after", self.headers | {"Idempotency-Key": self.name})
        self.node.publish(self.unused, "after", self.headers)
        for topic in self.topics:
            events = self.node.history(topic)
            assert [event["data"] for event in events if event.get("data") in ("before", "after")] == ["before"] * (
                topic != self.unused
            ) + ["after"]
            assert [event for event in events if re.match(r"tidings\.(?!cleared)", event.get("type", ""))] == []
        page = self.consume()
        assert ([event["data"] for event in page["events"]], page.get("gap")) == (["before"], None)
        assert self.socket.message("event")["data"] == "before"
        with self.session() as device:
            assert device.connack.present and device.message().payload == b"before"


# -- The fields of a request


def resolved(part):
    while isinstance(part, dict) and "$ref" in part:
        part = functools.reduce(dict.get, part["$ref"].split("/")[1:], DOCUMENT)
    return part if isinstance(part, dict) else {}


def properties(schema):
    """Returns the fields of all objects that a schema allows, also within lists."""
    schema = resolved(schema)
    parts = [
        *schema.get("oneOf", ()),
        *schema.get("anyOf", ()),
        *schema.get("allOf", ()),
        *([schema["items"]] if "items" in schema else ()),
    ]
    return functools.reduce(dict.__or__, map(properties, parts), schema.get("properties", {}))


def json_body(operation):
    return resolved(operation.get("requestBody")).get("content", {}).get("application/json", {})


def combinations(victim, fields, required):
    """Yields the required fields with each value of each other field, and with all known values. `fields` has a schema for each (place, name)."""
    for topic in victim.topics if any(name in ("topic", "topics") for _, name in fields) else [victim.topic]:
        known = victim.known | {"topic": topic, "topics": [topic]}
        base = {key: known.get(key[1], value) for key, value in required.items()} | {
            key: topic for key in fields if key[1] == "topic"
        }
        yield base
        yield base | {key: known[key[1]] for key in fields if key[1] in known}
        for (place, name), schema in fields.items():
            schema = resolved(schema)
            values = schema.get("enum") or {"boolean": [True, False], "integer": [1]}.get(
                str(schema.get("type")), VALUES if place == "body" else TEXTS
            )
            for value in [known[name]] if name in known else values:
                yield base | {(place, name): value}


def text(value):
    return text(value[0]) if isinstance(value, list) else value if isinstance(value, str) else json.dumps(value)


# -- The attacks


def send(node, password, method, path, operation, chosen):
    query, names, headers = (
        {name: text(value) for (place, name), value in chosen.items() if place == each}
        for each in ("query", "path", "header")
    )
    body = {name: value for (place, name), value in chosen.items() if place == "body"}
    headers = {
        "Authorization": f"Bearer {password}",
        "Content-Type": "application/json" if body else "text/plain",
    } | headers
    content = json.dumps(body) if body else "x" if "requestBody" in operation else None
    with Wire(node.port, 20) as wire, contextlib.suppress(ConnectionError):
        wire.send(
            request(method.upper(), f"{path.format(**names)}?{urllib.parse.urlencode(query)}", headers, content)
        ).finish_sending()
        assert wire.head().status != 500, chosen


def try_path(path, node, victim, password):
    item = DOCUMENT["paths"][path]
    for method, operation in item.items():
        if not isinstance(operation, dict):
            continue
        parameters = list(map(resolved, item.get("parameters", []) + operation.get("parameters", [])))
        fields = {(each["in"], each["name"]): each.get("schema") for each in parameters}
        required = {(each["in"], each["name"]): each.get("example", "1") for each in parameters if each.get("required")}
        if body := properties(json_body(operation).get("schema")):
            fields |= {("body", name): schema for name, schema in body.items()}
            required |= {
                ("body", name): value for name, value in json_body(operation).get("example", {"data": "x"}).items()
            }
        if "{topic}" in path and method != "get":
            fields = {("header", name): {} for name in EXTENSIONS} | fields
        with concurrent.futures.ThreadPoolExecutor(4) as pool:  # Some requests wait for seconds.
            list(
                pool.map(
                    functools.partial(send, node, password, method, path, operation),
                    combinations(victim, fields, required),
                )
            )


def try_websocket(node, victim, password):
    schemas = [json_body(DOCUMENT["paths"][path]["post"])["schema"] for path in ("/v1/publish", "/v1/events")]
    names = {name: {} for name in in_source("WebSocketAPI/*.swift", r'case "(\w+)"')} | properties({"anyOf": schemas})
    fields = {("body", name): schema for name, schema in names.items() if name != "op"}
    messages = [{name: value for (_, name), value in chosen.items()} for chosen in combinations(victim, fields, {})]
    for operation in in_source("WebSocketAPI/*+Operations.swift", r'case "(\w+)"'):
        # A connection can have only so many operations waiting.
        for first in range(0, len(messages), 100):
            socket = node.websocket({"Authorization": f"Bearer {password}"})
            with contextlib.closing(socket.socket), contextlib.suppress(ConnectionError):
                for number, message in enumerate(messages[first : first + 100]):
                    socket.send(
                        {"op": operation, "id": number} | ({"data": "x"} if operation == "publish" else {}) | message
                    )
                    if operation == "publish":
                        socket.frame(BINARY, json.dumps(message).encode() + b"\nx")
                socket.send({"op": "ping", "ref": "end"})
                while socket.message("pong").get("ref") != "end":
                    pass


def mqtt_properties():
    yield from ({name: 1} for name in ("message_expiry", "payload_format"))
    yield from (
        {"user_property": (name, value)} for name in EXTENSIONS if name.startswith("tidings-") for value in TEXTS
    )


def try_mqtt(node, victim, password):
    for topic, values in itertools.product(victim.topics, mqtt_properties()):
        packets = [
            mqtt.publish(topic, payload, 1, 1 + retain, retain, **values)
            for payload, retain in (("x", False), ("", True))
        ]
        if "user_property" in values:
            filters = [topic, f"$share/{victim.name}/{topic}"]
            packets += [
                mqtt.subscribe(3, *[(each, 0) for each in filters], **values),
                mqtt.unsubscribe(4, *filters, **values),
            ]
        with node.device(password, victim.name) as device:
            device.send(b"".join(packets) + mqtt.disconnect()).read_to_end()


def try_wills(node, victim, password):
    for topic, values in itertools.product(victim.topics, mqtt_properties()):
        with contextlib.suppress(ConnectionError), node.device(password, will=(topic, "x", 1, False, values)) as device:
            device.send(mqtt.disconnect(0x04)).read_to_end()


def try_redis(node, victim, password):
    names = [
        name for line in in_source("Redis/RedisCommand.swift", r"(?m)^  case (\w[\w, ]*)$") for name in line.split(", ")
    ]
    subcommands = in_source("Redis/*+Commands.swift", r'case "(\w+)"')
    for name, topic in itertools.product(names, victim.topics):
        with RedisConnection(node.ports["redis"]) as redis:
            assert redis.call("AUTH", password) == b"+OK"
            arguments = [(topic,), (topic, "x"), (topic, ""), *((each, topic) for each in subcommands), ()]
            redis.send(b"".join(command(name, *each) for each in arguments) + command("QUIT")).rest()


ATTACKS = {path: functools.partial(try_path, path) for path in DOCUMENT["paths"]} | {
    "WebSocket": try_websocket,
    "MQTT": try_mqtt,
    "wills": try_wills,
    "Redis": try_redis,
}


def wait_for_timers(node):
    """Waits until a lease and a stream have run out that began after all those of the attacker."""
    owner = bearer("ann", **OWNER)
    node.publish("timer/lease", "x", owner | {"Tidings-Lease": "1s"})
    assert node.request("PUT", "/v1/streams/timer/stream", None, owner | {"Stream-TTL": "1"})[0] == 201
    until(
        lambda: node.request("HEAD", "/v1/streams/timer/lease", None, owner)[1]["Stream-Closed"],
        30,
        "the lease to run out",
    )
    until(lambda: node.request("HEAD", "/v1/streams/timer/stream", None, owner)[0] == 404, 30, "the stream to expire")


def harm(folder, permission, attacks):
    """Returns what Ann has lost, by attack."""
    # Without a limit on writes, no attempt is refused for an earlier one.
    with GuardedNode(folder, *OPTIONS, rules="user eve writes unlimited") as node, contextlib.ExitStack() as stack:
        victims, found = {name: Victim(node, f"room-{number}") for number, name in enumerate(attacks)}, {}
        for victim in victims.values():
            stack.callback(victim.socket.close)
        with concurrent.futures.ThreadPoolExecutor(len(attacks)) as pool:
            list(
                pool.map(lambda name: ATTACKS[name](node, victims[name], token("eve", **{permission: ["#"]})), attacks)
            )
        wait_for_timers(node)
        for name, victim in victims.items():
            try:
                victim.check()
            except (AssertionError, OSError) as error:
                found[name] = repr(error)
        return found


@pytest.mark.parametrize("permission", ["publish", pytest.param("subscribe", marks=pytest.mark.slow)])
def test_no_harm(tmp_path, permission):
    """After every operation with every field, another user has all her messages, subscriptions and connections, and can publish"""
    assert harm(tmp_path, permission, ATTACKS) == {}


def test_harm_is_noticed(tmp_path):
    """With `manage`, the same requests do take something, on each route and protocol that can"""
    attacks = {"/v1/topics/{topic}", "/v1/publish", "/v1/streams/{topic}", "/v1/history", "WebSocket", "MQTT"}
    assert harm(tmp_path, "manage", attacks).keys() == attacks
