"""The JavaScript client when the application, the platform or something in the network misbehaves."""

import json
import unittest

from harness import javascript
from harness.javascript import NodeJS
from harness.node import Node

# `open` returns a client that records its errors. `change(text)` can rewrite what the node sends, on every transport.
PRELUDE = """
  Object.assign(globalThis, { got: [], errors: [], statuses: [], thrown: [], change: (text) => text, portal: false });
  globalThis.reportError = (error) => thrown.push(error.message);
  globalThis.keep = ({ data }) => got.push(data);
  const send = fetch;
  globalThis.fetch = async (url, init) => {
    if (portal) return new Response("<p>Log in", { headers: { "Content-Type": "text/html" } });
    const response = await send(url, init);
    const transform = (text, output) => output.enqueue(change(text));
    const steps = [new TextDecoderStream(), new TransformStream({ transform }), new TextEncoderStream()];
    return new Response(response.body && steps.reduce((body, step) => body.pipeThrough(step), response.body), response);
  };
  class Changed extends Socket {
    constructor(url, protocol) { super(portal ? "ws://127.0.0.1:1" : url, protocol); }
    emit(name, data, ...rest) { return super.emit(name, name === "message" ? change(String(data)) : data, ...rest); }
  }
  globalThis.open = (transport, options) => (globalThis.client = connect(address, {
    transports: [transport], WebSocket: Changed, onError: ({ message }) => errors.push(message),
    onStatus: ({ state, error }) => statuses.push([state, error?.message].join(" ").trim()), ...options,
  }));
"""


class FailureTests(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.project = javascript.install(cls)
        cls.transports = javascript.transports()
        cls.node = cls.enterClassContext(Node())

    def setUp(self):
        self.js = self.enterContext(NodeJS(self.project))
        self.js.run(f"globalThis.address = '{self.node.url}'; {PRELUDE}")
        self.addCleanup(self.js.run, "globalThis.client?.close()")

    def subscribe(self, transport, topic, options="{}"):
        self.js.run(f"""
          globalThis.client?.close();
          await new Promise(setImmediate);
          got.length = errors.length = statuses.length = 0;
          globalThis.subscription = open("{transport}").subscribe("{topic}", keep, {options});""")
        self.js.until("subscription.cursor && client.status.state === 'live'")

    def test_hanging_load(self):
        """JavaScript: a `load` that hangs is aborted, reported and repeated, and its late result is ignored"""
        self.js.run("globalThis.calls = []")
        self.subscribe(
            "websocket",
            "load",
            """{ loadTimeout: 2_000, load: ({ now, signal }) => {
              calls.push(signal);
              return calls.length > 1 ? now() : new Promise((resolve) => (globalThis.finish = resolve));
            } }""",
        )
        self.js.run("finish('v1~0123456789ab~0.0')")
        self.node.publish("load", "after")
        self.js.until("got.length === 1")
        self.assertEqual(
            self.js.evaluate(
                "[errors[0], calls[0].aborted, calls.at(-1).aborted, subscription.cursor.includes('0123456789ab')]"
            ),
            ["The load function has not returned within 2 s.", True, False, False],
        )

    def test_handlers_that_throw(self):
        """JavaScript: each handler that throws is reported, and its subscription and the others go on"""
        for transport in self.transports:
            with self.subTest(transport):
                self.js.run(f"""
                  got.length = thrown.length = 0;
                  const fail = (name) => () => {{ throw new Error(name); }};
                  open("{transport}", {{ onStatus: fail("onStatus") }});
                  const handlers = {{ onStart: fail("onStart"), onGap: fail("onGap"), onClose: fail("onClose") }};
                  client.subscribe("throw/{transport}", fail("handler"), {{ cursor: "v1~0123456789ab~0.1", ...handlers }});
                  client.subscribe("throw/{transport}", keep, {{ since: "earliest" }});
                  await client.publish("throw/{transport}", 1);
                  await client.publish("throw/{transport}", 2, {{ close: true }});""")
                self.js.until("got.length === 2 && client.status.state === 'closed'")
                self.assertEqual(
                    set(self.js.evaluate("thrown")), {"onStatus", "onStart", "onGap", "onClose", "handler"}
                )

    def test_malformed_data(self):
        """JavaScript: no cursor passes a message that cannot be read. The error says so, and the next connection has it"""
        for transport in self.transports:
            with self.subTest(transport):
                self.subscribe(transport, f"malformed/{transport}")
                self.js.run("""change = (text) => text.replace('"position":"', '"position":"x')""")
                for text in ("first", "second"):
                    self.node.publish(f"malformed/{transport}", text)
                self.js.until("statuses.some((status) => status.includes('has sent malformed data'))")
                self.js.run("change = (text) => text")
                self.js.until("got.length >= 2")
                self.assertEqual(self.js.evaluate("got"), ["first", "second"])

    def test_captive_portal(self):
        """JavaScript: a captive portal that answers with a page is no connection, and the subscription outlives it"""
        for transport in set(self.transports) - {"websocket"}:
            with self.subTest(transport):
                self.subscribe(transport, f"portal/{transport}")
                self.js.run("portal = true; statuses.length = 0; client.checkConnection()")
                self.js.until(
                    "statuses.filter((status) => /^connecting .* not a Tidings node.*login/.test(status)).length > 1"
                )
                self.node.publish(f"portal/{transport}", "meanwhile")
                self.assertNotIn("live", self.js.run("portal = false; return statuses"))
                self.js.until("got.length === 1")
                self.assertEqual(self.js.evaluate("errors"), [])

    def test_storage(self):
        """JavaScript: a storage that is missing, forbidden or full is one error, and the messages still arrive"""
        for cause, descriptor in {
            "this platform has none": "{ value: undefined }",
            "forbidden": "{ get() { throw new Error('forbidden'); } }",
            "full": "{ value: { getItem() {}, setItem() { throw new Error('full'); } } }",
        }.items():
            with self.subTest(cause):
                self.js.run(
                    f"Object.defineProperty(globalThis, 'localStorage', {{ ...{descriptor}, configurable: true }})"
                )
                self.subscribe("websocket", "storage", "{ storage: 'place' }")
                for count in (1, 2):
                    self.node.publish("storage", "")
                    self.js.until(f"got.length === {count}")
                self.assertEqual(
                    self.js.evaluate("errors"), [f"The cursor 'place' cannot be kept in localStorage: {cause}"]
                )

    def test_missing_features(self):
        """JavaScript: the error names what the platform lacks"""
        self.js.run("delete globalThis.WebSocket; open('websocket', { WebSocket: undefined }).subscribe('a', keep)")
        self.assertIn("This platform has no WebSocket", self.js.until("client.status.error?.message"))
        self.assertIn(
            "This platform lacks fetch",
            self.js.run("fetch = undefined; try { open('sse'); } catch ({ message }) { return message; }"),
        )

    def test_load_beside_a_quiet_subscription(self):
        """JavaScript: a subscription that has loaded after a gap does not get it again because a quiet one is behind"""
        for transport in self.transports:
            with self.subTest(transport), Node("--shards", "1") as node:
                self.js.run(f"address = '{node.url}'; globalThis.loads = 0")
                self.subscribe(transport, "quiet")
                self.js.run(
                    "globalThis.loaded = client.subscribe('gone', keep, { load: ({ now }) => (loads++, now()) })"
                )
                self.js.until("loaded.cursor && client.status.state === 'live'")
                self.js.run("portal = true")
                node.kill()
                node.start()
                node.publish("gone", "unread")
                self.assertEqual(node.request("DELETE", "/v1/streams/gone")[0], 204)
                self.js.run("portal = false")
                self.js.until(
                    "loads > 1 && loaded.stays.get('gone').branch?.reader.cursor && client.status.state === 'live'", 30
                )
                node.publish("gone", "new")
                self.js.until("got.length > 0")
                self.assertEqual(self.js.run("client.close(); return [got, loads]"), [["new"], 2])

    def lose_next_response(self):
        self.js.run("""
          const send = fetch;
          globalThis.isLost = false;
          globalThis.fetch = (...request) => {
            globalThis.fetch = send;
            return send(...request).then(() => ((isLost = true), new Promise(() => {})));
          };""")

    def test_requests_on_a_dead_path(self):
        """JavaScript: a publish and a history that were under way when the path died do not wait for their timeouts"""
        self.js.run("open('sse')")
        for call, expected in (("publish('dead', 'once')", "result.duplicate"), ("history('dead')", "result.length")):
            self.lose_next_response()
            self.js.run(f"globalThis.result = null; client.{call}.then((value) => (result = value))")
            self.js.until("isLost")
            self.js.run("client.checkConnection()")
            self.js.until("result")  # A request's own timeout is 28 s or more.
            self.assertEqual(self.js.evaluate(f"Number({expected})"), 1)

    def test_sleep_during_publish(self):
        """JavaScript: a publish that may be stored is not repeated after the node has forgotten its key"""
        self.lose_next_response()
        self.js.run("globalThis.result = open('sse').publish('forgotten', 'once').catch((error) => error)")
        self.js.until("isLost")
        self.js.run("const now = Date.now; Date.now = () => now() + 3_600_000; client.checkConnection()")
        self.assertEqual(
            self.js.evaluate("result.then(({ name, outcome }) => [name, outcome])"), ["UnavailableError", "unknown"]
        )

    def test_crowd_wakes(self):
        """JavaScript: a thousand clients that find their sockets dead at the same moment spread their reconnects"""
        welcome = json.dumps(json.dumps({"op": "welcome", "heartbeat": 25_000}))
        delays = self.js.run(f"""
          class Deaf {{
            constructor() {{ setImmediate(() => this.onmessage({{ data: {welcome} }})); }}
            close() {{}}
          }}
          return Promise.all(Array.from({{ length: 1_000 }}, () => new Promise((resolve) => {{
            const each = connect(address, {{ WebSocket: Deaf, onStatus({{ state, retryIn }}) {{
              if (state === "catching-up") each.checkConnection();
              if (retryIn !== undefined) (resolve(retryIn), each.close());
            }} }});
            each.subscribe("crowd", keep);
          }})));""")
        busiest = max(sum(start <= delay < start + 50 for delay in delays) for start in delays)
        self.assertLess(busiest, 200, "clients that reconnect within 50 ms")


if __name__ == "__main__":
    unittest.main()
