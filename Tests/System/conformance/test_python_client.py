"""What only the Python library has. test_clients.py has the cases that all libraries share."""

import asyncio
import concurrent.futures
import contextlib
import copy
import datetime
import gc
import http.client
import http.server
import os
import pathlib
import signal
import ssl
import subprocess
import sys
import tempfile
import threading
import time
import unittest
import unittest.mock
import urllib.request

from harness.access import create_token
from harness.documents import PYTHON_CLIENT
from harness.node import BINARY, free_port, until
from harness.node_test import NodeTest
from harness.python_client import PATIENCE, Retries, data, lossy_proxy, serve, take, tidings


class ClientTest(NodeTest):
    shards = 16  # With several shards, a cursor has several parts.

    def setUp(self):
        self.retries = Retries(self)
        self.client = self.connect(self.node.url)

    def connect(self, urls, **options):
        return self.enterContext(tidings.Client(urls, **options))

    def subscribe(self, filters, **options):
        return self.client.subscribe(filters, timeout=PATIENCE, **options)

    def stored(self, topic):
        return [event.get("data") for event in self.node.json(f"/v1/events?topic={topic}&since=earliest")["events"]]

    def refusal(self, kind, function, *arguments, **options):
        """Returns the error, and checks that the library has not retried."""
        with self.assertRaises(kind) as caught:
            function(*arguments, **options)
        self.assertEqual(self.retries.records, [])
        return caught.exception

    def refusal_after_end(self, kind, subscription):
        """The node ends the stream, and refuses the next one. The library must not retry that refusal."""
        self.assertRaises(kind, next, subscription)
        self.assertEqual([each for each in self.retries.records if "ended the stream" not in each.getMessage()], [])


class PublishingTests(ClientTest):
    def test_options(self):
        """Python: a publish can have a key, a condition, a content type and a time to live"""
        first = self.client.publish("options", "<a/>", key="k", if_match="0", content_type="text/xml")
        again = self.client.publish("options", "<a/>", key="k", if_match="0")
        self.assertEqual((first.duplicate, again.duplicate, again.position), (False, True, first.position))
        self.refusal(tidings.ConflictError, self.client.publish, "options", "b", if_match="0")
        self.assertRaisesRegex(TypeError, "'ttl' must be a number of seconds", self.client.set, "options", 1, ttl="1h")
        self.client.publish("options", "short-lived", if_match=first.position, ttl=0.05)
        until(lambda: self.stored("options") == ["<a/>"], PATIENCE, "the message to expire")
        message = next(self.subscribe("options", since=datetime.datetime.now() - datetime.timedelta(minutes=5)))
        self.assertEqual(message.content_type, "text/xml")
        self.assertLess(abs(message.time.timestamp() - time.time()), 300)

    def test_enqueue(self):
        """Python: `enqueue` takes the data as it is during the call, and logs a failure that nobody reads"""
        data = {}
        calls = [self.client.enqueue("enqueued", data.update(number=number) or data) for number in range(20)]
        self.client.enqueue("enqueued", "too late", if_match="0")
        self.client.publish("enqueued", "end")
        self.assertTrue(all(call.result(PATIENCE).position for call in calls))
        self.assertEqual(self.stored("enqueued"), [*({"number": number} for number in range(20)), "end"])
        until(lambda: gc.collect() >= 0 and self.retries.records, PATIENCE, "the report")
        self.assertRegex(self.retries.records[0].getMessage(), "nobody has read its result.*If-Match")

    def test_waiting_for_room(self):
        """Python: when the queue is full, `enqueue` fails, and `publish` waits in the order of its calls"""

        async def run():
            async with tidings.AsyncClient(self.node.url) as client:
                first, second = (client.enqueue("room", "x" * 2_000) for _ in range(2))
                await asyncio.gather(first, *(client.publish("room", number) for number in range(20)))
                self.assertIsInstance(second.exception(), tidings.QueueFullError)

        with unittest.mock.patch("tidings._publishing.MAX_QUEUE_BYTES", 3_000):
            asyncio.run(run())
        self.assertEqual(self.stored("room")[1:], list(range(20)))

    def test_outcome(self):
        """Python: a publish that gives up says whether the message may be stored, and has the key to repeat it"""
        nowhere = f"http://127.0.0.1:{free_port()}"
        for urls, outcome in [
            (nowhere, "refused"),
            ([lossy_proxy(self, self.node, lambda _: True), nowhere], "unknown"),
        ]:
            with self.assertRaisesRegex(tidings.UnavailableError, f"{nowhere}.*Check the address") as caught:
                self.connect(urls, retry_for=0).publish("outcome", "once")
            self.assertEqual(caught.exception.outcome, outcome)
        self.assertTrue(self.client.publish("outcome", "once", key=caught.exception.key).duplicate)

    def test_invalid(self):
        """Python: a request that cannot succeed fails at once, with the reason"""
        for reason, function, arguments, options in [
            ("line break", self.client.publish, ("a", ""), {"type": "a\nb"}),
            ("only one", self.client.subscribe, ("a",), {"last": 1, "since": "5m"}),
        ]:
            with self.subTest(reason):
                error = self.refusal(tidings.InvalidRequestError, function, *arguments, **options)
                self.assertRegex(str(error), reason)
                self.assertEqual(error.outcome, "refused")

    def test_wrong_address(self):
        """Python: an address that is not a node fails at once, unless another address is one"""

        class Website(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                self.rfile.read(int(self.headers["Content-Length"]))
                self.send_error(int(self.path.split("/")[1]))

            def log_message(self, *_):
                pass

        website = serve(self, http.server.HTTPServer(("127.0.0.1", 0), Website))
        self.refusal(tidings.AddressError, tidings.Client, [])
        self.refusal(tidings.AddressError, self.connect(f"{self.node.url}/prefix").subscribe, "address")
        self.connect([f"{website}/404", f"{website}/502", self.node.url]).publish("address", "found")
        self.assertEqual(self.stored("address"), ["found"])

    def test_threads_and_fork(self):
        """Python: threads share a client, and a forked process continues to use it"""
        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda number: self.client.publish("shared", number), range(20)))
        if (child := os.fork()) == 0:
            try:
                signal.alarm(PATIENCE)
                self.client.publish("shared", 20)
                self.client.close()
            finally:
                os._exit(0)
        os.waitpid(child, 0)
        self.client.publish("shared", 21)
        self.assertEqual((sorted(self.stored("shared")), self.retries.records), (list(range(22)), []))

    def test_state_after_fork(self):
        """Python: in a forked process, a state and a subscription say that they have ended, and the parent's continue"""
        state, subscription = self.client.state("forked"), self.subscribe("forked")
        if (child := os.fork()) == 0:
            try:
                signal.alarm(PATIENCE)
                with state, subscription:
                    assert (state.is_complete, state.connection_state, subscription.connection_state) == (
                        False,
                        "closed",
                        "closed",
                    )
                    assert "after the fork" in str(state.error)
                    for items in (subscription, state.changes()):
                        self.assertRaisesRegex(tidings.TidingsError, "after the fork", next, items)
                os._exit(0)
            finally:
                os._exit(1)
        assert os.waitpid(child, 0)[1] == 0
        self.client.set("forked", "later")
        assert (next(subscription).data, next(state.changes()).value) == ("later", "later")

    def test_after_main_thread(self):
        """Python: a thread can use a client after the main thread has ended, and the process then exits"""
        program = f"""if True:
            import threading, tidings
            client = tidings.Client("http://localhost:{self.port}", token=lambda: "ignored")
            threading.Thread(target=lambda: (threading.main_thread().join(), client.publish("late", "stored"))).start()"""
        done = subprocess.run(
            [sys.executable, "-B", "-c", program], cwd=PYTHON_CLIENT, capture_output=True, text=True, timeout=PATIENCE
        )
        self.assertEqual((done.stderr, self.stored("late")), ("", ["stored"]))


class SubscribingTests(ClientTest):
    def test_resume(self):
        """Python: the cursor of each item resumes exactly after it, in the middle of a response and across shards"""
        for number in range(12):
            self.client.publish(f"resume/{number % 5}", number, close=number == 8)
        subscription = self.subscribe("resume/#", since="earliest")
        start = subscription.cursor
        items = take(subscription, 12)
        self.assertEqual(subscription.cursor, items[-1].cursor)
        self.assertGreater(len({item.position.split(".")[0] for item in items}), 1)
        self.client.publish("resume/0", "end")
        for index, cursor in enumerate([start, *(item.cursor for item in items)]):
            rest = take(self.subscribe("resume/#", cursor=cursor), 13 - index)
            self.assertCountEqual(data(rest), [*data(items[index:]), "end"])

    def test_add_from_another_thread(self):
        """Python: a thread that waits for an item gets that of a filter which another thread adds, and none of a removed one"""
        subscription = self.subscribe([])
        with concurrent.futures.ThreadPoolExecutor() as pool:
            waiting = pool.submit(next, subscription)
            subscription.add("threads/1")
            self.client.publish("threads/1", "first")
            self.assertEqual(waiting.result().data, "first")
        self.client.publish("threads/2", "removed")
        subscription.add("threads/2", last=1)
        subscription.remove("threads/2")
        self.client.publish("threads/1", "second")
        self.assertEqual((next(subscription).data, subscription.filters), ("second", ["threads/1"]))

    def test_add_long_before_reading(self):
        """Python: an added filter loses nothing, also if more waits for it than the inbox holds"""
        subscription = self.subscribe("patient/kept")
        subscription.add("patient/added")
        texts = [str(number) * 600_000 for number in range(8)]
        for text in texts:
            self.client.publish("patient/added", text)
        self.assertEqual([getattr(item, "data", item) == text for text, item in zip(texts, subscription)], [True] * 8)
        self.client.publish("patient/added", "live")
        self.assertEqual(next(subscription).data, "live")

    def test_state_loses_a_listed_topic(self):
        """Python: `dict(state)` and a loop first list the topics, and can still read one that is removed meanwhile"""
        for topic in ("listed/kept", "listed/gone"):
            self.client.set(topic, 1)
        with self.client.state("listed/+") as state, self.client.state("listed/kept") as other:
            gone, kept = sorted(state.keys())
            self.client.set("listed/kept", 2)
            self.client.clear("listed/gone")
            until(lambda: state == {"listed/kept": 2}, PATIENCE, "the changes")
            self.assertEqual((state[gone], state[kept]), (1, 2))
            self.assertEqual((gone in state, state.get(gone)), (False, None))
            self.assertRaises(KeyError, lambda: state["listed/gone"])
            self.assertRaises(KeyError, lambda: other[gone])
            self.assertIs(type(copy.deepcopy(gone)), str)

    def test_update(self):
        """Python: the plain client calls the function on the caller's thread, and again after a conflict"""

        def add(count):
            threads.append(threading.current_thread())
            if count is None:
                self.client.set("updated/count", 10)
            return (count or 0) + 1

        threads = []
        assert self.client.update("updated/count", add).data == 11
        assert threads == [threading.current_thread()] * 2
        assert self.client.values("updated/+", decode=str) == {"updated/count": "11"}
        self.assertRaises(tidings.InvalidValueError, self.client.values, "updated/+", decode=dict)
        with self.client.state("updated/+", decode=int) as state:
            self.client.set("updated/bad", "no number")
            until(lambda: state.errors, PATIENCE, "the bad value")
            assert len(state) == 1
            assert self.client.update("updated/count", lambda _: tidings.CLEAR).changed
            until(lambda: len(state) == 0, PATIENCE, "the cleared value")

    def test_start_timeout(self):
        """Python: plain code cannot cancel a start that waits for its node, so it can set a time limit"""
        client = self.connect(f"http://127.0.0.1:{free_port()}", retry_for=0)
        self.assertRaises(TimeoutError, client.state, "lots/+", start_timeout=0.2)
        self.assertRaises(TimeoutError, client.subscribe, "lots/+", start_timeout=0.2)

    def test_slow_reader_of_changes(self):
        """Python: a reader of a state gets only the newest change of a topic, and none of a value that has come and gone"""
        self.client.set("slow/kept", 1)
        with self.client.state("slow/+") as state:
            changes = state.changes()
            self.assertEqual(next(changes).value, 1)
            self.client.set("slow/brief", 1)
            until(lambda: "slow/brief" in state, PATIENCE, "the value")
            self.client.clear("slow/brief")
            self.client.set("slow/kept", 2)
            self.client.set("slow/kept", 3)
            until(lambda: state == {"slow/kept": 3}, PATIENCE, "the newest value")
        self.assertEqual([(change.topic, change.value) for change in changes], [("slow/kept", 3)])
        self.assertEqual((state.is_complete, state.connection_state), (False, "closed"))

    def test_lost_responses(self):
        """Python: a subscription receives each message once although responses are lost"""
        losses = iter([True, False] * 4)
        client = self.connect(lossy_proxy(self, self.node, lambda _: next(losses, False)))
        subscription = client.subscribe("lossy", timeout=PATIENCE)
        for number in range(4):
            self.client.publish("lossy", number)
            self.assertEqual(next(subscription).data, number)
        self.assertEqual(len(self.retries.records), 4)

    def test_start(self):
        """Python: a subscription starts with new messages, the last ones or the current values"""
        for number in range(4):
            self.client.publish(f"start/{number % 2}", number, retain=True)
        new, last, current = (
            self.subscribe("start/0"),
            self.subscribe("start/0", last=1),
            self.subscribe("start/+", retained=True),
        )
        self.client.publish("start/0", 4)
        self.assertEqual((next(new).data, data(take(last, 2))), (4, [2, 4]))
        first, second, live = take(current, 3)
        self.assertEqual(
            ({first.data, second.data}, live.data, first.retained, live.retained), ({2, 3}, 4, True, False)
        )
        self.assertCountEqual(data(take(self.subscribe("start/+", retained=True, cursor=first.cursor), 2)), [2, 3])
        self.assertEqual(next(self.subscribe("start/+", retained=True, cursor=second.cursor)).data, 4)

    def test_foreign_gap(self):
        """Python: a gap is an item, and only the cursor after it passes it"""
        self.client.publish("gap", "first")
        subscription = self.subscribe("gap", cursor="v1~000000000000~3.7")
        self.assertEqual(subscription.cursor, "v1~000000000000~3.7")
        gap, message = take(subscription, 2)
        self.assertEqual((type(gap), gap.reason, message.data), (tidings.Gap, "foreign", "first"))
        self.assertEqual(next(self.subscribe("gap", cursor=gap.cursor)), message)

    def test_closed(self):
        """Python: a subscription ends after the last message of its topics, and a closed topic refuses messages"""
        live, notified = self.subscribe(["closed/1", "closed/2"]), self.subscribe("closed/+", include_closed=True)
        self.client.publish("closed/1", "last", close=True)
        self.assertEqual(next(live).data, "last")
        self.assertEqual(
            [(item.data, item.type) for item in take(notified, 2)], [("last", None), (None, "tidings.closed")]
        )
        self.client.publish("closed/2", "", close=True)
        self.assertEqual(list(live), [])
        (last,) = self.subscribe("closed/1", since="earliest")
        self.assertEqual(
            (last.data, list(self.subscribe("closed/1", cursor=last.cursor)), list(self.subscribe("closed/1"))),
            ("last", [], []),
        )
        self.refusal(tidings.TopicClosedError, self.client.publish, "closed/1", "too late")

    def test_consumer(self):
        """Python: a consumer delivers again exactly what was not acknowledged"""
        subscription = self.subscribe("bills", consumer="billing:1")
        for number in range(4):
            self.client.publish("bills", number)
        items = take(subscription, 4)
        self.client.publish("bills", 4)
        self.assertEqual(next(subscription).data, 4)
        subscription.ack(items[1])
        for _ in range(2):  # Reading alone acknowledges nothing.
            self.assertEqual(data(take(self.subscribe("bills", consumer="billing:1"), 3)), [2, 3, 4])
        self.refusal(tidings.ConflictError, self.subscribe, "others", consumer="billing:1")
        self.refusal(ValueError, self.subscribe("bills").ack, items[0])
        self.node.request("DELETE", "/v1/consumers/billing:1")
        self.refusal(tidings.InvalidRequestError, subscription.ack, items[2])

    def test_interruptions(self):
        """Python: a subscription continues after a timeout or a cancellation, and fails when its client is closed"""

        async def run():
            async with tidings.AsyncClient(self.node.url) as client:
                impatient = await client.subscribe("quiet", timeout=0.05)
                with self.assertRaisesRegex(TimeoutError, "quiet"):
                    await anext(impatient)
                subscription = await client.subscribe("quiet", timeout=PATIENCE)
                for number in range(10):
                    waiting = asyncio.ensure_future(anext(subscription))
                    for _ in range(number * 3):  # Each round cancels at a later step of the request.
                        await asyncio.sleep(0)
                    self.assertTrue(waiting.cancel())
                    await client.publish("quiet", number)
                    self.assertEqual(((await anext(subscription)).data, waiting.cancelled()), (number, True))
                waiting = asyncio.ensure_future(anext(subscription))
                await client.publish("elsewhere", "")
            with self.assertRaisesRegex(tidings.TidingsError, "The client is closed"):
                await waiting
            self.assertEqual(asyncio.all_tasks(), {asyncio.current_task()})

        asyncio.run(run())


class AccessTests(ClientTest):
    SECRET = "new secret " * 4 + "\n" + "old secret " * 4 + "\n"

    @classmethod
    def setUpClass(cls):
        cls.folder = folder = pathlib.Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        (folder / "secret").write_text(cls.SECRET)
        (folder / "rules").write_text(
            "user ann publish ann/#\nuser limited messages 1/s\nclaim role=staff publish staff\n"
        )
        subprocess.run(
            [BINARY, "passwd", folder / "passwords", "ann"], input=b"correct horse", check=True, capture_output=True
        )
        subprocess.run([BINARY, "certificate", "--out", folder], check=True, capture_output=True)
        cls.https = f"127.0.0.1:{free_port()}"
        cls.options = (
            "--jwt-secret-file",
            folder / "secret",
            "--access",
            folder / "rules",
            "--password-file",
            folder / "passwords",
            "--https",
            cls.https,
            "--certificate",
            folder / "node.pem",
            "--key",
            folder / "node-key.pem",
        )
        super().setUpClass()

    def token(self, user="bob", **options):
        return tidings.create_token(self.SECRET, user, **options)

    def test_refusal(self):
        """Python: a token allows what it names, and refused credentials fail at once"""
        bob = self.connect(
            self.node.url, token=self.token(publish="bob/#", subscribe=["bob/1"], claims={"role": "staff"})
        )
        bob.publish("bob/1", "mine")
        bob.publish("staff", "")
        self.assertEqual(next(bob.subscribe("bob/1", last=1)).data, "mine")
        self.refusal(tidings.ForbiddenError, bob.publish, "ann/1", "")
        self.refusal(tidings.ForbiddenError, bob.subscribe, "bob/#")
        for token in [
            None,
            "nonsense",
            self.token(publish="#", expires_in=-600),
            tidings.create_token("x" * 32, "bob", publish="#"),
        ]:
            self.refusal(tidings.AuthenticationError, self.connect(self.node.url, token=token).publish, "bob/1", "")

    def test_tls(self):
        """Python: a client signs in with a password over TLS, and refuses a certificate that it does not trust"""
        options = {"urls": f"https://{self.https}", "auth": ("ann", "correct horse")}
        self.connect(**options, tls=ssl.create_default_context(cafile=self.folder / "ca.pem")).publish("ann/1", "")
        self.refusal(tidings.AddressError, self.connect(**options).publish, "ann/1", "")

    def test_renewal_is_early(self):
        """Python: a token is reused, and replaced before the node has to refuse it"""
        tokens = [self.token(subscribe="early") for _ in range(2)]
        client = self.connect(self.node.url, token=tokens.pop)
        client.subscribe("early")
        client.subscribe("early")
        self.assertEqual(len(tokens), 1)
        # The node accepts the first token for ten minutes, so only the library's clock can be the reason.
        with unittest.mock.patch("time.time", return_value=time.time() + 550):
            client.subscribe("early")
        self.assertEqual(tokens, [])

    def test_new_grant(self):
        """Python: after a refusal, the client asks for a new token once"""

        async def token():
            calls.append(None)
            return self.token(subscribe=rooms)

        async def run():
            async with tidings.AsyncClient(self.node.url, token=token) as client:
                await asyncio.gather(*(client.subscribe("rooms/1") for _ in range(5)))
                self.assertEqual(len(calls), 1)
                rooms.append("rooms/2")
                await client.subscribe("rooms/2")
                with self.assertRaises(tidings.ForbiddenError):
                    await client.subscribe("rooms/3")
                self.assertEqual(len(calls), 3)

        calls, rooms = [], ["rooms/1"]
        asyncio.run(run())

    def test_token_function(self):
        """Python: a token function is called again after a network error, but not after other errors"""

        def token():
            if errors:
                raise errors.pop()
            return self.token(publish="function")

        errors = [ConnectionError(), KeyError()]
        client = self.connect(self.node.url, token=token)
        self.refusal(KeyError, client.publish, "function", "")
        client.publish("function", "")
        self.assertEqual(len(self.retries.records), 1)

    def test_revocation(self):
        """Python: a waiting subscription fails when its user is revoked"""
        subscription = self.connect(self.node.url, token=lambda: self.token("eve", subscribe="a")).subscribe(
            "a", timeout=PATIENCE
        )
        with open(self.folder / "rules", "a") as rules:
            rules.write("revoke user eve\n")
        with self.assertRaisesRegex(tidings.AuthenticationError, "revoked"):
            next(subscription)

    def test_remove_from_room(self):
        """Python: a server takes one room from a user, whose other room continues"""

        def grants(topics):
            return {topic: tidings.create_grant(self.SECRET, 7, topic) for topic in topics if topic in rooms}

        rooms = ["rooms/lost", "rooms/kept"]
        member = self.connect(self.node.url, token=self.token(7), grants=grants)
        server = self.connect(self.node.url, token=self.token("server", server=True, manage="rooms/#"))
        lost, kept = [member.subscribe(room, timeout=PATIENCE) for room in rooms]
        self.refusal(tidings.ForbiddenError, member.remove_from_room, "ann", "rooms/kept")
        rooms.remove("rooms/lost")
        server.remove_from_room(7, "rooms/lost")
        self.refusal_after_end(tidings.ForbiddenError, lost)
        server.publish("rooms/kept", "still here")
        self.assertEqual(next(kept).data, "still here")

    def test_removing(self):
        """Python: a server removes a message and deletes a topic, and a member that may only publish can do neither"""
        topic = "moderated/a b?é"
        member = self.connect(self.node.url, token=self.token(publish=topic))
        server = self.connect(self.node.url, token=self.token("server", server=True, manage=topic, subscribe=topic))
        position = member.publish(topic, "rude").position
        member.publish(topic, "kind")
        self.refusal(tidings.ForbiddenError, member.remove_message, topic, position)
        self.refusal(tidings.ForbiddenError, member.delete_topic, topic)
        with self.assertRaisesRegex(tidings.InvalidRequestError, "Invalid topic: .* wildcards"):
            server.delete_topic("moderated/#")
        self.assertEqual([server.remove_message(topic, position) for _ in range(2)], [True, False])
        kind, notice = server.history(topic)
        self.assertEqual(
            (kind.data, notice.type, notice.properties), ("kind", "tidings.removed", {"removed": position})
        )
        self.assertEqual([server.delete_topic(topic) for _ in range(2)], [True, False])
        self.assertEqual(server.history(topic), [])

    def test_disconnect(self):
        """Python: a server closes the connections of one user"""
        server = self.connect(self.node.url, token=self.token("server", server=True, manage="a"))
        user = "kim & co/1"
        request = urllib.request.Request(
            f"{self.node.url}/v1/events?topic=a",
            headers={"Accept": "text/event-stream", "Authorization": f"Bearer {self.token(user, subscribe='a')}"},
        )
        with urllib.request.urlopen(request, timeout=PATIENCE) as stream:
            self.assertEqual(
                [server.disconnect(name) for name in ("kim", user)],
                [tidings.Disconnected(0, ()), tidings.Disconnected(1, ())],
            )
            with contextlib.suppress(http.client.IncompleteRead):
                stream.read()  # Only returns when the connection has ended.

    def test_members(self):
        """Python: a server lists who is present in a room, if it may subscribe to it"""
        server = self.connect(self.node.url, token=self.token("server", subscribe="hall é"))
        self.assertEqual(server.members("hall é"), tidings.Presence(0, ()))
        self.refusal(tidings.ForbiddenError, server.members, "other")
        self.assertRaises(ValueError, server.members, "hall/+")
        request = urllib.request.Request(
            f"{self.node.url}/v1/events?topic=hall%20%C3%A9&enter=hall%20%C3%A9&memberData=7",
            headers={"Accept": "text/event-stream", "Authorization": f"Bearer {self.token('joy', subscribe='hall é')}"},
        )
        with urllib.request.urlopen(request, timeout=PATIENCE):
            until(lambda: server.members("hall é").count == 1, PATIENCE, "the member")
            self.assertEqual(
                [(each.id, each.data, each.since.tzname()) for each in server.members("hall é").members],
                [("joy", 7, "UTC")],
            )

    def test_sign_out(self):
        """Python: an administrator revokes the tokens that a user has"""
        subscription = self.connect(self.node.url, token=self.token("lee", subscribe="a")).subscribe(
            "a", timeout=PATIENCE
        )
        self.connect(self.node.url, token=self.token("server", admin=True)).sign_out("lee")
        self.refusal_after_end(tidings.AuthenticationError, subscription)

    def test_missing_user_or_room(self):
        """Python: a missing user or topic is an error, and signs or revokes nothing"""
        server = self.connect(self.node.url, token=self.token("server", admin=True))
        for missing in (None, ""):
            for call, *arguments in [
                (tidings.create_token, self.SECRET, missing),
                (lambda sub: self.token("server", server=True, claims={"sub": sub}), missing),
                (tidings.create_grant, self.SECRET, missing, "a"),
                (server.sign_out, missing),
                (server.disconnect, missing),
                (server.remove_from_room, missing, "a"),
                (server.remove_from_room, "max", missing),
            ]:
                self.assertRaises(ValueError, call, *arguments)

    def test_rate_limit(self):
        """Python: a client beyond its limit waits as long as Retry-After says"""
        client = self.connect(self.node.url, token=self.token("limited", publish="limited"))
        until(lambda: client.publish("limited", "") and self.retries.records, PATIENCE, "the limit")
        self.assertIn("429", self.retries.records[0].getMessage())
        self.assertGreaterEqual(self.retries.delays[0], 1)

    def test_limit_beyond_retries(self):
        """Python: a limit that lasts longer than retry_for fails the publish at once, with an error of its own"""
        permissions = {"publish": ["limited"], "writes": "1KiB/day"}
        token = create_token(b"new secret " * 4, "thrifty", 600, tidings=permissions)
        client = self.connect(self.node.url, token=token)
        client.publish("limited", "x" * 2000)
        with self.assertRaisesRegex(tidings.LimitError, "writes 1KiB/day") as caught:
            client.publish("limited", "x")
        self.assertGreater(caught.exception.retry_after, 80_000)
        self.assertEqual((caught.exception.outcome, self.retries.records), ("refused", []))

    def test_relay(self):
        """Python: a relay that may not subscribe to its stop topic fails before it reads its source, and tells its readers"""
        client = self.connect(self.node.url, token=self.token(manage="run", subscribe="run"))
        self.refusal(tidings.ForbiddenError, client.relay, "run", ["unread"])
        self.assertEqual(
            [item.type for item in client.subscribe("run", since="earliest", timeout=PATIENCE)], ["started", "failed"]
        )


if __name__ == "__main__":
    unittest.main()
