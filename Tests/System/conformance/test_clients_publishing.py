"""Shared cases for all client libraries: the order of publishes, their batches, and the outcome of every call."""

import base64
import json
import queue
import re
import threading

import pytest

from harness import clients_cluster
from harness.access import create_grant
from harness.clients import PATIENCE, website
from harness.clients_cluster import SECRET, needs, numbers, token
from harness.node import Node, until

RULES = """anyone status, subscribe open/#, publish open/#
users messages 20/s
user root server, subscribe #
"""
STORED = {"topic": "a", "cursor": "v1~000000000000~0.1", "position": "0.1", "time": "2026-01-01T00:00:00Z"} | {
    "duplicate": False
}


def error(status, outcome="refused", **more):
    return {"error": {"status": status, "title": "Scripted", "detail": "Scripted.", "outcome": outcome, **more}}


NOT_ATTEMPTED = error(424, code="predecessor-missing")


def messages(topic, *texts, **options):
    return [{"topic": topic, "text": text, **options} for text in texts]


class ScriptedNode:
    """Holds each batch until the case answers it. So a case decides which calls share a request."""

    class Batch:
        def __init__(self, events):
            self.events = events
            self.texts = [each.get("data") or base64.b64decode(each["data_base64"]).decode() for each in events]
            self.results = queue.Queue()

        def answer(self, *results):
            self.results.put(results)

        def refuse(self, status):
            """Refuses the whole request."""
            self.results.put(status)

    def __init__(self, case):
        self.case = case
        self.batches = queue.Queue()
        self.url = case.enterContext(website(self.handle)).url

    def handle(self, request):
        body = request[re.search(r"[\[{]", request).start() :]
        batch = self.Batch(json.loads(body) if body[0] == "[" else [json.loads(line) for line in body.splitlines()])
        self.case.addCleanup(batch.answer)
        self.batches.put(batch)
        if isinstance(script := batch.results.get(), int):
            return script, {"Content-Type": "application/problem+json"}, json.dumps(error(script)["error"])
        results = [each | {"index": index} for index, each in enumerate(script)]
        failed = sum("error" in each for each in results)
        answer = {"results": results, "published": len(results) - failed, "failed": failed}
        return 200, {"Content-Type": "application/json"}, json.dumps(answer)

    def expect(self, *texts):
        """Returns the next batch, which must have exactly these messages."""
        batch = self.batches.get(timeout=PATIENCE)
        self.case.assertEqual(batch.texts, list(texts))
        return batch

    def gather(self, client, waiting):
        """Makes calls while an earlier request of their topic is unanswered, so that they all share the next one."""
        client.enqueue(messages(waiting[0]["topic"], "earlier"))
        earlier = self.expect("earlier")
        calls = client.enqueue(waiting)
        earlier.answer(STORED)
        return calls


class PublishingTests(clients_cluster.AdaptersTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        (cls.folder / "secret").write_text(SECRET)
        (cls.folder / "rules").write_text(RULES)
        options = ("--jwt-secret-file", f"{cls.folder}/secret", "--access", f"{cls.folder}/rules", "--shards", "4")
        cls.node = cls.enterClassContext(Node(*options))

    def setUp(self):
        super().setUp()
        self.add_balancers(self.node)

    def stored(self, filter):
        path = f"/v1/events?topic={filter}&since=earliest&limit=10000"
        answer = self.node.get(path, {"Authorization": f"Bearer {token(user='root')}"})[2]
        return [event["data"] for event in json.loads(answer)["events"]]

    def test_order_of_calls(self):
        """100 calls that nobody awaits are stored once and in order, through lost responses, a 429 and a killed node"""

        def enqueue(library):
            first = 20 * len(library.calls)
            library.calls.append(library.client.enqueue(messages(library.topic, *numbers(first, first + 20))))

        def lose_responses_and_throttle(library):
            library.client, library.calls, refused = library.connect(library.url), [], []
            library.client.subscribe(f"{library.topic}/other")  # With this, JavaScript has a WebSocket.
            library.balancer.loses = b'"duplicate"'
            enqueue(library)
            until(lambda: library.balancer.lost, PATIENCE, "a lost response")
            busy = self.enterContext(website(lambda request: refused.append(request) or (429, {}, "")))
            library.balancer.ports = [busy.server_address[1]]
            library.balancer.cut()
            enqueue(library)
            until(lambda: any(each.startswith("/v1/publish") for each in refused), PATIENCE, "a 429")
            library.balancer.ports, library.balancer.loses = [self.node.port], None
            enqueue(library)

        def check(library):
            enqueue(library)
            self.assertEqual([each for calls in library.calls for each in calls.summary()], ["sent"] * 100)
            self.assertEqual(self.stored(library.topic), numbers(100))

        self.each(lose_responses_and_throttle)
        self.node.kill()
        self.each(enqueue)
        self.node.start()
        self.each(check)

    def test_chain(self):
        """Each message of a batch names the one before it, and a message that is retried stays ahead of the later ones"""

        def check(library):
            node = ScriptedNode(self)
            calls = node.gather(library.connect(node.url), messages("a", "1", "2", "3"))
            first = node.expect("1", "2", "3")
            keys = [event["key"] for event in first.events]
            self.assertEqual([event.get("ifStored") for event in first.events], [None, *keys[:2]])
            first.answer(STORED, error(503), NOT_ATTEMPTED)
            second = node.expect("2", "3")
            self.assertEqual(
                [(event["key"], event.get("ifStored")) for event in second.events],
                [(keys[1], None), (keys[2], keys[1])],
            )
            second.answer(STORED, STORED)
            self.assertEqual(calls.summary(), ["sent"] * 3)

        self.each(check)

    def test_no_late_retry(self):
        """A refused message is not sent again when a later one is stored, as can happen behind a duplicate"""

        def check(library):
            node = ScriptedNode(self)
            calls = node.gather(library.connect(node.url), messages("a", "1", "2", "3"))
            node.expect("1", "2", "3").answer(error(503), STORED | {"duplicate": True}, STORED)
            self.assertEqual(calls.summary(), ["UnavailableError refused", "sent", "sent"])

        self.each(check)

    def test_unknown_outcome(self):
        """When a message ends as unknown, those that wait behind it are not sent. Later calls start afresh"""

        def check(library):
            node = ScriptedNode(self)
            client = library.connect(node.url, retry_for=0.001)
            first = client.enqueue(messages("a", "1"))
            held = node.expect("1")
            behind = client.enqueue(messages("a", "2", "3"))
            other = client.enqueue(messages("b", "other"))
            node.expect("other").answer(STORED)
            self.assertEqual(other.summary(), ["sent"])
            held.answer(error(503, "unknown"))
            self.assertEqual(
                first.summary() + behind.summary(), ["UnavailableError unknown"] + ["NotSentError refused"] * 2
            )
            self.assertRegex(behind.outcomes()[0]["error"]["message"], "earlier message")
            later = client.enqueue(messages("a", "4"))
            node.expect("4").answer(STORED)
            self.assertEqual(later.summary(), ["sent"])

        self.each(check)

    def test_refused_request_after_unknown_outcome(self):
        """Only the refusal of the message itself shows that an earlier attempt was not stored"""

        def check(library):
            node = ScriptedNode(self)
            client = library.connect(node.url)
            calls = client.enqueue(messages("a", "1"))
            node.expect("1").answer(error(503, "unknown"))
            node.expect("1").refuse(400)
            self.assertEqual(calls.summary(), ["InvalidRequestError unknown"])
            calls = client.enqueue(messages("a", "2"))
            node.expect("2").answer(error(503, "unknown"))
            node.expect("2").answer(error(400))
            self.assertEqual(calls.summary(), ["InvalidRequestError refused"])

        self.each(check)

    @pytest.mark.sampled
    def test_bad_message_fails_alone(self):
        """A message that is invalid, too large, forbidden or loses its If-Match gets its own error, and the others are stored"""
        bad = [
            ({"text": "invalid", "type": "tidings.mine"}, "InvalidRequestError refused"),
            ({"size": 1_100_000}, "InvalidRequestError refused"),
            ({"text": "needs manage", "close": True}, "ForbiddenError refused"),
            ({"text": "too late", "ifMatch": "0"}, "ConflictError refused"),
        ]

        def check(library):
            calls, expected = [{"text": "0"}], ["sent"]
            for number, (message, outcome) in enumerate(bad, 1):
                calls += [message, {"text": str(number)}]
                expected += [outcome, "sent"]
            client = self.sign_in(library, lambda: token(user=f"bad-{library.name}"))
            self.assertEqual(client.enqueue([each | {"topic": library.topic} for each in calls]).summary(), expected)
            self.assertEqual(self.stored(library.topic), numbers(5))

        self.each(check)

    @pytest.mark.sampled
    def test_burst(self):
        """2,000 publishes to different topics need at most 8 connections and 100 requests"""

        def check(library):
            requests = []
            library.balancer.edit_request = lambda data: requests.extend(re.findall(rb"POST /v1/", data)) or data
            burst = [{"topic": f"{library.topic}/{text}", "text": text} for text in numbers(2_000)]
            self.assertEqual(library.connect(library.url).enqueue(burst).summary(), ["sent"] * 2_000)
            self.assertLessEqual(library.balancer.accepted, 8)
            self.assertLessEqual(len(requests), 100)
            self.assertCountEqual(self.stored(f"{library.topic}/%2B"), numbers(2_000))

        self.each(check)

    def test_refused_topic(self):
        """A topic that a node refuses for now holds up no other"""

        def check(library):
            node = ScriptedNode(self)
            client = library.connect(node.url)
            refused = client.enqueue(messages("a", "refused"))
            node.expect("refused").answer(error(503))
            retry = node.expect("refused")
            other = client.enqueue(messages("b", "other"))
            node.expect("other").answer(STORED)
            self.assertEqual(other.summary(), ["sent"])
            retry.answer(STORED)
            self.assertEqual(refused.summary(), ["sent"])

        self.each(check)

    def test_topic_without_grant(self):
        """A topic whose grant hangs, fails or is another user's holds up no other, also if they were asked for together"""

        def check(library):
            def answer(request):
                topics = json.loads(request[1:])
                if hanging in topics:
                    is_asked.set()
                    is_done.wait(PATIENCE)
                if failing in topics:
                    return 500, {}, ""
                owners = dict.fromkeys(topics, user) | {foreign: "somebody"}
                grants = {each: create_grant(SECRET.encode(), owners[each], each, 600, publish=True) for each in topics}
                return 200, {}, json.dumps(grants)

            user, is_asked, is_done = f"grants-{library.name}", threading.Event(), threading.Event()
            self.addCleanup(is_done.set)
            hanging, failing, foreign, good = (f"{user}/{name}" for name in ("hanging", "failing", "foreign", "good"))
            client = library.connect(
                library.url,
                token_url=self.enterContext(website(lambda _: (200, {}, token(user=user)))).url,
                grant_url=self.enterContext(website(answer)).url,
            )
            late = client.enqueue(messages(hanging, "late"))
            self.assertTrue(is_asked.wait(PATIENCE))
            client.enqueue([{"topic": topic, "text": topic} for topic in (failing, foreign, good)])
            refused = client.enqueue(messages(foreign, "refused"))
            self.assertEqual(client.enqueue(messages(good, "second")).summary(), ["sent"])
            self.assertEqual((self.stored(good), refused.summary()), ([good, "second"], ["ForbiddenError refused"]))
            is_done.set()
            self.assertEqual(late.summary(), ["sent"])

        self.each(check)

    @pytest.mark.sampled
    def test_full_queue_and_close(self):
        """The queue takes 32 MiB. When the client is closed, each call learns whether its message may be stored"""

        def check(library):
            node = ScriptedNode(self)
            client = library.connect(node.url)
            first = client.enqueue(messages("a", "first"))
            node.expect("first")
            waiting = client.enqueue([{"topic": "a", "size": 8_000_000}] * 4)
            excess = client.enqueue([{"topic": "b", "size": 2_000_000}])
            self.assertEqual(excess.summary(), ["QueueFullError refused"])
            self.assertRegex(excess.outcomes()[0]["error"]["message"], "32 MiB")
            client.close()
            self.assertEqual(
                first.summary() + waiting.summary(), ["UnavailableError unknown"] + ["NotSentError refused"] * 4
            )
            self.assertEqual(self.fails("NotSentError", "closed", lambda: client.publish("a", "")).outcome, "refused")

        self.each(check)

    @needs("cancel")
    def test_cancel(self):
        """A call that is cancelled in the queue is never sent. One that is on its way stays ahead of the later ones"""

        def check(library):
            node = ScriptedNode(self)
            client = library.connect(node.url)
            first = client.enqueue(messages("a", "on its way"))
            held = node.expect("on its way")
            second, third = (client.enqueue(messages("a", text)) for text in ("cancelled", "kept"))
            for calls in (first, second):
                calls.cancel(0)
                self.assertEqual(calls.summary(), ["Cancelled"])
            held.answer(error(503, "unknown"))
            node.expect("on its way", "kept").answer(STORED, STORED)
            self.assertEqual(third.summary(), ["sent"])

        self.each(check)

    def test_dropped(self):
        """An unstored message that waits for a second or fails is dropped without an error, unless it is invalid or forbidden"""

        def check(library):
            node = ScriptedNode(self)
            client = library.connect(node.url)
            node.gather(client, messages("a", "warm"))
            held = node.expect("warm")
            self.assertEqual(client.enqueue(messages("a", "1", "2", stored=False)).summary(), ["dropped"] * 2)
            held.answer(STORED)
            refused = client.enqueue(messages("b", "3", stored=False))
            node.expect("3").answer(error(503, "unknown"))
            self.assertEqual(refused.summary(), ["dropped"])
            stored = client.enqueue(messages("b", "4"))
            node.expect("4").answer(STORED)
            self.assertEqual(stored.summary(), ["sent"])

            client = library.connect(library.url)
            bad = [{"topic": topic, "text": "", "stored": False} for topic in ("open/+", "private")]
            self.assertEqual(
                client.enqueue(bad).summary(), ["InvalidRequestError refused", "AuthenticationError refused"]
            )

        self.each(check)

    def test_pointer(self):
        """A pointer that moves 60 times a second under `messages 20/s` never jumps back, and no call fails"""

        def check(library):
            watcher = library.connect(self.node.url).subscribe(library.topic, since=None)
            seen = library.send("take", name=watcher.name, count=1)
            client = self.sign_in(library, lambda: token(user=f"pointer-{library.name}"))
            client.subscribe(f"{library.topic}/other")  # With this, JavaScript has a WebSocket.
            outcomes = client.enqueue(messages(library.topic, *numbers(90), stored=False), interval=1 / 60).summary()
            self.assertLessEqual(set(outcomes), {"sent", "dropped"})
            client.publish(library.topic, "90")
            places = [int(seen.result(PATIENCE)[0]["text"])]
            while places[-1] != 90:
                places += map(int, watcher.texts(1))
            self.assertEqual(places, sorted(set(places)))
            self.assertIn("sent", outcomes)

        self.each(check)
