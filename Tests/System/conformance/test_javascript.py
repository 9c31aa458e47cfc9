"""What only the JavaScript package has, in Node.js. test_clients.py has the cases that all libraries share.

Tests/System/browser has more cases for the same client: kills, proxies, storage and runs on a cluster.
"""

import json
import pathlib
import re
import secrets
import shutil
import signal
import socket
import unittest

from harness import javascript
from harness.access import create_grant, create_token
from harness.clients import website
from harness.documents import blocks
from harness.javascript import NodeJS
from harness.node import BINARY, ROOT, Node, free_port, until

TRANSPORTS = javascript.transports()

# `open` creates one client per transport, which records what happens to it. `each` runs a function for all of them.
PRELUDE = """
  globalThis.clients = [];
  globalThis.open = (url, options = () => ({})) => (clients = %s.map((transport) => {
    const record = { transport, got: [], errors: [], statuses: [], asked: 0 };
    return Object.assign(record, { keep: ({ data }) => record.got.push(data), client: connect(url, {
      transports: [transport], WebSocket: Socket, member: { id: transport }, ...options(record),
      onStatus: (status) => record.statuses.push(status),
      onError: (error, refused) => record.errors.push(`${refused?.topic ?? refused?.filters} ${error.name}`),
    }) });
  }));
  globalThis.each = (action) => Promise.all(clients.map(action));
  globalThis.failure = (promise) => promise.then(() => "no error", (error) => error.name);
  globalThis.collect = async (events, into = []) => { for await (const { data } of events) into.push(data); return into; };
""" % json.dumps(TRANSPORTS)


class JavaScriptTestCase(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.project = javascript.install(cls)

    def setUp(self):
        self.js = self.enterContext(NodeJS(self.project))
        self.js.run(PRELUDE)
        self.addCleanup(self.js.run, "await each(({ client }) => client.close())")

    def each(self, body):
        """Runs statements for the client of each transport, and returns the results."""
        return self.js.run(
            f"return each(async (record) => {{ const {{ client, transport, got, errors, statuses, keep }} = record; {body} }})"
        )

    def expect(self, expression, value):
        """Waits until the expression has this value for all transports."""
        try:
            until(lambda: self.each(f"return {expression}") == [value] * len(TRANSPORTS), 30)
        except AssertionError:
            self.assertEqual(self.each(f"return {expression}"), [value] * len(TRANSPORTS))

    def subscribe(self, topic, options="{}"):
        self.each(f"record.subscription = client.subscribe('{topic}', keep, {options})")
        self.expect("client.status.state === 'live' && record.subscription.cursor !== null", True)


class ClientTests(JavaScriptTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        # With several shards, a cursor has several parts.
        cls.node = cls.enterClassContext(Node(shards=16))

    def test_deleted_topic(self):
        """JavaScript: a deleted topic is a gap only for the subscriptions that match it, although they share a stream with others"""
        node = self.enterContext(Node("--shards", "1"))
        self.js.run(f"open('{node.url}')")
        self.each("""
          record.gaps = [];
          for (const filter of ["room/kept", "room/gone", "room/+"]) {
            await new Promise((onStart) => client.subscribe(filter, keep, { onStart, onGap: ({ reason }) => record.gaps.push(`${filter} ${reason}`) }));
          }
        """)
        node.publish("room/kept", "first")
        self.expect("got", ["first"] * 2)
        # The clients must be away while the topic is written and deleted.
        self.js.process.send_signal(signal.SIGSTOP)
        try:
            node.kill()
            node.start()
            node.publish("room/gone", "unread")
            self.assertEqual(node.request("DELETE", "/v1/streams/room/gone")[0], 204)
            node.publish("room/kept", "last")
        finally:
            self.js.process.send_signal(signal.SIGCONT)
        self.expect("[got, record.gaps]", [["first", "first", "last", "last"], ["room/gone deleted", "room/+ deleted"]])

    def test_cursor_with_added_rooms(self):
        """JavaScript: rooms that were added one by one have one cursor, and in a handler it lies after the message"""
        self.js.run(f"open('{self.node.url}')")
        self.each("""
          record.rooms = client.subscribe([], ({ data }, { cursor }) => got.push(data) && (record.cursor ??= cursor));
          for (const room of ["a", "b"]) await record.rooms.add(`joined/${room}`);
          await record.rooms.add("joined/+");
          record.rooms.remove("joined/+");
        """)
        for room in "ab":
            self.node.publish(f"joined/{room}", room)
            self.expect("got.at(-1)", room)
        self.each("client.subscribe(record.rooms.filters, keep, { cursor: record.cursor })")
        self.expect("got", ["a", "b", "b"])

    def test_state_beside_quiet_subscription(self):
        """JavaScript: a notice of stale values makes a state load once more, although a quiet subscription is behind on the same stream"""
        node = self.enterContext(Node())
        for name in "ab":
            node.request("PUT", f"/v1/topics/lots/{name}", name)
        self.js.run(f"open('{node.url}')")
        self.subscribe("quiet")
        self.each(
            "await client.state('lots/+', ({ isComplete, values }) => got.push(`${isComplete} ${values.size}`)).whenComplete()"
        )
        # The clients must be away while a value is replaced by one that expires unread.
        self.js.process.send_signal(signal.SIGSTOP)
        try:
            node.kill()
            node.start()
            node.publish("lots/a", "brief", {"Tidings-TTL": "1ms"}, method="PUT")
            until(lambda: node.get("/v1/topics/lots/a")[0] == 404)
        finally:
            self.js.process.send_signal(signal.SIGCONT)
        self.expect("got.at(-1)", "true 1")
        # This value arrives on the stream that the reload has opened.
        node.request("PUT", "/v1/topics/lots/c", "c")
        self.expect("got", ["true 2", "false 2", "true 1", "true 2"])

    def test_burst_of_changes(self):
        """JavaScript: a state reports changes together although each has arrived in a task of its own"""
        reports = self.js.run(
            """
          const { State } = await import("%s/src/state.js");
          const [reports, done] = [[], new AbortController()];
          let receive, options;
          const subscribe = (...given) => (([, receive, options] = given), { lifetime: done, unsubscribe() {} });
          const state = new State({ subscribe }, "lots/+", (_, { changed }) => reports.push([performance.now(), changed.length]), {});
          options.onLive();
          await state.whenComplete();
          for (let lot = 0; lot < 300; lot += 1) {
            receive({ topic: `lots/${lot}`, position: `0.${lot + 1}`, data: lot, retain: true });
            await new Promise(setImmediate);
          }
          while (reports.reduce((sum, [, count]) => sum + count, 0) < 300) await new Promise((resolve) => setTimeout(resolve));
          state.close();
          return reports;
        """
            % javascript.PACKAGE
        )
        # A timer of Node.js counts from the beginning of a turn, so single pauses can be shorter than 16 ms.
        assert len(reports) <= 2 + (reports[-1][0] - reports[0][0]) / 8

    def test_pending_edit(self):
        """JavaScript: with the guide's recipe, an edit is shown at once, never vanishes, and is pending until the state has it"""
        (block,) = (each for each in blocks(ROOT / "docs/guides/state.md") if each.words == ["pending.js"])
        (self.project / "pending.js").write_text("\n".join(block.lines))
        self.js.run(f"open('{self.node.url}')")
        self.each("""
          const { editable } = await import("./pending.js");
          const topic = `pending/${transport}`;
          const draw = (items) => {
            const shown = `${items.get(topic)?.data} ${items.get(topic)?.isPending ?? false}`;
            if (shown !== got.at(-1)) got.push(shown);
          };
          const timer = setTimeout;
          // The recipe's timer would keep this process alive.
          globalThis.setTimeout = (action, delay) => (delay === 5_000 ? timer(() => {}, 0) : timer(action, delay));
          record.save = editable(client, topic, draw);
          await record.save(topic, "milk");
        """)
        self.expect("got", ["milk true", "milk false"])

    def test_update_result(self):
        """JavaScript: `update` returns the data, refuses null, and can be aborted while its function hangs"""
        assert self.js.run(f"""
          const client = connect("{self.node.url}");
          const summary = async (change, options) => {{
            const {{ changed, data = null, position }} = await client.update("updated", change, options);
            return [changed, data, Boolean(position)];
          }};
          const button = new AbortController();
          return [await summary(async (count = 0) => count + 1), await summary(() => {{}}), await failure(summary(() => null)),
            await failure(summary(() => new Promise(() => button.abort()), {{ signal: button.signal }})), await summary(() => CLEAR)];
        """) == [[True, 1, True], [False, 1, False], "TypeError", "AbortError", [True, None, True]]

    def test_routes(self):
        """JavaScript: `{ url }` fetches the token and the grants, recognizes a logout, and reports other responses"""
        secret = secrets.token_hex(32)
        (self.project / "routes.secret").write_text(secret)
        node = self.enterContext(Node("--jwt-secret-file", f"{self.project}/routes.secret"))
        token = create_token(secret.encode(), "ann", 600, tidings={"subscribe": ["own"]})
        routes = {
            "/text": (200, {"Content-Type": "text/html"}, f"{token}\n"),
            "/string": (200, {}, json.dumps(token)),
            "/object": (200, {}, json.dumps({"token": token})),
            "/moved": (307, {"Location": "/text"}, ""),
            "/out": (401, {}, "Log in"),
            "/login": (302, {"Location": "/page"}, ""),
            "/page": (200, {}, "<!doctype html>"),
            "/down": (500, {}, token),
            '/grants["room"]': (200, {}, json.dumps({"room": create_grant(secret.encode(), "ann", "room", 600)})),
        }
        site = self.enterContext(website(routes.get)).url

        def read(route, topic="own"):
            options = {"token": {"url": site + route}, "grants": {"url": f"{site}/grants"} if topic == "room" else None}
            return self.js.run(f"""
              const client = connect("{node.url}", {{ ...{json.dumps(options)}, retryFor: 0, onError() {{}} }});
              return client.get("{topic}").then(() => "allowed", (error) => `${{error.name}}: ${{error.message}}`);
            """)

        assert [read(route) for route in ("/text", "/string", "/object", "/moved")] == ["allowed"] * 4
        assert read("/text", "room") == "allowed"
        assert [read(route).split(":")[0] for route in ("/out", "/login")] == ["AuthenticationError"] * 2
        assert re.match("UnavailableError.*HTML page", read("/page"))
        assert re.match("UnavailableError.*status 500$", read("/down"))
        for mistake in ("grants: '/grants'", "token: { uri: '/token' }", f"token: new URL('{site}')"):
            script = f"try {{ connect('{node.url}', {{ {mistake} }}) }} catch ({{ message }}) {{ return message }}"
            assert "{ url: " in self.js.run(script)

    def test_retries_are_logged(self):
        """JavaScript: without `onStatus`, a state that waits for its node says so"""
        warning = self.js.run(f"""
          const state = connect("http://127.0.0.1:{free_port()}").state("lots/+");
          const warning = await new Promise((resolve) => (console.warn = resolve));
          state.close();
          return warning;
        """)
        assert re.match(r"tidings: Cannot reach a node .* Retrying in \d+ ms", warning)

    def test_time_to_live_after_sleep(self):
        """JavaScript: a state asks the node again after the device has slept, because its timers have stood still"""
        self.node.request("PUT", "/v1/topics/sleeping", "value", {"Tidings-TTL": "1h"})
        self.js.run(f"open('{self.node.url}')")
        self.each("await client.state('sleeping', ({ isComplete }) => got.push(isComplete)).whenComplete()")
        self.js.run("const now = Date.now; Date.now = () => now() + 10_000")
        self.expect("got", [True, False, True])

    def test_several_addresses(self):
        """JavaScript: subscriptions, publishes and reads change to the next address if no node is at the first"""
        self.js.run(f"open(['http://127.0.0.1:{free_port()}', '{self.node.url}'])")
        self.subscribe("addresses")
        self.js.run(f"""
          const addresses = ["http://127.0.0.1:{free_port()}", "{self.node.url}"];
          await connect(addresses).set("addresses", "second");
          globalThis.read = await connect(addresses).get("addresses");""")
        self.expect("[got, read.value.data]", [["second"], "second"])

    def test_value_as_event(self):
        """JavaScript: `get` returns a value with the same data and fields as a subscription"""
        self.js.run(f"open('{self.node.url}')")
        pairs = self.js.run("""
          const [{ client }] = clients;
          const fields = { type: "geändert", properties: { "a b": ["1+1", "é"] }, responseTopic: "to/é", correlationData: "c d" };
          const comparable = ({ time, retained, data, ...rest }) => ({ ...rest, data: data instanceof Uint8Array ? [...data] : data });
          return Promise.all([{ cups: 2 }, "é", new Uint8Array([255, 0]), new Uint8Array([65])].map(async (data, index) => {
            await client.set(`value/${index}`, data, fields);
            const [event] = await client.history(`value/${index}`);
            return [(await client.get(`value/${index}`)).value, event].map(comparable);
          }));""")
        for value, event in pairs:
            self.assertEqual(value, event)

    def test_room_added_offline(self):
        """JavaScript: a room that is added offline gets no gap from before its start, and a gap names only its own filters"""
        node = self.enterContext(Node("--shards", "1"))
        self.js.run(f"open('{node.url}')")
        self.each("record.gaps = []; client.subscribe('r/+', () => {})")
        self.subscribe("r/1", "{ onGap: ({ topics }) => record.gaps.push(topics) }")
        self.js.process.send_signal(signal.SIGSTOP)
        try:
            node.kill()
            node.start()
            for topic in ("r/1", "r/2"):
                node.publish(topic, "unread")
                self.assertEqual(node.request("DELETE", f"/v1/streams/{topic}")[0], 204)
        finally:
            self.js.process.send_signal(signal.SIGCONT)
        self.each("await record.subscription.add('r/2', { last: 50 })")
        node.publish("r/2", "new")
        self.expect("[got, [...new Set(record.gaps.flat())]]", [["new"], ["r/1"]])

    def test_cursor_in_first_page(self):
        """JavaScript: a program that saves the cursor in its handler and stops there gets exactly the rest later"""
        texts = [str(number) for number in range(9)]
        for text in texts:
            self.node.publish(f"saved/{int(text) % 3}", text)
        self.js.run(f"open('{self.node.url}')")
        self.each("""
          const cursor = await new Promise((resolve) => client.subscribe("saved/+", ({ data }, subscription) => {
            if (got.push(data) < 4) return;
            resolve(subscription.cursor);
            subscription.unsubscribe();
          }, { since: "earliest" }));
          client.subscribe("saved/+", keep, { cursor });
        """)
        self.expect("[...got].sort()", texts)

    def test_stopped_run_is_no_refusal(self):
        """JavaScript: a reader leaves a run that the node has just closed, and the operator sees no refusal"""
        node = self.enterContext(Node())
        self.js.run(f"open('{node.url}')")
        self.subscribe("other")
        node.publish("run", "text")
        self.each("(async () => { for await (const { state } of client.readRun('run')) got.push(state); })()")
        self.expect("got", ["running"])
        # Now the run's subscription has joined the connection.
        node.publish("run", "more")
        self.expect("got", ["running"] * 2)
        node.publish("run", "now", {"Tidings-Event": "stopped", "Tidings-Close": "true"})
        self.expect("got.at(-1)", "stopped")
        # This request follows the one that unsubscribes.
        self.each("await client.publish('other', '')")
        self.assertEqual(node.json("/v1/refusals")["items"], [])

    def test_package(self):
        """JavaScript: the package has the server's version, declares all its exports, and a program that passes tsc --strict works"""
        package = self.project / "node_modules/tidings"
        self.assertIn(
            json.loads((package / "package.json").read_text())["version"], javascript.run(BINARY, "--version").split()
        )
        for name in ("tidings", "ai", "react", "server", "yjs"):
            exported, declared = (
                set(
                    re.findall(
                        r"^export (?:class|function|async function|{) (\w+)", (package / (name + end)).read_text(), re.M
                    )
                )
                for end in (".js", ".d.ts")
            )
            self.assertEqual(exported, declared)
        shutil.copy(pathlib.Path(__file__).parents[1] / "harness/usage.ts", self.project)
        javascript.run(
            "tsc",
            "--strict",
            "--skipDefaultLibCheck",
            "--target",
            "es2022",
            "--module",
            "node16",
            "--typeRoots",
            "none",
            "usage.ts",
            cwd=self.project,
        )
        self.assertEqual(
            javascript.run("timeout", "30", "node", "usage.js", self.node.url, cwd=self.project),
            "2 true false true\n4 false FORTY-TWO\n9 2\ntrue refused true connecting\n",
        )

    def test_bytes(self):
        """JavaScript: bytes arrive in a buffer of their own on every transport, and in a binary frame on a WebSocket"""
        self.js.run(f"""
          globalThis.binaryFrames = 0;
          class Watched extends Socket {{
            constructor(...options) {{ super(...options).on("message", (_, isBinary) => (binaryFrames += isBinary)); }}
          }}
          open("{self.node.url}", () => ({{ WebSocket: Watched }}));
        """)
        self.subscribe("bytes")
        self.js.run("await clients[0].client.publish('bytes', new Uint8Array([255, 10, 0]))")
        self.expect(
            "got.map((data) => [data.constructor.name, ...new Uint8Array(data.buffer)])", [["Uint8Array", 255, 10, 0]]
        )
        self.assertEqual(self.js.evaluate("binaryFrames"), 1)

    def test_rounds(self):
        """JavaScript: long-polls repeat no URL, so that a cache may answer them, and count from 0 after a message"""
        self.js.run(f"""
          globalThis.rounds = [];
          const original = fetch;
          globalThis.fetch = (url, init) => {{
            const round = new URL(url).searchParams.get("round");
            if (round !== null) rounds.push(round);
            return round === "0" ? Promise.resolve(new Response(null, {{ status: 204 }})) : original(url, init);
          }};
          open("{self.node.url}");
        """)
        self.subscribe("rounds")
        self.js.until("rounds.length === 2")
        self.node.publish("rounds", "1")
        self.js.until("rounds.length === 4")
        self.assertEqual(self.js.evaluate("rounds"), ["0", "1", "0", "1"])

    def test_drain(self):
        """JavaScript: after a drain, a client waits as long as the node has told it"""
        node = self.enterContext(Node("--drain-window", "0s"))
        self.js.run(f"""
          class Watched extends Socket {{
            constructor(...options) {{ super(...options).on("message", (text) => (globalThis.drain ??= JSON.parse(text).reconnectAfter)); }}
          }}
          open("{node.url}", () => ({{ WebSocket: Watched }}));
        """)
        self.subscribe("a")
        self.js.run("await clients[0].client.publish('a', 1)")
        self.expect("got", [1])
        self.assertEqual(node.terminate(), 0)
        node.start()
        node.publish("a", "2")
        self.expect("got", [1, "2"])
        self.assertEqual(
            self.js.evaluate("clients[0].statuses.find(({ retryIn }) => retryIn !== undefined).retryIn"),
            self.js.evaluate("drain"),
        )

    def test_many_polls(self):
        """JavaScript: many long-polls on one connection cause no warning"""
        self.js.run(f"""
          const client = connect("{self.node.url}", {{ transports: ["longpoll"] }});
          await client.publish("polls", 0);
          for await (const {{ data }} of client.events("polls", {{ since: "earliest" }})) if (data < 20) await client.publish("polls", data + 1); else break;
        """)

    def test_abort(self):
        """JavaScript: a signal ends a subscription, a room, a loop, a relay and a publish"""
        self.js.run(f"open('{self.node.url}')")
        self.subscribe("quiet", "{ signal: (record.control = new AbortController()).signal }")
        self.each(f"""
          const {{ signal }} = record.control;
          client.presence("room", undefined, {{ signal }});
          record.loop = failure(collect(client.events("quiet", {{ signal }})));
          const unreachable = connect("http://127.0.0.1:{free_port()}");
          record.publish = failure(unreachable.publish("a", "", {{ signal }})).finally(() => unreachable.close());
          record.relay = client.relay(`runs/${{transport}}`, async function* () {{ yield "word"; await new Promise(() => {{}}); }}, {{ signal }});
          for await (const {{ text }} of client.readRun(`runs/${{transport}}`, {{ startWithin: Infinity, signal }})) if (text) break;
        """)
        self.each("record.control.abort()")
        self.assertEqual(
            self.each("return Promise.all([record.loop, record.publish, record.relay])"),
            [["AbortError", "AbortError", {"messages": 1, "stopped": True}]] * 3,
        )
        self.expect("client.status.state", "closed")
        self.assertEqual(
            self.each("return failure(client.events('quiet', { signal: record.control.signal }).next())"),
            ["AbortError"] * 3,
        )

    def test_lost_producer(self):
        """JavaScript: a relay keeps its topic while it thinks, a loop ends with `failed` if the relay's process is killed, and it can time out"""
        self.js.run(f"open('{self.node.url}')")
        self.each(
            "record.loop = (async () => { for await (const { data, type } of client.events('lost', { since: 'earliest' })) got.push(type ?? data); })()"
        )
        producer = NodeJS(self.project)
        with producer.process, producer.errors:
            try:
                producer.run(f"""
                  async function* pieces() {{ yield "half"; await new Promise(() => {{}}); }}
                  connect("{self.node.url}").relay("lost", pieces, {{ lease: 5_000 }});
                """)
                self.expect("got", ["started", "half"])
                self.each("""
                  async function* pieces() { await record.loop; yield "at last"; }
                  record.relay = client.relay(`slow/${transport}`, pieces, { lease: 4_000 });
                """)
            finally:
                producer.process.kill()
        self.expect("got", ["started", "half", "failed"])
        self.each("await client.publish(`reported/${transport}`, 'No.', { type: 'failed', close: true })")
        for topic, lost in (("lost", True), ("reported/${transport}", False)):
            ending = f"let run; for await (run of client.readRun(`{topic}`)); return [run.state, run.lost ?? false]"
            self.assertEqual(self.each(ending), [["failed", lost]] * 3)
        self.assertEqual(self.each("return record.relay"), [{"messages": 1, "stopped": False}] * 3)
        self.assertEqual(
            self.each("return failure(collect(client.events('silent', { timeout: 50 })))"), ["TimeoutError"] * 3
        )

    def test_fast_source(self):
        """JavaScript: a relay joins no more text than fits into a message, and skips the empty pieces of models"""
        self.js.run(f"open('{self.node.url}')")
        self.assertEqual(
            self.js.run("""
          const [{ client }] = clients;
          await client.relay("fast", [null, undefined, "", ...Array(12).fill("x".repeat(100_000))]);
          return (await collect(client.events("fast", { since: "earliest" }))).map((data) => data?.length);
        """),
            [0] + [100_000] * 12,
        )

    def test_errors(self):
        """JavaScript: data that cannot be encoded and a node that does not answer have their own errors"""
        self.js.run(f"open('{self.node.url}')")
        self.assertEqual(self.each("return failure(client.publish('a', 1n))"), ["TypeError"] * 3)
        with socket.create_server(("127.0.0.1", 0)) as silent:
            self.assertEqual(
                self.js.run(f"""
              const client = connect("http://127.0.0.1:{silent.getsockname()[1]}", {{ retryFor: 200 }});
              return client.publish("a", "", {{ key: "k" }}).catch((error) => [error.name, error.outcome, error.key]);
            """),
                ["UnavailableError", "unknown", "k"],
            )


class TokenTests(JavaScriptTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.secret = secrets.token_hex(32)
        (cls.project / "secret").write_text(cls.secret)
        cls.rules = cls.project / "rules"
        cls.rules.write_text("user ruled subscribe kept/#, subscribe lost/#\n")
        cls.node = cls.enterClassContext(
            Node("--jwt-secret-file", str(cls.project / "secret"), "--access", str(cls.rules))
        )

    def token(self, *topics, user="ann", lifetime=600):
        return create_token(
            self.secret.encode(),
            user,
            lifetime,
            tidings={"publish": topics, "subscribe": topics, "enter-as-anyone": ["#"]},
        )

    def issue(self, token):
        """Sets the token that the application returns from now on. For None, it fails."""
        self.js.run(f"globalThis.issued = {json.dumps(token)}")

    def open(self, token):
        self.issue(token)
        self.js.run(
            f"""open("{self.node.url}", (record) => ({{ token: async () => (record.asked += 1, issued ?? Promise.reject(new Error("down"))) }}))"""
        )

    def publish(self, topic, data):
        self.node.publish(topic, data, {"Authorization": f"Bearer {self.token('#')}"})

    def wait_present(self, topic):
        def ids():
            return [
                member["id"]
                for member in self.node.json(
                    f"/v1/presence?topic={topic}", {"Authorization": f"Bearer {self.token('#')}"}
                )["members"]
            ]

        until(lambda: sorted(ids()) == sorted(TRANSPORTS), 30, f"all clients to enter {topic}")

    def test_renewal(self):
        """JavaScript: every transport sends the token and replaces it before it expires, without a new connection"""
        first = self.token("renewed", lifetime=6)
        self.issue(self.token("renewed"))
        self.js.run(f"""
          const send = fetch;
          globalThis.refusals = 0;
          globalThis.fetch = (...request) => send(...request).then((response) => ((refusals += response.status === 401), response));
          open("{self.node.url}", (record) => ({{ token: () => (record.asked++ ? issued : "{first}") }}));
        """)
        self.subscribe("renewed")
        # This stream keeps the first token, so the node ends it when that expires.
        self.node.get("/v1/events?topic=renewed", {"Authorization": f"Bearer {first}", "Accept": "text/event-stream"})
        self.publish("renewed", "later")
        self.expect("got", ["later"])
        self.expect("statuses.map(({ state }) => state)", ["connecting", "catching-up", "live"])
        self.expect("[record.asked, refusals]", [2, 0])

    def test_granted_later(self):
        """JavaScript: after a refusal, the client gets a new token and can subscribe, enter and publish where that one allows it"""
        granted = ["old"]
        self.open(self.token(*granted))
        self.subscribe("old")
        self.each("client.subscribe('new', keep); client.presence('room', undefined, { enter: true })")
        self.expect("errors.sort()", ["new ForbiddenError", "room ForbiddenError"])
        self.assertEqual(self.each("return failure(client.publish('out', ''))"), ["ForbiddenError"] * 3)
        self.expect("client.status.state", "live")
        self.each("statuses.length = errors.length = 0")

        def grant(topic):
            granted.append(topic)
            self.issue(self.token(*granted))

        grant("new")
        self.subscribe("new")
        grant("room")
        self.each("client.presence('room', undefined, { enter: true })")
        self.wait_present("room")
        grant("out")
        self.assertEqual(self.each("return failure(client.publish('out', ''))"), ["no error"] * 3)
        for topic, got in (("old", ["old"]), ("new", ["old", "new"])):
            self.publish(topic, topic)
            self.expect("got", got)
        self.expect("errors", [])
        self.assertEqual(self.js.evaluate("clients[0].statuses"), [], "the WebSocket stays open")

    def test_refused_token(self):
        """JavaScript: the client waits for an application that gives no token, replaces a refused one, and gives up if the next is refused too"""
        self.open(None)
        self.each("client.subscribe('late', keep, { since: 'earliest' })")
        self.expect(
            "statuses.find(({ retryIn }) => retryIn !== undefined)?.error.message",
            "The function 'token' has failed: down",
        )
        self.issue(self.token("late"))
        self.publish("late", "here")
        self.expect("got", ["here"])
        self.each("client.close()")

        self.js.run(
            f"""open("{self.node.url}", (record) => ({{ token: () => (record.asked++ ? issued : "wrong") }}))"""
        )
        self.subscribe("late")
        self.each("client.close()")

        self.open("wrong")
        self.each("client.subscribe('late', keep)")
        self.expect("[errors, client.status.state]", [["late AuthenticationError"], "closed"])
        self.assertEqual(
            self.each("return client.publish('late', '').catch((error) => [error.name, error.outcome])"),
            [["AuthenticationError", "refused"]] * 3,
        )
        self.expect("record.asked", 3)

    def test_revocation(self):
        """JavaScript: a revocation ends only the subscriptions and rooms that it is about"""
        self.open(self.token(user="ruled"))
        self.each("['kept/room', 'lost/room'].map((topic) => client.presence(topic, undefined, { enter: true }))")
        self.subscribe("lost/a")
        self.subscribe("kept/a")
        self.wait_present("lost/room")
        self.rules.write_text("user ruled subscribe kept/#\n")
        self.expect("errors.sort()", ["lost/a ForbiddenError", "lost/room ForbiddenError"])
        self.publish("kept/a", "still")
        self.expect("got", ["still"])
        self.wait_present("kept/room")


if __name__ == "__main__":
    unittest.main()
