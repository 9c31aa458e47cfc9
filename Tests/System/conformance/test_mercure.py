"""The Mercure protocol, 0.x and 1.0."""

import base64
import contextlib
import hmac
import json
import pathlib
import random
import re
import subprocess
import tempfile
import urllib.parse

import paho.mqtt.publish

from harness.access import create_token
from harness.cluster import Cluster
from harness.guarded import GuardedNode
from harness.mercure import (
    HUB,
    PATH,
    PUBLISHER_KEY,
    SUBSCRIBER_KEY,
    bearer,
    configure,
    publisher_token,
    subscriber_token,
)
from harness.node import free_port, until
from harness.node_test import NodeTest
from harness.splitting import SHARDS, split
from harness.sse import SSEStream
from harness.wire import ConnectionEnded, fetch

FORM = {"Content-Type": "application/x-www-form-urlencoded"}
BROWSER = {"User-Agent": "Mozilla/5.0", "Accept": "text/event-stream"}
SUBSCRIPTIONS = f"{PATH}/subscriptions"
OTHER_KEY = "the key of the other application"
HUBS = {
    "shop": HUB | {"subscriptions": True},
    "other": {
        "protocol": "mercure",
        "hosts": ["localhost"],
        "publisherKeys": [OTHER_KEY],
        "subscriberKeys": [OTHER_KEY],
        "audiences": ["other"],
    },
}


def quoted(text):
    return urllib.parse.quote(text, safe="")


def access_token(key, user, action, *topics, **more):
    detail = {"type": "https://mercure.rocks/authorization-detail", "actions": [action], "topics": topics, **more}
    return create_token(key.encode(), user, 600, authorization_details=[detail])


def hub_matches(pieces, topic):
    """What Mercure's own hub makes of a template. Each piece is a text, or an operator with its variables."""

    def expression(operator, variables):
        named, exploded = operator in (";", "?", "&"), [name.endswith("*") for name in variables]

        def value(has_equals):
            more = r"!#$&'()*+/:;=?@\[\]" if operator in ("+", "#") else "=" * has_equals
            return rf"(?:[-\w.~,{more}]|%[0-9a-fA-F]{{2}})*"

        separator = {"": ",", "+": ",", "#": ",", "?": "&"}.get(operator, operator)
        times = "*" if any(exploded) else f"{{0,{len(variables) - 1}}}"
        return f"(?:{re.escape(operator.strip('+'))}{value(named or exploded[0])}(?:{re.escape(separator)}{value(named or any(exploded))}){times})?"

    return bool(
        re.fullmatch(
            "".join(re.escape(piece) if isinstance(piece, str) else expression(*piece) for piece in pieces),
            topic,
            re.ASCII,
        )
    )


class MercureTest(NodeTest):
    @classmethod
    def setUpClass(cls):
        cls.folder = pathlib.Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.mqtt = free_port()
        cls.options = (*configure(cls.folder, **HUBS), "--mqtt", f"127.0.0.1:{cls.mqtt}")
        super().setUpClass()

    def post(self, headers=None, host="127.0.0.1", **fields):
        headers = bearer(publisher_token("*")) if headers is None else headers
        return self.fetch("POST", PATH, FORM | headers, urllib.parse.urlencode(fields, doseq=True), host=host)

    def update(self, topic, data, **fields):
        response = self.post(topic=topic, data=data, **fields)
        self.assertEqual((response.status, response["Content-Type"]), (200, "text/plain; charset=utf-8"), response)
        return response.body.decode()

    def subscribe(self, headers=(), **query):
        stream = self.enterContext(
            SSEStream(self.port, f"{PATH}?{urllib.parse.urlencode(query, doseq=True)}", headers, timeout=10)
        )
        self.assertEqual(stream.status, 200, stream.buffer)
        return stream

    def assert_receives(self, stream, *data):
        self.assertEqual([stream.message()[2] for _ in data], list(data))

    def test_fields(self):
        """An event has the ID that its publisher was told, and the type, data and delay of its update."""
        stream = self.subscribe(topic="a b+c#d^")
        generated = self.update("a b+c#d^", "")
        self.assertEqual(self.update("a b+c#d^", "one\n\n  two", id='id-["e"]', type="change", retry=7), 'id-["e"]')
        self.assertEqual(
            [stream.message(), stream.message(), stream.retry],
            [(generated, None, ""), ('id-["e"]', "change", "one\n\n  two"), 7],
        )

    def test_several_topics_and_privacy(self):
        """An update arrives once, and a private one only if the token allows one of its topics: live, and from the history."""
        cases = [
            ({}, ["public"]),
            (bearer(subscriber_token("/users/ann/{?topic}")), ["public", "for Ann"]),
            ({"Cookie": f"mercureAuthorization={subscriber_token('/books/2')}"}, ["public", "for 2"]),
            ({"Cookie": f"mercure_access_token={subscriber_token('/books/2')}"}, ["public", "for 2"]),
            (bearer(subscriber_token("*")), ["public", "for Ann", "for 2"]),
            ({"Cookie": f"mercureAuthorization={subscriber_token('*')}", "Sec-Fetch-Site": "cross-site"}, ["public"]),
        ]
        selectors = ["/books/{id}", "/books/2"]
        streams = [self.subscribe(headers, topic=selectors) for headers, _ in cases]
        self.update(["/authors/1", "/books/1", "/books/2", "/books/1"], "public")
        self.update("/books/1?draft", "no expansion of the template")
        self.update(["/books/1", "/users/ann/?topic=1"], "for Ann", private="")
        self.update(["/books/1", "/books/2"], "for 2", private="on")
        self.update("/books/1", "end")
        for stream, (headers, expected) in zip(streams, cases):
            self.assert_receives(stream, *expected, "end")
            self.assert_receives(self.subscribe(headers, topic=selectors, lastEventID="earliest"), *expected, "end")

    def test_templates(self):
        """The templates of ordinary applications select updates, allow private ones, and allow publishing."""
        for template, matching, others in [
            (
                "https://{tenant}.example.com/books/{id}",
                ["https://a.b.example.com/books/1"],
                ["https://evil/a.example.com/books/1", "https://a.example.com/books/1/2"],
            ),
            ("/books/{id}{._format}", ["/books/1", "/books/1.jsonld"], ["/books/1/reviews", "/books/1%"]),
            ("/chat/{a}-{b}", ["/chat/ann-bob", "/chat/a-b-c"], ["/chat/ann", "/chat/a-b/c"]),
            ("/books/{book-id}", ["/books/{book-id}"], ["/books/1"]),
            ("/files/{+path}/v{version:3}", ["/files/a/v1/b/v2"], ["/files/a b/v2", "/files/é/v2"]),
            ("/users/{a}1-{b}", ["/users/%201-2"], ["/users/%21-2"]),
            ("/map{;point*}{#part}", ["/map;x=1;y=2#top"], ["/map;x=1&y=2"]),
            ("/a b/{id}", ["/a b/{id}"], ["/a b/1"]),
        ]:
            with self.subTest(template):
                selecting = self.subscribe(bearer(subscriber_token("*")), topic=template)
                allowed = self.subscribe(bearer(subscriber_token(template)), topic="*")
                for topic in others + matching:
                    self.update(topic, topic, private="on")
                self.assert_receives(selecting, *matching)
                self.assert_receives(allowed, *matching)
                statuses = [
                    self.post(bearer(publisher_token(template)), topic=topic).status for topic in others + matching
                ]
                self.assertEqual(statuses, [403] * len(others) + [200] * len(matching))

    def test_templates_allow_no_more_than_on_mercure(self):
        """Random templates match no topic that they do not match on Mercure's hub. Simple ones match all of those."""
        seed = random.randrange(1 << 32)
        print("seed", seed)
        choose = random.Random(seed)
        texts = ["a", "1", "-", ".", "/", "%41", "=", "&", ";", "?", "é"]
        for _ in range(30):
            pieces = [
                choose.choice(texts)
                if choose.random() < 0.4
                else (choose.choice(["", "", "+", *"#./;?&"]), choose.choice([["a"], ["a"], ["a*"], ["a", "b*"]]))
                for _ in range(3)
            ]
            template = "t" + "".join(
                piece if isinstance(piece, str) else f"{{{piece[0]}{','.join(piece[1])}}}" for piece in pieces
            )
            if template.count(",") > 1:
                continue  # It could have too many optional parts.
            topics = {
                "t"
                + "".join(
                    piece
                    if isinstance(piece, str)
                    else piece[0].strip("+")
                    + "".join(choose.choices([*texts, "a=", "%", "%4", " "], k=choose.randrange(3)))
                    for piece in pieces
                )
                for _ in range(40)
            }
            stream = self.subscribe(topic=[template, "end"])
            for topic in *topics, "end":
                self.update(topic, topic)
            received = set(iter(lambda: stream.message()[2], "end"))
            stream.close()
            on_hub = {topic for topic in topics if hub_matches(["t", *pieces], topic)}
            is_simple = all(
                isinstance(piece, str) or piece[0] in ("+", "#") or piece == ("", ["a"]) for piece in pieces
            )
            self.assertEqual(received, on_hub if is_simple else received & on_hub, template)

    def test_hostile_template(self):
        """A template for which backtracking would never end is matched like any other."""
        stream = self.subscribe(topic="hostile/" + "{x}a" * 60 + "b{y}")
        for end in "c", "b":
            self.update("hostile/" + "a" * 900 + end, end)
        self.assert_receives(stream, "b")

    def test_odd_selector_in_token(self):
        """A selector that the hub cannot use allows nothing, and leaves the others of its token valid. The log names it."""
        tokens = [
            subscriber_token("", "{", "odd/1{?a,b,c,d,e}", "odd/2"),
            access_token(
                SUBSCRIBER_KEY, "ann", "subscribe", {"match": "odd/(1)", "match_type": "urlpattern"}, {"match": "odd/2"}
            ),
        ]
        streams = [self.subscribe(bearer(token), topic="odd/{n}") for token in tokens]
        self.update("odd/1", "not allowed", private="on")
        self.assertEqual(
            self.post(
                bearer(publisher_token("{?a,b,c,d,e}", "odd/2")), topic="odd/2", data="allowed", private="on"
            ).status,
            200,
        )
        for stream in streams:
            self.assert_receives(stream, "allowed")
        self.node.wait_for_event("selector-ignored")

    def test_algorithms(self):
        """A secret verifies all three HMACs. A key set is public, so it is never taken for a secret."""

        def encode(data):
            return base64.urlsafe_b64encode(data).decode().rstrip("=")

        def status(algorithm, sign):
            text = ".".join(
                encode(json.dumps(part).encode()) for part in ({"alg": algorithm}, {"mercure": {"publish": ["*"]}})
            )
            return self.post(bearer(f"{text}.{encode(sign(text.encode()))}"), topic="signed").status

        def with_secret(bits, secret=PUBLISHER_KEY):
            return lambda text: hmac.digest(secret.encode(), text, f"sha{bits}")

        def openssl(words):
            return subprocess.check_output(["openssl", *words.split()], cwd=self.folder)

        def with_private_key(text):
            (self.folder / "text").write_bytes(text)
            return openssl("pkeyutl -sign -rawin -inkey key -in text")

        self.assertEqual([status(f"HS{bits}", with_secret(bits)) for bits in (256, 384, 512)], [200] * 3)
        self.assertEqual([status(name, with_secret(256)) for name in ("HS512", "none")], [401] * 2)
        openssl("genpkey -algorithm ed25519 -out key")
        key_set = json.dumps(
            {
                "keys": [
                    {"kty": "OKP", "crv": "Ed25519", "x": encode(openssl("pkey -in key -pubout -outform DER")[-32:])}
                ]
            }
        )
        self.addCleanup(configure, self.folder, **HUBS)
        configure(self.folder, **HUBS | {"shop": HUBS["shop"] | {"publisherKeys": [PUBLISHER_KEY, key_set]}})
        until(lambda: status("EdDSA", with_private_key) == 200, what="the key set")
        self.assertEqual(status("HS256", with_secret(256, key_set)), 401)

    def test_many_topics(self):
        """An update arrives once, however far apart the selected ones of its topics are."""
        topics = [f"many/{n}" for n in range(100)]
        streams = [self.subscribe(topic=topics[::-distance]) for distance in (1, 2, 5, 6, 21, 22, 85, 86, 99, 100)]
        self.update(topics, "once")
        self.update(topics[-1], "end")
        for stream in streams:
            self.assert_receives(stream, "once", "end")

    def test_split(self):
        """Updates keep their IDs, and subscribers their connections, when the hub gets a shard of its own."""
        live = self.subscribe(topic="moving")
        ids = [self.update("moving", ""), self.update("moving", "", id="before the split"), self.update("moving", "")]
        split(self.node, topics="@shop/#")
        ids += [self.update("moving", ""), self.update("moving", "")]
        self.assertEqual([live.message()[0] for _ in ids], ids)
        for count, id in enumerate(ids, 1):
            stream = self.subscribe({"Last-Event-ID": id}, topic="moving")
            self.assertEqual(stream.response_head["Last-Event-ID"], id)
            self.assertEqual([stream.message()[0] for _ in ids[count:]], ids[count:])

    def test_hub_is_not_divided(self):
        """A split cannot be undone, so one that would take the hub's order is refused."""
        status, _, answer = self.node.request("POST", SHARDS, json.dumps({"topics": "@shop/private/#"}))
        self.assertEqual(status, 400)
        self.assertIn(b"needs all its topics in one shard", answer)

    def test_resuming(self):
        """A subscriber resumes after any ID, also that of another topic, and is told if the ID is unknown."""
        ids = [
            self.update("elsewhere", "", id="of another topic"),
            self.update("r/1", "0"),
            self.update(["x", "r/1", "r/2"], "1"),
            self.update("r/2", "2", id="own e"),
        ]
        self.update("r/1", "3")
        for index, id in enumerate(ids):
            for stream in (
                self.subscribe({"Last-Event-ID": id}, topic="r/{n}", lastEventID="earliest"),
                self.subscribe(topic="r/{n}", last_event_id=id),
            ):
                self.assertEqual(
                    (stream.response_head["Last-Event-ID"], stream.response_head["Mercure-Last-Event-ID"]), (id, id)
                )
                self.assert_receives(stream, *"0123"[index:])
        for id in "unknown", "urn:tidings:nonsense", ids[1] + "00000":
            stream = self.subscribe(topic="r/{n}", lastEventID=id)
            self.assertEqual(stream.response_head["Last-Event-ID"], "earliest")
            self.assert_receives(stream, *"0123")

    def test_old_id(self):
        """An ID is found behind many later ones with the same hash, and after a restart."""
        cursor = self.node.json("/v1/events?topic=@shop/ids/%23")["cursor"]
        self.update("old", "first", id="old")
        (entry,) = self.node.json(f"/v1/events?topic=@shop/ids/%23&cursor={cursor}")["events"]
        for _ in range(40):
            self.publish(entry["topic"], "another")
        self.update("old", "second")
        self.node.kill()
        self.node.start()
        self.assert_receives(self.subscribe(topic="old", lastEventID="old"), "second")

    def test_repeated_id(self):
        """The first update with an ID counts, so a publisher that repeats it makes nobody skip updates."""
        self.update("repeated", "first", id="again")
        self.update("repeated", "second")
        for _ in range(100):
            self.update("whispers", "", id="again")
        self.update("repeated", "third")
        self.assert_receives(self.subscribe(topic="repeated", lastEventID="again"), "second", "third")

    def test_first_id_of_page(self):
        """A page can resume before it has received an update."""
        id = self.subscribe(BROWSER, topic="early").wait_for_start().id
        self.update("early", "missed")
        self.assert_receives(self.subscribe({"Last-Event-ID": id}, topic="early"), "missed")

    def test_node_is_not_ready(self):
        """A page is told to come back, because its EventSource would give up at an error."""
        cluster = Cluster(options=configure(self.folder, **HUBS))
        self.addCleanup(cluster.stop)
        edge = cluster.edges[0]
        edge.start(wait=False)

        def status():
            with contextlib.suppress(ConnectionRefusedError):
                return fetch(edge.port, "GET", f"{PATH}?topic=a").status

        self.assertEqual(until(status), 503)
        response = fetch(edge.port, "GET", f"{PATH}?topic=a", BROWSER)
        self.assertEqual((response.status, response["Content-Type"]), (200, "text/event-stream"))
        self.assertRegex(response.body, rb"^retry: \d+\n$")

    def test_other_protocols(self):
        """Updates are messages of ordinary topics, in both directions."""
        stream = self.subscribe(match="sensors/1#a")
        cursor = self.node.publish("@shop/public/sensors/1^23a", b"21.5")["cursor"]
        self.assertEqual(stream.message(), (f"urn:tidings:{cursor}", None, "21.5"))
        self.update(["x", "sensors/2"], "19")
        events = self.node.json(f"/v1/events?topic=@shop/public/sensors/%23&cursor={cursor}")["events"]
        self.assertEqual([(event["topic"], event["data"]) for event in events], [("@shop/public/sensors/2", "19")])
        self.assertTrue(self.node.json("/v1/clients?transport=mercure")["items"])

    def test_device(self):
        """An MQTT message is an update that can be private and be resumed. It cannot add fields to the stream."""
        anonymous, allowed = (
            self.subscribe(topic="doors/{n}"),
            self.subscribe(bearer(subscriber_token("doors/1")), topic="doors/{n}"),
        )
        for area, payload in ("public", "open\rid: forged"), ("private", "code"), ("public", b"\xff"):
            paho.mqtt.publish.single(f"@shop/{area}/doors/1", payload, qos=1, hostname="127.0.0.1", port=self.mqtt)
        self.assert_receives(allowed, "open\nid: forged", "code", "/w==")
        id, _, _ = anonymous.message()
        for stream in anonymous, self.subscribe(topic="doors/1", lastEventID=id):
            self.assert_receives(stream, "/w==")

    def test_forged_subscription_event(self):
        """No other protocol can use the type or the topics of the hub's own events, which pages take for members."""
        stream = self.subscribe(topic=["forged", f"{SUBSCRIPTIONS}/forged/{{subscriber}}"])
        self.publish("@shop/public/forged", "{}", {"Tidings-Event": "mercure"})
        self.publish(f"@shop/public/{SUBSCRIPTIONS}/forged/eve", "{}")
        self.update("forged", "end")
        self.assert_receives(stream, "end")

    def test_publishing_with_cookie(self):
        """A page publishes with its cookie, as Laravel Echo whispers, but only from an allowed origin and to its own topics."""
        cookie = {
            "Cookie": f"__Secure-mercure_access_token={access_token(PUBLISHER_KEY, 'ann', 'publish', {'match': 'whisper'})}"
        }
        page = cookie | {"Origin": "http://localhost:8000"}
        self.assertEqual(self.post(page, topic="whisper").status, 200)
        self.assert_problem(self.post(cookie, topic="whisper"), 401)
        self.assert_problem(self.post(cookie | {"Origin": "https://evil.example"}, topic="whisper"), 403)
        response = self.post(page, topic=["whisper", "channel"])
        self.assert_problem(response, 403)
        self.assertIn("insufficient_scope", response["WWW-Authenticate"])

    def test_who_is_a_server(self):
        """Only a publisher for all topics and without a user is the application's server, which has no user's limit."""
        folder = self.enterContext(tempfile.TemporaryDirectory())
        node = self.enterContext(GuardedNode(folder, rules="anyone writes 64KiB/day\n", applications={"hub": HUB}))
        form = urllib.parse.urlencode({"topic": "books", "data": "x" * 30_000})

        def statuses(user, selector):
            headers = FORM | bearer(create_token(PUBLISHER_KEY.encode(), user, 600, mercure={"publish": [selector]}))
            return {node.request("POST", PATH, form, headers)[0] for _ in range(5)}

        self.assertEqual(statuses(None, "*"), {200})
        self.assertEqual(statuses(None, "books"), {200, 429})
        self.assertEqual(statuses("ann", "*"), {200, 429})

    def test_presence(self):
        """The subscription API and its events answer the requests of Laravel Echo's presence channels."""
        channel = "https://laravel.alt/echo/channel/presence-room"
        pattern = f"{SUBSCRIPTIONS}/:match_type/{quoted(channel)}"

        def join(user):
            topics = {"match": channel}, {"match": pattern + "{/:subscriber}?", "match_type": "urlpattern"}
            headers = bearer(access_token(SUBSCRIBER_KEY, user, "subscribe", *topics, payload={"user_id": user}))
            return self.subscribe(headers, match=channel, match_urlpattern=f"{pattern}/:subscriber"), headers

        (ann, headers), (bob, _) = join("ann"), join("bob")
        response = self.fetch("GET", f"{SUBSCRIPTIONS}/exact/{quoted(channel)}", headers)
        listed, last = (json.loads(response.body)[name] for name in ("subscriptions", "last_event_id"))
        self.assertEqual(response["Content-Type"], "application/json")
        self.assertIn(f'<{PATH}>; rel="mercure"; last-event-id="{last}"', response["Link"])
        listed.sort(key=lambda each: each["payload"]["user_id"])
        self.assertEqual(
            [(each["match"], each["match_type"], each["payload"]["user_id"]) for each in listed],
            [(channel, "exact", "ann"), (channel, "exact", "bob")],
        )
        bob.close()
        for expected in *listed, listed[1] | {"active": False}:
            _, kind, data = ann.message()
            self.assertEqual((kind, json.loads(data)), ("mercure", expected))
        self.assertEqual([self.fetch("GET", each["id"], headers).status for each in listed], [200, 404])
        self.assert_problem(self.fetch("GET", SUBSCRIPTIONS, headers), 403)
        self.assert_problem(self.fetch("GET", SUBSCRIPTIONS), 401)

    def test_subscriptions_of_version_0(self):
        """The events after the ID of a list continue that list. They are private."""
        headers = bearer(subscriber_token(SUBSCRIPTIONS + "{/topic}{/subscriber}"))
        events = f"{SUBSCRIPTIONS}/{quoted('/v0/{id}')}/{{subscriber}}"
        outsider = self.subscribe(bearer(subscriber_token("v0")), topic=[events, "v0"])
        stream = self.subscribe(topic="/v0/{id}", authorization=subscriber_token(payload={"name": "Ann"}))
        document = self.node.json(SUBSCRIPTIONS, headers)
        (own,) = [each for each in document["subscriptions"] if each.get("topic") == "/v0/{id}"]
        self.assertEqual(
            (document["type"], own["type"], own["payload"]), ("Subscriptions", "Subscription", {"name": "Ann"})
        )
        stream.close()
        _, kind, data = self.subscribe(headers, topic=events, lastEventID=document["lastEventID"]).message()
        self.assertEqual((kind, json.loads(data)), (None, own | {"active": False}))
        self.update("v0", "end")
        self.assert_receives(outsider, "end")

    def test_copies_of_payload(self):
        """One request cannot have its payload stored hundreds of times."""
        headers = bearer(subscriber_token(payload="x" * 4000))
        self.subscribe(headers, topic=range(32))
        response = self.fetch("GET", f"{PATH}?" + "&".join(f"topic={n}" for n in range(33)), headers)
        self.assertIn("fewer selectors", self.assert_problem(response, 400)["detail"])

    def test_hubs_are_apart(self):
        """The host name chooses the hub, which has its own keys, topics and settings."""
        stream = self.subscribe(topic="apart")
        token = create_token(OTHER_KEY.encode(), None, 600, aud=["other"], mercure={"publish": ["*"]})
        self.assertEqual(self.post(bearer(token), "localhost", topic="apart", data="other").status, 200)
        self.assert_problem(self.post(bearer(token), topic="apart"), 401)
        self.assert_problem(self.post(bearer(publisher_token("*", key=OTHER_KEY)), "localhost", topic="apart"), 401)
        self.assert_problem(self.fetch("GET", f"{PATH}?topic=apart", host="localhost"), 401)
        self.assert_problem(
            self.fetch("GET", "/v1/events?topic=@shop/private/apart", bearer(subscriber_token("*"))), 401
        )
        self.update("apart", "own")
        self.assert_receives(stream, "own")

    def test_end_of_access(self):
        """A stream ends when its token expires, or when its key is removed."""
        expiring = self.subscribe(bearer(subscriber_token("*", lifetime=6)), topic="keys")
        staying = self.subscribe(bearer(subscriber_token("*")), topic="keys")
        headers = bearer(subscriber_token("*", key="a further key for subscribers"))
        configure(
            self.folder,
            **HUBS | {"shop": HUBS["shop"] | {"subscriberKeys": [SUBSCRIBER_KEY, "a further key for subscribers"]}},
        )
        until(lambda: self.fetch("GET", SUBSCRIPTIONS, headers).status == 200)
        removed = self.subscribe(headers, topic="keys")
        configure(self.folder, **HUBS)
        for stream in expiring, removed:
            self.assertRaises(ConnectionEnded, stream.message)
        self.update("keys", "still here", private="on")
        self.assert_receives(staying, "still here")

    def test_bad_updates(self):
        """A bad update is refused with its reason, and no part of it is stored."""
        stream = self.subscribe(topic="bad")
        for status, reason, fields in [
            (400, "'topic'", {"topic": []}),
            (400, "100", {"topic": ["bad"] * 101}),
            (400, "one character", {"topic": ["bad", ""]}),
            (400, "1024", {"topic": ["bad", "x" * 1024]}),
            (400, "'id'", {"id": "#1"}),
            (400, "'id'", {"id": "a\ndata: b"}),
            (400, "'id'", {"id": "earliest"}),
            (400, "single line", {"type": "a\rb"}),
            (400, "reserved", {"type": "mercure"}),
            (400, "'retry'", {"retry": "-1"}),
            (400, "UTF-8", {"data": b"\xff"}),
            (400, "'id'", {"id": "é"}),
            (400, "reserved", {"topic": "*"}),
            (400, "reserved", {"topic": ["bad", f"https://a{SUBSCRIPTIONS}/a/b"]}),
            (413, "fewer topics", {"topic": ["bad", *range(99)], "data": "x" * 30_000}),
            (401, "Send a token", {"headers": {}}),
            (401, "signature", {"headers": bearer(publisher_token("*", key=SUBSCRIBER_KEY))}),
            (403, "does not allow", {"headers": bearer(publisher_token())}),
        ]:
            self.assertIn(reason, self.assert_problem(self.post(**{"topic": "bad"} | fields), status)["detail"])
        self.update("bad", "good")
        self.assert_receives(stream, "good")

    def test_only_event_streams(self):
        self.assert_problem(fetch(self.port, "GET", f"{PATH}?topic=a", {"Accept": "application/json"}), 406)

    def test_query_needs_a_content_type(self):
        self.assertEqual(self.node.request("QUERY", PATH, "match=a")[0], 400)

    def test_bad_subscriptions(self):
        """A bad selector or token is refused with its reason, which administrators see too."""
        for query, reason in [
            ("", "at least once"),
            ("topic=%7B?a,b,c,d,e%7D", "optional parts"),
            (f"topic={quoted('{a}' + 'x' * 126 + '{b}')}", "127 bytes"),
            ("matchRegexp=a", "unknown"),
            ("match_urlpattern=/(a)", "regular expressions"),
            ("&".join(f"match={n}" for n in range(401)), "400"),
            ("&".join(f"match_urlpattern=/*x{n}" for n in range(65)), "have the same prefix"),
        ]:
            self.assertIn(reason, self.assert_problem(self.fetch("GET", f"{PATH}?{query}"), 400)["detail"])
        for token, reason in (subscriber_token(lifetime=-1), "expired"), (subscriber_token(7), "array of strings"):
            response = self.fetch("GET", f"{PATH}?topic=a", bearer(token))
            self.assertIn(reason, self.assert_problem(response, 401)["detail"])
            self.assertIn("invalid_token", response["WWW-Authenticate"])
        self.assertIn(b"array of strings", self.fetch("GET", "/v1/refusals").body)
