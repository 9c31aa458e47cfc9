"""The dashboard's page of one topic: its chart, its tail and its form."""

import json
import time

import pytest

from harness.browser import BrowserTestCase
from harness.cluster import Cluster
from harness.dashboard import Dashboard
from harness.node import Node, until
from harness.search import time_limit
from harness.users import TestWithUsers, basic

JSON = {"Content-Type": "application/json"}
# Goes through the bars with the keyboard, and adds up what the chart says about them.
CHARTED = """{
  const chart = document.querySelector("#page .chart");
  let sum = 0;
  for (let bar = 0; bar < 60; bar += 1) {
    chart.dispatchEvent(new KeyboardEvent("keydown", { key: bar ? "ArrowRight" : "Home" }));
    sum += Number(chart.ariaValueText?.match(/^([\\d,]+) message/)?.[1].replaceAll(",", "") ?? 0);
  }
  sum
}"""


def publish_many(node, topic, count):
    events = [{"topic": topic, "data": {"number": number}} for number in range(count)]
    assert json.loads(node.request("POST", "/v1/publish", json.dumps(events), JSON, timeout=60)[2])["failed"] == 0


class TopicPageTests(BrowserTestCase, TestWithUsers):
    def open(self, node, topic):
        dashboard = Dashboard(self.browser.open(f"{node.url}/#/topic?name={topic}"))
        dashboard.page.until("document.querySelector('.tail') !== null", 30)
        return dashboard

    def wait_for_state(self, dashboard, state):
        dashboard.page.until(f"document.querySelector('.tail').dataset.state === '{state}'", 30)

    def wait_for_payloads(self, dashboard, payloads):
        until(lambda: dashboard.texts(".tail pre") == payloads, 30, f"the tail to show {payloads}")

    def test_chart_tail_and_form(self):
        """The page counts old and new messages in its chart, shows them as they arrive, and publishes to its own topic"""
        node = self.enterContext(Node())
        for text in ("one", "two"):
            node.publish("lots/3", text)
        dashboard = self.open(node, "lots/3")
        self.wait_for_state(dashboard, "live")
        until(lambda: dashboard.page.evaluate(CHARTED) == 2, 30, "the chart to count the old messages")

        node.publish("lots/4", "another topic")
        node.request("POST", "/v1/topics/lots/3", "unstored", {"Tidings-Stored": "false"})
        self.wait_for_payloads(dashboard, ["unstored", "two", "one"])
        for text, outcome in [('{"id":12345678901234567890}', "as JSON"), ("{price:77}", "not valid JSON")]:
            dashboard.page.run("const field = document.querySelector('#page textarea'); field.focus(); field.select()")
            dashboard.type(text)
            dashboard.click("Publish")
            dashboard.wait_for(outcome, "#page .said")
        self.wait_for_payloads(dashboard, ["{price:77}", '{"id":12345678901234567890}', "unstored", "two", "one"])
        self.assertEqual(node.json("/v1/history?topic=lots/3")["events"][1]["data"], {"id": 12345678901234567890})

        dashboard.click("Pause")
        self.wait_for_state(dashboard, "paused")
        publish_many(node, "lots/3", 96)
        until(lambda: dashboard.page.evaluate(CHARTED) == 100, 30, "the chart to count all stored messages")
        self.assertEqual(len(dashboard.texts(".tail li")), 5)
        dashboard.click("Resume")
        self.wait_for_payloads(dashboard, [f'{{"number":{number}}}' for number in range(95, 45, -1)])
        dashboard.click("History")
        dashboard.wait_for('{"number":95}', "#page td")
        until(lambda: node.json("/v1/clients?topic=lots/3")["items"] == [], 30, "the tail to end with its page")
        self.assertEqual(dashboard.page.console, [])

    def test_messages_that_are_gone(self):
        """The tail drops removed and deleted messages, and is not live after the topic was closed"""
        node = self.enterContext(Node())
        node.publish("a", "kept")
        position = node.publish("a", "secret")["position"]
        dashboard = self.open(node, "a")
        self.wait_for_payloads(dashboard, ["secret", "kept"])
        dashboard.wait_for("Messages per", ".traffic")
        self.assertEqual(node.request("DELETE", f"/v1/history?topic=a&position={position}")[0], 204)
        until(lambda: "secret" not in dashboard.texts(".tail pre"), 30, "the removed message to disappear")
        self.assertEqual(node.request("DELETE", "/v1/streams/a")[0], 204)
        dashboard.wait_for("nothing stored", ".facts")
        self.wait_for_payloads(dashboard, [])
        node.publish("a", "last", {"Tidings-Close": "true"})
        self.wait_for_state(dashboard, "closed")
        self.wait_for_payloads(dashboard, ["last"])
        self.wait_for_payloads(self.open(node, "a"), ["last"])

    def test_nothing_pretends_to_be_current(self):
        """When the node stops, the tail is no longer live, and the age of the last message keeps growing"""
        node = self.enterContext(Node())
        node.publish("a", "before")
        dashboard = self.open(node, "a")
        self.wait_for_state(dashboard, "live")
        dashboard.wait_for(" ago", ".facts")
        node.kill()
        self.wait_for_state(dashboard, "connecting")
        dashboard.wait_for("does not respond", "#page .notice")
        age = dashboard.texts(".facts time")
        until(lambda: dashboard.texts(".facts time") != age, 30, "the last message to age")
        self.assertNotRegex(dashboard.texts("body")[0], r"\b(now|live)\b")
        node.start()
        node.publish("a", "after")
        self.wait_for_payloads(dashboard, ["after", "before"])

    @pytest.mark.slow
    def test_silent_failures(self):
        """The tail is not live while its edge hangs, or while the edge cannot reach the broker"""
        cluster = self.enterContext(Cluster(brokers=1, edges=1, shards=1, options=("--replicas", "1")))
        dashboard = self.open(cluster.edges[0], "a")
        self.wait_for_state(dashboard, "live")
        for node, state in [(cluster.edges[0], "connecting"), (cluster.brokers[0], "delayed")]:
            node.pause()
            self.addCleanup(node.resume)
            self.wait_for_state(dashboard, state)
            node.resume()
            self.wait_for_state(dashboard, "live")

    def test_hostile_payloads(self):
        """Markup, bytes and huge messages appear as short text"""
        node = self.enterContext(Node())
        markup = "<img src=x onerror='window.ran = true'><script>window.ran = true</script>"
        node.publish("a", markup, {"Content-Type": "text/html", "Tidings-Event": "<b>bold"}, method="PUT")
        node.publish("a", b"\xff\x00" * 100_000)
        node.publish("a", "\u202e\x1b[2J")
        node.publish("a", json.dumps([0] * 300_000), JSON)
        node.publish("a", "[" * 100_000 + "]" * 100_000, JSON)
        dashboard = self.open(node, "a")
        dashboard.wait_for(markup, ".tail pre")
        dashboard.wait_for(markup, ".facts pre")
        payloads = dashboard.texts(".tail pre")
        self.assertEqual([text[:19] for text in payloads[2:4]], ["\\u{202e}\\u{1b}[2J", "200000 bytes: ff 00"])
        self.assertLess(max(map(len, payloads)), 400)
        dashboard.click("Show more")
        self.assertGreater(len(dashboard.texts(".tail pre")[0]), 10_000)
        self.assertFalse(dashboard.page.evaluate("'ran' in window || !!document.querySelector('#page :is(img, b)')"))
        self.assertEqual(dashboard.page.console, [])

    def flood(self, batches, *first_types):
        """Publishes 1,000 messages ten times a second to a topic whose page is open."""
        node = self.enterContext(Node())
        for name in first_types:
            node.publish("a", "", {"Tidings-Event": name})
        dashboard = self.open(node, "a")
        self.wait_for_state(dashboard, "live")
        dashboard.page.run("""
          window.longestTask = 0;
          new PerformanceObserver((tasks) => {
            longestTask = Math.max(longestTask, ...tasks.getEntries().map(({ duration }) => duration / 1000));
          }).observe({ type: "longtask" });
          window.states = new Set();
          const tail = document.querySelector(".tail");
          new MutationObserver(() => states.add(tail.dataset.state)).observe(tail, { attributes: true });
        """)
        began = time.monotonic()
        for batch in range(batches):
            time.sleep(max(0, began + batch / 10 - time.monotonic()))
            publish_many(node, "a", 1000)
        node.publish("a", "the end")
        dashboard.wait_for("the end", ".tail li:first-child")
        self.wait_for_state(dashboard, "live")
        self.assertIn("sampling", dashboard.page.evaluate("[...states]"))
        self.assertLessEqual(len(dashboard.texts(".tail li")), 50)
        self.assertLess(dashboard.page.evaluate("longestTask"), time_limit(1))
        self.assertEqual(dashboard.page.console, [])
        return dashboard

    def test_busy_topic(self):
        """The tail takes samples of a topic with 10,000 messages a second, says so, and is live again afterwards"""
        self.flood(10)

    @pytest.mark.slow
    def test_busy_run(self):
        """The page stops following a run that has too many messages"""
        dashboard = self.flood(100, "started")
        dashboard.wait_for("more than 20,000 messages", ".facts")

    def test_permissions(self):
        """Without the permission to subscribe, neither an administrator nor a user of the status gets a message"""
        node = self.start("user ann admin\nuser bob status\nuser eve publish #\n")
        node.publish("a", "secret", basic("eve"), method="PUT")
        for user, selector, words in [("bob", "#health", "ealthy"), ("ann", ".tail .notice", "may not subscribe")]:
            dashboard = Dashboard(self.browser.open(f"{node.url}/#/topic?name=a"))
            dashboard.sign_in(user, "secret")
            dashboard.wait_for(words, selector)
            self.assertEqual(len(dashboard.texts(".tail")), user == "ann")
            self.assertNotIn("secret", dashboard.page.evaluate("document.querySelector('#page').textContent"))
        self.wait_for_state(dashboard, "refused")
        dashboard.wait_for("may not subscribe", ".facts pre")
        dashboard.click("Publish")
        dashboard.wait_for("may not publish", "#page .said")
