"""An operator finds and repairs a bad message from the dashboard."""

import json

from harness.browser import BrowserTestCase
from harness.dashboard import CONTRAST, Dashboard
from harness.node import until
from harness.users import TestWithUsers, basic
from harness.webhook_load import receiver

ANN = basic("ann")
# A device chooses its topic and its data, and the receiver may repeat them in its answer.
DEVICE, GARBAGE, ANSWER = "devices/<img src=x>", "</textarea><img src=x>", "<img src=x> is not a number"


class FailureTests(BrowserTestCase, TestWithUsers):
    def setUp(self):
        super().setUp()
        # The operator may not subscribe to the devices.
        self.node = self.start("user ann admin, publish #\n")
        self.page = self.browser.open(self.node.url + "/#/webhooks", size=(1280, 900))
        self.dashboard = Dashboard(self.page)
        self.dashboard.sign_in("ann", "secret")

    def submit(self, verb, **values):
        self.page.until("document.querySelector('dialog').open")
        self.page.run(
            f"for (const [name, value] of Object.entries({json.dumps(values)})) document.querySelector('dialog form').elements[name].value = value"
        )
        self.dashboard.click(verb)

    def create_webhook(self, url, **values):
        self.dashboard.click("Create a webhook")
        self.submit("Create", created="fleet", url=url, filters="devices/#", **values)
        self.dashboard.wait_for("whsec_", "dialog")
        self.dashboard.click("Close")

    def open_overview(self):
        """Its links move until all lists are loaded."""
        self.dashboard.click("Overview")
        self.page.until(
            "document.querySelector('#highlights section') && !document.querySelector('#highlights section:not([aria-busy=false])')",
            30,
        )

    def webhook(self):
        return self.node.json("/v1/webhooks/fleet", ANN)

    def test_one_bad_device_among_200(self):
        """199 devices arrive. The overview names the other one, and the operator repairs its reading. Names, data and answers stay text"""
        dashboard = self.dashboard
        with receiver(lambda event: 204 if event["data"].isdigit() else (400, ANSWER)) as (url, accepted):
            self.create_webhook(url, attempts="2")
            readings = [{"topic": DEVICE, "data": GARBAGE}] + [
                {"topic": f"devices/{number}", "data": "20"} for number in range(199)
            ]
            position = json.loads(self.node.request("POST", "/v1/publish", json.dumps(readings), ANN)[2])["results"][0][
                "position"
            ]
            until(
                lambda: len(dict(accepted)) == 199 and self.webhook()["givenUp"] == 1,
                60,
                "the good readings, and the failure",
            )

            self.open_overview()
            self.assertIn(f"{DEVICE}\nat {position}", dashboard.wait_for(ANSWER, "#highlights tr"))
            dashboard.click("All dead letters")
            dashboard.wait_for(GARBAGE, "#page pre")
            self.assertEqual(self.page.run(CONTRAST % "healthy"), [])
            dashboard.click("Send again", row=DEVICE)
            self.assertEqual(self.page.until("document.querySelector('dialog textarea')?.value"), GARBAGE)
            self.submit("Send again")
            self.assertIn(ANSWER, dashboard.wait_for("The message stays in the dead-letter queue.", "dialog"))
            self.assertEqual(self.page.evaluate("document.querySelectorAll('img').length"), 0)
            self.submit("Send again", data="21")
            dashboard.wait_for("There are no dead letters.")
            self.assertEqual(
                [(event["topic"], event["position"], event["data"]) for _, event in accepted[199:]],
                [(DEVICE, position, "21")],
            )

    def test_skip_and_discard(self):
        """A webhook that never gives up names its failing message, and the operator skips and discards it. A change keeps the hidden headers"""
        dashboard = self.dashboard
        with receiver(lambda _, body: (500, ANSWER) if b"\xff" in body else 204, is_raw=True) as (url, accepted):
            self.create_webhook(url, attempts="0", format="data", headers="Authorization: Token a:b\nTenant: 7")
            position = self.node.publish("devices/7", b"\xff\x00", ANN)["position"]
            self.node.publish("devices/7", "20", ANN)
            until(lambda: self.webhook()["state"] == "failing", 30, "the failing webhook")
            self.open_overview()
            self.assertIn(f"devices/7 at {position}", dashboard.wait_for(ANSWER, "#highlights tr"))
            dashboard.click("fleet")
            dashboard.click("Skip", row="fleet")
            self.submit("Skip")
            until(lambda: accepted and self.webhook()["givenUp"] == 1, 30, "the next reading")

            dashboard.click("Dead letters")
            dashboard.wait_for("2 bytes: ff 00", "#page pre")
            dashboard.click("Discard", row="devices/7")
            self.submit("Discard")
            dashboard.wait_for("There are no dead letters.")

        dashboard.click("Webhooks")
        dashboard.click("Change", row="fleet")
        self.submit("Save", headers="Authorization: (hidden)")
        dashboard.wait_for("enter the value of Authorization again", "dialog")
        dashboard.click("Cancel")
        dashboard.click("Change", row="fleet")
        self.submit("Save", batch="50")
        shown = until(lambda: (shown := self.webhook())["batch"] == 50 and shown, 30, "the change")
        self.assertEqual(
            (shown["headers"], shown["format"], shown["attempts"]), (["Authorization", "Tenant"], "data", 0)
        )
        self.assertEqual(self.page.console, [])
