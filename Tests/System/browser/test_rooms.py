"""A user with 1,000 rooms in Chromium, on a cluster with access control."""

import json
import pathlib
import secrets
import tempfile
import time

from harness.access import create_grant, create_token
from harness.browser import BrowserTestCase
from harness.clients import PATIENCE, website
from harness.cluster import Cluster

SECRET = secrets.token_hex(32).encode()
ADMIN = {"Authorization": f"Bearer {create_token(SECRET, 'root', 3600)}"}

PAGE = """
const { connect } = await import("/tidings.js");
const ask = async (path) => (await fetch(application + path)).text();
Object.assign(window, { states: [], errors: [], heard: [] });
window.client = connect(undefined, {
  transports: [transport], token: () => ask("/token"), grant: async (topic) => (await ask(`/${topic}`)) || null,
  onStatus: ({ state }) => states.push(state), onError: (error, { filters }) => errors.push([error.name, ...filters]),
});
window.rooms = Array.from({ length: count }, (_, number) => client.subscribe(`${user}/${number}`, ({ data }) => heard.push(data)));
"""


class RoomTests(BrowserTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        folder = pathlib.Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        (folder / "rules").write_text("anyone status\nuser root admin, publish #\n")
        (folder / "secret").write_bytes(SECRET)
        cls.cluster = cls.enterClassContext(Cluster(brokers=1, edges=1, options=("--access", f"{folder}/rules", "--jwt-secret-file", f"{folder}/secret")))

    def open(self, user, transport, count):
        def answer(path):
            self.asked.append(path[1:])
            if path == "/token":
                text = create_token(SECRET, user, 600, iat=int(time.time()))
            else:
                text = "" if path[1:] in self.taken else create_grant(SECRET, user, path[1:])
            return 200, {"Access-Control-Allow-Origin": "*"}, text

        self.user, self.count, self.asked, self.taken = user, count, [], set()
        values = {"application": self.enterContext(website(answer)).url, "transport": transport, "count": count, "user": user}
        self.page = self.browser.open(f"{self.cluster.edges[0].url}/healthz")
        self.page.run(f"const {{ {', '.join(values)} }} = {json.dumps(values)}; {PAGE}")
        self.page.until('client.status.state === "connected" && rooms.every((room) => room.cursor)', PATIENCE)

    def post(self, path, body):
        status, _, text = self.cluster.brokers[0].request("POST", path, json.dumps(body), ADMIN, timeout=PATIENCE)
        self.assertEqual((status, json.loads(text).get("failed", 0)), (200, 0), text)

    def publish_to_all(self):
        self.post("/v1/publish", [{"topic": f"{self.user}/{number}", "data": f"{self.user}/{number}"} for number in range(self.count)])

    def expect_all_rooms(self):
        expected = sorted({f"{self.user}/{number}" for number in range(self.count)} - self.taken)
        self.page.until(f"heard.length >= {len(expected)}", PATIENCE)
        self.assertEqual(sorted(self.page.evaluate("heard.splice(0)")), expected)

    def take(self, number):
        self.taken.add(f"{self.user}/{number}")
        self.post("/v1/revocations", {"user": self.user, "topic": f"{self.user}/{number}"})
        self.page.until(f"errors.length === {len(self.taken)}", PATIENCE)
        self.assertEqual(self.page.evaluate("errors.at(-1)"), ["ForbiddenError", f"{self.user}/{number}"])

    def test_websocket(self):
        """The removal from one room leaves the connection and all other rooms. After signing out everywhere, they continue with new credentials"""
        self.open("ann", "websocket", 1_100)
        self.take(7)
        self.publish_to_all()
        self.expect_all_rooms()
        self.assertEqual(self.page.evaluate("states"), ["connecting", "connected"])
        self.assertEqual([self.asked.count(f"ann/{number}") for number in (6, 7, 8)], [1, 2, 1])
        self.post("/v1/revocations", {"user": "ann", "before": "now"})
        self.page.until('states.includes("waiting")', PATIENCE)
        self.publish_to_all()
        self.expect_all_rooms()
        self.assertEqual(self.page.evaluate("errors.length"), 1)

    def test_event_stream(self):
        """An event stream carries 1,000 rooms too, and continues without the one that is taken"""
        self.open("bob", "sse", 1_000)
        self.take(7)
        self.publish_to_all()
        self.expect_all_rooms()
        self.assertEqual([self.asked.count(f"bob/{number}") for number in (6, 8)], [1, 1])
