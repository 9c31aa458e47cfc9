"""tidings.js on a phone: its network changes while it sleeps."""

import pytest

from harness import javascript
from harness.browser import BrowserTestCase
from harness.node import Node
from harness.proxy import Proxy
from harness.search import time_limit

CURRENT_WITHIN = 1_000 * time_limit(3)  # milliseconds after waking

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
        page.until("client.status.state === 'live' && subscription.cursor")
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

    @pytest.mark.alone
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
        """Without any network, the status stops saying `live` after the first evidence, on every transport"""
        for transport in javascript.transports():
            with self.subTest(transport):
                page = self.open(transport)
                self.proxy.is_silent = True
                page.run("dispatchEvent(new Event('offline'))")
                page.until("states.at(-1) === 'connecting'", 7)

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
        self.assertEqual(page.evaluate("[sockets, states]"), [1, ["connecting", "catching-up", "live"]])
