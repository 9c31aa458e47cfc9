"""The clients that fill the sample of a release, and that continue with a later program.

`store` runs once, with the release, and returns notes for `verify`, which runs with every later program. So `verify` must go on accepting
what released versions of `store` have done: for something new, add a class. A sample is checked by the classes that it names.
"""

import base64
import concurrent.futures
import contextlib
import hmac
import json
import subprocess
import urllib.parse

from . import mercure
from . import mqtt_packets as mqtt
from .access import create_token
from .mercure import bearer
from .node import until
from .pusher_clients import SECRET, SHOP
from .sse import LINES, HTTPStream, SSEStream
from .stored import JSON, by_topic, consume, read
from .webhook_load import receiver
from .websocket import WebSocket

PATIENCE = 60
DAY = 86_400
RULES = "+/brief=1s,+/limited=365d:100MiB:1MiB/user"
DELETED = b"the text of a deleted message"
TOKEN_SECRET = "the secret that signs the tokens of the sample"
KEYS = {"RSA": [], "EC": ["-pkeyopt", "ec_paramgen_curve:P-256"], "ED25519": []}
# Each has a file of the same name.
ACCESS_OPTIONS = ("access", "applications", "jwt-secret-file", "jwt-keys", "password-file")


def write_access_files(sample):
    sample.access.mkdir()
    for kind, options in KEYS.items():
        subprocess.run(
            ["openssl", "genpkey", "-algorithm", kind, *options, "-out", sample.folder / kind],
            check=True,
            capture_output=True,
        )
    for name, text in {
        "access": "user ann subscribe #, publish #, stamp +/messages/#\nclaim team=blue subscribe blue\n",
        "applications": json.dumps({"hub": mercure.HUB, "shop": SHOP}),
        "jwt-secret-file": TOKEN_SECRET,
        "jwt-keys": "".join(
            subprocess.check_output(["openssl", "pkey", "-pubout", "-in", sample.folder / kind], text=True)
            for kind in KEYS
        ),
    }.items():
        (sample.access / name).write_text(text)
    sample.run("passwd", "access/password-file", "ann", input="the password of ann")
    (sample.access / "admin.token").write_text(
        issue_token(sample, "operator", "--admin", "--manage", "#", "--subscribe", "#")
    )


def issue_token(sample, user, *options):
    return sample.run(
        "token", "--user", user, *options, *(() if "--key" in options else ("--secret-file", "access/jwt-secret-file"))
    )


def basic(user, password):
    return {"Authorization": "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()}


ANN = basic("ann", "the password of ann")


def assert_equal(found, expected):
    assert found == expected, f"{found!r} instead of {expected!r}"


def assert_kept(found, noted):
    """A later program may answer with more fields than the release."""
    if isinstance(noted, dict):
        assert noted.keys() <= found.keys(), f"{found} instead of {noted}"
        for name in noted:
            assert_kept(found[name], noted[name])
    elif isinstance(noted, list) and len(found) == len(noted):
        for pair in zip(found, noted):
            assert_kept(*pair)
    else:
        assert_equal(found, noted)


def data(events):
    return [event.get("data") for event in events]


def advance(cursor, event):
    """Clients of NDJSON and WebSocket build their cursors themselves, as the reference describes."""
    shard = event["position"].split(".")[0]
    return "~".join([*(part for part in cursor.split("~") if not part.startswith(f"{shard}.")), event["position"]])


def leave(client):
    client.send(mqtt.disconnect())
    client.read_to_end()


class Use:
    """Has a topic and a name of its own."""

    def __init__(self, node, root):
        self.node, self.topic = node, f"{root}/{type(self).__name__.lower()}"
        self.name = self.topic.replace("/", "-")

    def publish(self, *texts):
        return [self.node.publish(self.topic, text) for text in texts][-1]

    def poll(self, query, headers=None):
        return self.node.json(f"/v1/events?topic={self.topic}&{query}", headers)

    def status(self, headers, topic=None):
        return self.node.get(f"/v1/history?topic={topic or self.topic}", headers)[0]

    def connect(self, **options):
        defaults = {
            "client": self.name,
            "clean": False,
            "session_expiry": DAY,
            "keep_alive": 0,
            "user": "",
            "password": self.node.token,
        }
        return mqtt.Client(self.node.mqtt, timeout=PATIENCE, **defaults | options)

    def sign(self, user, secret=TOKEN_SECRET, **claims):
        """Returns a token as the server of an application makes it."""
        now = int(self.node.sample.now())
        return create_token(secret.encode(), user, None, iat=now - 5, exp=now + 3600, **claims)


class Messages(Use):
    def events(self):
        return sorted(read(self.node, f"{self.topic}/#"), key=lambda event: event["topic"])

    def store(self):
        for number, fields in enumerate(
            [
                {"data": "grün", "type": "said", "ttl": "1d"},
                {"data": {"cups": 2}},
                {"data_base64": "AP8=", "datacontenttype": "image/png"},
                {"data": "", "properties": {"unit": "kg"}, "responseTopic": "answers", "correlationData": "7"},
            ]
        ):
            self.node.call("POST", "/v1/publish", topic=f"{self.topic}/{number}", **fields)
        self.node.publish(f"{self.topic}/stamped", "signed", ANN)
        events = self.events()
        assert_equal([event.get("sender") for event in events], [None] * 4 + ["ann"])
        # The remaining time to live is different at each read.
        return [{name: value for name, value in event.items() if name != "ttl"} for event in events]

    def verify(self, events):
        assert_kept(self.events(), events)
        assert_equal(self.node.request("POST", f"/v1/topics/{self.name}/typing", "unstored")[0], 202)


class Values(Use):
    def store(self):
        self.node.publish(f"{self.topic}/cleared", "old", method="PUT")
        self.node.call("DELETE", f"/v1/topics/{self.topic}/cleared")
        self.node.publish(f"{self.topic}/expired", "old", {"Tidings-TTL": "1ms"}, "PUT")
        for value in ("off", "on"):
            self.node.publish(self.topic, value, method="PUT")
        return self.node.get(f"/v1/topics/{self.topic}")[1]["ETag"]

    def verify(self, etag):
        assert_equal(data(self.node.json(f"/v1/events?topic={self.topic}/%23&retained=true")["events"]), ["on"])
        assert_equal(
            [self.node.request("PUT", f"/v1/topics/{self.topic}", "new", {"If-Match": etag})[0] for _ in range(2)],
            [200, 412],
        )


class Keys(Use):
    def store(self):
        return self.node.publish(self.topic, "once", ANN | {"Idempotency-Key": self.name})["position"]

    def verify(self, position):
        assert self.node.publish(self.topic, "once", ANN | {"Idempotency-Key": self.name})["duplicate"]
        assert_kept(read(self.node, self.topic), [{"position": position}])


class Endings(Use):
    def store(self):
        self.node.publish(self.topic, "last word", {"Tidings-Close": "true"})
        self.node.publish(f"{self.topic}/leased", "first word", {"Tidings-Lease": "1h"})

    def verify(self, _):
        assert_equal(
            [self.node.request("POST", f"/v1/topics/{self.topic}{end}", "more")[0] for end in ("", "/leased")],
            [409, 200],
        )


class Deletions(Use):
    def store(self):
        for end in ("gone", "reused"):
            self.node.publish(f"{self.topic}/{end}", DELETED)
        self.node.sample.run(
            "topics", "delete", f"{self.topic}/+", "--yes", "--url", self.node.url, "--token", self.node.token
        )
        self.node.publish(f"{self.topic}/reused", "again")
        self.node.call("DELETE", f"/v1/history?topic={self.topic}&position={self.publish('kept', DELETED)['position']}")

    def verify(self, _):
        messages = [event for event in read(self.node, f"{self.topic}/#") if "type" not in event]
        assert_equal(by_topic(messages, "data"), {self.topic: [["kept"]], f"{self.topic}/reused": [["again"]]})


class Brief(Use):
    """One of the `RULES` lets its messages expire."""

    def store(self):
        cursor = self.publish("seen")["cursor"]
        self.node.publish(self.topic, "value", method="PUT")
        until(lambda: not read(self.node, self.topic), PATIENCE, "the messages to expire")
        return cursor

    def verify(self, cursor):
        assert_kept(
            self.poll(f"cursor={cursor}"),
            {"events": [], "gap": {"reason": "expired"}},
        )
        assert_equal(self.node.get(f"/v1/topics/{self.topic}")[2], b"value")


class Erasures(Use):
    def store(self):
        brief = Brief(self.node, self.name)
        brief.store()
        self.node.call("DELETE", f"/v1/history?topic={brief.topic}&position=expired")
        return brief.topic

    def verify(self, topic):
        assert_equal(self.node.get(f"/v1/topics/{topic}")[2], b"value")


class Limited(Use):
    """One of the `RULES` counts what each user has stored."""

    def attempt(self, token, size):
        return self.node.request("POST", f"/v1/topics/{self.topic}", "x" * size, bearer(token))[0]

    def store(self):
        token = issue_token(self.node.sample, self.name, "--publish", self.topic)
        until(lambda: self.attempt(token, 100_000) == 507, PATIENCE, "the user to reach its limit")
        self.node.publish(self.topic, "a user far below its limit is counted in another way", ANN)
        return token

    def verify(self, token):
        assert_equal(self.attempt(token, 100_000), 507)
        self.node.publish(self.topic, "another user", ANN)


class Cursors(Use):
    """Each transport returns the first message after a cursor, and its own cursor after that message."""

    def over_poll(self, cursor):
        page = self.node.json(f"/v1/events?topic={self.topic}/%23&cursor={cursor}&limit=1")
        return page.get("gap") or page["events"][0]["data"], page["cursor"]

    def over_sse(self, cursor):
        with SSEStream(
            self.node.port, {"topic": f"{self.topic}/#"}, bearer(self.node.token) | {"Last-Event-ID": cursor}
        ) as stream:
            cursor, _, text = stream.message()
            return text, cursor

    def over_ndjson(self, cursor):
        with HTTPStream(
            self.node.port, {"topic": f"{self.topic}/#", "cursor": cursor}, bearer(self.node.token) | LINES
        ) as stream:
            event = next(event for line in stream.lines() if line.strip() and "data" in (event := json.loads(line)))
            return event["data"], advance(cursor, event)

    def over_websocket(self, cursor):
        with contextlib.closing(
            WebSocket(self.node.port, headers=[f"Authorization: Bearer {self.node.token}"])
        ) as socket:
            cursor, event = socket.subscribe(f"{self.topic}/#", cursor=cursor)["cursor"], socket.message("event")
            return event["data"], advance(cursor, event)

    def over_mqtt(self, cursor):
        with self.connect(clean=True, session_expiry=0) as client:
            _, early = client.subscribe(
                (f"{self.topic}/#", 0), user_property=[("tidings-cursor", cursor), ("tidings-position", "1")]
            )
            message = early[0] if early else client.message()
            return message.payload.decode(), dict(message.properties["user_property"])["tidings-position"]

    TRANSPORTS = (over_poll, over_sse, over_ndjson, over_websocket, over_mqtt)

    def store(self):
        start = self.node.json(f"/v1/events?topic={self.topic}/%23")["cursor"]
        cursors = {
            "publish": self.publish("read")["cursor"],
            "history": self.node.json(f"/v1/history?topic={self.topic}")["cursor"],
        }
        self.publish("unread")
        cursors["earliest"] = self.poll("since=earliest&limit=1")["cursor"]
        return {
            "topic": cursors,
            "filter": {transport.__name__: transport(self, start)[1] for transport in self.TRANSPORTS},
            "before": self.node.json(f"/v1/history?topic={self.topic}&limit=1")["before"],
        }

    def verify(self, notes):
        assert_equal(
            data(self.node.json(f"/v1/history?topic={self.topic}&before={notes['before']}")["events"]), ["read"]
        )
        for cursor in (notes["topic"] | notes["filter"]).values():
            page = self.poll(f"cursor={cursor}")
            assert_equal(
                (page.get("gap", {}).get("reason"), data(page["events"])),
                ("restored" if self.node.is_restored else None, ["unread"]),
            )
        if not self.node.is_restored:
            for cursor in notes["filter"].values():
                assert_equal(
                    [transport(self, cursor)[0] for transport in self.TRANSPORTS], ["unread"] * len(self.TRANSPORTS)
                )


class Rows(Use):
    """A cursor from PostgreSQL names the transactions that the query has seen, and whose messages were not yet in the log."""

    def store(self):
        database, publish = self.node.database, "SELECT tidings.publish(%s, %s)"
        database.wait_for_nodes()
        with database.connect() as connection:
            connection.execute(
                "LOCK tidings.position IN EXCLUSIVE MODE"
            )  # The node cannot advance the cursor meanwhile.
            database.query(publish, (self.topic, '"loaded"'))
            [[cursor]] = database.query("SELECT tidings.cursor()")
        database.query(publish, (self.topic, '"later"'))
        database.wait_for_nodes()
        return cursor

    def verify(self, cursor):
        assert_equal(data(read(self.node, self.topic)), ["loaded", "later"])
        assert_equal(data(self.poll(f"cursor={cursor}")["events"]), ["later"])


class Mercure(Use):
    def update(self, token, text, **more):
        form = urllib.parse.urlencode({"topic": self.topic, "data": text, "private": "on", **more})
        status, _, body = self.node.request(
            "POST", mercure.PATH, form, bearer(token) | {"Content-Type": "application/x-www-form-urlencoded"}
        )
        assert_equal(status, 200)
        return body.decode()

    def subscribe(self, token, last):
        return SSEStream(self.node.port, f"{mercure.PATH}?topic={self.topic}", bearer(token) | {"Last-Event-ID": last})

    def store(self):
        publisher = self.sign(None, mercure.PUBLISHER_KEY, mercure={"publish": ["*"]})
        subscriber = self.sign(None, mercure.SUBSCRIBER_KEY, mercure={"subscribe": ["*"]})
        answered = self.update(publisher, "read")
        with self.subscribe(subscriber, "earliest") as stream:
            received = stream.message()[0]
        self.update(publisher, "unread", type="changed")
        return {"publisher": publisher, "subscriber": subscriber, "ids": [answered, received]}

    def verify(self, notes):
        self.update(notes["publisher"], "new")
        for last in notes["ids"]:
            with self.subscribe(notes["subscriber"], last) as stream:
                assert_equal([stream.kind_and_data() for _ in range(2)], [("changed", "unread"), ("message", "new")])


class Members(Use):
    """A member of a Pusher channel stays until the crash. Only the stored roster can then tell the others that it has left."""

    def store(self):
        page = self.node.connected.enter_context(
            contextlib.closing(WebSocket(self.node.port, f"/app/{SHOP['key']}?protocol=7", protocol=None))
        )
        socket, channel, member = (
            json.loads(page.message()["data"])["socket_id"],
            f"presence-{self.name}",
            '{"user_id":"ann"}',
        )
        signature = hmac.digest(SECRET.encode(), f"{socket}:{channel}:{member}".encode(), "sha256").hex()
        page.send(
            {
                "event": "pusher:subscribe",
                "data": {"channel": channel, "channel_data": member, "auth": f"{SHOP['key']}:{signature}"},
            }
        )
        self.wait_for("member_added")

    def wait_for(self, kind):
        until(lambda: kind in json.dumps(read(self.node, f"shop/presence/{self.name}")), PATIENCE, kind)

    def verify(self, _):
        self.wait_for("member_removed")


class Consumers(Use):
    def store(self):
        self.publish("read")
        for name in (self.name, f"{self.name}-removed"):
            assert_equal(consume(self.node, name, f"{self.topic}/%23"), ["read"])
        self.node.call("DELETE", f"/v1/owned?kind=consumers&owner=user:operator&name={self.name}-removed")
        self.publish("unread")

    def verify(self, _):
        self.publish("new")
        assert_equal(consume(self.node, self.name, f"{self.topic}/%23", self.node.is_restored), ["new", "unread"])
        assert_equal(self.node.get(f"/v1/consumers/{self.name}-removed")[0], 404)


class Groups(Use):
    def work(self, count):
        """Returns the positions of the next messages, by their data."""
        positions = {}

        def has_all():
            if page := self.node.call("GET", f"/v1/events?topic={self.topic}&group={self.name}&ackWait=1&wait=1"):
                positions.update((event["data"], event["position"]) for event in page["events"])
            return len(positions) >= count

        until(has_all, PATIENCE, "the messages of the group")
        return positions

    def store(self):
        self.node.call("GET", f"/v1/events?topic={self.topic}&group={self.name}")
        self.publish("begun", "done", "bad")
        positions = self.work(3)
        self.node.call("POST", f"/v1/groups/{self.name}/ack?topic={self.topic}", positions=[positions["done"]])
        self.node.call(
            "POST",
            f"/v1/groups/{self.name}/fail?topic={self.topic}",
            topic=self.topic,
            position=positions["bad"],
            reason="no paper",
        )
        self.publish("waiting")
        return self.node.json("/v1/history?topic=$tidings/failures")["events"][0]

    def verify(self, failure):
        positions = self.work(2)
        assert_equal(sorted(positions), ["begun", "waiting"])
        self.node.call("POST", f"/v1/groups/{self.name}/ack?topic={self.topic}", positions=list(positions.values()))
        assert_kept(
            [each for each in read(self.node, "$tidings/failures") if each["position"] == failure["position"]],
            [failure],
        )
        self.node.call("POST", f"/v1/dead-letters/{failure['position']}")
        assert_equal(list(self.work(1)), ["bad"])


class Sessions(Use):
    """An MQTT client leaves in the middle of QoS 2, in both directions."""

    def send_once(self, client, dup):
        client.send(mqtt.publish(f"{self.topic}/sent", "once", 2, 77, dup=dup))
        assert_equal(client.packet().kind, mqtt.PUBREC)

    def store(self):
        with self.connect() as client:
            self.send_once(client, dup=False)
            client.subscribe((self.topic, 2), (f"$share/{self.name}/{self.topic}/jobs", 1), subscription_identifier=[7])
            self.publish("in flight")
            identifier = client.message().mid
            leave(client)
        self.publish("queued")
        self.node.publish(f"{self.topic}/jobs", "shared")
        return identifier

    def verify(self, identifier):
        with self.connect() as client:
            assert client.connack.present
            messages = {}
            while len(messages) < 3:
                message = client.message(self.node.is_restored)
                if not (self.node.is_restored and message.topic == "$tidings/gap"):
                    messages[message.payload] = message
            assert_equal(
                {text: each.properties["subscription_identifier"] for text, each in messages.items()},
                {b"in flight": [7], b"queued": [7], b"shared": [7]},
            )
            assert_equal((messages[b"in flight"].mid, messages[b"in flight"].dup), (identifier, True))
            self.send_once(client, dup=True)
        # After a restore, the packet identifier can just as well belong to a new message.
        assert_equal(data(read(self.node, f"{self.topic}/sent")), ["once"] * (2 if self.node.is_restored else 1))


class Wills(Use):
    def store(self):
        self.node.connected.enter_context(
            self.connect(will=(self.topic, b"offline", 1, True, {"will_delay": DAY, "content_type": "text/x-state"}))
        )

    def verify(self, _):
        assert_equal(read(self.node, self.topic), [])
        with self.connect(clean=True):  # The end of the session ends the delay.
            assert_kept(
                until(lambda: read(self.node, self.topic), PATIENCE, "the will"),
                [{"data": "offline", "datacontenttype": "text/x-state"}],
            )
        assert_equal(self.node.get(f"/v1/topics/{self.topic}")[2], b"offline")


class Streams(Use):
    PRODUCER = {"Producer-Id": "writer", "Producer-Epoch": "3", "Producer-Seq": "0"}

    def send(self, method, end, body, headers, status):
        found, headers, _ = self.node.request(method, f"/v1/streams/{self.topic}/{end}", body, JSON | headers)
        assert_equal(found, status)
        return headers

    def store(self):
        offset = self.send("PUT", "source", "[1,2]", {"Stream-TTL": str(DAY)}, 201)["Stream-Next-Offset"]
        self.send("POST", "source", "[3,4]", self.PRODUCER | {"Stream-Seq": "b"}, 200)
        self.send("PUT", "fork", "5", {"Stream-Forked-From": f"/v1/streams/{self.topic}/source"}, 201)
        self.send("PUT", "closed", None, {"Stream-Closed": "true"}, 201)
        return offset

    def verify(self, offset):
        self.send("POST", "source", "[3,4]", self.PRODUCER, 204)
        self.send("POST", "source", "0", {"Stream-Seq": "a"}, 409)
        self.send("POST", "closed", "0", {}, 409)
        self.send("POST", "fork", "6", {}, 204)
        assert_equal(self.send("HEAD", "source", None, {}, 200)["Stream-TTL"], str(DAY))
        assert_equal(
            [
                self.node.json(f"/v1/streams/{self.topic}/{end}")
                for end in (f"source?offset={offset}", "fork", "closed")
            ],
            [[3, 4], [1, 2, 3, 4, 5, 6], []],
        )


class Webhooks(Use):
    # Years later, another program may listen on the receiver's port.
    NOWHERE = "http://127.0.0.1:1/"

    def store(self):
        path = f"/v1/webhooks/{self.name}"
        with receiver() as (url, _):
            secret = self.node.call("POST", path, url=url, topics=[self.topic], headers={"X-Key": "kept"}, attempts=77)[
                "secret"
            ]
            self.publish("delivered")
            until(lambda: self.node.json(path)["delivered"], PATIENCE, "the delivery")
            self.node.call("PUT", path, url=self.NOWHERE)
        self.publish("waiting")
        return secret

    def verify(self, secret):
        path = f"/v1/webhooks/{self.name}"
        assert_kept(self.node.json(path), {"url": self.NOWHERE, "topics": [self.topic], "attempts": 77, "delivered": 1})
        requests = []
        with receiver(lambda *request: requests.append(request) or 204, is_raw=True) as (url, _):
            self.node.call("PUT", path, url=url)
            # After a restore, a gap notice comes first.
            index = int(self.node.is_restored)
            headers, body = until(lambda: requests[index:], PATIENCE, "the delivery")[0]
        signed = f"{headers['webhook-id']}.{headers['webhook-timestamp']}.".encode() + body
        signature = base64.b64encode(
            hmac.digest(base64.b64decode(secret.removeprefix("whsec_")), signed, "sha256")
        ).decode()
        assert_equal(
            (json.loads(body)["data"], headers["X-Key"], headers["webhook-signature"]),
            ("waiting", "kept", f"v1,{signature}"),
        )


class Devices(Use):
    def store(self):
        created = self.node.call(
            "POST", "/v1/devices", names=[self.name, f"{self.name}-removed"], permissions="subscribe other"
        )
        first, removed = (each["secret"] for each in created["items"])
        self.node.call("DELETE", f"/v1/devices/{self.name}-removed")
        self.node.call("PUT", f"/v1/devices/{self.name}/permissions", permissions=f"subscribe {self.topic}")
        second = self.node.call("POST", f"/v1/devices/{self.name}/secret?grace=24h")["secret"]
        until(lambda: self.status(basic(self.name, second)) == 200, PATIENCE, "the node to know the secret")
        # Times decide which sighting stays, and an edge can correct its clock by more than a few milliseconds.
        until(lambda: "lastSeen" in self.node.json(f"/v1/devices/{self.name}"), PATIENCE, "the request to be reported")
        with self.connect(user=self.name, password=second, session_expiry=0) as client:
            leave(client)
        shown = until(
            lambda: "reason" in (shown := self.node.json(f"/v1/devices/{self.name}")) and shown,
            PATIENCE,
            "the device to be offline",
        )
        return {
            "secrets": [first, second],
            "removed": removed,
            "shown": {name: shown[name] for name in ("created", "rotated", "lastSeen", "reason")},
        }

    def verify(self, notes):
        assert_kept(self.node.json(f"/v1/devices/{self.name}"), notes["shown"])
        for secret in notes["secrets"]:
            assert_equal([self.status(basic(self.name, secret), topic) for topic in (self.topic, "other")], [200, 403])
        assert_equal(self.status(basic(f"{self.name}-removed", notes["removed"]), "other"), 401)


class Tokens(Use):
    def store(self):
        options = (self.node.sample, self.name, "--subscribe", self.topic, "--claim", "team=blue")
        credentials = {"secret": bearer(issue_token(*options))} | {
            kind: bearer(issue_token(*options, "--key", kind)) for kind in KEYS
        }
        cookie = self.node.request("POST", "/v1/session", None, credentials["secret"])[1]["Set-Cookie"].partition(";")[
            0
        ]
        grant = bearer(self.sign(self.name, team="blue")) | {
            "Tidings-Grant": self.sign(self.name, tidings={"topic": self.topic})
        }
        return credentials | {"cookie": {"Cookie": cookie}, "grant": grant}

    def verify(self, credentials):
        found = {
            kind: [self.status(headers, topic) for topic in (self.topic, "blue", "other")]
            for kind, headers in credentials.items()
        }
        assert_equal(found, dict.fromkeys(credentials, [200, 200, 403]))


class Revocations(Use):
    def store(self):
        users = {kind: f"{self.name}-{kind}" for kind in ("user", "before", "topic", "token", "undone")}
        credentials = {
            kind: bearer(self.sign(user, jti=user)) | {"Tidings-Grant": self.sign(user, tidings={"topic": self.topic})}
            for kind, user in users.items()
        }
        for fields in [
            {"user": users["user"], "reason": "has left"},
            {"user": users["before"], "before": "now"},
            {"user": users["topic"], "topic": self.topic},
            {"token": users["token"]},
            {"user": users["undone"]},
        ]:
            self.node.call("POST", "/v1/revocations", **fields)
        self.node.call("DELETE", f"/v1/revocations?user={users['undone']}")
        return credentials

    def verify(self, credentials):
        assert_equal(
            {kind: self.status(headers) for kind, headers in credentials.items()},
            {"user": 401, "before": 401, "topic": 403, "token": 401, "undone": 200},
        )


USES = {use.__name__: use for use in Use.__subclasses__()}


def store(node, root, at_once=None):
    """Uses everything, with topics below `root`. Returns the notes."""
    with concurrent.futures.ThreadPoolExecutor(at_once or len(USES)) as pool:
        return dict(zip(USES, pool.map(lambda use: use(node, root).store(), USES.values())))


def verify(node, root, notes):
    for name, noted in notes.items():
        try:
            USES[name](node, root).verify(noted)
        except Exception as error:
            raise AssertionError(f"{name}, stored in the round '{root}': {error}") from error
