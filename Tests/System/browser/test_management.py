"""The dashboard's pages for administrators."""

import http.client
import contextlib
import json

import pytest

from harness.accessibility import violations
from harness.browser import BrowserTestCase
from harness.cluster import Cluster
from harness.dashboard import CONTRAST, Dashboard
from harness.mqtt import wire
from harness.node import free_port, until
from harness.users import TestWithUsers, basic
from harness.websocket import WebSocket

RULES = "user ann admin, subscribe #\nuser bob manage plant/#, subscribe plant/#\n"
# Markup, and a character that would reverse the text after it.
NAME, SHOWN = "<img src=x>\u202e7", "<img src=x>\\u{202e}7"
# The address of each page, and words that it has when it is loaded.
EVERY_PAGE = {
    "": "Busiest topics",
    "topics": "messages /s",
    "tree": "plant/",
    "presence": "Nobody is present",
    "topic?name=plant/1": "Show more",
    "history?name=plant/1": "report",
    "clients": "pump",
    "device?name=pump": "forbidden",
    "devices": "1 online",
    "traces": "There are no traces",
    "consumers": "billing",
    "groups": "There are no groups",
    "webhooks": "There are no webhooks",
    "dead-letters": "There are no dead letters",
    "refusals": "office/1",
    "revocations": "Nothing is revoked",
    "settings": "Version 1",
    "shards": "The cluster has",
    "find?search=p": "plant/1",
    "playground": "Subscribe to see messages",
}
LINES_OF_EACH_TEXT = """
  const texts = document.createTreeWalker(document.querySelector("#page tbody"), NodeFilter.SHOW_TEXT);
  const [range, lines] = [new Range(), {}];
  while (texts.nextNode()) {
    range.selectNode(texts.currentNode);
    lines[texts.currentNode.data] = range.getClientRects().length;
  }
  return lines;
"""


class ManagementTests(BrowserTestCase, TestWithUsers):
    def test_clues_for_an_empty_page(self):
        """A client's page has only its own refusals, and points at a filter with the wildcard of another broker"""
        node = self.start(RULES)
        self.assertEqual(node.request("POST", "/v1/topics/ann/inbox", "x", basic("bob"))[0], 403)
        self.assertEqual(node.request("POST", "/v1/topics/own", "x", basic("ann"))[0], 403)
        socket = WebSocket(node.port, headers=[f"Authorization: {basic('ann')['Authorization']}"])
        self.enterContext(contextlib.closing(socket)).subscribe("orders/*")

        dashboard = Dashboard(self.browser.open(node.url + "/#/clients"))
        dashboard.sign_in("ann", "secret")
        dashboard.wait_for("no wildcards", "#page tr")
        dashboard.click("ann", row="orders/*")
        self.assertNotIn("ann/inbox", dashboard.wait_for("forbidden"))
        dashboard.wait_for("no wildcards")

    def test_daily_tasks(self):
        """An administrator signs in on a phone, finds a device, sees why it was refused, reads its message and disconnects it. Names stay text"""
        node = self.start(RULES)
        device = wire.Client(node.mqtt, NAME, user="bob", password="secret", keep_alive=0)
        self.addCleanup(device.close)
        self.assertEqual(device.publish("office/<b>", "x", qos=1), 0x87)
        node.publish("plant/<i>", "<script>\x1b[2J", basic("bob"))

        page = self.browser.open(node.url + "/#/clients", size=(390, 844))
        dashboard = Dashboard(page)
        dashboard.submit_credentials("ann", "wrong")
        dashboard.wait_for("password", "#refused")
        dashboard.sign_in("ann", "secret")
        self.assertEqual(
            page.evaluate("[sessionStorage.length, localStorage.length, document.cookie, login.elements.secret.value]"),
            [0, 0, "", ""],
        )
        dashboard.click(SHOWN)
        self.assertIn("office/<b>", dashboard.wait_for("forbidden", "#page tr"))
        self.assertEqual(page.run(CONTRAST % "healthy"), [])
        self.assertLessEqual(page.evaluate("document.documentElement.scrollWidth"), 390)

        dashboard.press("/")
        dashboard.type("<i>")
        dashboard.press("Enter")
        dashboard.click("plant/<i>")
        dashboard.wait_for("<script>\\u{1b}[2J", "#page pre")

        dashboard.click("Clients")
        dashboard.click("Disconnect", row=SHOWN)
        dashboard.wait_for(f"Disconnect {SHOWN}?", "dialog")
        self.assertEqual(page.evaluate("document.querySelectorAll('#page img, dialog img').length"), 0)
        dashboard.press("Tab")
        dashboard.press("Enter")
        self.assertEqual([packet.kind for packet in device.read_to_end()], [wire.DISCONNECT])

        page.run(
            "const plain = fetch; fetch = (url, init) => url.includes('/v1/devices') ? Promise.resolve(Response.json({ items: [], total: {}, missing: ['shard 1'] })) : plain(url, init)"
        )
        dashboard.click("Devices")
        dashboard.wait_for("This list is incomplete. No answer from shard 1.")
        self.assertEqual(
            set(page.evaluate('performance.getEntriesByType("resource").map((each) => new URL(each.name).origin)')),
            {node.url},
        )
        dashboard.sign_out()
        self.assertEqual(page.console, [])

    def test_device(self):
        """An administrator searches for a device, sees its terms and its session on one page, and revokes it there"""
        node = self.start("user ann admin\nusers publish status/{user}, subscribe commands/{user}\n")
        created = node.request(
            "POST", "/v1/devices", json.dumps({"names": ["a-pump-11", "pump-11", "pump-111"]}), basic("ann")
        )[2]
        secret = json.loads(created)["items"][1]["secret"]
        until(lambda: node.get("/v1/access", basic("pump-11", secret))[0] == 200)
        device = wire.Client(
            node.mqtt,
            "p",
            user="pump-11",
            password=secret,
            keep_alive=600,
            clean=False,
            session_expiry=3600,
            will=("status/pump-11", b"gone", 1, True),
        )
        self.addCleanup(device.close)
        device.subscribe(("commands/pump-11", 1))

        page = self.browser.open(node.url + "/")
        dashboard = Dashboard(page)
        dashboard.sign_in("ann", "secret")
        dashboard.wait_for("1 online · 2 offline", "#highlights")
        self.assertEqual(dashboard.texts("#publish, #follow"), [])
        dashboard.click("All devices")
        dashboard.type("pump-11")
        dashboard.wait_for("online", "#page tbody tr:first-child")
        dashboard.click("pump-11")
        facts = dashboard.wait_for("MQTT 5.0", ".facts")
        self.assertEqual(
            [
                words
                for words in ("online", "10m", "kept for 1h", "status/pump-11", "retained", "gone")
                if words not in facts
            ],
            [],
        )
        dashboard.wait_for("commands/pump-11", "#page tr")
        dashboard.click("Revoke")
        dashboard.wait_for("Revoke access", "dialog")
        dashboard.click("Revoke")
        dashboard.wait_for("access-revoked", ".facts")
        dashboard.wait_for("Undo the revocation", ".title")
        self.assertEqual(page.run(CONTRAST % "healthy"), [])
        dashboard.click("Playground")
        dashboard.wait_for("Publish", "#publish")
        self.assertEqual(page.console, [])

    def test_reload(self):
        """A sign-in with a token survives a reload, and one with a password if the user wishes. Signing out ends both"""
        node = self.start(RULES)
        page = self.browser.open(node.url + "/")
        dashboard = Dashboard(page)
        for user, secret, keep in (("", self.token("ann"), False), ("ann", "secret", True)):
            dashboard.sign_in(user, secret, keep)
            dashboard.reload()
            dashboard.wait_for("ann", "#user")
            dashboard.sign_out()
            self.assertEqual(page.evaluate("[sessionStorage.length, localStorage.length, document.cookie]"), [0, 0, ""])

    def test_opening_the_sign_in_page_is_not_a_refusal(self):
        """Opening the sign-in page records no refusal. A user who signs in without the permission 'status' is refused, and told why"""
        node = self.start(RULES)
        dashboard = Dashboard(self.browser.open(node.url + "/"))
        dashboard.submit_credentials("bob", "secret")
        dashboard.wait_for("requires the permission 'status'", "#refused")

        def refused_users():
            return [refusal.get("user") for refusal in node.json("/v1/refusals", basic("ann"))["items"]]

        # A refusal for opening the page would have come before Bob's.
        until(lambda: "bob" in refused_users(), 20, "Bob's refusal to be listed")
        self.assertEqual(set(refused_users()), {"bob"})

    def test_topic_of_an_application(self):
        """The page of a topic shows who is present, and follows a run until it ends"""
        node = self.start(RULES, "--heartbeat", "5m")  # A member's stream ends after two heartbeats.
        member = http.client.HTTPConnection(node.address)
        self.addCleanup(member.close)
        member.request(
            "GET",
            "/v1/events?topic=plant/1&enter=plant/1&memberData=%22busy%22",
            headers=basic("bob") | {"Accept": "text/event-stream"},
        )
        for event in ("queued", "started"):
            node.publish("plant/1", "", basic("bob") | {"Tidings-Event": event})
        node.publish("plant/1", "Forty", basic("bob"))

        page = self.browser.open(node.url + "/#/presence")
        dashboard = Dashboard(page)
        dashboard.sign_in("ann", "secret")
        dashboard.click("plant/1")
        self.assertIn("bob", dashboard.wait_for("busy", "#page tr"))
        self.assertIn("running", dashboard.wait_for("Forty", ".facts"))
        node.publish("plant/1", "-two", basic("bob"))
        for step in ("1 of 3", "2 of 3"):
            node.publish("plant/1", step, basic("bob") | {"Tidings-Event": "progress"})
        node.publish("plant/1", "Out of coffee", basic("bob") | {"Tidings-Event": "failed", "Tidings-Close": "true"})
        self.assertEqual(
            dashboard.wait_for("Out of coffee", ".facts").split("\n"),
            ["Run", "failed", "Reason", "Out of coffee", "Progress", "2 of 3", "Text", "Forty-two"],
        )
        self.assertEqual(page.console, [])

    def test_split(self):
        """A split shows its plan and the order that is given up, and changes nothing before it is confirmed"""
        node = self.enterContext(Cluster(brokers=1, edges=0, shards=1)).brokers[0]
        page = self.browser.open(node.url + "/")
        dashboard = Dashboard(page)
        dashboard.click("Cluster")
        dashboard.click("Shards")
        dashboard.wait_for("The cluster has 1 shard.")
        steps = [
            ("Split all", "", "2", "shard 1: half of shard 0"),
            ("Halve", "half of shard 0", "users/+", "shard 2: half of shard 1, by users/+"),
            ("Separate topics", "", "hot", "shard 3: hot of shard"),
        ]
        for count, (button, row, text, plan) in enumerate(steps, start=1):
            dashboard.click(button, row=row)
            page.until("document.activeElement.matches('dialog input, dialog textarea')")
            dashboard.type(text)
            dashboard.click("Review")
            self.assertIn("no longer have a common order", dashboard.wait_for(plan, "dialog"))
            self.assertEqual(node.json("/v1/cluster/shards")["planned"], count)
            dashboard.click("Split now")
            dashboard.wait_for(f"The cluster has {count + 1} shards.")
        self.assertEqual(page.console, [])

    def test_settings(self):
        """A change of a setting shows its difference first, and asks before it deletes messages. The overview names a node whose flag is ignored"""
        cluster = self.enterContext(Cluster(brokers=1, edges=1, shards=1, edge_options=("--max-message", "2MiB")))
        node = cluster.brokers[0]
        for _ in range(8):
            node.publish("bulk", "x" * 500_000)
        page = self.browser.open(node.url + "/", size=(390, 844))
        dashboard = Dashboard(page)
        self.assertIn("edge-1", dashboard.wait_for("max-message", "#why li"))
        dashboard.click("Cluster")

        def review(value):
            page.until("document.activeElement.name === 'value'")
            page.run("document.activeElement.select()")
            dashboard.type(value)
            dashboard.press("Enter")

        dashboard.click("Change", row="1d,16GiB")
        review("soon")
        dashboard.wait_for("soon", "dialog [role=alert]")
        review("24h,16GiB")
        dashboard.wait_for("This is the current value.", "dialog")
        review("1d,1MiB")
        self.assertRegex(dashboard.wait_for("retention: 1d,16GiB → 1d,1MiB", "dialog"), r"deletes \d+ messages")
        self.assertEqual(page.evaluate("document.activeElement.innerText"), "Cancel")
        self.assertEqual(node.json("/v1/settings")["version"], 1)
        dashboard.click("Apply and delete")
        dashboard.wait_for("1d,1MiB", "#page tr")

        dashboard.click("Change", row="replace-after")
        review("1h")
        self.assertNotIn("delete", dashboard.wait_for("replace-after: 10m → 1h", "dialog"))
        self.assertEqual(node.request("POST", "/v1/settings", '{"replace-after": "2h"}')[0], 200)
        dashboard.click("Apply")
        page.until("document.querySelector('dialog [role=alert]').innerText")
        self.assertEqual(node.json("/v1/settings")["settings"]["replace-after"], "2h")
        self.assertLessEqual(page.evaluate("document.documentElement.scrollWidth"), 390)
        self.assertEqual(page.console, [])

    def test_long_names(self):
        """Beside long subscriptions, short names stay on one line, and very long names wrap instead of widening the page"""
        node = self.start(RULES + "users subscribe plant/#\nuser ann publish #\n", "--node", "edge-1")

        def connect(name, user):
            device = wire.Client(node.mqtt, name, user=user, password=self.token(user), keep_alive=0)
            self.addCleanup(device.close)
            device.subscribe(*[(f"plant/{'hall' * 30}/{number}", 0) for number in range(3)])

        connect("sensor-17", "acme.ann")
        dashboard = Dashboard(self.browser.open(node.url + "/#/clients", size=(1280, 800)))
        dashboard.sign_in("ann", "secret")
        dashboard.wait_for("hallhall", "#page tr")
        lines = dashboard.page.run(LINES_OF_EACH_TEXT)
        self.assertEqual([lines[name] for name in ("sensor-17", "acme.ann", "edge-1")], [1, 1, 1])

        connect("c" * 100, "u" * 60)
        dashboard.wait_for("u" * 60, "#page tr")
        self.assertLessEqual(dashboard.page.evaluate("document.documentElement.scrollWidth"), 1280)

        topic = "plant/" + "hall" * 50
        node.publish(topic, "x", basic("ann"))
        self.assertEqual(node.get(f"/v1/events?consumer=billing&topic={topic}", basic("ann"))[0], 200)
        dashboard.click("Consumers")
        dashboard.wait_for("billing", "#page tr")
        self.assertEqual(dashboard.page.run(LINES_OF_EACH_TEXT)["user:ann"], 1)

        phone = Dashboard(self.browser.open(f"{node.url}/#/topic?name={topic}", size=(390, 844)))
        phone.sign_in("ann", "secret")
        phone.wait_for(topic, "#page h1")
        self.assertLessEqual(phone.page.evaluate("document.documentElement.scrollWidth"), 390)

    def check_accessibility(self, size):
        node = self.start(RULES)
        device = wire.Client(node.mqtt, "pump", user="bob", password="secret", keep_alive=0)
        self.addCleanup(device.close)
        self.assertEqual(device.publish("office/1", "x", qos=1), 0x87)
        node.publish("plant/1", "line\n" * 100, basic("bob") | {"Tidings-Event": "report"}, method="PUT")
        node.get("/v1/events?consumer=billing&topic=plant/1", basic("ann"))
        page = self.browser.open(node.url + "/", size=size)
        dashboard = Dashboard(page)
        dashboard.wait_for("Sign in", "#login")
        found = {"sign-in": violations(page)}
        dashboard.sign_in("ann", "secret")
        self.assertIn("office/1", dashboard.wait_for("forbidden", "#highlights tr"))
        for address, words in EVERY_PAGE.items():
            page.evaluate(f"location.hash = '#/{address}'")
            dashboard.wait_for(words, "main")
            found[address] = violations(page)
        page.evaluate("location.hash = '#/playground'")
        dashboard.click("Subscribe")
        dashboard.wait_for("report", "#list")
        found["subscribed"] = violations(page)
        dashboard.click("Consumers")
        dashboard.click("Webhooks")
        dashboard.click("Create a webhook")
        found["dialog"] = violations(page)
        self.assertEqual({name: faults for name, faults in found.items() if faults}, {})

    @pytest.mark.slow
    def test_accessibility_of_every_page(self):
        """axe-core finds nothing on any page, in light and dark mode, on a laptop and on a phone"""
        for size in ((1280, 800), (390, 844)):
            self.check_accessibility(size)

    def test_every_page(self):
        """The node answers the requests of every page. A trace is started and deleted, and a webhook is created and shows why it fails"""
        node = self.start(RULES)
        node.publish("plant/1", "x", basic("bob"))
        page = self.browser.open(node.url + "/")
        dashboard = Dashboard(page)
        dashboard.sign_in("ann", "secret")

        def submit(**values):
            page.until("document.querySelector('dialog').open")
            page.run(
                f"const form = document.querySelector('dialog form'); for (const [name, value] of Object.entries({values})) form.elements[name].value = value; form.requestSubmit()"
            )

        seen = []
        for tab in dashboard.texts("header nav a")[1:-1]:
            dashboard.click(tab)
            page.until("document.querySelector('#page nav a')?.hash === location.hash")
            for name in dashboard.texts("#page nav a"):
                dashboard.click(name)
                dashboard.wait_for({"Tree": "Topic tree"}.get(name, name), "#page h1")
                page.until("document.querySelector('#page section').ariaBusy === 'false'")
                self.assertEqual(dashboard.texts("#page .notice:not(:empty)"), [], name)
                seen.append(name)
        self.assertEqual(len(set(seen)), 14)

        dashboard.click("Clients")
        dashboard.click("Traces")
        dashboard.click("Start a trace")
        submit(what="topic", value="plant/#")
        dashboard.wait_for("The trace is running.")
        dashboard.click("Traces")
        dashboard.click("Delete", row="topic plant/#")
        submit()
        dashboard.wait_for("There are no traces.")

        dashboard.click("Consumers")
        dashboard.click("Webhooks")
        dashboard.click("Create a webhook")
        submit(created="plant", url=f"http://127.0.0.1:{free_port()}/", filters="plant/#", since="earliest")
        dashboard.wait_for("whsec_", "dialog")
        dashboard.click("Close")
        until(lambda: node.json("/v1/webhooks/plant", basic("ann"))["state"] == "failing")
        page.run("document.dispatchEvent(new Event('visibilitychange'))")  # loads the list now
        self.assertIn("failing", dashboard.wait_for("Connection refused", "#page tr"))
        self.assertEqual(page.console, [])
