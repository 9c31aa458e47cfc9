"""One list of cases for all client libraries, on a cluster whose nodes are killed.

All libraries run each case at the same time, so that they live through the same failures. Each has its own topics, load balancer and token server.
"""

import collections
import concurrent.futures
import itertools
import json
import pathlib
import re
import subprocess
import threading
import time
import urllib.parse
import urllib.request

import pytest

from harness.access import create_grant, create_token
from harness.node import BINARY, Node, free_port, until
from harness import clients_cluster, proxies, search
from harness.clients import PATIENCE, LastBytes, website
from harness.clients_cluster import RULES, needs, numbers, token
from harness.splitting import split


class ClientTests(clients_cluster.LibrariesTestCase):
    def test_values(self):
        """Text, JSON, bytes and properties arrive unchanged, on exactly the given topic, whichever library has published them"""
        values = [
            {"text": 'line\u2028\r\n é \\","data":}'},
            {"text": ""},
            {"json": {'a"},': [2**53 - 1, None]}},
            {"hex": "ff00"},
            {"text": "x" * 200_000},
        ]
        carried = {"properties": {"a": ["é &=%0A+"], "data": ["1", "2"]}, "responseTopic": "answers/ä b"}
        values += [
            {"text": "x", "correlation": "00ff", **carried},
            {"hex": "ff", "correlation": "37", **carried},
            {"text": "x" * 200_000, "correlation": "00ff", **carried},
        ]
        messages = {
            name: [{"topic": f"open/values/{name}/../a b/./é?&%2F/", "type": "größe", **value} for value in values]
            for name in self.libraries
        }
        self.each(
            lambda library: [library.connect(library.url).publish(**message) for message in messages[library.name]]
        )

        def check(library):
            for name, expected in messages.items():
                items = library.connect(library.url).subscribe(f"open/values/{name}/#").take(len(values))
                self.assertEqual(
                    [{field: item[field] for field in item.keys() - {"cursor", "sender"}} for item in items], expected
                )

        self.each(check)

    def test_sender(self):
        """A stamped message has its user as the sender, and no payload can pose as one"""

        def check(library):
            self.sign_in(library, token).publish(library.topic, "signed")
            client = library.connect(library.url)
            client.publish(library.topic, json={"sender": [1]})
            self.assertEqual([item["sender"] for item in client.subscribe(library.topic).take(2)], ["ann", None])

        self.each(check)

    @pytest.mark.sampled
    def test_start(self):
        """A subscription can start with the last messages, or with more current values than its buffer holds"""
        self.store([{"topic": f"open/start/{number}", "data": str(number), "retain": True} for number in range(1_200)])

        def check(library):
            self.publish(library.topic, numbers(5))
            client = library.connect(library.url)
            self.assertEqual(client.subscribe(library.topic, last=2).texts(2), ["3", "4"])
            current = client.subscribe("open/start/+", library.topic, retained=True)
            self.assertCountEqual(current.texts(1_200), numbers(1_200))
            client.publish(library.topic, "live")
            self.assertEqual(current.texts(1), ["live"])

        self.each(check)

    @pytest.mark.sampled
    def test_split(self):
        """Subscriptions continue through a split, and the cursor of each message resumes exactly after it"""

        def publish(node, texts):
            for text in texts:
                node.publish(f"split/{int(text) % 2}", text)

        def check(library):
            with Node("--shards", "1") as node:
                client = library.connect(node.url)
                texts = numbers(8)
                publish(node, texts[:4])
                early = client.subscribe("split/+")
                self.assertEqual(early.texts(4), texts[:4])
                split(node, topics="split/1")
                publish(node, texts[4:])
                items = client.subscribe("split/+").take(8)
                self.assertCountEqual([item["text"] for item in items], texts)
                self.assertCountEqual(early.texts(4), texts[4:])
                for index, item in enumerate(items):
                    if "message-cursors" in library.features:
                        events = node.json(f"/v1/events?topic=split/%23&cursor={item['cursor']}")["events"]
                        self.assertCountEqual(
                            [event["data"] for event in events], [later["text"] for later in items[index + 1 :]]
                        )

        self.each(check)

    def test_history(self):
        """Pages of history follow each other without a hole or a repeat, and a position that is gone is a typed error"""

        def check(library):
            topic = f"{library.topic}/a b&é"
            texts = [f'{number}"],}}' for number in range(12)]
            self.store([*({"topic": topic, "data": text} for text in texts), {"topic": topic, "close": True}])
            client = library.connect(library.url)
            pages = [client.history(topic, 5)]
            while pages[-1]:
                pages.append(client.history(topic, 5, before=pages[-1][0]["position"]))
            self.assertEqual(
                [[item["text"] for item in page] for page in pages], [texts[7:], texts[2:7], texts[:2], []]
            )
            if cursor := pages[1][-1].get("cursor"):
                self.assertEqual(client.subscribe(topic, cursor=cursor).texts(1), [texts[7]])
            self.fails("InvalidRequestError", "position", lambda: client.history(topic, 5, before="nonsense"))
            self.assertEqual(self.second.request("DELETE", f"/v1/streams/{urllib.parse.quote(topic)}")[0], 204)
            self.fails(
                "PositionGoneError", "Omit before", lambda: client.history(topic, 5, before=pages[0][0]["position"])
            )

        self.each(check)

    @needs("newest")
    def test_newest(self):
        """With newest, a subscription that is behind gets only the last message of a topic, in its first response and after it"""
        topics = ["first"] * 3 + numbers(1_000) + ["last"] * 3
        self.store([{"topic": f"@newest/{topic}", "data": str(number)} for number, topic in enumerate(topics)])

        def check(library):
            subscription = library.connect(library.url).subscribe("@newest/+", since="earliest", newest=True)
            self.assertEqual(subscription.texts(1_002), numbers(2, 1_003) + ["1005"])

        self.each(check)

    def test_resume(self):
        """Nothing is lost or repeated when the client's node is killed, then a leader, and then all brokers"""

        def kill_brokers():
            for broker in self.cluster.running(self.cluster.brokers):
                broker.kill()
            for broker in self.cluster.brokers:
                broker.start(wait=False)

        self.exchange_during(self.first.kill, lambda: self.cluster.leader_of(0).kill(), kill_brokers)

    def test_shared_counter(self):
        """20 clients add to one counter with `update`, through lost responses and a killed leader. It has each call once"""

        def add(library):
            client = library.connect(library.url, retry_for=5 * PATIENCE)
            for _ in range(additions):
                library.send("update", client=client.name, topic=topic, edit="add").result(5 * PATIENCE)
                if next(finished) == 5 * additions:
                    self.cluster.leader_of(shard).kill()

        def lose_some(data):
            is_lost = b'"results"' in data and next(responses) % 10 == 0
            return LastBytes() if is_lost else data

        topic, additions = "open/counter", 3 if search.TAKES_SAMPLES else 50
        finished, responses = itertools.count(1), itertools.count(1)
        shard = int(self.second.publish(topic, "not a value")["position"].split(".")[0])
        for library in self.libraries.values():
            library.balancer.edit = lose_some
        with concurrent.futures.ThreadPoolExecutor(20) as pool:
            list(pool.map(add, itertools.islice(itertools.cycle(self.libraries.values()), 20)))
        library = next(iter(self.libraries.values()))
        assert library.connect(library.url).call("get", topic=topic)["value"]["json"] == {"n": [20 * additions]}

    @pytest.mark.sampled
    def test_drain(self):
        """Nothing is lost or repeated when the client's node drains"""
        self.exchange_during(lambda: self.assertEqual(self.first.terminate(PATIENCE), 0))

    @pytest.mark.sampled
    def test_all_in_one_room(self):
        """All libraries publish to one room while their node and a leader are killed, and all receive the same messages in the same order"""

        def join(library):
            library.client = library.connect(library.url)
            library.subscription = library.client.subscribe(room, since=None)

        def chat(library):
            total = len(texts) * len(self.libraries)
            taken = library.send("take", name=library.subscription.name, count=total)
            for text in texts:
                if text == "10" and library is saboteur:
                    self.first.kill()
                    self.cluster.leader_of(0).kill()
                library.client.publish(room, f"{library.name} {text}")
            library.received = [item["text"] for item in taken.result(PATIENCE)]

        room, texts, saboteur = "open/everybody", numbers(30), next(iter(self.libraries.values()))
        self.each(join)
        self.each(chat)
        stored = [event["data"] for event in self.second.json(f"/v1/events?topic={room}&since=earliest")["events"]]
        for library in self.libraries.values():
            own = [text.split()[1] for text in stored if text.split()[0] == library.name]
            self.assertEqual((own, library.received), (texts, stored), library.name)

    def test_duplicate(self):
        """A publish whose response is lost is repeated, stored once and received once"""

        def check(library):
            self.subscribe(library)
            library.balancer.loses = b'"duplicate":false'
            self.assertEqual([library.client.publish(library.topic, text) for text in ("a", "b")], [True, True])
            library.balancer.loses = b'"duplicate":'
            failure = self.fails(
                "UnavailableError",
                "Check the address",
                lambda: library.connect(library.url, retry_for=1).publish(library.topic, "c"),
            )
            self.assertEqual(failure.outcome, "unknown")
            library.balancer.loses = None
            library.client.publish(library.topic, "c", key=failure.key)
            library.client.publish(library.topic, "end")
            self.assertEqual(library.subscription.texts(4), ["a", "b", "c", "end"])

        self.each(check)

    @pytest.mark.sampled
    def test_gap(self):
        """A cursor of another cluster, and one that retention has passed, give a gap and then the remaining messages"""
        node = self.enterContext(Node("--shards", "1", "--retention", "1h,1MiB"))
        old = node.publish("old", "seen")["cursor"]
        node.publish("old", "gone")

        def is_deleted():  # Retention deletes whole segments, and only after further messages.
            node.publish("filler", "x" * 500_000)
            return node.json("/v1/cluster")["shards"][0]["first"] > 2

        until(is_deleted, PATIENCE, "retention to delete the first messages")
        node.publish("old", "kept")

        def check(library):
            self.publish(library.topic, ["first"])
            self.assertEqual(
                library.connect(library.url).subscribe(library.topic, cursor=old).texts(2), ["gap: foreign", "first"]
            )
            subscription = library.connect(node.url).subscribe("old", cursor=old)
            self.assertEqual(subscription.texts(1), ["gap: expired"])
            # Retention may pass the cursor again.
            self.assertEqual(
                next(text for (text,) in map(subscription.texts, itertools.repeat(1)) if text != "gap: expired"), "kept"
            )

        self.each(check)

    @pytest.mark.sampled
    def test_backoff(self):
        """The delays between attempts are random and grow, and are not shorter than Retry-After"""
        attempts = collections.defaultdict(list)

        def unavailable(request):
            name = re.search(r"probe_[\w-]+", request)[0]
            attempts[name].append(time.monotonic())
            if len(attempts[name]) >= 4:  # Further attempts would only delay those of other clients.
                return 413, {}, ""
            return 503, {"Retry-After": "2"} if "told" in name else {}, ""

        def connect(library):
            library.clients = [library.connect(server.url) for _ in range(20)]
            # With a client of its own, this publish shares no request with another.
            library.told = library.connect(server.url)

        def start(library):
            for number, client in enumerate(library.clients):
                library.send("publish", client=client.name, topic=f"probe_{library.name}_publish_{number}", text="")
                name = f"probe_{library.name}_subscribe_{number}"
                library.send("subscribe", client=client.name, name=name, filters=[name], since="earliest")
            library.send("publish", client=library.told.name, topic=f"probe_{library.name}_told", text="")

        def delays(name, index):
            times = attempts[name]
            until(lambda: len(times) > index + 1, PATIENCE, f"attempts of {name}")
            return times[index + 1] - times[index]

        def check(library):
            first_limit = 0.25
            for kind in ("publish", "subscribe"):
                # The third limit is four times the first. A busy machine only makes delays longer.
                third = [delays(f"probe_{library.name}_{kind}_{number}", 2) for number in range(20)]
                self.assertGreater(max(third), 2 * first_limit, kind)
                self.assertGreater(max(third) - min(third), first_limit, kind)
            self.assertGreaterEqual(delays(f"probe_{library.name}_told", 0), 2)

        server = self.enterContext(website(unavailable))
        for step in (connect, start, check):
            self.each(step)

    def test_token_renewal(self):
        """A token is reused, is replaced before it expires, and a waiting subscription outlives it"""

        def check(library):
            def issue():
                if library.issued:
                    return token(topic)
                library.expiry = time.time() + 5
                return token(topic, lifetime=5)

            def exchange(text):
                client.publish(topic, text)
                self.assertEqual(subscription.texts(1), [text])

            topic = f"renewal/{library.name}"
            client = self.sign_in(library, issue)
            subscription = client.subscribe(topic)
            exchange("first")
            # These waits are for the token's clock. Its first half is over when 2.5 s are left.
            time.sleep(max(0, library.expiry - 1.5 - time.time()))
            client.publish(topic, "early")
            self.assertEqual((subscription.texts(1), len(library.issued) > 1), (["early"], True))
            waiting = library.send("take", name=subscription.name, count=1)
            time.sleep(max(0, library.expiry + 1.5 - time.time()))
            client.publish(topic, "late")
            self.assertEqual(waiting.result(PATIENCE)[0]["text"], "late")
            exchange("last")
            # A stream of JavaScript asks once more when its node announces the expiry.
            self.assertLessEqual(len(library.issued), 3)

        self.each(check)

    def test_token_server(self):
        """A client asks again if the application does not answer its request for a token"""

        def check(library):
            def issue():
                if next(calls) == 0:
                    is_done.wait(PATIENCE)
                return token()

            calls = itertools.count()
            self.sign_in(library, issue).publish(library.topic, "")

        is_done = threading.Event()
        self.addCleanup(is_done.set)
        self.each(check)

    def test_refusal(self):
        """After a refusal, a client asks for a new token. If that is refused too, the call fails and the others continue"""

        def check(library):
            old, new, out = (f"rooms/{library.name}/{name}" for name in ("old", "new", "out"))
            granted = [old]
            client = self.sign_in(library, lambda: token(*granted))
            kept = client.subscribe(old)
            client.publish(old, "1")
            self.assertEqual((kept.texts(1), len(library.issued)), (["1"], 1))
            self.fails("ForbiddenError", "may not subscribe", lambda: client.subscribe(new).take(1))
            self.assertEqual(
                self.fails("ForbiddenError", "may not publish", lambda: client.publish(new, "")).outcome, "refused"
            )
            self.assertEqual(len(library.issued), 3)
            granted.append(new)
            library.connect(
                library.url, token_url=self.enterContext(website(lambda _: (200, {}, token(new)))).url
            ).publish(new, "2")
            self.assertEqual(client.subscribe(new).texts(1), ["2"])
            granted.append(out)
            client.publish(out, "")
            client.publish(old, "3")
            self.assertEqual(kept.texts(1), ["3"])

        self.each(check)

    def test_revocation(self):
        """A subscription fails when it loses one of its topics"""

        def set_rules(text):
            (self.folder / "new").write_text(RULES + text)
            (self.folder / "new").rename(self.folder / "rules")

        def is_granted():
            return all(
                edge.get("/v1/events?topic=lost", {"Authorization": f"Bearer {eve}"})[0] == 200
                for edge in self.cluster.edges
            )

        def start(library):
            client = self.sign_in(library, lambda: eve)
            library.subscription = client.subscribe("lost", library.topic)
            client.publish(library.topic, "first")
            self.assertEqual(library.subscription.texts(1), ["first"])

        eve = token(user="eve")
        set_rules("user eve subscribe lost\n")
        until(is_granted, PATIENCE, "the new rule")
        self.each(start)
        set_rules("")
        self.each(lambda library: self.fails("ForbiddenError", "lost", lambda: library.subscription.take(1)))

    def test_grants(self):
        """A client asks for the grant of each room, outlives a grant that expires, and loses only the room that is taken from it"""

        def check(library):
            def issue(topic):
                asked.append(topic)
                if topic not in rooms:
                    return ""
                lifetime = 3 if topic == short and asked.count(short) == 1 else 600
                return create_grant(clients_cluster.SECRET.encode(), rooms[topic], topic, lifetime, publish=True)

            def exchange(topic, text):
                client.publish(topic, text)
                self.assertEqual(subscriptions[topic].texts(1), [text])

            user, asked = library.name, []
            kept, short, lost, foreign, closed = (
                f"rooms/{user}/{name}" for name in ("kept", "short", "lost", "foreign", "closed")
            )
            rooms = {kept: user, short: user, lost: user, foreign: "somebody"}
            tokens = self.enterContext(website(lambda _: (200, {}, token(user=user))))
            grants = self.enterContext(
                website(
                    lambda request: (200, {}, json.dumps({topic: issue(topic) for topic in json.loads(request[1:])}))
                )
            )
            client = library.connect(library.url, token_url=tokens.url, grant_url=grants.url)
            subscriptions = {topic: client.subscribe(topic) for topic in (kept, short, lost, library.topic)}
            for topic in subscriptions:
                exchange(topic, "first")
            expiry = time.time() + 3
            self.fails("ForbiddenError", "another user", lambda: client.subscribe(foreign).take(1))
            self.fails("ForbiddenError", closed, lambda: client.subscribe(closed).take(1))

            del rooms[lost]
            waiting = library.send("take", name=subscriptions.pop(lost).name, count=1)
            status, _, body = self.second.request(
                "POST", "/v1/revocations", json.dumps({"user": user, "topic": lost}), admin, timeout=PATIENCE
            )
            self.assertEqual(status, 200, body)
            self.fails("ForbiddenError", lost, lambda: waiting.result(PATIENCE))
            self.fails("ForbiddenError", "publish", lambda: client.publish(lost, "late"))
            until(lambda: time.time() > expiry + 1, PATIENCE, "the end of the first grant")
            for topic in subscriptions:
                exchange(topic, "second")
            self.assertEqual(asked.count(kept), 1)

        admin = {"Authorization": f"Bearer {token(user='root')}"}
        self.each(check)

    def test_closed_topic(self):
        """A subscription ends after the last message of all its topics, also if it starts later, and a closed topic refuses messages"""

        def check(library):
            one, two = f"{library.topic}/1", f"{library.topic}/2"
            client = library.connect(library.url)
            live = client.subscribe(one, two)
            client.publish(one, "last", close=True)
            self.assertEqual(live.texts(1), ["last"])
            client.publish(two, "still open")
            self.assertEqual(live.texts(1), ["still open"])
            client.publish(two, "", close=True)
            self.assertEqual(live.texts(1), [])
            self.assertEqual(client.subscribe(one).texts(2), ["last"])
            self.assertEqual(client.subscribe(one, since=None).texts(1), [])
            self.assertEqual(
                self.fails("TopicClosedError", "closed", lambda: client.publish(one, "too late")).outcome, "refused"
            )

        self.each(check)

    @pytest.mark.sampled
    def test_slow_consumer(self):
        """A subscriber that takes nothing stops reading from its node, and later receives everything in order, although that node is killed"""

        def subscribe(library):
            library.subscription = library.connect(library.url).subscribe(topic)
            self.assertEqual(library.subscription.texts(1), ["first"])

        topic = "open/slow"
        self.publish(topic, ["first"])
        self.each(subscribe)
        for batch in (numbers(2_500), numbers(2_500, 3_000)):
            self.publish(topic, batch)
            self.each(
                lambda library: until(lambda: not library.balancer.reading, PATIENCE, "the library to stop reading")
            )
        stored = [text for _, text in self.cluster.read_all(topic)][1:]
        self.assertCountEqual(stored, numbers(3_000))
        self.first.kill()
        self.each(lambda library: self.assertEqual(library.subscription.texts(3_000), stored))

    # -- Bad input

    def test_unreachable_node(self):
        """Without a node, a publish gives up after its time and says what to do. With more time, it succeeds when the node starts"""
        node = Node()
        self.addCleanup(node.stop)

        def start(library):
            client = library.connect(node.url)
            library.pending = library.send("publish", client=client.name, topic=library.topic, text="patient")
            failure = self.fails(
                "UnavailableError",
                f"{node.url}.*Check the address",
                lambda: library.connect(node.url, retry_for=0.5).publish("a", ""),
            )
            self.assertTrue(failure.key)

        self.each(start)
        node.start()
        self.each(lambda library: self.assertFalse(library.pending.result(PATIENCE)["duplicate"]))

    @pytest.mark.sampled
    def test_wrong_address(self):
        """An address that is malformed, belongs to another server or has an untrusted certificate fails at once"""
        subprocess.run([BINARY, "certificate", "--out", self.folder], check=True, capture_output=True)
        https = f"127.0.0.1:{free_port()}"
        node = self.enterContext(
            Node("--https", https, "--certificate", f"{self.folder}/node.pem", "--key", f"{self.folder}/node-key.pem")
        )
        answers = [
            (404, {}, "Not found"),
            (405, {}, ""),
            (200, {"Content-Type": "text/html"}, "<p>Welcome"),
            (200, {"Content-Type": "application/json"}, "{}"),
        ]
        others = [self.enterContext(website(lambda _, answer=answer: answer)).url for answer in answers]

        def check(library):
            for url in [
                "localhost:8080",
                "",
                "http://",
                "ws://localhost",
                "http://127.0.0.1:99999",
                "http://ann:secret@127.0.0.1",
                "http://127.0.0.1/realtime?token=secret",
            ]:
                self.assertNotIn("secret", self.fails("AddressError", "http://", lambda: library.connect(url)).message)
            for url in [*others, f"{node.url}/wrong", f"https://{https}", f"https://{node.address}"]:
                self.fails(
                    "AddressError", "(?s)127.0.0.1.*Check the address", lambda: library.connect(url).publish("a", "")
                )
                self.fails(
                    "AddressError",
                    "(?s)127.0.0.1.*Check the address",
                    lambda: library.connect(url).subscribe("a").take(1),
                )

        self.each(check)

    def test_path(self):
        """An address can have a path, with or without a slash at its end"""
        self.second.mqtt = free_port()
        proxy = proxies.HAProxyBelowPath([self.second, self.second])
        self.addCleanup(proxy.stop)
        proxy.start()

        def check(library):
            for number, path in enumerate(("/realtime", "/realtime/")):
                client, topic = library.connect(proxy.url + path), f"{library.topic}//{number}"
                subscription = client.subscribe(topic)
                client.publish(topic, "hello")
                assert subscription.texts(1) == ["hello"]

        self.each(check)

    def test_close_during_handshake(self):
        """A load balancer without a ready node ends the TLS handshake. That is retried, also before any node has answered"""
        port = free_port()
        self.enterContext(Node("--https", f"127.0.0.1:{port}", "--certificate", self.ca_file, "--key", self.ca_key))

        def check(library):
            library.balancer.ports = []
            url = library.url.replace("http", "https")
            client = library.connect(url, caFile=self.ca_file)
            published = library.send("publish", client=client.name, topic="a", text="later")
            until(lambda: library.balancer.accepted > 2 or published.done(), PATIENCE, "retries")
            accepted = library.balancer.accepted
            with concurrent.futures.ThreadPoolExecutor(1) as pool:
                taken = pool.submit(lambda: library.connect(url, caFile=self.ca_file).subscribe("a").texts(1))
                until(lambda: library.balancer.accepted > accepted + 3 or taken.done(), PATIENCE, "more retries")
                assert not published.done() and not taken.done()
                library.balancer.ports = [port]
                if "own-ca" in library.features:
                    assert (published.result(PATIENCE)["duplicate"], taken.result()) == (False, ["later"])
                else:  # The library has now reached the node, whose certificate it cannot trust.
                    self.fails("AddressError", "certificate", lambda: published.result(PATIENCE))
                    self.fails("AddressError", "certificate", taken.result)

        self.each(check)

    def test_proxy_without_node(self):
        """Once a node has answered, a 404 of its proxy is retried"""

        def check(library):
            self.subscribe(library)
            seen = []
            proxy = self.enterContext(website(lambda request: seen.append(request) or (404, {}, "no backend")))
            library.balancer.ports = [proxy.server_address[1]]
            library.balancer.cut()
            taken = library.send("take", name=library.subscription.name, count=1)
            published = library.send("publish", client=library.client.name, topic=library.topic, text="later")
            until(
                lambda: all(
                    sum(bool(re.match(path, request)) for request in seen) > 1
                    for path in ("/v1/(ws|events)", "/v1/(publish|topics)")
                ),
                PATIENCE,
                "retries",
            )
            library.balancer.ports = [self.second.port]
            self.assertEqual(
                (published.result(PATIENCE)["duplicate"], taken.result(PATIENCE)[0]["text"]), (False, "later")
            )

        self.each(check)

    @pytest.mark.sampled
    def test_refused_token(self):
        """A token that is missing, malformed, forged or expired fails after one request for another"""

        def check(library):
            self.fails("AuthenticationError", "Sign in", lambda: library.connect(library.url).publish("private", ""))
            for wrong in ["nonsense", "two\nlines", create_token(b"x" * 32, "ann", 600), token("#", lifetime=-600)]:
                for call in (
                    lambda client: client.publish("private", ""),
                    lambda client: client.subscribe("private").take(1),
                ):
                    self.fails("AuthenticationError", "token", lambda: call(self.sign_in(library, lambda: wrong)))
                    self.assertEqual(len(library.issued), 2)

        self.each(check)

    def test_no_secrets_in_errors(self):
        """No error and no report contains a token or a grant"""

        def check(library):
            forged = create_token(b"x" * 32, "ann", 600)
            grant = create_grant(b"x" * 32, "ann", "private", 600)
            grants = self.enterContext(website(lambda _: (200, {}, json.dumps({"private": grant})))).url
            cases = [
                ("AuthenticationError", library.url, forged),
                ("AuthenticationError", library.url, f"first\n{forged}"),
                ("ForbiddenError", library.url, token()),
                ("AddressError", other_server, token()),
                ("UnavailableError", f"http://127.0.0.1:{free_port()}", token()),
            ]
            for kind, url, issued in cases:
                client = library.connect(
                    url,
                    token_url=self.enterContext(website(lambda _, issued=issued: (200, {}, issued))).url,
                    grant_url=grants,
                    retry_for=1 if kind == "UnavailableError" else PATIENCE,
                )
                told = [self.fails(kind, ".", lambda: client.publish("private", "")).message]
                if kind != "UnavailableError":
                    told.append(self.fails(kind, ".", lambda: client.subscribe("private").take(1)).message)
                told += library.call("reported", name=client.name)
                for secret in (issued, grant):
                    self.assertNotIn(secret.rsplit(".", 1)[1], " ".join(told))

        other_server = self.enterContext(website(lambda _: (404, {}, "Not found"))).url
        self.each(check)

    @pytest.mark.sampled
    def test_invalid_request(self):
        """An invalid topic, filter or cursor and a message that is too large fail at once, with the reason"""

        def check(library):
            self.subscribe(library)
            for client in (library.connect(library.url), library.client):  # Only the second one has a WebSocket.
                for words, call in [
                    (r"\+|wildcard", lambda: client.publish("open/+", "")),
                    ("topic", lambda: client.publish("", "")),
                    ("large", lambda: client.publish("open/a", "x" * 1_200_000)),
                    ("#", lambda: client.subscribe("open/#/b").take(1)),
                    ("(?i)cursor", lambda: client.subscribe("open/a", cursor="nonsense").take(1)),
                ]:
                    self.fails("InvalidRequestError", words, call)
            library.client.publish(library.topic, "unharmed")
            self.assertEqual(library.subscription.texts(1), ["unharmed"])

        self.each(check)

    # -- Several addresses, grants, and optional features

    @pytest.mark.sampled
    def test_several_addresses(self):
        """A client changes to the next address, and the cursor of each item resumes exactly after it"""

        def start(library):
            library.client = library.connect(*(edge.url for edge in self.cluster.edges))
            library.subscription = library.client.subscribe(f"{library.topic}/+", since=None)

        def check(library):
            for number in range(6):
                library.client.publish(f"{library.topic}/{number}", str(number))
            items = library.subscription.take(6)
            self.assertCountEqual([item["text"] for item in items], numbers(6))
            for index, item in enumerate(items[:-1] if "message-cursors" in library.features else [], 1):
                rest = library.client.subscribe(f"{library.topic}/+", cursor=item["cursor"]).texts(6 - index)
                self.assertCountEqual(rest, [later["text"] for later in items[index:]])

        self.each(start)
        self.first.kill()
        self.each(check)

    def sidebar(self, library):
        """Returns a client whose user has a grant for each of its rooms but those in `library.taken`. The token allows what is below `own`."""

        def answer(request):
            topics = json.loads(request[1:])
            library.calls.append(topics)
            if library.failures > 0:
                library.failures -= 1
                return 500, {}, ""
            grants = {
                topic: create_grant(secret, library.user, topic, 600, publish=True)
                for topic in topics
                if topic not in library.taken
            }
            return 200, {}, json.dumps(grants)

        secret = clients_cluster.SECRET.encode()
        library.user = f"{self._testMethodName}-{library.name}"
        library.calls, library.taken, library.failures = [], set(), 0
        issued = create_token(
            secret,
            library.user,
            600,
            tidings={"subscribe": [f"{library.user}/own/#"], "manage": [f"{library.user}/+/out"]},
        )
        tokens, grants = (self.enterContext(website(each)) for each in (lambda _: (200, {}, issued), answer))
        return library.connect(library.url, token_url=tokens.url, grant_url=grants.url)

    @pytest.mark.sampled
    def test_many_grants(self):
        """A client asks for up to 500 grants at once, leaves out what the token allows, and reports each failure of the function"""

        def check(library):
            client, user = self.sidebar(library), library.user
            subscription = client.subscribe(
                *(f"{user}/{name}" for name in [*numbers(600), "own/in", "own/out", "own/more/#"])
            )
            self.assertCountEqual(map(len, library.calls), [500, 100])
            library.failures = 2
            for name in ("599", "own/out", "own/in"):
                client.publish(f"{user}/{name}", name)
                self.assertEqual(subscription.texts(1), [name])
            self.assertEqual(library.calls[2:], [[f"{user}/own/in"]] * 3)
            self.assertEqual(sum("grants" in text for text in library.call("reported", name=client.name)), 2)

        self.each(check)

    @pytest.mark.sampled
    def test_losing_one_of_many(self):
        """A subscription continues without the rooms that it never had or loses, misses nothing of the others, and fails with the last"""

        def check(library):
            def take(*topics):
                library.taken.update(topics)
                body = json.dumps(
                    {"user": library.user, "topic": topics[0] if len(topics) == 1 else f"{library.user}/#"}
                )
                self.assertEqual(self.first.request("POST", "/v1/revocations", body, admin, timeout=PATIENCE)[0], 200)

            client = self.sidebar(library)
            rooms = [f"{library.user}/{number}" for number in range(20)]
            library.taken.add(rooms[0])
            if "consumers" in library.features:
                self.fails(
                    "InvalidRequestError", "consumer", lambda: client.subscribe(*rooms, consumer="all", continues=True)
                )
            subscription = client.subscribe(*rooms, since="earliest", continues=True)
            client.publish(rooms[7], "before")
            self.assertEqual((subscription.texts(1), subscription.call("reported")), (["before"], rooms[:1]))

            library.calls.clear()
            waiting = library.send("take", name=subscription.name, count=1)
            take(rooms[7])
            until(lambda: library.calls, PATIENCE, "the client to ask for a new grant")
            self.second.publish(rooms[7], "secret", admin)
            for text in numbers(3):
                client.publish(rooms[8], text)
            self.assertEqual([waiting.result(PATIENCE)[0]["text"], *subscription.texts(2)], numbers(3))
            self.assertEqual((subscription.call("reported"), len(library.calls)), ([rooms[0], rooms[7]], 1))

            take(*rooms)
            self.fails("ForbiddenError", library.user, lambda: subscription.take(1))
            self.assertCountEqual(subscription.call("reported"), rooms[:-1])

        admin = {"Authorization": f"Bearer {token(user='root')}"}
        self.each(check)

    @pytest.mark.sampled
    def test_listed_refusal(self):
        """A client learns all refused filters from one answer, and finds the room of a bad grant too"""

        def check(library):
            def count_refusals(data):
                refusals.extend(re.findall(rb"^HTTP/1.1 403", data))
                return data

            refusals = []
            library.balancer.edit = count_refusals
            client = self.sidebar(library)
            rooms = [f"{library.user}/{number}" for number in range(40)]
            library.taken.update(rooms[::4])
            subscription = client.subscribe(*rooms, since="earliest", continues=True)
            client.publish(rooms[1], "kept")
            self.assertEqual((subscription.texts(1), subscription.call("reported")), (["kept"], rooms[::4]))
            self.assertLessEqual(len(refusals), 2)  # The second one follows the renewal of the grants.

            owners = dict.fromkeys(rooms, library.user) | {rooms[0]: "somebody"}
            proofs = {room: create_grant(clients_cluster.SECRET.encode(), owners[room], room, 600) for room in owners}
            tokens = self.enterContext(website(lambda _: (200, {}, token(user=library.user))))
            grants = self.enterContext(website(lambda _: (200, {}, json.dumps(proofs))))
            client = library.connect(library.url, token_url=tokens.url, grant_url=grants.url)
            subscription = client.subscribe(*owners, since="earliest", continues=True)
            self.assertEqual((subscription.texts(1), subscription.call("reported")), (["kept"], rooms[:1]))
            self.assertLessEqual(len(refusals), 4)

        self.each(check)

    @needs("load")
    def test_load(self):
        """A client reports and repeats a load that hangs, loads again after a gap, and continues at its cursor"""

        def check(library):
            def load(_):
                call = next(calls)
                if call == 0:
                    is_done.wait(PATIENCE)
                return 200, {}, "v1~000000000000~3.7" if call == 1 else cursor

            calls = itertools.count()
            cursor = self.second.publish(library.topic, "loaded")["cursor"]
            self.publish(library.topic, numbers(2))
            client, url = library.connect(library.url), self.enterContext(website(load)).url
            texts = library.call(
                "follow", client=client.name, filters=[library.topic], loadUrl=url, loadTimeout=2, count=2
            )
            self.assertEqual(texts, numbers(2))
            self.assertRegex("\n".join(library.call("reported", name=client.name)), "load.* 2 ?s|load.* 2000 ms")

        is_done = threading.Event()
        self.addCleanup(is_done.set)
        self.each(check)

    def test_gap_topics(self):
        """A gap names the filters that may have lost messages, or else all"""

        def check(library):
            deleted, kept = f"{library.topic}/deleted", f"{library.topic}/kept"
            client = library.connect(library.url)
            client.publish(deleted, "seen")
            # An edge with a subscriber could still have the message in its cache, until it hears of the deletion.
            cursor = self.second.json(f"/v1/events?topic={deleted}&topic={kept}")["cursor"]
            client.publish(deleted, "gone")
            self.assertEqual(self.second.request("DELETE", f"/v1/streams/{deleted}")[0], 204)
            self.assertEqual(client.subscribe(deleted, kept, cursor=cursor).take(1)[0]["topics"], [deleted])
            foreign = client.subscribe(deleted, kept, cursor="v1~000000000000~3.7")
            self.assertCountEqual(foreign.take(1)[0]["topics"], [deleted, kept])

        self.each(check)

    def test_malformed_event(self):
        """A client reports a malformed event, and no cursor passes it"""

        def check(library):
            self.subscribe(library)
            waiting = library.send("take", name=library.subscription.name, count=2)
            library.balancer.edit = lambda data: data.replace(b'"broken"', b'"broken?')
            self.publish(library.topic, ["broken", "intact"])
            until(lambda: library.call("reported", name=library.client.name), PATIENCE, "the report")
            library.balancer.edit = lambda data: data
            self.assertEqual([item["text"] for item in waiting.result(PATIENCE)], ["broken", "intact"])

        self.each(check)

    @pytest.mark.alone
    @needs("connection-check")
    def test_changed_network(self):
        """After `checkConnection`, no request waits for the timeout of a connection that has died silently"""

        def check(library):
            self.subscribe(library)
            library.balancer.silence()
            waiting = library.send("take", name=library.subscription.name, count=1)
            published = library.send("publish", client=library.client.name, topic=f"{library.topic}-other", text="")
            self.publish(library.topic, ["while away"])
            library.call("checkConnection", client=library.client.name)
            began = time.monotonic()
            self.assertEqual(waiting.result(PATIENCE)[0]["text"], "while away")
            self.assertLess(time.monotonic() - began, 3)
            published.result(PATIENCE)
            self.assertLess(time.monotonic() - began, 8)  # A request's own timeout is 10 s.

        self.each(check)

    @needs("consumers")
    def test_consumer(self):
        """A consumer continues after a disconnect, and a new subscription delivers again exactly what was not acknowledged"""

        def check(library):
            client, consumer = self.sign_in(library, token), f"billing:{library.name}"
            subscription = client.subscribe(library.topic, consumer=consumer)
            self.publish(library.topic, numbers(3))
            self.assertEqual(subscription.texts(2), ["0", "1"])
            subscription.call("acknowledge")
            self.assertEqual(subscription.texts(1), ["2"])
            library.balancer.cut()
            self.publish(library.topic, ["3"])
            self.assertEqual(subscription.texts(1), ["3"])
            self.assertEqual(client.subscribe(library.topic, consumer=consumer).texts(2), ["2", "3"])
            self.fails("ConflictError", "topics", lambda: client.subscribe("open/others", consumer=consumer))

        self.each(check)

    @needs("moderation")
    def test_moderation(self):
        """A server removes a message, takes a room from a user and disconnects a user, and a member can do none of it"""

        def check(library):
            def call(client, op, **arguments):
                return library.call(op, client=client.name, **arguments)

            secret = clients_cluster.SECRET.encode()
            room, user = f"moderated/{library.name}/a b&é", f"kim & {library.name}"
            issued = create_token(secret, "app", 600, tidings={"server": True, "manage": [room], "subscribe": [room]})
            server, member = self.sign_in(library, lambda: issued), self.sign_in(library, lambda: token(room))
            member.publish(room, "rude")
            position = member.history(room, 1)[0]["position"]
            self.fails("ForbiddenError", ".", lambda: call(member, "removeMessage", topic=room, position=position))
            self.fails("ForbiddenError", ".", lambda: call(member, "removeFromRoom", user=user, topic=room))
            self.fails("ForbiddenError", ".", lambda: call(member, "disconnect", user=user))
            self.assertEqual(
                [call(server, "removeMessage", topic=room, position=position) for _ in range(2)], [True, False]
            )

            path = f"/v1/events?topic={urllib.parse.quote(room)}"
            headers = {
                "Authorization": f"Bearer {token(user=user)}",
                "Tidings-Grant": create_grant(secret, user, room, 600),
            }
            with urllib.request.urlopen(
                urllib.request.Request(self.first.url + path, headers=headers | {"Accept": "text/event-stream"}),
                timeout=PATIENCE,
            ):
                self.assertEqual(call(server, "disconnect", user=user), 1)
            call(server, "removeFromRoom", user=user, topic=room)
            until(lambda: self.first.get(path, headers)[0] == 403, PATIENCE, "the grant to be refused")

        self.each(check)

    def test_idle(self):
        """Subscriptions that wait use no processor, also if they start together. Ending them closes their streams"""

        def check(library):
            def ticks():
                fields = pathlib.Path(f"/proc/{library.process.pid}/stat").read_text().rsplit(")", 1)[1].split()
                return sum(map(int, fields[11:13]))

            def is_idle():  # A virtual machine may still be compiling in the first seconds.
                before = ticks()
                time.sleep(1)  # The time that is measured. A busy core would have 100 ticks.
                return ticks() - before < 10

            client = library.connect(library.url)
            for started in [
                library.send("subscribe", name=name, client=client.name, filters=[library.topic]) for name in numbers(8)
            ]:
                started.result(PATIENCE)
            until(is_idle, 10, "a second without work")
            for name in numbers(8):
                library.call("unsubscribe", name=name)
            until(lambda: not library.balancer.reading, PATIENCE, "the streams to end")

        self.each(check)
