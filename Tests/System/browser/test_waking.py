"""tidings.js on a phone: its network changes while it sleeps, and React Native has only a part of the web platform."""

import json

from harness import javascript
from harness.access import create_token
from harness.browser import BrowserTestCase
from harness.node import Node
from harness.proxy import Proxy

CURRENT_WITHIN = 3_000  # milliseconds after waking

PAGE = """
  const { connect } = await import("/tidings.js");
  Object.assign(window, { got: [], states: [], sockets: 0, pongs: 0 });
  class Counted extends WebSocket {
    constructor(...options) {
      super(...options).addEventListener("message", ({ data }) => (pongs += data.includes('"pong"')));
      sockets += 1;
    }
  }
  document.addEventListener("resume", () => (window.wokeAt = performance.now()));
  window.client = connect(location.href, { transports: ["%s"], WebSocket: Counted, onStatus: ({ state }) => states.push(state) });
  window.subscription = client.subscribe("phone", ({ data }) => (got.push(data), (window.gotAt = performance.now())));
  // The browser keeps these connections for later requests, and they die with the path too.
  await Promise.all(Array.from({ length: 6 }, (_, number) => fetch(`/healthz?${number}`).then((response) => response.text())));
"""


class WakingTests(BrowserTestCase):
    def open(self, transport):
        self.node = self.enterContext(Node())
        self.proxy = self.enterContext(Proxy(self.node))
        self.browser.close_pages()
        page = self.browser.open(f"{self.proxy.url}/healthz")
        page.run(PAGE % transport)
        page.until("client.status.state === 'connected' && subscription.cursor")
        return page

    def test_dead_path(self):
        """A frozen page whose connections have died silently is current within 3 s after it wakes, on every transport"""
        for transport in javascript.transports():
            with self.subTest(transport):
                page = self.open(transport)
                page.call("Page.setWebLifecycleState", state="frozen")
                self.proxy.forget_connections()
                for number in range(10):
                    self.node.publish("phone", str(number))
                page.call("Page.setWebLifecycleState", state="active")
                page.until("got.length === 10")
                self.assertEqual(page.evaluate("got"), [str(number) for number in range(10)])
                self.assertLess(page.evaluate("gotAt - wokeAt"), CURRENT_WITHIN)

    def test_new_network(self):
        """The same holds for a page that stays awake while its device changes the network"""
        for transport in javascript.transports():
            with self.subTest(transport):
                page = self.open(transport)
                self.proxy.forget_connections()
                self.node.publish("phone", "missed")
                page.run("window.wokeAt = performance.now(); dispatchEvent(new Event('online'))")
                page.until("got.length === 1")
                self.assertLess(page.evaluate("gotAt - wokeAt"), CURRENT_WITHIN)

    def test_status(self):
        """Without any network, the status stops saying `connected` after the first evidence, on every transport"""
        for transport in javascript.transports():
            with self.subTest(transport):
                page = self.open(transport)
                self.proxy.is_silent = True
                page.run("dispatchEvent(new Event('offline'))")
                page.until("states.includes('waiting')", 7)

    def test_healthy_websocket(self):
        """In 100 wakes of every kind, a healthy WebSocket is asked each time, and never replaced"""
        page = self.open("websocket")
        page.run("const now = Date.now; window.skew = 0; Date.now = () => now() + skew")
        wakes = [
            "dispatchEvent(new Event('online'))",
            "document.dispatchEvent(new Event('visibilitychange'))",
            "document.dispatchEvent(new Event('resume'))",
            "client.checkConnection()",
        ]
        for number, wake in enumerate([*wakes * 24, *["skew += 600_000"] * 4]):
            page.run(wake)
            page.until(f"pongs > {number}")
        self.node.publish("phone", "last")
        page.until("got.length === 1")
        self.assertEqual(page.evaluate("[sockets, states]"), [1, ["connecting", "connected"]])


# What React Native has in place of the browser's own: the `fetch` of whatwg-fetch, which cannot stream, an AbortSignal
# without a reason or static methods, and none of the globals below.
REACT_NATIVE = """
  for (const name of ["fetch", "Request", "Response", "Headers"]) delete window[name];
  %s
  for (const name of ["reason", "throwIfAborted"]) delete AbortSignal.prototype[name];
  for (const name of ["timeout", "any", "abort"]) delete AbortSignal[name];
  for (const name of ["URL", "TextDecoder", "ReadableStream", "DOMException", "crypto", "localStorage", "reportError", "addEventListener"]) {
    Object.defineProperty(window, name, { value: undefined });
  }
"""


class ReactNativeTests(BrowserTestCase):
    def test_react_native(self):
        """With what React Native has, a client subscribes, publishes, reads a run, enters a room and is aborted"""
        polyfill = (javascript.DEBIAN_MODULES / "whatwg-fetch/dist/fetch.umd.js").read_text()
        node = self.enterContext(Node())
        token = create_token(b"unused", "änn", 600)
        for transport, prelude in (("websocket", ""), ("longpoll", "delete window.WebSocket;")):
            with self.subTest(transport):
                page = self.browser.open(f"{node.url}/healthz", before=prelude + REACT_NATIVE % polyfill)
                result = page.run(f"""
                  const {{ connect }} = await import("/tidings.js");
                  const client = connect("{node.url}", {{ token: async () => {json.dumps(token)}, member: {{ id: "ann" }} }});
                  const topic = "native/{transport}";
                  await client.publish(topic, "é");
                  await new Promise((resolve) => client.presence(topic, ({{ count }}) => count && resolve(), {{ enter: true }}));
                  client.checkConnection();
                  const control = new AbortController();
                  const got = [];
                  try {{
                    for await (const {{ data }} of client.events(topic, {{ since: "earliest", signal: control.signal }})) {{
                      got.push(typeof data === "string" ? data : [...data]);
                      if (got.length === 1) await client.publish(topic, new Uint8Array([255, 0]), {{ close: true }});
                      else control.abort();
                    }}
                  }} catch ({{ name }}) {{
                    got.push(name);
                  }}
                  let run;
                  for await (run of client.readRun(topic));
                  return [fetch.polyfill, client.status.transport, got, run.state, (await client.history(topic)).length];""")
                self.assertEqual(result, [True, transport, ["é", [255, 0], "AbortError"], "complete", 2])
                self.assertEqual(page.console, [])
