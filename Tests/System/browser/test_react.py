"""The code of docs/tutorials/react.md and the hooks of the JavaScript package, under StrictMode. The page and the node are on different sites."""

import http.server
import json
import queue
import runpy
import secrets
import sys
import threading

from harness import javascript
from harness.access import create_token
from harness.browser import BrowserTestCase
from harness.cluster import Cluster
from harness.documents import ADDRESS, PYTHON_CLIENT, blocks
from harness.node import ROOT, Node, free_port, until

LINES = '[...document.querySelectorAll("li")].map((line) => line.textContent).join("|")'

# `show` renders components that each call one hook. `seen` has their latest results, and `renders` all.
HOOKS = """
import { StrictMode, useEffect } from "react";
import { createRoot } from "react-dom/client";
import { flushSync } from "react-dom";
import { connect } from "tidings";
import * as hooks from "tidings/react";

function Probe({ name, call }) {
  renders.push((seen[name] = call()));
  useEffect(() => void (mounts += 1), []);
  return null;
}
const root = createRoot(document.getElementById("chat"));
const show = (calls) => flushSync(() => root.render(<StrictMode>{Object.entries(calls).map(([name, call]) => <Probe key={name} name={name} call={call} />)}</StrictMode>));
Object.assign(window, hooks, { connect, show, seen: {}, renders: [], mounts: 0 });
"""


class ReactTests(BrowserTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.project = project = javascript.install(cls)
        cls.secret = secrets.token_hex(32)
        cls.rooms = {"ann": ["lobby"], "bob": ["lobby"]}
        (project / "secret").write_text(cls.secret)
        (project / "rules").write_text("user root admin\n")
        port = free_port()
        # For a browser, localhost is another site than 127.0.0.1.
        cls.site = f"http://localhost:{port}"
        cls.node = cls.enterClassContext(
            Node("--jwt-secret-file", f"{project}/secret", "--access", f"{project}/rules", "--origins", cls.site)
        )
        cls.everything = create_token(
            cls.secret.encode(), "app", 600, tidings={"server": True, "manage": ["#"], "subscribe": ["#"]}
        )

        for block in blocks(ROOT / "docs/tutorials/react.md"):
            if block.words:
                (project / block.words[0]).write_text("\n".join(block.lines).replace(ADDRESS, cls.node.address))
        (project / "hooks.jsx").write_text(HOOKS)
        # Only the development build of React runs effects twice.
        javascript.run(
            "esbuild",
            "chat.tsx",
            "hooks.jsx",
            "--bundle",
            "--jsx=automatic",
            "--outdir=.",
            "--preserve-symlinks",
            '--define:process.env.NODE_ENV="development"',
            cwd=project,
        )
        sys.path.insert(0, str(PYTHON_CLIENT))
        tokens = runpy.run_path(str(project / "tokens.py"))

        class Application(http.server.BaseHTTPRequestHandler):
            """/SCRIPT/USER is the page of a user. Pages of one browser share their cookies, so the referrer says who wants a token."""

            def do_GET(self):
                kind, body = "text/plain", ""
                user = self.headers.get("Referer", "").rpartition("/")[2]
                match self.path.split("/")[1:]:
                    case ["token"]:
                        body = tokens["token_for"](cls.secret, user)
                    case ["grants"]:
                        topics = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                        body = json.dumps(tokens["grants_for"](cls.secret, user, cls.rooms[user], topics))
                    case ["chat.js" | "hooks.js" as name]:
                        kind, body = "text/javascript", (project / name).read_text()
                    case [script, _]:
                        kind, body = "text/html", f'<div id="chat"></div><script src="/{script}.js"></script>'
                self.send_response(200)
                self.send_header("Content-Type", f"{kind}; charset=utf-8")
                self.end_headers()
                self.wfile.write(body.encode())

            do_POST = do_GET

            def log_message(self, *_):
                pass

        server = cls.enterClassContext(http.server.ThreadingHTTPServer(("127.0.0.1", port), Application))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        cls.addClassCleanup(server.shutdown)

    def publish(self, topic, body, **headers):
        self.node.publish(
            topic,
            body,
            {"Authorization": f"Bearer {self.everything}"}
            | {name.replace("_", "-"): value for name, value in headers.items()},
        )

    def get(self, path):
        return self.node.json(path, {"Authorization": f"Bearer {self.everything}"})

    def shows(self, page, selector, text):
        page.until(f'document.querySelector("{selector}")?.textContent === {json.dumps(text)}')

    def click(self, page, text):
        page.run(f'[...document.querySelectorAll("button")].find((button) => button.textContent === "{text}").click()')

    def say(self, page, text):
        page.call("Page.bringToFront")
        page.run('document.querySelector("input").focus()')
        page.call("Input.insertText", text=text)
        page.run('document.querySelector("form").requestSubmit()')

    def test_types(self):
        """JavaScript: the React guide passes tsc --strict"""
        javascript.run(
            "tsc",
            "--strict",
            "--noEmit",
            "--skipLibCheck",
            "--typeRoots",
            "none",
            "--jsx",
            "react-jsx",
            "--target",
            "es2022",
            "--moduleResolution",
            "node",
            "chat.tsx",
            cwd=self.project,
        )

    def test_chat(self):
        """JavaScript: in the React guide, users sign in, chat despite malformed messages, see each other, stop an answer, see a second one, get a room later, lose their access and no longer see a removed line"""
        ann, bob = pages = [self.browser.open(f"{self.site}/chat/{user}") for user in ("ann", "bob")]
        for page in pages:
            self.shows(page, "h1", "ann, bob")
        self.say(ann, "hello")
        bob.until(f'{LINES} === "ann: hello"')
        self.say(bob, "hi")
        ann.until(f'{LINES} === "ann: hello|bob: hi"')

        forged = bob.run(f"""
          const grants = await (await fetch("/grants", {{ method: "POST", body: '["rooms/lobby/people"]' }})).json();
          const headers = {{ Authorization: `Bearer ${{await (await fetch("/token")).text()}}`, "Tidings-Grant": grants["rooms/lobby/people"] }};
          return (await fetch("{self.node.url}/v1/events?topic=rooms/lobby/people&enter=rooms/lobby/people&member=ann&wait=1", {{ headers }})).status;
        """)
        self.assertEqual(forged, 403)

        # Neither page shows what a hostile member publishes, now or after the reload below.
        hostile = [{"data": data} for data in ({"text": {}}, {"text": ["a"]}, None, 7, "plain")] + [
            {"data_base64": "/w=="},
            {"data": {"text": "a"}, "stored": False},
        ]
        batch = json.dumps([{"topic": "rooms/lobby/chat", **event} for event in hostile])
        self.assertEqual(
            json.loads(
                self.node.request("POST", "/v1/publish", batch, {"Authorization": f"Bearer {self.everything}"})[2]
            )["failed"],
            0,
        )

        assistant = runpy.run_path(str(self.project / "assistant.py"))
        server = self.enterContext(assistant["connect"](self.secret))
        words = queue.Queue()
        self.addCleanup(words.put, None)
        threading.Thread(target=assistant["answer"], args=(server, "lobby", iter(words.get, None)), daemon=True).start()
        words.put("Six times ")
        self.shows(bob, "output", "Six times  (running)")
        bob.navigate(f"{self.site}/chat/bob")
        words.put("seven")
        self.shows(ann, "output", "Six times seven (running)")
        self.click(ann, "Stop")
        self.shows(bob, "output", "Six times seven (stopped)")
        assistant["answer"](server, "lobby", ["Forty", "-two"])
        # Only the assistant can announce an answer.
        self.publish("rooms/lobby/chat", '{"text": "forged", "run": "rooms/#"}', Content_Type="application/json")
        answers = "$assistant: Six times seven (stopped)|$assistant: Forty-two (complete)|: forged"
        for page in pages:
            page.until(f'{LINES} === "ann: hello|bob: hi|{answers}"')

        self.click(ann, "staff")
        self.shows(ann, "[role=alert]", "You may not subscribe to 'rooms/staff/chat'.")
        self.shows(bob, "h1", "bob")
        self.click(ann, "lobby")
        self.shows(ann, "h1", "ann, bob")
        self.rooms["ann"].append("staff")
        self.click(ann, "staff")
        self.shows(ann, "h1", "ann")
        self.say(ann, "at last")
        ann.until(f'{LINES} === "ann: at last"')

        (self.project / "rules").write_text("revoke user ann\n")
        ann.until('document.querySelector("[role=alert]")?.textContent.includes("revoked")')
        self.say(bob, "alone")
        bob.until(f'{LINES} === "ann: hello|bob: hi|{answers}|bob: alone"')
        hello = self.get("/v1/history?topic=rooms/lobby/chat")["events"][-1]["position"]
        removal = self.node.request(
            "DELETE",
            f"/v1/history?topic=rooms/lobby/chat&position={hello}",
            None,
            {"Authorization": f"Bearer {self.everything}"},
        )
        self.assertEqual(removal[0], 204)
        bob.until(f'{LINES} === "bob: hi|{answers}|bob: alone"')
        self.assertEqual(ann.console + bob.console, [])

    def test_hooks(self):
        """JavaScript: hooks deliver each event once, share a room, never show the state of another topic, and disconnect when they unmount"""
        for transport in ("websocket", "sse", "longpoll"):
            with self.subTest(transport):
                page = self.browser.open(f"{self.site}/hooks/ann")
                for word in ("a", "b", "c"):
                    self.publish(f"{transport}/1", word)
                self.publish(f"{transport}/2", "x", Tidings_Event="failed", Tidings_Close="true")
                page.run(f"""
                  window.client = connect("{self.node.url}", {{ token: "{self.everything}", transports: ["{transport}"] }});
                  window.heard = [];
                  window.read = (number) => () => useSubscription(client, [`{transport}/${{number}}`], {{ last: 9, keep: 2, onEvent: ({{ data }}) => heard.push(data) }});
                  window.watch = () => usePresence(client, "{transport}/room");
                  show({{ read: read(1), watch, enter: () => usePresence(client, "{transport}/room", {{ enter: true }}), run: () => useRun(client, "{transport}/2") }});
                """)
                page.until('seen.read.events.map(({ data }) => data).join() === "b,c" && seen.run.state === "failed"')
                self.assertEqual(page.evaluate("mounts"), 8, "StrictMode runs each effect twice")
                until(lambda: self.get(f"/v1/presence?topic={transport}/room")["count"] == 1, what="the member")
                if transport != "longpoll":  # It would take five seconds.
                    page.until("seen.watch.count === 1 && seen.enter.count === 1")
                page.run("renders.length = 0; show({ read: read(2), watch })")
                page.until("seen.read.ended")
                self.assertEqual(page.evaluate("[heard, renders[0].events]"), [["a", "b", "c", "x"], []])
                if transport == "websocket":
                    page.until("seen.watch.count === 0")
                page.run("seen.read.retry()")
                page.until("heard.length === 5")
                page.run("show({})")
                page.until('client.status.state === "closed"')
                self.assertEqual(page.console, [])

    def test_live_state(self):
        """JavaScript: useLiveState shows the current values, loses a deleted one, and never shows those of another filter"""
        headers = {"Authorization": f"Bearer {self.everything}", "Content-Type": "text/plain"}
        for name in "ab":
            self.node.request("PUT", f"/v1/topics/lots/{name}", name, headers)
        page = self.browser.open(f"{self.site}/hooks/ann")
        page.run(f"""
          window.client = connect("{self.node.url}", {{ token: "{self.everything}" }});
          window.follow = (filter) => show({{ lots: () => useLiveState(client, filter, {{ decode: (text) => text.toUpperCase() }}) }});
          window.shown = () => seen.lots.isComplete && [...seen.lots.values.values()].map(({{ data }}) => data).sort().join();
          follow("lots/+");
        """)
        page.until("shown() === 'A,B'")
        self.assertEqual(self.node.request("DELETE", "/v1/streams/lots/a", None, headers)[0], 204)
        page.until("shown() === 'B'")
        # A change brings a map with a new identity, but no copy.
        page.run("window.before = seen.lots.values")
        self.node.request("PUT", "/v1/topics/lots/c", "c", headers)
        page.until("shown() === 'B,C'")
        assert page.evaluate(
            "[before !== seen.lots.values, before instanceof Map, before.size, new Map(before).get('lots/c').data]"
        ) == [True, True, 2, "C"]
        page.run("renders.length = 0; follow('lots/#/b')")
        page.until("seen.lots.error?.name === 'InvalidRequestError'")
        self.assertTrue(page.evaluate("renders.every(({ values, isComplete }) => values.size === 0 && !isComplete)"))
        page.run("show({})")
        page.until('client.status.state === "closed"')

    def test_history_after_gap(self):
        """JavaScript: after a gap, useHistory keeps its list until it has loaded what is stored, and shows nothing twice"""
        for number in range(8):
            self.publish("gap", str(number))
        page = self.browser.open(f"{self.site}/hooks/ann")
        # The test passes on the events and the gaps of the subscription itself, to choose their order.
        page.run(f"""
          const client = connect("{self.node.url}", {{ token: "{self.everything}" }});
          const subscribe = client.subscribe.bind(client);
          window.held = [];
          client.subscribe = (topic, handler, options) => {{
            Object.assign(window, {{ gap: options.onGap, pass: () => held.splice(0).forEach(handler) }});
            return subscribe(topic, (event) => held.push(event), options);
          }};
          window.lines = () => seen.history.events.map(({{ data }}) => data).join("");
          show({{ history: () => useHistory(client, "gap", {{ pageSize: 2 }}) }});
        """)
        page.until("held.length === 2")
        page.run("pass()")
        page.until("lines() === '67' && seen.history.hasOlder")
        for text in "abcde":
            self.publish("gap", text)
        page.until("held.length === 5")
        page.run("renders.length = 0; gap({ reason: 'expired' })")
        page.until("lines() === '67abcde' && seen.history.hasOlder")
        self.publish("gap", "f")
        page.until("held.length === 6")
        page.run("pass(); await seen.history.loadOlder()")
        page.until("lines() === '4567abcdef'")
        self.assertTrue(page.evaluate("renders.every(({ events }) => events.length >= 2)"))

        headers = {"Authorization": f"Bearer {self.everything}"}
        self.assertEqual(self.node.request("DELETE", "/v1/streams/gap", None, headers)[0], 204)
        self.publish("gap", "z")
        page.run("gap({ reason: 'deleted' })")
        page.until("lines() === 'z' && !seen.history.hasOlder")

        # The first deletion is older than what the list has loaded. The second one empties the list.
        page.until("held.length === 2")
        page.run("pass()")
        assert page.evaluate("lines()") == "z"
        assert self.node.request("DELETE", "/v1/streams/gap", None, headers)[0] == 204
        page.until("held.length === 1")
        page.run("pass()")
        page.until("lines() === ''")

    def test_history(self):
        """JavaScript: on a cluster, a page scrolls back through 500 messages while new ones arrive, and keeps its connection"""
        (self.project / "cluster-rules").write_text("anyone status\n")
        options = (
            "--jwt-secret-file",
            f"{self.project}/secret",
            "--access",
            f"{self.project}/cluster-rules",
            "--origins",
            self.site,
        )
        first, second = self.enterContext(Cluster(options=options)).edges
        page = self.browser.open(f"{self.site}/hooks/ann")
        batch = json.dumps([{"topic": "scroll", "data": number} for number in range(500)])
        self.assertEqual(
            json.loads(second.request("POST", "/v1/publish", batch, {"Authorization": f"Bearer {self.everything}"})[2])[
                "failed"
            ],
            0,
        )
        page.run(f"""
          window.states = [];
          window.other = connect("{second.url}", {{ token: "{self.everything}" }});
          window.client = connect("{first.url}", {{ token: "{self.everything}", onStatus: ({{ state }}) => states.push(state) }});
          window.enter = () => usePresence(client, "scroll/people", {{ enter: true }});
          show({{ enter }});
        """)
        page.until("seen.enter.count === 1")
        page.run('states.length = 0; show({ enter, chat: () => useHistory(client, "scroll") })')
        page.until("seen.chat.events.length === 50 && seen.chat.hasOlder && !seen.chat.isLoading")
        for step in range(1, 10):
            page.run(
                f"await Promise.all([other.publish('scroll', {499 + step}), seen.chat.loadOlder(), seen.chat.loadOlder()])"
            )
            page.until(f"seen.chat.events.length === {50 + 51 * step} && seen.chat.hasOlder === {json.dumps(step < 9)}")
        self.assertEqual(page.evaluate("seen.chat.events.map(({ data }) => data)"), list(range(509)))
        page.run("show({ enter })")
        self.assertEqual((page.evaluate("client.publish('scroll', 0).then(() => states)"), page.console), ([], []))

    def test_loaded_data(self):
        """JavaScript: useLoaded applies events to what it has loaded, and loads again when the database has lost a transaction"""
        page = self.browser.open(f"{self.site}/hooks/ann")
        page.run(f"""
          const client = connect("{self.node.url}", {{ token: "{self.everything}" }});
          const load = async ({{ now }}) => ({{ cursor: await now(), data: 100 }});
          show({{ sum: () => useLoaded(client, "sum", {{ load, apply: (sum, {{ data }}) => sum + Number(data) }}) }});
        """)
        page.until("seen.sum.data === 100")
        self.publish("sum", "3")
        page.until("seen.sum.data === 103")
        self.node.request(
            "POST",
            "/v1/publish",
            '[{"topic": "sum", "type": "tidings.reverted"}]',
            {"Authorization": f"Bearer {self.everything}"},
        )
        page.until("seen.sum.data === 100")

    def test_runs(self):
        """JavaScript: useRun has the typed pieces and the reason of a run, and says when it has expired"""
        self.publish("typed", "Let me see.", Tidings_Event="reasoning")
        self.publish("typed", '{"name":"multiply"}', Tidings_Event="tool-call", Content_Type="application/json")
        self.publish("typed", "No tools today.", Tidings_Event="failed", Tidings_Close="true")
        page = self.browser.open(f"{self.site}/hooks/ann")
        page.run(f"""
          const client = connect("{self.node.url}", {{ token: "{self.everything}" }});
          show({{ typed: () => useRun(client, "typed"), old: () => useRun(client, "yesterday", {{ startWithin: 0 }}) }});
        """)
        page.until('seen.typed.state === "failed" && seen.old.state === "expired"')
        self.assertEqual(
            page.evaluate("[seen.typed.pieces, seen.typed.text, seen.typed.reason]"),
            [
                [{"type": "reasoning", "data": "Let me see."}, {"type": "tool-call", "data": {"name": "multiply"}}],
                "",
                "No tools today.",
            ],
        )
