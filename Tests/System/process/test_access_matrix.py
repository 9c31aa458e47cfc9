"""Who may do what: every operation on every transport, for users who may, may not, may no longer, and whose token expires."""

import collections
import concurrent.futures
import itertools
import pathlib
import re
import secrets
import shutil
import tempfile
import time
import unittest

import pytest

from harness.access import (
    ALLOWED,
    HTTP,
    HTTP2,
    HTTP2_SSE,
    LIVE,
    LONG_POLL,
    MQTT_3,
    MQTT_5,
    MQTT_WEBSOCKET,
    NDJSON,
    NOT_SIGNED_IN,
    POLL,
    REFUSED,
    SSE,
    STATUSES,
    VALUE,
    WEBSOCKET,
    Client,
    create_token,
)
from harness.mqtt import wire
from harness.node import Node, free_port, until
from harness.search import time_limit

REQUESTS = (HTTP, HTTP2)
STREAMS = (SSE, HTTP2_SSE, NDJSON)
EVENTS = (POLL, LONG_POLL, *STREAMS)
MQTT = (MQTT_3, MQTT_5, MQTT_WEBSOCKET)
TRANSPORTS = (*REQUESTS, *EVENTS, WEBSOCKET, *MQTT)

# These have no connection whose access could end: each request signs in.
SIGNS_IN_EACH_TIME = (*REQUESTS, POLL)


# -- What clients do. Each function returns another one, which tries the operation as a `Client` and returns the outcome.


def request(method, path, body=None, allowed=None, headers=None):
    """`allowed` is the status of an allowed request that cannot succeed in this test."""

    def attempt(client):
        status, data = client.fetch(method, path, body, **(headers or {}))
        return ALLOWED if status == allowed else STATUSES.get(status, data)

    return attempt


def batch(event):
    """The whole request succeeds. The result of each message has its own status."""

    def attempt(client):
        status, data = client.fetch("POST", "/v1/publish", event)
        failure = re.search(rb'"status":(\d+)', data)
        return STATUSES.get(int(failure[1]) if failure else status, data)

    return attempt


def events(query, mark):
    return lambda client: client.read(f"/v1/events?{query}", mark)


def status_events(client):
    return client.read("/v1/cluster/events", b'"healthy"')


def socket(*messages, mark=None):
    def attempt(client):
        outcomes = [client.operate(message) for message in messages]
        return client.wait_for(mark) if mark and outcomes[-1] == ALLOWED else outcomes[-1]

    return attempt


def events_of(path):
    return lambda client: client.read(path, LIVE)


def enters(attempt):
    def attempt_and_look(client):
        outcome = attempt(client)
        if outcome == ALLOWED:
            until(client.is_member, 10, "the member")
        return outcome

    return attempt_and_look


def mqtt_publish(payload, retain=False):
    return lambda client: client.publish(payload, retain)


def mqtt_subscribe(filter, mark, cursor=None):
    def attempt(client):
        values = {"user_property": [("tidings-cursor", client.fill(cursor))]} if cursor else {}
        outcome = client.exchange(wire.subscribe, 1, (client.fill(filter), 1), **values)
        return client.wait_for(mark) if outcome == ALLOWED else outcome

    return attempt


def mqtt_will(client):
    """The will belongs to the connection of the previous attempt, if there is one, which may have lost the permission since."""
    will = {"will": (client.topic, "the will", 1)}
    outcome = ALLOWED if client.connection else client.connect(**will)
    if outcome != ALLOWED:
        return outcome
    outcome, count = client.publish("before the will"), client.stored().count("the will")
    # The node publishes the will before it accepts the same client again.
    client.connect()
    is_published = client.stored().count("the will") > count
    if is_published != (outcome == ALLOWED):
        return f"publishing is {outcome}, but is_published of the will is {is_published}"
    return client.connect(**will) if outcome == ALLOWED else outcome


# -- The table. Each line is an operation, its transports, the permission that it needs, and how to try it. Without a permission, the transports do not have
# the operation, and the line says why.


ACK, RESET = '{"cursor":"{cursor}"}', '{"cursor":"{cursor}","reset":true}'
SUBSCRIBE = {"op": "subscribe", "id": "s", "topics": ["{topic}"]}
ENTER = {"op": "enter", "topic": "{topic}", "member": {}}
ONLY_READS, ONLY_WRITES = "/v1/events only reads", "a single request receives nothing later"
ONLY_HTTP = "only HTTP requests can do this"

TABLE = [
    ("publish", REQUESTS, "publish", request("POST", "/v1/topics/{topic}", "x")),
    ("publish", (WEBSOCKET,), "publish", socket({"op": "publish", "topic": "{topic}", "data": "x"})),
    ("publish", MQTT, "publish", mqtt_publish("x")),
    ("publish", EVENTS, None, ONLY_READS),
    (
        "publish a whole stream",
        REQUESTS,
        "manage",
        request("POST", "/v1/topics/{topic}", "x", allowed=409, headers={"Tidings-Split": "lines"}),
    ),
    ("publish a whole stream", (WEBSOCKET, *MQTT), None, "each message is published on its own"),
    ("publish a whole stream", EVENTS, None, ONLY_READS),
    ("set a value", REQUESTS, "publish", request("PUT", "/v1/topics/{topic}", "x")),
    (
        "set a value",
        (WEBSOCKET,),
        "publish",
        socket({"op": "publish", "topic": "{topic}", "data": "x", "retain": True}),
    ),
    ("set a value", MQTT, "publish", mqtt_publish("x", retain=True)),
    ("set a value", EVENTS, None, ONLY_READS),
    ("clear a value", REQUESTS, "publish", request("DELETE", "/v1/topics/{topic}")),
    ("clear a value", MQTT, "publish", mqtt_publish("", retain=True)),
    ("clear a value", (WEBSOCKET,), None, "'publish' always has data"),
    ("clear a value", EVENTS, None, ONLY_READS),
    ("publish a batch", REQUESTS, "publish", batch('[{"topic":"{topic}","data":"x"}]')),
    ("publish a batch", (WEBSOCKET, *MQTT), None, "each message is published on its own"),
    ("publish a batch", EVENTS, None, ONLY_READS),
    ("set values in a batch", REQUESTS, "publish", batch('[{"topic":"{topic}","data":"x","retain":true}]')),
    ("set values in a batch", (WEBSOCKET, *MQTT), None, "each message is published on its own"),
    ("set values in a batch", EVENTS, None, ONLY_READS),
    ("leave a will", MQTT, "publish", mqtt_will),
    ("leave a will", (*REQUESTS, *EVENTS, WEBSOCKET), None, "only MQTT has wills"),
    ("subscribe", (LONG_POLL, *STREAMS), "subscribe", events("topic={topic}", LIVE)),
    ("subscribe", (WEBSOCKET,), "subscribe", socket(SUBSCRIBE, mark=LIVE)),
    ("subscribe", MQTT, "subscribe", mqtt_subscribe("{topic}", LIVE)),
    ("subscribe", (*REQUESTS, POLL), None, "the response does not wait for new messages"),
    ("resume from a cursor", EVENTS, "subscribe", events("topic={topic}&cursor={cursor}", VALUE)),
    ("resume from a cursor", (WEBSOCKET,), "subscribe", socket(SUBSCRIBE | {"cursor": "{cursor}"}, mark=VALUE)),
    ("resume from a cursor", (MQTT_5, MQTT_WEBSOCKET), "subscribe", mqtt_subscribe("{topic}", VALUE, "{cursor}")),
    ("resume from a cursor", (MQTT_3,), None, "SUBSCRIBE has no properties before MQTT 5"),
    ("resume from a cursor", REQUESTS, None, "this is what a poll does"),
    ("read the value", REQUESTS, "subscribe", request("GET", "/v1/topics/{topic}")),
    ("read the value", EVENTS, "subscribe", events("topic={topic}&retained=true", VALUE)),
    ("read the value", (WEBSOCKET,), "subscribe", socket(SUBSCRIBE | {"retained": True}, mark=VALUE)),
    ("read the value", MQTT, "subscribe", mqtt_subscribe("{topic}", VALUE)),
    ("read the history", REQUESTS, "subscribe", request("GET", "/v1/history?topic={topic}")),
    ("read the history", (*EVENTS, WEBSOCKET, *MQTT), None, ONLY_HTTP),
    ("list topics", REQUESTS, "subscribe", request("GET", "/v1/topics?topic={topic}")),
    ("list topics", (*EVENTS, WEBSOCKET, *MQTT), None, ONLY_HTTP),
    ("create a durable stream", REQUESTS, "manage", request("PUT", "/v1/streams/{topic}", "x", allowed=201)),
    # There is no stream with this name.
    (
        "write to a durable stream",
        REQUESTS,
        "publish",
        request("POST", "/v1/streams/{topic}", "x", allowed=404, headers={"Content-Type": "text/plain"}),
    ),
    ("delete a durable stream", REQUESTS, "manage", request("DELETE", "/v1/streams/{topic}", allowed=404)),
    ("read a durable stream", REQUESTS, "subscribe", request("GET", "/v1/streams/{topic}?offset=-1")),
    ("look at a durable stream", REQUESTS, "subscribe", request("HEAD", "/v1/streams/{topic}")),
    *(
        (operation, (*EVENTS, WEBSOCKET, *MQTT), None, ONLY_HTTP)
        for operation in (
            "create a durable stream",
            "write to a durable stream",
            "delete a durable stream",
            "read a durable stream",
            "look at a durable stream",
        )
    ),
    ("follow a durable stream", (SSE, HTTP2_SSE), "subscribe", events_of("/v1/streams/{topic}?offset=now&live=sse")),
    (
        "follow a durable stream",
        (LONG_POLL,),
        "subscribe",
        events_of("/v1/streams/{topic}?offset=now&live=long-poll&timeout=30"),
    ),
    (
        "follow a durable stream",
        (*REQUESTS, POLL, NDJSON, WEBSOCKET, *MQTT),
        None,
        "the protocol has only these two ways",
    ),
    ("share a subscription", MQTT, "subscribe", mqtt_subscribe("$share/{name}/{topic}", LIVE)),
    ("share a subscription", (*REQUESTS, *EVENTS, WEBSOCKET), None, "only MQTT has shared subscriptions"),
    ("enter a topic", (LONG_POLL, *STREAMS), "subscribe", enters(events("topic={topic}&enter={topic}", LIVE))),
    ("enter a topic", (WEBSOCKET,), "subscribe", enters(socket(ENTER))),
    ("enter a topic", (*REQUESTS, POLL), None, "members are present while they are connected"),
    ("enter a topic", MQTT, None, "MQTT has no presence"),
    ("watch who is present", STREAMS, "subscribe", events("topic={topic}&presence={topic}", b'"members"')),
    ("watch who is present", (WEBSOCKET,), "subscribe", socket({"op": "watch", "topic": "{topic}", "events": True})),
    ("watch who is present", (*REQUESTS, POLL, LONG_POLL), None, "notifications need a stream"),
    ("watch who is present", MQTT, None, "MQTT has no presence"),
    ("ask who is present", REQUESTS, "subscribe", request("GET", "/v1/presence?topic={topic}")),
    ("ask who is present", (*EVENTS, WEBSOCKET, *MQTT), None, ONLY_HTTP),
    ("read as a consumer", EVENTS, "subscribe", events("consumer={name}", VALUE)),
    ("read as a consumer", (WEBSOCKET,), "subscribe", socket(SUBSCRIBE | {"consumer": "{name}"}, mark=VALUE)),
    ("read as a consumer", REQUESTS, None, "this is what a poll does"),
    ("read as a consumer", MQTT, None, "MQTT has sessions instead"),
    ("acknowledge as a consumer", REQUESTS, "subscribe", request("POST", "/v1/consumers/{name}/ack", ACK)),
    (
        "acknowledge as a consumer",
        (WEBSOCKET,),
        "subscribe",
        socket(
            SUBSCRIBE | {"consumer": "{name}", "ack": "explicit"},
            {"op": "ack", "consumer": "{name}", "cursor": "{cursor}"},
        ),
    ),
    ("acknowledge as a consumer", EVENTS, None, "this is a request of its own"),
    ("acknowledge as a consumer", MQTT, None, "MQTT has sessions instead"),
    ("move a consumer back", REQUESTS, "subscribe", request("POST", "/v1/consumers/{name}/ack", RESET)),
    ("move a consumer back", (*EVENTS, WEBSOCKET, *MQTT), None, ONLY_HTTP),
    ("list all consumers", REQUESTS, "admin", request("GET", "/v1/consumers")),
    ("list all groups", REQUESTS, "admin", request("GET", "/v1/groups")),
    ("list all topics", REQUESTS, "admin", request("GET", "/v1/cluster/topics?limit=1")),
    ("see the tree of topics", REQUESTS, "admin", request("GET", "/v1/cluster/tree?limit=1")),
    ("see the last hour", REQUESTS, "status", request("GET", "/v1/cluster/history")),
    *(
        (operation, (*EVENTS, WEBSOCKET, *MQTT), None, ONLY_HTTP)
        for operation in ("list all groups", "list all topics", "see the tree of topics", "see the last hour")
    ),
    ("show a consumer", REQUESTS, "admin", request("GET", "/v1/consumers/{name}?owner=user:observer")),
    ("delete a consumer", REQUESTS, "admin", request("DELETE", "/v1/consumers/{name}?owner=user:observer")),
    ("list refusals", REQUESTS, "admin", request("GET", "/v1/refusals?limit=1")),
    ("list traces", REQUESTS, "admin", request("GET", "/v1/traces")),
    ("start a trace", REQUESTS, "admin", request("POST", "/v1/traces", allowed=400)),
    ("read a trace", REQUESTS, "admin", request("GET", "/v1/traces/0", allowed=404)),
    ("delete a trace", REQUESTS, "admin", request("DELETE", "/v1/traces/0", allowed=404)),
    *(
        (operation, (*EVENTS, WEBSOCKET, *MQTT), None, ONLY_HTTP)
        for operation in ("list refusals", "list traces", "start a trace", "read a trace", "delete a trace")
    ),
    ("list what clients own", REQUESTS, "admin", request("GET", "/v1/owned?kind=sessions")),
    ("remove what clients own", REQUESTS, "admin", request("DELETE", "/v1/owned?kind=keys&owner=user:nobody")),
    ("list clients", REQUESTS, "admin", request("GET", "/v1/clients?limit=1")),
    ("show a client", REQUESTS, "admin", request("GET", "/v1/clients/none", allowed=404)),
    ("disconnect a client", REQUESTS, "admin", request("DELETE", "/v1/clients/none", allowed=404)),
    ("disconnect a user", REQUESTS, "admin", request("DELETE", "/v1/clients?user=nobody-at-all")),
    ("list devices", REQUESTS, "admin", request("GET", "/v1/devices?limit=1")),
    ("show a device", REQUESTS, "admin", request("GET", "/v1/devices/no-such-device", allowed=404)),
    *(
        (operation, (*EVENTS, WEBSOCKET, *MQTT), None, ONLY_HTTP)
        for operation in (
            "list clients",
            "show a client",
            "disconnect a client",
            "disconnect a user",
            "list devices",
            "show a device",
        )
    ),
    ("list webhooks", REQUESTS, "admin", request("GET", "/v1/webhooks")),
    ("create a webhook", REQUESTS, "admin", request("POST", "/v1/webhooks/{name}", allowed=400)),
    ("change a webhook", REQUESTS, "admin", request("PUT", "/v1/webhooks/{name}", allowed=400)),
    ("show a webhook", REQUESTS, "admin", request("GET", "/v1/webhooks/{name}", allowed=404)),
    ("delete a webhook", REQUESTS, "admin", request("DELETE", "/v1/webhooks/{name}", allowed=404)),
    ("skip a webhook's message", REQUESTS, "admin", request("POST", "/v1/webhooks/{name}/skip", allowed=404)),
    ("list failures", REQUESTS, "admin", request("GET", "/v1/history?topic=$tidings/failures")),
    ("send a dead letter again", REQUESTS, "admin", request("POST", "/v1/dead-letters/0.1", allowed=404)),
    ("discard a dead letter", REQUESTS, "admin", request("DELETE", "/v1/dead-letters/0.1", allowed=404)),
    *(
        (operation, (*EVENTS, WEBSOCKET, *MQTT), None, ONLY_HTTP)
        for operation in (
            "list webhooks",
            "create a webhook",
            "change a webhook",
            "show a webhook",
            "delete a webhook",
            "skip a webhook's message",
            "list failures",
            "send a dead letter again",
            "discard a dead letter",
        )
    ),
    ("show the upgrade", REQUESTS, "admin", request("GET", "/v1/cluster/upgrade")),
    ("finish the upgrade", REQUESTS, "admin", request("POST", "/v1/cluster/upgrade")),
    ("show the shards", REQUESTS, "admin", request("GET", "/v1/cluster/shards")),
    ("split shards", REQUESTS, "admin", request("POST", "/v1/cluster/shards", allowed=400)),
    ("cancel splits", REQUESTS, "admin", request("DELETE", "/v1/cluster/shards")),
    ("show the settings", REQUESTS, "admin", request("GET", "/v1/settings")),
    ("change settings", REQUESTS, "admin", request("POST", "/v1/settings", allowed=400)),
    ("replace the settings", REQUESTS, "admin", request("PUT", "/v1/settings?dryRun=true", '{"retention":"2d"}')),
    *(
        (operation, (*EVENTS, WEBSOCKET, *MQTT), None, ONLY_HTTP)
        for operation in (
            "show the upgrade",
            "finish the upgrade",
            "show the shards",
            "split shards",
            "cancel splits",
            "show the settings",
            "change settings",
            "replace the settings",
        )
    ),
    # A node without a cluster cannot drain.
    ("drain a node", REQUESTS, "admin", request("POST", "/v1/cluster/nodes/{node}/drain", allowed=409)),
    *(
        (operation, (*EVENTS, WEBSOCKET, *MQTT), None, ONLY_HTTP)
        for operation in (
            "list all consumers",
            "show a consumer",
            "delete a consumer",
            "list what clients own",
            "remove what clients own",
            "drain a node",
        )
    ),
    ("see the status", REQUESTS, "status", request("GET", "/v1/cluster")),
    ("see the status", (SSE, HTTP2_SSE), "status", status_events),
    ("see the status", (POLL, LONG_POLL, NDJSON, WEBSOCKET, *MQTT), None, "the status is a document or an SSE stream"),
    ("see the metrics", REQUESTS, "status", request("GET", "/metrics")),
    ("see the metrics", (*EVENTS, WEBSOCKET, *MQTT), None, ONLY_HTTP),
]


WRITING = ("publish", "manage")
ON_TOPICS = (*WRITING, "subscribe")


class Row(collections.namedtuple("Row", "operation transport permission attempt")):
    def __str__(self):
        return f"{self.operation}, {self.transport}"

    @property
    def name(self):
        return re.sub("[^a-z0-9]+", "-", str(self).lower())

    @property
    def is_connected(self):
        return self.transport not in SIGNS_IN_EACH_TIME

    def rule(self, user):
        """Allows exactly what the row needs."""
        return f"user {user}-{self.name} {self.permission}" + (
            f" {user}/{self.name}\n" if self.permission in ON_TOPICS else "\n"
        )


ROWS = [
    Row(operation, transport, permission, attempt)
    for operation, transports, permission, attempt in TABLE
    if permission
    for transport in transports
]

# Users who may do everything except one thing. Administrators may also move consumers whose topics they may not read.
OTHERS = """
user no-publish publish elsewhere/#, subscribe #, admin
user no-manage manage elsewhere/#, publish #, subscribe #, status, server
user no-subscribe subscribe elsewhere/#, publish #, status
user no-status publish #, subscribe #
user no-admin publish #, subscribe #, status
user only-admin admin
user observer publish #, subscribe #, admin
anyone manage anyone/#, subscribe anyone/#
"""
# What remains closed to clients that have not signed in, even if everybody may subscribe.
NEEDS_USER = ("enter a topic", "read as a consumer", "acknowledge as a consumer", "move a consumer back")


class AccessMatrixTests(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.folder = pathlib.Path(tempfile.mkdtemp(prefix="tidings-access-"))
        cls.addClassCleanup(shutil.rmtree, cls.folder)
        cls.secret = secrets.token_hex(32).encode()
        (cls.folder / "secret").write_bytes(cls.secret)
        cls.set_rules("allowed", "expiring", "changed", "revoked")
        mqtt = free_port()
        cls.node = Node(
            "--access",
            f"{cls.folder}/rules",
            "--jwt-secret-file",
            f"{cls.folder}/secret",
            "--mqtt",
            f"127.0.0.1:{mqtt}",
        ).start()
        cls.node.mqtt = mqtt
        cls.addClassCleanup(cls.node.stop)
        cls.observer = {"Authorization": f"Bearer {create_token(cls.secret, 'observer', 600)}"}
        cls.node.name = cls.node.json("/v1/cluster", cls.observer)["nodes"][0]["name"]

    @classmethod
    def set_rules(cls, *users, more=""):
        (cls.folder / "new").write_text(OTHERS + "".join(row.rule(user) for user in users for row in ROWS) + more)
        (cls.folder / "new").rename(cls.folder / "rules")

    def client(self, row, topic, user, lifetime=600):
        """Returns a client for the row's own topic below `topic`. If the user is None, the client does not sign in."""
        client = Client(self.node, row.transport, f"{topic}/{row.name}", self.observer)
        self.addCleanup(client.close)
        if row.permission not in WRITING:
            # The user has created its consumer with a stronger token. Only administrators reach the consumers of others.
            owner = user if user and row.permission != "admin" else "observer"
            token = create_token(self.secret, owner, 600, tidings={"subscribe": ["#"]})
            client.prepare("consumer" in row.operation and {"Authorization": f"Bearer {token}"})
        client.token = user and create_token(self.secret, user, lifetime)
        return client

    def own_client(self, row, user, **more):
        """Returns the client of a user who is allowed exactly what the row needs."""
        return self.client(row, user, f"{user}-{row.name}", **more)

    def for_each(self, rows, check):
        """Checks all rows at the same time. The message of a failure begins with its row."""
        with concurrent.futures.ThreadPoolExecutor(len(rows)) as pool:
            results = [(row, pool.submit(check, row)) for row in rows]
        for row, result in results:
            with self.subTest(str(row)):
                result.result()

    def expect(self, expected, row, client):
        outcome = row.attempt(client)
        if outcome != expected:
            raise AssertionError(f"{row}, on topic {client.topic}: {outcome}; expected: {expected}")
        return client

    def test_table(self):
        """Each operation is in the table for each transport, or a reason why the transport does not have it"""
        listed = collections.Counter(
            (operation, transport) for operation, transports, _, _ in TABLE for transport in transports
        )
        expected = itertools.product({operation for operation, *_ in TABLE}, TRANSPORTS)
        self.assertEqual(listed, collections.Counter(expected))

    def test_allowed(self):
        """A user who is allowed exactly what an operation needs can do it"""
        self.for_each(ROWS, lambda row: self.expect(ALLOWED, row, self.own_client(row, "allowed")))

    def test_refused(self):
        """A user who is allowed everything else is refused, and nothing is stored"""

        def check(row):
            client = self.expect(REFUSED, row, self.client(row, "refused", f"no-{row.permission}"))
            if row.permission in WRITING:
                self.assertEqual(client.stored(), [])

        self.for_each(ROWS, check)

    def test_administrator(self):
        """An administrator manages all consumers, also those whose topics it may not read"""

        def check(row):
            self.expect(ALLOWED, row, self.client(row, "administrator", "only-admin"))

        self.for_each(
            [row for row in ROWS if row.operation == "move a consumer back" or row.permission == "admin"], check
        )

    def test_not_signed_in(self):
        """A client that has not signed in is asked to, or refused if its protocol has no such answer"""

        def check(row):
            answer = REFUSED if row.transport in (WEBSOCKET, *MQTT) else NOT_SIGNED_IN
            for topic in ("refused", "anyone"):
                is_open = topic == "anyone" and row.permission in ON_TOPICS and row.operation not in NEEDS_USER
                self.expect(ALLOWED if is_open else answer, row, self.client(row, topic, None))

        self.for_each(ROWS, check)

    def test_expired(self):
        """An expired token is refused"""
        self.for_each(ROWS, lambda row: self.expect(NOT_SIGNED_IN, row, self.own_client(row, "allowed", lifetime=-1)))

    @pytest.mark.alone
    def test_expires_while_connected(self):
        """Connections end when their token expires"""
        lifetime = 3

        def check(row):
            before = time.monotonic()
            client = self.own_client(row, "expiring", lifetime=lifetime)
            after = time.monotonic()
            self.expect(ALLOWED, row, client)
            ended = client.wait_for_end()
            self.assertGreater(ended - before, lifetime - 0.1, "the connection ended before the token expired")
            self.assertLess(ended - after, lifetime + 2, "the connection ended late")
            if row.transport == WEBSOCKET:
                self.assertIn(b'"code":"unauthorized"', client.connection.data)

        self.for_each([row for row in ROWS if row.is_connected], check)

    def test_rule_is_removed(self):
        """Within two seconds after a rule was removed, subscriptions end and everything else is refused"""
        self.check_change("changed", lambda: self.set_rules("allowed", "expiring", "revoked"), REFUSED)

    def test_user_is_revoked(self):
        """Within two seconds after a user was revoked, subscriptions end, and the user can neither publish nor sign in"""
        revocations = "".join(f"revoke user revoked-{row.name}\n" for row in ROWS)
        self.check_change(
            "revoked",
            lambda: self.set_rules("allowed", "expiring", "changed", "revoked", more=revocations),
            NOT_SIGNED_IN,
        )

    def check_change(self, user, change, answer):
        """Connects all clients, changes the rules, and checks that the clients lose what they had. `answer` is the outcome of signing in again."""
        clients = {}

        def open_connection(row):
            clients[row] = self.expect(ALLOWED, row, self.own_client(row, user))

        self.for_each(ROWS, open_connection)
        count = sum(row.transport == LONG_POLL for row in ROWS)
        until(lambda: self.waiting_long_polls() >= count, 10, "all long-polls to wait")
        change()
        changed = time.monotonic()

        def check(row):
            client, expected = clients[row], answer
            if row.is_connected and row.permission == "publish":
                # Without a subscription, the connection stays open.
                expected = REFUSED
            elif row.is_connected:
                self.assertLess(client.wait_for_end() - changed, time_limit(2), "the connection ended late")
                client.connection = None
            started = time.monotonic()
            while (outcome := row.attempt(client)) != expected:
                self.assertLess(started - changed, time_limit(2), f"the outcome is still: {outcome}")
                started = time.monotonic()

        # Only one client asks until the node has the new rules. All at the same time would slow it down.
        first = next(row for row in clients if not row.is_connected)
        until(lambda: first.attempt(clients[first]) == answer, time_limit(2), "the new rules")
        self.for_each(list(clients), check)

    def waiting_long_polls(self):
        metrics = self.node.get("/metrics", self.observer)[2].decode()
        return int(re.search(r'^tidings_connections{transport="longpoll"} (\d+)', metrics, re.M)[1])


if __name__ == "__main__":
    unittest.main()
