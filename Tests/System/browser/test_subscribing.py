"""Subscribing in a browser, with EventSource and tidings.js, while nodes and connections fail.

Where subscribers resume, the node has several shards, so that a cursor has several parts.
"""

import random
import statistics
import threading
import time
import unittest

import pytest

from harness.browser import BrowserTestCase
from harness.node import Node
from harness.proxy import Proxy

# An empty page of the node, in which the tests run their scripts.
EMPTY_PAGE = "/healthz"

SUBSCRIBE = """
  const { connect } = await import("/tidings.js");
  window.got = []; window.gaps = []; window.states = [];
  window.client = connect(location.href, { ...%s, onStatus: (status) => states.push(`${status.state} ${status.transport ?? ""}`.trim()) });
  window.subscription = client.subscribe(%s, (event) => got.push(event), { ...%s, onGap: (gap) => gaps.push(gap) });
"""


def subscribe(page, filters='"page/#"', options="{}", client="{}"):
    page.run(SUBSCRIBE % (client, filters, options))
    page.until('client.status.state === "live" && subscription.cursor !== null')


class SubscribingTests(BrowserTestCase):
    def setUp(self):
        self.seed = random.randrange(1 << 32)
        self.random = random.Random(self.seed)

    def publish_through_restarts(self, node, restarts=4, messages=400):
        """Publishes numbers while the node is killed and restarted. Retries each until the node acknowledges it."""
        numbers = []

        def publish():
            for number in range(messages):
                topic = f"page/{number % 3}"
                while True:
                    try:
                        node.publish(topic, str(number), {"Idempotency-Key": f"k{number}"})
                        break
                    except OSError:
                        time.sleep(0.01)
                numbers.append((topic, str(number)))
                time.sleep(0.002)

        publisher = threading.Thread(target=publish, daemon=True)
        publisher.start()
        for _ in range(restarts):
            time.sleep(self.random.uniform(0.1, 0.4))
            node.kill()
            time.sleep(self.random.uniform(0, 0.3))
            node.start()
        publisher.join(60)
        self.assertFalse(publisher.is_alive(), "the publisher did not stop")
        return numbers

    def check(self, page, numbers, got="got.map((event) => [event.topic, event.data])"):
        try:
            page.until(f"got.length >= {len(numbers)}", 30)
        except AssertionError:
            pass  # The check below reports what is missing.
        received = [tuple(each) for each in page.evaluate(got)]
        for topic in sorted({topic for topic, _ in numbers}):
            expected = [data for name, data in numbers if name == topic]
            found = [data for name, data in received if name == topic]
            self.assertEqual(found, expected, f"seed {self.seed}, {topic}; the browser's console: {page.console[-5:]}")
        self.assertEqual(len(received), len(numbers), f"seed {self.seed}")

    def test_event_source(self):
        """EventSource receives every event once while the node is killed and restarted"""
        with Node() as node:
            page = self.browser.open(node.url + EMPTY_PAGE)
            page.run("""
              window.got = []; window.opened = 0;
              window.source = new EventSource("/v1/events?topic=page/%23&format=json");
              source.onopen = () => opened += 1;
              source.onmessage = (message) => got.push(JSON.parse(message.data));
            """)
            page.until("opened === 1")
            self.check(page, self.publish_through_restarts(node))
            self.assertGreater(page.evaluate("opened"), 1)

    def test_closed_topics(self):
        """When topics are closed, tidings.js ends their subscriptions on every transport, and EventSource stops"""
        with Node() as node:
            for transport in ("websocket", "sse", "longpoll"):
                with self.subTest(transport):
                    page = self.browser.open(node.url + EMPTY_PAGE)
                    subscribe(
                        page,
                        f'["{transport}/1", "{transport}/2"]',
                        "{ onClose: (topic, { ended }) => (window.ended = ended && topic) }",
                        f'{{ transports: ["{transport}"] }}',
                    )
                    page.run(
                        f'window.all = []; window.whole = client.subscribe("{transport}/#", (event) => all.push(event.data), {{ onClose: (topic) => all.push(topic) }})'
                    )
                    page.until("whole.cursor !== null")
                    page.run(f"""
                      await client.publish("{transport}/1", "one");
                      await client.publish("{transport}/1", undefined, {{ close: true }});
                      await client.publish("{transport}/2", "two", {{ close: true }});
                    """)
                    page.until(f'window.ended === "{transport}/2"')
                    self.assertEqual(page.evaluate("got.map((event) => event.data)"), ["one", "two"])
                    page.run(f'await client.publish("{transport}/3", "three")')
                    page.until("all.length === 5")
                    # A page that comes later gets everything, and is told at once.
                    late = self.browser.open(node.url + EMPTY_PAGE)
                    late.run(
                        SUBSCRIBE
                        % (
                            f'{{ transports: ["{transport}"] }}',
                            f'"{transport}/2"',
                            '{ since: "earliest", onClose: () => (window.ended = true) }',
                        )
                    )
                    late.until("window.ended && client.status.state === 'closed'")
                    self.assertEqual(late.evaluate("got.map((event) => event.data)"), ["two"])
            page = self.browser.open(node.url + EMPTY_PAGE)
            page.run("""
              window.got = [];
              window.source = new EventSource("/v1/events?topic=sse/2&since=earliest");
              source.onmessage = (event) => got.push(event.data);
            """)
            page.until("source.readyState === EventSource.CLOSED", 20)
            self.assertEqual(page.evaluate("got"), ["two"])

    @pytest.mark.alone
    def test_at_once(self):
        """EventSource and fetch receive an event on a quiet topic immediately"""
        with Node() as node:
            page = self.browser.open(node.url + EMPTY_PAGE)
            for subscribe in (
                """
              const source = new EventSource("/v1/events?topic=quiet");
              source.onmessage = (message) => came(message.data);
              await new Promise((resolve) => source.onopen = resolve);
            """,
                """
              const answer = await fetch("/v1/events?topic=quiet", { headers: { accept: "application/x-ndjson" } });
              (async () => { for await (const text of answer.body.pipeThrough(new TextDecoderStream())) came(JSON.parse(text).data); })();
            """,
            ):
                waits = page.run(
                    """
                  let came;
                  %s
                  const waits = [];
                  for (let number = 0; number < 15; number += 1) {
                    const event = new Promise((resolve, reject) => {
                      came = (data) => data === `event ${number}` ? resolve() : reject(new Error(data));
                      setTimeout(() => reject(new Error(`event ${number} is held back until more comes`)), 10_000);
                    });
                    await fetch("/v1/topics/quiet", { method: "POST", body: `event ${number}` });
                    const began = performance.now(); // The publish waits for the disk, which other tests keep busy.
                    await event;
                    waits.push(performance.now() - began);
                  }
                  return waits;
                """
                    % subscribe
                )
                self.assertLess(statistics.median(waits), 50, waits)

    def check_through_restarts(self, transport):
        with Node(shards=16) as node:
            page = self.browser.open(node.url + EMPTY_PAGE)
            subscribe(page, client=f'{{ transports: ["{transport}"] }}')
            self.check(page, self.publish_through_restarts(node))
            states = page.evaluate("states")
            self.assertGreater(states.count(f"live {transport}"), 1, states)
            self.assertEqual(page.evaluate("gaps"), [])

    def test_websocket(self):
        """tidings.js receives every event once over WebSocket while the node is killed and restarted"""
        self.check_through_restarts("websocket")

    def test_sse(self):
        """tidings.js receives every event once over Server-Sent Events while the node is killed and restarted"""
        self.check_through_restarts("sse")

    def test_longpoll(self):
        """tidings.js receives every event once over long-polling while the node is killed and restarted"""
        self.check_through_restarts("longpoll")

    def test_any(self):
        """tidings.js receives every event once with automatic choice of the transport while the node is killed and restarted"""
        with Node() as node:
            page = self.browser.open(node.url + EMPTY_PAGE)
            subscribe(page)
            self.assertEqual(page.evaluate("client.status.transport"), "websocket")
            self.check(page, self.publish_through_restarts(node))

    def test_changing_transports(self):
        """A client can change the transport and continue with its cursor, without gaps or duplicates"""
        with Node(shards=16) as node:
            page = self.browser.open(node.url + EMPTY_PAGE)
            subscribe(page)
            numbers = []
            for step in range(9):
                for _ in range(20):
                    numbers.append(("page/1", str(len(numbers))))
                    node.publish(*numbers[-1])
                transport = ["websocket", "sse", "longpoll"][step % 3]
                page.run(f"""
                  const {{ connect }} = await import("/tidings.js");
                  const cursor = subscription.cursor;
                  client.close();
                  window.client = connect(location.href, {{ transports: ["{transport}"] }});
                  window.subscription = client.subscribe("page/#", (event) => got.push(event), {{ cursor }});
                """)
                page.until('client.status.state === "live"')
            self.check(page, numbers)

    # -- Without WebSocket

    def check_fallback(self, to, before=None, **proxy_options):
        with Node() as node, Proxy(node, **proxy_options) as proxy:
            page = self.browser.open(proxy.url + EMPTY_PAGE, before=before)
            subscribe(page)
            self.assertEqual(page.evaluate("client.status.transport"), to, page.evaluate("states"))
            self.check(page, self.publish_through_restarts(node, restarts=2, messages=150))

    def test_constructor_throws(self):
        """tidings.js uses SSE if the WebSocket constructor throws"""
        self.check_fallback("sse", before="window.WebSocket = class { constructor() { throw new Error('not here') } };")

    def test_no_websocket(self):
        """tidings.js uses SSE if the browser has no WebSocket"""
        self.check_fallback("sse", before="delete window.WebSocket;")

    def test_upgrade_refused(self):
        """tidings.js uses SSE behind a proxy that refuses WebSocket"""
        self.check_fallback("sse", refuses_upgrade=True)

    def test_streams_buffered(self):
        """tidings.js uses long-polling behind a proxy that refuses WebSocket and buffers streams"""
        self.check_fallback("longpoll", refuses_upgrade=True, buffers_streams=True)

    def test_upgrade_swallowed(self):
        """tidings.js uses SSE behind a proxy that does not respond to WebSocket handshakes"""
        with Node() as node, Proxy(node, ignores_upgrade=True) as proxy:
            page = self.browser.open(proxy.url + EMPTY_PAGE)
            subscribe(page)
            self.assertEqual(page.evaluate("client.status.transport"), "sse")
            node.publish("page/1", "x")
            page.until("got.length === 1")

    def test_cut_every_half_second(self):
        """Behind a proxy that cuts every connection after half a second, EventSource and tidings.js receive every event once"""
        with Node(shards=16) as node, Proxy(node, cuts_after=0.5) as proxy:
            page = self.browser.open(proxy.url + EMPTY_PAGE)
            subscribe(page)
            page.run("""
              window.heard = [];
              window.source = new EventSource("/v1/events?topic=page/%23&format=json");
              source.onmessage = (message) => heard.push(JSON.parse(message.data));
              await new Promise((resolve) => source.onopen = resolve);
            """)
            numbers = []
            bound = time.monotonic() + 60
            while proxy.cut <= 10 and time.monotonic() < bound:
                numbers.append((f"page/{len(numbers) % 3}", str(len(numbers))))
                node.publish(*numbers[-1])
                time.sleep(0.005)
            self.check(page, numbers)
            page.until(f"heard.length >= {len(numbers)}", 20)
            self.check(page, numbers, got="heard.map((event) => [event.topic, event.data])")
            self.assertGreater(proxy.cut, 10)


if __name__ == "__main__":
    unittest.main()
