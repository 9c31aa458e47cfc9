"""No operation of any protocol lets an account store more than its limit.

The operations are those of the fuzzer for costs, which must know every plug-in of the node, and whatever else
docs/openapi.yaml and the sources list. Each is sent with and without each of its options, with the largest content and
the largest properties, and on topics that have a current value, so that closing and clearing have something to do.
"""

import contextlib
import itertools
import json
import re
import socket
import sys

import pytest
import yaml

from harness import mercure
from harness.guarded import ADMIN, GuardedNode, bearer, token
from harness.node import ROOT, until
from harness.pusher_clients import SHOP

sys.path.insert(0, str(ROOT / "Tests/Checks/costs"))

import protocols
import sequences

LIMIT = 200 << 10
# Nearly the most that a message can have as properties. The second size fits into the head of any request.
SIZES = (60_000, 7_000)
# A request is admitted while anything is left. The largest one has both content and properties.
OVERDRAFT = 2 * SIZES[0] + 1000
# The most that one request may store at the limit: a record that closes or clears, with its topic and its key.
RELEASE = 600
REPEATS = 4
ROOT_USER = bearer("root", server=True, manage=["#"])
RULES = "users manage data/#, subscribe data/#, publish @redis/#, subscribe @redis/#\n"
SETUPS = {
    "writes": (f"anyone writes {LIMIT}B/day\nuser shop/server writes {LIMIT}B/day\n", ()),
    "per-user": ("anyone writes unlimited\n", ("--topic-retention", f"#=1h:{LIMIT}B/user")),
}
# Where each protocol has the properties of a message, and the options that only this test needs.
PROPERTIES = {
    "http": lambda text: {"Tidings-Correlation-Data": text},
    "websocket": lambda text: {"properties": {"p": text}},
    "mqtt5": lambda text: {"correlation_data": text},
    "mercure": lambda text: {"id": text[:1000]},
}
PROPERTIES["http2"] = PROPERTIES["http"]
CLOSING = {"Tidings-Close": "true", "Stream-Closed": "true"}


def in_source(file, pattern):
    found = re.findall(pattern, (ROOT / "Sources/Protocols" / file).read_text(), re.MULTILINE)
    assert found, f"{file} no longer contains {pattern}"
    return found


def operations(name):
    """The templates of a protocol, and a plain one for each further operation that the program has."""
    known = dict(protocols.PROTOCOLS[name].templates)
    if name in ("http", "http2"):
        paths = yaml.load((ROOT / "docs/openapi.yaml").read_text(), yaml.CSafeLoader)["paths"]
        for path, methods in paths.items():
            for method in sorted(methods.keys() & {"post", "put", "patch", "delete"}):
                if f"{method.upper()} {path.partition('{')[0]}" not in known:
                    known[f"{method.upper()} {re.sub('{.*?}', 'x', path)}"] = ({"body": "x"}, {})
        for key, (required, optional) in known.items():
            if "/v1/topics/" in key or "/v1/streams/" in key:
                known[key] = (required, optional | CLOSING)
    elif name == "websocket":
        for operation in in_source("WebSocketAPI/WebSocketSession+Operations.swift", r'^    case "([a-z]+)":'):
            known.setdefault(operation, ({"topic": protocols.TOPIC, "data": "x"}, {}))
    elif name == "redis":
        for line in in_source("Redis/RedisCommand.swift", r"^  case ([a-z, ]+)$"):
            for command in line.upper().split(", "):
                known.setdefault(command, ({"arguments": [protocols.TOPIC, "x"]}, {}))
    return known


def filled(value, content, key=None):
    """Replaces the content of a request. In Redis, that is the argument "x"."""
    if key in sequences.CONTENTS or value == "x":
        return content
    if isinstance(value, dict):
        return {name: filled(each, content, name) for name, each in value.items()}
    return [filled(each, content) for each in value] if isinstance(value, list) else value


def shapes(name, operation, required, optional):
    """Yields the fields of the largest requests, and of those that have no content and so can clear or close."""
    options = [{}] + [{key: value} for key, value in optional.items() if not operation.startswith("GET")]
    for option, size, has_content in itertools.product(options, SIZES, (True, False)):
        fields = filled(sequences.ordinary(required | option), "x" * size * has_content)
        has_properties = name in PROPERTIES and (name != "mqtt5" or operation.startswith("publish"))
        yield fields | (PROPERTIES[name]("p" * size) if has_properties else {})


def play(node, protocol, requests):
    """Sends the requests on one connection, and reads until the node ends it or is silent. A read may never end."""
    is_read = requests[0][0].startswith(("GET", "QUERY", "POST /v1/events"))
    if protocol.first and requests[0][0] != protocol.first:
        requests = [(protocol.first, {"client": "eve", "clean": True}), *requests]
    encoded = [protocol.encode(operation, fields) for operation, fields in requests]
    data = protocol.greeting() + b"".join(protocol.on_wire(each, place) for place, each in enumerate(encoded))
    with socket.create_connection(("127.0.0.1", node.ports[protocol.listener]), 30) as connection:
        # The node closes the connection after some refusals, and makes it wait after others.
        with contextlib.suppress(ConnectionError, TimeoutError):
            connection.settimeout(1)
            connection.sendall(data)
            connection.shutdown(socket.SHUT_WR)
            while connection.recv(1 << 16) and not is_read:
                pass


def stored_bytes(node):
    """The bytes of all messages so far. The publish waits for all earlier ones, and its topic is not counted."""
    node.publish("end", "", ROOT_USER)
    branches = node.json("/v1/cluster/tree", ADMIN)["items"]
    return sum(branch["bytes"] for branch in branches if branch["name"] not in ("end", "$tidings"))


@pytest.mark.parametrize("setup", SETUPS)
@pytest.mark.parametrize("name", sorted(protocols.PROTOCOLS.keys() - {"tls", "pusher"}))
def test_every_operation(tmp_path, name, setup):
    """An account that repeats each operation with its largest input stores no more than its limit, and small releases"""
    assert not protocols.uncovered_plugins()
    rules, options = SETUPS[setup]
    protocol = protocols.PROTOCOLS[name](token("eve"), False)
    applications = {"shop": SHOP, "hub": mercure.HUB}
    with GuardedNode(
        tmp_path, "--durability", "memory", *options, rules=RULES + rules, applications=applications
    ) as node:
        numbers, total, excess = itertools.count(), 0, {}
        for operation, (required, optional) in operations(name).items():
            variants = [json.dumps(fields) for fields in shapes(name, operation, required, optional)]
            connections = [[(fields, str(next(numbers))) for _ in range(REPEATS)] for fields in variants]
            values = [
                {"topic": f"data/{new}", "data": 1, "retain": True}
                for fields, new in itertools.chain(*connections)
                if "data/{new}" in fields
            ]
            if values:
                assert node.request("POST", "/v1/publish", json.dumps(values), ROOT_USER)[0] == 200
            before = stored_bytes(node)
            for connection in connections:
                texts = [fields.replace("{new}", new).replace("{i}", new) for fields, new in connection]
                play(node, protocol, [(operation, json.loads(text)) for text in texts])
            added = max(0, stored_bytes(node) - before)
            allowed = (LIMIT + OVERDRAFT - total if total < LIMIT else 0) + RELEASE * REPEATS * len(variants)
            if added > allowed:
                excess[operation] = f"{added} bytes, but at most {allowed} are allowed"
            total += added
        assert not excess
        until(lambda: stored_bytes(node) >= LIMIT // 2, 10, "the operations to store anything")
