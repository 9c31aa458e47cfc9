"""A user with thousands of rooms in Chromium, on a cluster with access control."""

import json
import pathlib
import secrets
import tempfile
import time

from harness.access import create_token
from harness.browser import BrowserTestCase
from harness.clients import PATIENCE, website
from harness.cluster import Cluster

SECRET = secrets.token_hex(32).encode()
ADMIN = {"Authorization": f"Bearer {create_token(SECRET, 'root', 3600)}"}

# The page signs for itself, in place of an application. A request for each grant would only make the test slow.
PAGE = """
const { connect } = await import("/tidings.js");
const bytes = (text) => new TextEncoder().encode(text);
const encode = (data) => btoa(String.fromCharCode(...new Uint8Array(data))).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
const key = await crypto.subtle.importKey("raw", bytes(secret), { name: "HMAC", hash: "SHA-256" }, false, ["sign"]);
async function sign(claims) {
  const text = [{ alg: "HS256" }, { sub: user, iat: Math.floor(Date.now() / 1000), ...claims }].map((part) => encode(bytes(JSON.stringify(part)))).join(".");
  return `${text}.${encode(await crypto.subtle.sign("HMAC", key, bytes(text)))}`;
}
Object.assign(window, { states: [], reasons: [], errors: [], heard: [], asked: {}, calls: [], taken: new Set() });
// The first topic of each event stream and of each series of long-polls.
window.requests = [];
const send = fetch;
window.fetch = (url, init) => {
  const { topics, format, wait } = JSON.parse(init.body ?? "{}");
  // A stream that has caught up compressed continues with a request that does not ask for compression.
  const isNewStream = format && new Headers(init.headers).get("Accept").includes("catch-up");
  if (isNewStream || wait === 0) requests.push(topics[0]);
  return send(url, init);
};
window.client = connect(undefined, {
  transports: [transport], token: () => sign({}),
  async grants(topics) {
    calls.push(topics.length);
    for (const topic of topics) asked[topic] = (asked[topic] ?? 0) + 1;
    return Object.fromEntries(await Promise.all(topics.filter((topic) => !taken.has(topic)).map(async (topic) => [topic, await sign({ tidings: { topic } })])));
  },
  onStatus({ state, error }) {
    states.push(state);
    if (error) reasons.push(error.message);
  },
  onError: (error, { filters }) => errors.push([error.name, ...filters]),
});
window.join = (...numbers) => client.subscribe(numbers.map((number) => `${user}/${number}`), ({ data }) => heard.push(data));
// Without a WebSocket each subscription begins with a request, so most of them have several rooms.
window.rooms = [];
for (let next = 0; next < count; ) rooms.push(join(...Array.from({ length: next < 100 ? 1 : together }, () => next++)));
"""


class RoomTests(BrowserTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        folder = pathlib.Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        (folder / "rules").write_text("anyone status\nuser root admin, publish #\n")
        (folder / "secret").write_bytes(SECRET)
        cls.cluster = cls.enterClassContext(
            Cluster(
                brokers=1, edges=1, options=("--access", f"{folder}/rules", "--jwt-secret-file", f"{folder}/secret")
            )
        )

    def open(self, user, transport, count, together=1):
        self.user, self.count, self.taken = user, count, set()
        values = {"secret": SECRET.decode(), "transport": transport, "count": count, "together": together, "user": user}
        self.page = self.browser.open(f"{self.cluster.edges[0].url}/healthz")
        self.page.run(f"const {{ {', '.join(values)} }} = {json.dumps(values)}; {PAGE}")
        self.page.until('client.status.state === "live" && rooms.every((room) => room.cursor)', PATIENCE)

    def post(self, path, body):
        status, _, text = self.cluster.brokers[0].request("POST", path, json.dumps(body), ADMIN, timeout=PATIENCE)
        self.assertEqual((status, json.loads(text).get("failed", 0)), (200, 0), text)

    def publish_to_all(self):
        self.post(
            "/v1/publish",
            [{"topic": f"{self.user}/{number}", "data": f"{self.user}/{number}"} for number in range(self.count)],
        )

    def expect_all_rooms(self):
        expected = sorted({f"{self.user}/{number}" for number in range(self.count)} - self.taken)
        self.page.until(f"heard.length >= {len(expected)}", PATIENCE)
        self.assertEqual(sorted(self.page.evaluate("heard.splice(0)")), expected)

    def take(self, number):
        self.taken.add(f"{self.user}/{number}")
        self.page.run(f'taken.add("{self.user}/{number}")')
        self.post("/v1/revocations", {"user": self.user, "topic": f"{self.user}/{number}"})
        self.page.until(f"errors.length === {len(self.taken)}", PATIENCE)
        self.assertEqual(self.page.evaluate("errors.at(-1)"), ["ForbiddenError", f"{self.user}/{number}"])

    def test_websocket(self):
        """The removal from one room leaves the connection and all other rooms. After signing out everywhere, they continue with new credentials"""
        self.open("ann", "websocket", 1_100)
        self.assertEqual(self.page.evaluate("calls"), [500, 500, 100])
        self.take(7)
        self.publish_to_all()
        self.expect_all_rooms()
        self.assertEqual(self.page.evaluate("states.slice(states.indexOf('catching-up'))"), ["catching-up", "live"])
        self.assertEqual(self.page.evaluate("[6, 7, 8].map((number) => asked[`ann/${number}`])"), [1, 2, 1])
        self.post("/v1/revocations", {"user": "ann", "before": "now"})
        self.page.until('states.lastIndexOf("connecting") > 0', PATIENCE)
        self.publish_to_all()
        self.expect_all_rooms()
        self.assertEqual(self.page.evaluate("errors.length"), 1)

    def check_several_requests(self, user, transport):
        self.open(user, transport, 2_100, together=20)
        self.assertEqual(self.page.evaluate("new Set(requests).size"), 3)
        self.take(7)
        self.publish_to_all()
        self.expect_all_rooms()
        self.assertEqual(self.page.evaluate(f"[6, 8, 2099].map((number) => asked[`{user}/${{number}}`])"), [1, 1, 1])

        self.page.until('client.status.state === "live"', PATIENCE)
        self.page.run("states.length = requests.length = 0; rooms[8].unsubscribe();")
        self.page.until("requests.length > 0", PATIENCE)
        self.assertEqual(self.page.evaluate("requests.splice(0)"), [f"{user}/0"])
        self.page.run("rooms.push(join(2100))")
        self.taken.add(f"{user}/8")
        self.count += 1
        self.page.until("rooms.at(-1).cursor", PATIENCE)
        self.publish_to_all()
        self.expect_all_rooms()
        self.assertEqual(
            self.page.evaluate("[states, errors.length, requests.length]"), [[], 1, 1], self.page.evaluate("reasons")
        )

    def test_busy_page(self):
        """A page that is busy for longer than it waits for a node does not blame the node"""
        self.open("dee", "longpoll", 1_100, together=100)
        slow = self.enterContext(website(lambda _: time.sleep(8.1) or (200, {"Access-Control-Allow-Origin": "*"}, "")))
        self.page.run(f"window.slow = {json.dumps(slow.url)}")
        self.page.run("""
          const send = fetch;
          window.fetch = (...request) => {
            window.fetch = send;
            // A synchronous request blocks the page like a long computation, but needs no processor.
            const blocking = new XMLHttpRequest();
            blocking.open("GET", slow, false);
            blocking.send();
            window.wasBusy = true;
            return send(...request);
          };
          states.length = 0;
          rooms[8].unsubscribe();""")
        self.taken.add("dee/8")
        self.page.until("window.wasBusy", PATIENCE)
        self.publish_to_all()
        self.expect_all_rooms()
        self.assertEqual(self.page.evaluate("[states, reasons]"), [[], []])

    def test_event_streams(self):
        """2,100 rooms take three event streams, which continue without a room that is taken. A room that comes or goes changes only one of them"""
        self.check_several_requests("bob", "sse")

    def test_long_polls(self):
        """The same holds for long-polls"""
        self.check_several_requests("cy", "longpoll")
