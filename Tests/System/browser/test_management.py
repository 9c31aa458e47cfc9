"""The dashboard's pages for administrators."""

from harness.browser import BrowserTestCase
from harness.dashboard import CONTRAST, Dashboard
from harness.mqtt import wire
from harness.users import TestWithUsers, basic

RULES = "user ann admin, subscribe #\nuser bob publish plant/#, subscribe plant/#\n"
# Markup, and a character that would reverse the text after it.
NAME, SHOWN = "<img src=x>\u202e7", "<img src=x>\\u{202e}7"


class ManagementTests(BrowserTestCase, TestWithUsers):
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

        page.run("const plain = fetch; fetch = (url, init) => url.includes('/v1/sessions') ? Promise.resolve(Response.json({ items: [], missing: ['shard 1'] })) : plain(url, init)")
        dashboard.click("Sessions")
        dashboard.wait_for("This list is incomplete. No answer from shard 1.")
        self.assertEqual(set(page.evaluate('performance.getEntriesByType("resource").map((each) => new URL(each.name).origin)')), {node.url})
        dashboard.click("Sign out")
        dashboard.wait_for("Sign in", "#login")
        self.assertEqual((page.evaluate("sessionStorage.length"), page.console), (0, []))
