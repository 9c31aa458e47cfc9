"""Shared cases for all client libraries: what they download, and what proxies and broken connections do to it."""

import concurrent.futures
import gzip
import itertools
import re
import shutil
import threading

import pytest

from harness import clients_cluster, downloads
from harness.clients import PATIENCE, LastBytes
from harness.clients_cluster import needs
from harness.node import Node, free_port
from harness.proxies import Nginx

ALLOWED_REQUESTS = 2
CLIENTS = 40  # of each library, whose connections are cut at the same time
REQUEST = re.compile(rb"(GET|POST) /v1/")


def on_compressed_responses(change):
    """Returns a function for `Balancer.edit` that collects each compressed response, and sends `change(head, body)` instead."""
    connection = threading.local()  # The balancer has a thread for each connection.

    def edit(data):
        response = getattr(connection, "held", b"") + data
        head, _, body = response.partition(b"\r\n\r\n")
        if not (head.startswith(b"HTTP/") and b"content-encoding: gzip" in head.lower()):
            return data
        length = re.search(rb"(?i)content-length: (\d+)", head)
        is_complete = len(body) >= int(length[1]) if length else body.endswith(b"\r\n0\r\n\r\n")
        connection.held = b"" if is_complete else response
        return change(head + b"\r\n\r\n", body) if is_complete else b""

    return edit


def without_chunks(body):
    content = b""
    while body:
        line, _, body = body.partition(b"\r\n")
        size = int(line, 16)
        content, body = content + body[:size], body[size + 2 :]
    return content


class StreamTests(clients_cluster.AdaptersTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.node = cls.enterClassContext(Node())
        cls.backlog = cls.store("backlog", 200)

    def setUp(self):
        super().setUp()
        self.add_balancers(self.node)

    @classmethod
    def store(cls, topic, count):
        """Publishes the answer of a model, and returns its pieces."""
        messages = downloads.answer(topic, count)
        downloads.publish(cls.node, messages)
        return [message["data"] for message in messages]

    def check_backlog(self, library, client):
        """The client gets all stored messages once, and then a new one."""
        subscription = client.subscribe("backlog", library.topic)
        self.assertEqual(subscription.texts(len(self.backlog)), self.backlog)
        self.node.publish(library.topic, "live")
        self.assertEqual(subscription.texts(1), ["live"])

    # -- Catching up

    @pytest.mark.sampled
    @needs("catch-up")
    def test_download(self):
        """An answer of 17 kB in 3,000 messages costs at most 60 kB and two requests: after an outage, on a new client, and on a busy one"""

        def measure(library, situation, read):
            def admit(data):
                # The messages must arrive without an answer to any further request.
                if REQUEST.match(data) and next(requests) > ALLOWED_REQUESTS:
                    has_arrived.wait()
                return data

            sizes, requests, has_arrived = [], itertools.count(1), threading.Event()
            library.balancer.edit = lambda data: sizes.append(len(data)) or data
            library.balancer.edit_request = admit
            library.balancer.ports = [self.node.port]
            try:
                self.assertEqual([item["text"] for item in read()], texts, situation)
            except TimeoutError:
                self.fail(f"{situation}: {ALLOWED_REQUESTS} requests have not brought all messages")
            finally:
                has_arrived.set()
            print(f"{library.name}, {situation}: {sum(sizes)} bytes")
            self.assertLessEqual(sum(sizes), downloads.ALLOWED_FOR_ANSWER, situation)

        def go_offline(library):
            library.subscription = library.connect(library.url, deflate=True).subscribe("answer", since=None)
            library.balancer.ports = []
            library.balancer.cut()

        def check(library):
            measure(library, "after an outage", lambda: library.subscription.take(len(texts)))
            library.call("reset")
            client = library.connect(library.url, deflate=True)
            measure(library, "new client", lambda: client.subscribe("answer").take(len(texts)))
            library.call("reset")
            client = library.connect(library.url, deflate=True)
            other = client.subscribe(library.topic, since=None)
            self.node.publish(library.topic, "live")
            self.assertEqual(other.texts(1), ["live"])
            measure(library, "open connection", lambda: client.subscribe("answer").take(len(texts)))

        self.each(go_offline)
        texts = self.store("answer", 3_000)
        self.assertGreaterEqual(len("".join(texts)), 16_500)
        self.each(check)

    @pytest.mark.sampled
    @needs("catch-up")
    def test_busy_topic(self):
        """A client that is far behind at each of its requests gets a live stream with the second one"""

        def check(library):
            def fall_behind(data):
                if REQUEST.match(data) and len(rounds) < 6:
                    rounds.append(data)
                    texts.extend(self.store(library.topic, 200))
                return data

            rounds, texts = [], []
            library.balancer.edit_request = fall_behind
            subscription = library.connect(library.url).subscribe(library.topic)
            received = subscription.texts(200)
            # Only a client that polls still sends requests now.
            for _ in range(6):
                self.node.publish(library.topic, "live")
                while (text := subscription.texts(1)[0]) != "live":
                    received.append(text)
            self.assertEqual(received, texts[: len(received)])
            self.assertLessEqual(sum(b"text/event-stream" in request for request in rounds), 2)

        self.each(check)

    @pytest.mark.sampled
    @needs("catch-up")
    def test_cut_while_catching_up(self):
        """Nothing is lost or repeated if a compressed response breaks in its header, its data or its checksum"""

        def check(library):
            def cut(head, body):
                places = [*range(16), *(len(body) * ninth // 9 for ninth in range(1, 9)), *range(-16, 0)]
                number = next(responses)
                return LastBytes(head + body[: places[number]]) if number < CLIENTS else head + body

            def read(_):
                subscription = library.connect(library.url).subscribe("backlog", library.topic)
                self.assertEqual(subscription.texts(len(self.backlog)), self.backlog)
                return subscription

            responses = itertools.count()
            library.balancer.edit = on_compressed_responses(cut)
            with concurrent.futures.ThreadPoolExecutor(CLIENTS) as pool:
                subscriptions = list(pool.map(read, range(CLIENTS)))
                self.node.publish(library.topic, "live")
                self.assertEqual(list(pool.map(lambda each: each.texts(1), subscriptions)), [["live"]] * CLIENTS)
            self.assertGreaterEqual(next(responses), CLIENTS)

        self.each(check)

    @needs("catch-up")
    def test_unpacking_proxy(self):
        """A client catches up and becomes live through a proxy that removes the compression"""

        def check(library):
            def unpack(head, body):
                unpacked.append(gzip.decompress(without_chunks(body) if b"chunked" in head else body))
                plain = re.sub(rb"(?i)\r\n(content-encoding|content-length|transfer-encoding):[^\r]*", b"", head)
                return b"%sContent-Length: %d\r\n\r\n%s" % (plain[:-2], len(unpacked[-1]), unpacked[-1])

            unpacked = []
            library.balancer.edit = on_compressed_responses(unpack)
            self.check_backlog(library, library.connect(library.url))
            self.assertTrue(unpacked)

        self.each(check)

    def test_node_without_compression(self):
        """A client catches up with a node that ignores its request for a compressed stream"""

        def check(library):
            library.balancer.edit_request = lambda data: re.sub(rb"; *catch-up=gzip", b"", data)
            self.check_backlog(library, library.connect(library.url))

        self.each(check)

    # -- Streams

    @pytest.mark.sampled
    def test_cut_at_any_byte(self):
        """Nothing is lost or repeated if the connection breaks at any byte of a message, also inside a character"""

        def check(library):
            def cut(data):
                if text.encode() not in data or (place := next(places, None)) is None:
                    return data
                # On Linux, Foundation's URLSession crashes if a connection is closed within the head of a response.
                head = data.find(b"\r\n\r\n") + 4 if data.startswith(b"HTTP/") else 0
                lengths.append(len(data) - head)
                return LastBytes(data[: head + place])

            topic = library.name  # It is short, because each byte costs a connection.
            subscriptions = [library.connect(library.url).subscribe(topic, since=None) for _ in range(CLIENTS)]
            first, lengths, is_over, text = 0, [1], False, "no message yet"
            library.balancer.edit = cut
            while not is_over:
                is_over = first > max(lengths)
                text, places = f"é{first}€", iter([] if is_over else range(first, first + CLIENTS))
                takes = [library.send("take", name=each.name, count=1) for each in subscriptions]
                self.node.publish(topic, text)
                self.assertEqual([each.result(PATIENCE)[0]["text"] for each in takes], [text] * CLIENTS)
                self.assertEqual(list(places), [])
                first += CLIENTS

        self.each(check)

    @pytest.mark.sampled
    def test_large_message(self):
        """A payload of 1 MiB arrives whole, live and in the history"""

        def check(library):
            client = library.connect(library.url)
            subscription = client.subscribe(library.topic, since=None)
            # As JSON, each of these characters takes two bytes.
            quotes, own = '"' * 2**20, "é" * 300_000
            self.node.publish(library.topic, quotes, {"Content-Type": "text/plain"})
            client.publish(library.topic, own)
            for items in (subscription.take(2), client.history(library.topic, 5)):
                self.assertTrue([item["text"] for item in items] == [quotes, own], "the payloads have changed")

        self.each(check)

    def test_newer_server(self):
        """An unknown notice and an unknown field are ignored, and a gap with an unknown reason is still a gap"""

        def check(library):
            def from_the_future(data):
                if b'"second"' in data and re.match(rb"[0-9a-fA-F]+\r\nid:", data):
                    notice = b'event: tidings.future\nfuture: 1\ndata: {"topic":"a","data":"no message"}\n\n'
                    data = b"%x\r\n%s\r\n%s" % (len(notice), notice, data)
                elif b'"second"' in data and data.startswith(b"\x81"):
                    data = b'\x81\x0f{"op":"future"}' + data
                return data.replace(b'"responseTopic"', b'"futureFeature"').replace(b'"foreign"', b'"unknown"')

            library.balancer.edit = from_the_future
            client = library.connect(library.url)
            client.publish(library.topic, "first", responseTopic="answers")
            subscription = client.subscribe(library.topic, cursor="v1~000000000000~3.7")
            self.assertEqual(subscription.texts(2), ["gap: unknown", "first"])
            for text in ("live", "second", "third"):
                self.node.publish(library.topic, text)
                self.assertEqual(subscription.texts(1), [text])

        self.each(check)

    @needs("own-ca")
    def test_tls(self):
        """A client catches up and publishes over TLS, through the manual's nginx"""

        def check(library):
            client = library.connect(f"https://127.0.0.1:{proxy.tls}", caFile=self.ca_file)
            self.check_backlog(library, client)
            client.publish(library.topic, "secure")
            self.assertEqual([item["text"] for item in client.history(library.topic, 5)], ["live", "secure"])

        self.node.mqtt = free_port()
        proxy = Nginx([self.node, self.node])
        self.addCleanup(proxy.stop)
        shutil.copy(self.ca_file, proxy.certificate)
        shutil.copy(self.ca_key, proxy.key)
        proxy.start()
        self.each(check)
