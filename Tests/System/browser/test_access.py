"""Signing in with a browser, over HTTPS."""

import json
import pathlib
import secrets
import shutil
import subprocess
import tempfile

from harness.browser import BrowserTestCase
from harness.dashboard import Dashboard
from harness.node import BINARY, Node, free_port, until

RULES = "user ann subscribe orders/#, subscribe news/#, status\nuser writer publish #\nuser root admin\n"


class AccessTests(BrowserTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.folder = pathlib.Path(tempfile.mkdtemp(prefix="tidings-access-"))
        subprocess.run([BINARY, "certificate", "--out", cls.folder, "localhost"], check=True, capture_output=True)
        for user in ("ann", "root"):
            subprocess.run([BINARY, "passwd", cls.folder / "users", user], input="secret", text=True, check=True)
        (cls.folder / "rules").write_text(RULES)
        (cls.folder / "secret").write_text(secrets.token_hex(32))
        cls.https = free_port()
        cls.node = Node(
            "--https",
            f"127.0.0.1:{cls.https}",
            "--certificate",
            f"{cls.folder}/node.pem",
            "--key",
            f"{cls.folder}/node-key.pem",
            "--access",
            f"{cls.folder}/rules",
            "--password-file",
            f"{cls.folder}/users",
            "--jwt-secret-file",
            f"{cls.folder}/secret",
        ).start()

    @classmethod
    def tearDownClass(cls):
        cls.node.stop()
        shutil.rmtree(cls.folder)
        super().tearDownClass()

    def open(self, path):
        return self.browser.open(f"https://localhost:{self.https}{path}", accepts_any_certificate=True)

    def token(self, user, *options):
        command = [BINARY, "token", "--secret-file", self.folder / "secret", "--user", user, *options]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()

    def test_dashboard(self):
        """The dashboard asks for a name and a password, and then shows the live status over HTTPS"""
        page = self.open("/")
        dashboard = Dashboard(page)
        dashboard.sign_in("ann", "secret")
        self.assertEqual(dashboard.texts("#highlights"), [], "Ann is no administrator")
        dashboard.click("Playground")
        dashboard.wait_for("Subscribe", "#follow")
        self.assertEqual([text.strip() for text in dashboard.texts("#access, nav a")], ["Overview", "Playground"])
        self.node.publish("news/password", "for Ann", headers={"Authorization": f"Bearer {self.token('writer')}"})
        page.run('document.querySelector("[name=filter]").value = "news/password"')
        dashboard.click("Subscribe")
        dashboard.wait_for("for Ann", "#list")
        self.assertEqual(page.console, [])

    def test_explanations(self):
        """The dashboard tells an administrator whether a client may do something, and which rule decides"""
        page = self.open("/")
        Dashboard(page).sign_in("", self.token("root"))
        page.until('!document.getElementById("access").hidden')
        for user, action, topic, answer in [
            ("ann", "subscribe", "orders/42", "Yes: line 1 allows 'subscribe orders/#'"),
            ("ann", "publish", "orders/42", "Unknown: no rule allows it, but the user's token or a grant might"),
            ("root", "admin", "", "Yes: line 3"),
            ("ann", "subscribe", "orders/#/a", "'orders/#/a' is not a filter"),
        ]:
            page.evaluate(f"""{{
              const {{ elements }} = document.getElementById("explain");
              elements.user.value = "{user}";
              elements.action.value = "{action}";
              elements.action.dispatchEvent(new Event("change"));
              elements.topic.value = "{topic}";
              document.querySelector("#explain button").click();
            }}""")
            page.until(f'document.getElementById("explained").textContent.includes({json.dumps(answer)})')

    def set_rules(self, text, status):
        """Waits until the node uses the rules: then, reading orders/1 has this status."""
        (self.folder / "rules").write_text(text)
        headers = {"Authorization": f"Bearer {self.token('ann')}"}
        until(lambda: self.node.get("/v1/events?topic=orders/1", headers)[0] == status, 10, "the new rules")

    def test_client(self):
        """tidings.js signs in over every transport, renews its token, and loses only the topics that it may not read"""
        self.addCleanup(self.set_rules, RULES, 200)
        writer = {"Authorization": f"Bearer {self.token('writer')}"}
        for transport in ("websocket", "sse", "longpoll"):
            with self.subTest(transport):
                page = self.open("/tidings.js")
                # The second token is for later.
                tokens = [self.token("ann", "--expires", "6s"), self.token("ann")]
                page.run(f"""
                  const {{ connect }} = await import("/tidings.js");
                  const tokens = {tokens};
                  window.received = []; window.refused = []; window.asked = 0;
                  window.client = connect(undefined, {{
                    transports: ["{transport}"],
                    // The second subscription arrives while the client signs in.
                    token: async () => {{ await new Promise((resolve) => setTimeout(resolve, 200)); return tokens[Math.min(asked++, 1)]; }},
                    onError: (error, subscription) => refused.push(subscription.filters[0]),
                  }});
                  const keep = (event) => received.push(event.data);
                  client.subscribe("orders/2", keep);
                  await new Promise((resolve) => setTimeout(resolve, 50));
                  client.subscribe("news/1", keep);
                """)
                page.until('client.status.state === "live"')
                page.until("asked > 1", 20)
                if transport == "sse":
                    page.until(
                        'performance.getEntriesByType("resource").some((each) => each.name.endsWith("/v1/alive") && each.responseStatus === 204)'
                    )
                page.until('client.status.state === "live"')
                self.node.publish("orders/2", f"renewed {transport}", headers=writer)
                page.until("received.length === 1", 20)
                self.set_rules(RULES.replace("subscribe orders/#, ", ""), 403)
                page.until("refused.length === 1", 20)
                self.assertEqual(page.evaluate("refused"), ["orders/2"])
                self.node.publish("news/1", "still there", headers=writer)
                page.until("received.length === 2", 20)
                self.set_rules(RULES, 200)

    def test_cookie(self):
        """A page exchanges its token for a cookie, and then subscribes with EventSource and WebSocket"""
        page = self.open("/tidings.js")
        page.run("await fetch('/v1/session', { method: 'DELETE' })")
        page.evaluate("window.received = []; window.failed = 0")
        page.evaluate("new EventSource('/v1/events?topic=orders/1').onerror = () => failed += 1")
        page.until("failed > 0")
        page.evaluate(
            f"fetch('/v1/session', {{method: 'POST', headers: {{Authorization: 'Bearer {self.token('ann')}'}}}}).then(r => window.session = r.status)"
        )
        page.until("window.session === 204")
        self.assertEqual(page.evaluate("document.cookie"), "")
        page.evaluate("""{
          const events = new EventSource('/v1/events?topic=orders/1&since=earliest')
          events.onmessage = (event) => received.push(event.data)
          const socket = new WebSocket(`wss://${location.host}/v1/ws`)
          socket.onopen = () => socket.send('{"op":"subscribe","id":"s","topics":["orders/1"],"since":"earliest"}')
          socket.onmessage = (message) => { const event = JSON.parse(message.data); if (event.op === 'event') received.push('socket ' + event.data) }
        }""")
        self.node.publish("orders/1", "two coffees", headers={"Authorization": f"Bearer {self.token('writer')}"})
        page.until("received.length === 2")
        self.assertEqual(sorted(page.evaluate("received")), ["socket two coffees", "two coffees"])
        # The other tests share the browser, and must not be signed in.
        page.run("await fetch('/v1/session', { method: 'DELETE' })")
