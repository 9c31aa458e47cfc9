"""`tidings/server`, and the recipes for Express and Next.js, on a node with access control."""

import os
import secrets
import subprocess
import unittest

from harness import javascript
from harness.access import create_token
from harness.documents import ADDRESS, PAGE_PORT, blocks
from harness.clients import website
from harness.javascript import NodeJS
from harness.node import ROOT, Node, free_port
from harness.python_client import PATIENCE

SECRET = secrets.token_hex(32)

PRELUDE = """
  Object.assign(globalThis, { url, secret, warnings: [] });
  globalThis.open = (address, options) => connect(address, {
    token: () => createToken(secret, "app", { server: true, manage: "#", subscribe: "#" }), onError: ({ message }) => warnings.push(message), ...options });
  globalThis.server = open(url);
  globalThis.failure = (promise) => promise.then(() => "no error", (error) => error.name);
  globalThis.ending = async (topic, client = server) => { let last; for await (last of client.readRun(topic, { startWithin: Infinity })); return last; };
  globalThis.gate = () => { let open; return Object.assign(new Promise((resolve) => (open = resolve)), { open }); };
"""

# What the recipes leave to the reader's application and to its framework.
STAND_INS = {
    "application.js": """
        const rooms = { ann: ["7", "8"], bob: ["8"] };
        export const roomsOf = async (user) => rooms[user];
        export const leave = async (user, room) => (rooms[user] = rooms[user].filter((each) => each !== room));
        export { answerTo } from "./model.js";
        export const session = (request, _, next) => ((request.session = { user: request.headers.cookie }), next());
    """,
    "auth.js": "export const auth = async () => (globalThis.visitor ? { user: { id: visitor } } : null);",
    "node_modules/next/server.js": "export const after = (promise) => promise.then(() => (globalThis.isDone = true));",
    "tsconfig.json": '{"compilerOptions": {"baseUrl": ".", "paths": {"@/*": ["./*"]}}}',
    "next.js": """
        import * as token from "./app/api/token/route.js";
        import * as grants from "./app/api/grants/route.js";
        import * as messages from "./app/api/rooms/[room]/messages/route.js";
        import * as leave from "./app/api/rooms/[room]/leave/route.js";
        import * as answers from "./app/api/answers/route.js";
        export function handle(request) {
          const parts = new URL(request.url).pathname.split("/");
          return { token, grants, messages, leave, answers }[parts.at(-1)][request.method](request, { params: Promise.resolve({ room: parts[3] }) });
        }
    """,
    "node_modules/openai/package.json": '{"type": "module", "exports": "./index.js"}',
    "node_modules/openai/index.js": """
        const create = async ({ messages }) => [...["You ask: ", messages[0].content, undefined].map((content) => ({ choices: [{ delta: { content } }] })), { choices: [] }];
        export default class { chat = { completions: { create } }; }
    """,
}

# A page's requests to its own site go to `application`, as those of `visitor`.
SITE = """
  process.env.TOKEN_SECRET = secret;
  globalThis.crypto ??= (await import("node:crypto")).webcrypto; // for Debian's Node.js 18
  Object.assign(globalThis, { send: fetch, visitor: "ann", asked: [] });
  globalThis.fetch = (path, init) => (String(path).startsWith("/") ? (asked.push(path), application(path, init)) : send(path, init));
"""


class ServerTestCase(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.project = javascript.install(cls)
        # The second line is a secret that is being replaced.
        cls.secret = f"{SECRET}\n{secrets.token_hex(32)}\n"
        (cls.project / "secret").write_text(cls.secret)
        cls.node = cls.start_node()

    @classmethod
    def start_node(cls):
        """The node outlives the test's Node.js process.

        A reader can see the end of a run before the writer has its answer. Without a node, that writer would keep trying,
        and Node.js would not exit.
        """
        return cls.enterClassContext(Node("--shards", "1", "--jwt-secret-file", f"{cls.project}/secret"))

    def setUp(self):
        self.js = self.enterContext(NodeJS(self.project))
        self.js.run(f"const [url, secret] = {[self.node.url, self.secret]}; {PRELUDE}")


class ServerTests(ServerTestCase):
    def test_without_fetch(self):
        """JavaScript: in Node.js, a publish and a worker make no call of `fetch`, and no extension of a job fails"""
        result = self.js.run(f"""
          const {{ connect, createToken }} = await import("tidings/server");
          const token = await createToken({self.secret!r}, "app", {{ server: true, manage: "#", subscribe: "#" }});
          const own = connect("{self.node.url}", {{ token }});
          const [failures, end] = [[], new AbortController()];
          (await import("node:diagnostics_channel")).subscribe("undici:request:create", () => failures.push("fetch"));
          const {{ http }} = own;
          const [explain, send] = [http.explain.bind(http), http.send.bind(http)];
          http.explain = (error) => (failures.push(error.message), explain(error));
          const extended = new Promise((resolve) => {{
            http.send = (request, options) =>
              send(request, options).finally(() => request.path.includes("extend") && setImmediate(resolve));
          }});
          await own.publish("quick", "job");
          await own.work("quick", "quick", () => extended.then(() => end.abort()), {{ ackWait: 3_000, signal: end.signal }});
          own.close();
          return failures;
        """)
        assert result == []

    def test_redirect(self):
        """JavaScript: in Node.js, a redirect is followed as `fetch` does it"""
        with website(lambda _: (307, {"Location": f"{self.node.url}/v1/publish"}, "")) as old:
            error = self.js.run(f"""
              const {{ connect }} = await import("tidings/server");
              return connect("{old.url}").publish("moved", "").catch((error) => error.name);
            """)
        assert error == "AuthenticationError"  # Only the node asks for a token.

    def test_limit_beyond_retries(self):
        """JavaScript: a limit that lasts longer than retryFor fails the publish at once, with an error of its own"""
        token = create_token(SECRET.encode(), "thrifty", 600, tidings={"publish": ["a"], "writes": "1KiB/day"})
        name, message, seconds, outcome = self.js.run(f"""
          const user = connect(url, {{ token: "{token}" }});
          await user.publish("a", "x".repeat(2000));
          return user.publish("a", "x").catch((error) => [error.name, error.message, error.retryAfter, error.outcome]);
        """)
        self.assertEqual((name, outcome), ("LimitError", "refused"))
        self.assertIn("writes 1KiB/day", message)
        self.assertGreater(seconds, 80_000)

    def test_signing(self):
        """JavaScript: a token and a grant allow what they name and no more, also without a global `crypto`"""
        self.assertEqual(
            self.js.run("""
          delete globalThis.crypto;
          const token = await createToken(Buffer.from(secret), 7, { publish: ["out/+"], subscribe: "out/é", stamp: "out/#" });
          const granted = await createGrants(secret, 7, { subscribe: ["read"], publish: ["write"] });
          const user = connect(url, { token, grants: () => granted });
          const publishes = await Promise.all(["out/é", "read", "write", "constructor"].map((topic) => failure(user.publish(topic, ""))));
          const reads = await Promise.all(["out/a", "read", "write"].map((topic) => failure(user.history(topic))));
          return [publishes, reads, (await user.history("out/é"))[0].sender, await failure(user.disconnect("ann"))];
        """),
            [
                ["no error", "ForbiddenError", "no error", "ForbiddenError"],
                ["ForbiddenError", "no error", "no error"],
                "7",
                "ForbiddenError",
            ],
        )

    def test_mistakes(self):
        """JavaScript: a missing secret, user or topic is an error, and signs or revokes nothing"""
        self.assertEqual(
            self.js.run("""return Promise.all([
          createToken(undefined, "ann"), createToken("\\n", "ann"), createToken(secret, undefined), createToken(secret, { id: 7 }),
          createToken(secret, "ann", { expiresInSeconds: "1h" }), createGrants(secret, "ann", { subscribe: "rooms/#" }),
          createToken(secret, "app", { server: true, claims: { sub: undefined } }), server.work("g", "jobs"),
          server.removeFromRoom("ann"), server.disconnect(), server.signOut(""), server.removeMessage(), server.deleteTopic(),
        ].map(failure))"""),
            ["TypeError"] * 13,
        )

    def test_users(self):
        """JavaScript: a server lists the members of a room, and disconnects a user, who comes back; an administrator signs it out"""
        self.js.run("""
          Object.assign(globalThis, { states: [], errors: [] });
          const token = await createToken(secret, "cy", { subscribe: "hall" });
          const page = connect(url, { WebSocket: Socket, token, onStatus: ({ state }) => states.push(state), onError: ({ name }) => errors.push(name) });
          page.presence("hall", undefined, { enter: true });
        """)
        self.js.until(
            "server.members('hall').then(({ count, members }) => count === 1 && members[0].id === 'cy')", PATIENCE
        )
        self.assertEqual(self.js.evaluate("server.disconnect('cy')"), {"connections": 1, "missing": []})
        self.js.until("states.lastIndexOf('connecting') > 0 && states.at(-1) === 'live'", PATIENCE)
        self.js.run("await connect(url, { token: await createToken(secret, 'root', { admin: true }) }).signOut('cy')")
        self.assertEqual(self.js.until("errors[0]", PATIENCE), "AuthenticationError")

    def test_removing(self):
        """JavaScript: a server removes a message and deletes a topic, and a member that may only publish can do neither"""
        self.assertEqual(
            self.js.run("""
          const topic = "moderated/a b?é";
          const member = connect(url, { token: await createToken(secret, "dee", { publish: topic }) });
          const { position } = await member.publish(topic, "rude");
          await member.publish(topic, "kind");
          const refusals = [await failure(member.removeMessage(topic, position)), await failure(member.deleteTopic(topic))];
          const removals = [await server.removeMessage(topic, position), await server.removeMessage(topic, position)];
          const left = (await server.history(topic)).map(({ type, data, properties }) => (type ? [type, properties.removed === position] : data));
          return [refusals, removals, left, await server.deleteTopic(topic), await server.deleteTopic(topic), await server.history(topic)];
        """),
            [["ForbiddenError"] * 2, [True, False], ["kind", ["tidings.removed", True]], True, False, []],
        )

    def test_one_writer(self):
        """JavaScript: of two relays on one topic, one is told so before its work begins, also if the run was queued or has ended"""
        self.js.run("await server.publish('queued', '', { type: 'queued' })")
        for topic in ("twice", "queued"):
            self.assertEqual(
                self.js.run(f"""
              const [begun, told] = [[], gate()];
              const relay = (name) => failure(server.relay("{topic}", async function* () {{ begun.push(name); yield name; await told; yield name; }}, {{ wait: Infinity }}));
              const results = await Promise.all(["A", "B"].map((name) => relay(name).finally(told.open)));
              const {{ state, text }} = await ending("{topic}");
              return [results.sort(), await relay("C"), begun.length, state, text === begun[0].repeat(2)];
            """),
                [["RunTakenError", "no error"], "RunTakenError", 1, "complete", True],
            )

    def test_many_relays(self):
        """JavaScript: one client relays many answers at once, and each can be stopped"""
        self.assertEqual(
            self.js.run("""
          const topics = Array.from({ length: 30 }, (_, number) => `many/${number}`);
          const relays = topics.map((topic) => server.relay(topic, async function* () { await server.stop(topic); await gate(); }, { wait: Infinity }));
          return Promise.all(relays);
        """),
            [{"messages": 0, "stopped": True}] * 30,
        )

    def test_large_pieces(self):
        """JavaScript: a relay divides text that is too large, and omits other pieces that cannot be stored"""
        for number, options in enumerate(("{}", "{ WebSocket: Socket }")):
            self.assertEqual(
                self.js.run(f"""
              const text = "a" + "🙂".repeat(300_000);
              const source = [text, new Piece("tool-result", {{ text: text.repeat(5) }}), new Piece("count", 1n), "end"];
              const {{ error }} = await open(url, {options}).relay("large/{number}", source, {{ wait: Infinity }});
              const run = await ending("large/{number}");
              return [error, run.state, run.text === text + "end", run.pieces.slice(1, 3), warnings.splice(0).length];
            """),
                [
                    None,
                    "complete",
                    True,
                    [{"type": "omitted", "data": {"type": name}} for name in ("tool-result", "count")],
                    2,
                ],
            )

    def test_node_down(self):
        """JavaScript: work begins and ends while its node is down, and the readers get all of it when the node is back"""
        node = self.start_node()
        self.js.run(f"""
          Object.assign(globalThis, {{ client: open("{node.url}", {{ retryFor: 1_000 }}), killed: gate() }});
          globalThis.job = async function* () {{
            const progress = {{}};
            for (progress.step = 0; progress.step < 80; progress.step++) {{
              if (progress.step === 10) await killed;
              yield new Piece("step", progress);
            }}
          }};
          globalThis.early = client.relay("early", job, {{ wait: 100, lease: 600_000 }});
        """)
        self.js.until("client.history('early').then(({ length }) => length === 11, () => false)", PATIENCE)
        node.kill()
        self.assertEqual(
            self.js.run("""
          killed.open();
          return (await Promise.all([early, client.relay("late", job, { wait: 100, lease: 600_000 })])).map(({ messages, error }) => [messages < 80, error.name]);
        """),
            [[True, "UnavailableError"]] * 2,
        )
        node.start()
        for topic in ("early", "late"):
            run = self.js.evaluate(f"ending('{topic}', client)")
            self.assertEqual(
                (run["state"], [piece["data"]["step"] for piece in run["pieces"]]), ("complete", list(range(80)))
            )

    def test_job(self):
        """JavaScript: a job reports with plain calls, of which readers get few and always the last, and its run ends as the job does"""
        self.assertEqual(
            self.js.run("""
          const write = (name, job) => server.writeRun(`job/${name}`, job, { wait: Infinity });
          const { value, error } = await write("done", async (run) => {
            for (let step = 1; step <= 1_000; step++) await run.progress(step);
            run.write("Ready.");
            return "result";
          });
          const { pieces, text } = await ending("job/done");
          const reports = pieces.filter(({ type }) => type === "progress");
          const errors = [await failure(write("done", () => {})), await failure(write("failed", () => Promise.reject(new RunError("Too large."))))];
          await server.stop("job/stopped");
          await write("stopped", async (run) => { while (!run.shouldStop()) await server.history("job/stopped"); });
          await write("unaware", () => server.stop("job/unaware").then(() => server.history("job/unaware")));
          const runs = await Promise.all(["done", "failed", "stopped", "unaware"].map((name) => ending(`job/${name}`)));
          return [value, error, text, reports.length < 100, reports.at(-1).data, errors, runs.map(({ state, reason }) => reason ?? state)];
        """),
            [
                "result",
                None,
                "Ready.",
                True,
                1_000,
                ["RunTakenError", "RunError"],
                ["complete", "Too large.", "stopped", "complete"],
            ],
        )

    def test_eighty_steps(self):
        """JavaScript: a job of 80 steps ends while its node is down, and readers get its last report when the node is back"""
        node = self.start_node()
        self.js.run(f"""
          Object.assign(globalThis, {{ client: open("{node.url}", {{ retryFor: 1_000 }}), killed: gate() }});
          globalThis.job = client.writeRun("job", async (run) => {{
            for (let step = 1; step <= 80; step++) {{
              run.progress(step);
              if (step === 10) await killed;
            }}
            return "result";
          }}, {{ wait: 100, lease: 600_000 }});
        """)
        self.js.until("client.history('job').then((events) => events.at(-1)?.data === 10, () => false)", PATIENCE)
        node.kill()
        self.assertEqual(
            self.js.run("killed.open(); const { value, error } = await job; return [value, error.name]"),
            ["result", "UnavailableError"],
        )
        node.start()
        run = self.js.evaluate("ending('job', client)")
        self.assertEqual((run["state"], run["pieces"][-1]["data"]), ("complete", 80))

    def test_blocked_loop(self):
        """JavaScript: while the event loop of Node.js is blocked, its runs keep their leases"""
        self.assertEqual(
            self.js.run("""
          const { execFileSync } = await import("node:child_process");
          const [begun, unblocked, options] = [gate(), gate(), { lease: 5_000, wait: Infinity }];
          const relay = server.relay("blocked/other", async function* () { begun.open(); await unblocked; yield "answer"; }, options);
          await begun;
          const authorization = `Authorization: Bearer ${await createToken(secret, "app", { subscribe: "#" })}`;
          await server.writeRun("blocked/job", async () => {
            await server.publish("blocked/clock", "tick", { lease: 6_000 });
            // This blocks the loop until a lease that began later has run out.
            execFileSync("curl", ["-s", "-H", authorization, "-H", "Accept: text/event-stream", `${url}/v1/events?topic=blocked/clock&since=earliest`]);
          }, options);
          unblocked.open();
          await relay;
          return Promise.all(["clock", "other", "job"].map(async (name) => (await ending(`blocked/${name}`)).state));
        """),
            ["failed", "complete", "complete"],
        )

    def test_closed_meanwhile(self):
        """JavaScript: if the node refuses to continue a run, the work still ends, and learns why its readers have missed a part"""
        self.assertEqual(
            self.js.run("""
          let steps = 0;
          const { error } = await server.relay("cut", async function* () {
            await server.publish("cut", "", { type: "failed", close: true });
            for (; steps < 3_000; steps++) yield new Piece("step", steps);
          }, { wait: Infinity });
          return [steps, error.name, warnings.length];
        """),
            [3_000, "TopicClosedError", 1],
        )


class RecipeTests(ServerTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.port = free_port()
        recipes = [
            block
            for name in ("javascript-servers", "models")
            for block in blocks(ROOT / f"docs/guides/{name}.md")
            if block.kind == "js" and block.words
        ]
        files = {
            block.words[0]: "\n".join(block.lines)
            .replace(f"({PAGE_PORT})", f"({cls.port})")
            .replace(ADDRESS, cls.node.address)
            for block in recipes
        }
        for name, text in (files | STAND_INS).items():
            (cls.project / name).parent.mkdir(parents=True, exist_ok=True)
            (cls.project / name).write_text(text)
        (cls.project / "node_modules/express").symlink_to(javascript.DEBIAN_MODULES / "express")

    def check_application(self):
        self.js.run(
            SITE
            + """
          Object.assign(globalThis, await import("./page.js"), { heard: [], lost: [] });
          globalThis.status = async (user, path, body) => {
            visitor = user;
            const response = await fetch(`/api/${path}`, body && { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) });
            visitor = "ann";
            return response.status;
          };
        """
        )
        self.assertEqual(
            self.js.run("""return [
          await status("", "token"), await status("", "grants", []), await status("bob", "grants", {}), await status("bob", "rooms/7/messages", { text: "" }),
          await status("bob", "rooms/8/messages", { text: {} }), await status("bob", "rooms/7/leave", {}),
        ]"""),
            [401, 401, 400, 403, 400, 403],
        )
        self.addCleanup(self.js.run, "client.close()")
        self.js.run("""
          asked.length = 0;
          globalThis.sidebar = client.subscribe(["rooms/7", "rooms/8"], ({ data }) => heard.push(data), { onError: ({ topics }) => lost.push(...topics) });
        """)
        self.js.until("sidebar.cursor && client.status.state === 'live'", PATIENCE)
        self.assertEqual(self.js.evaluate("asked"), ["/api/token", "/api/grants"])
        self.js.run("await api('rooms/7/leave', {}); await api('rooms/8/messages', { text: 'still here' })")
        self.js.until("heard.length > 0 && lost.length > 0", PATIENCE)
        self.assertEqual(self.js.evaluate("[heard, lost]"), [[{"from": "ann", "text": "still here"}], ["rooms/7"]])
        self.assertEqual(
            self.js.run("""
          const topic = await api("answers", { question: "6 × 7?" });
          const { text } = await ending(topic, client);
          await client.stop(topic);
          return [text, ...(await Promise.all([client.publish("rooms/8", ""), client.history("rooms/9"), client.history("answers/bob/1")].map(failure)))];
        """),
            ["You ask: 6 × 7?"] + ["ForbiddenError"] * 3,
        )

    def test_express(self):
        """JavaScript: with the recipe for Express, users get only their rooms and answers, and can leave a room"""
        environment = os.environ | {
            "TOKEN_SECRET": self.secret,
            "NODE_ENV": "test",
            "NODE_PATH": str(javascript.DEBIAN_MODULES),
        }
        self.addCleanup(
            self.enterContext(
                subprocess.Popen(
                    ["node", "--experimental-global-webcrypto", "express.js"], cwd=self.project, env=environment
                )
            ).kill
        )
        self.js.run(f"""globalThis.application = (path, init) =>
          send(`http://127.0.0.1:{self.port}${{path}}`, {{ ...init, headers: {{ ...init?.headers, Cookie: visitor }} }})""")
        self.js.until(f"fetch('http://127.0.0.1:{self.port}/').then(() => true, () => false)", PATIENCE)
        self.check_application()

    def test_next(self):
        """JavaScript: the same holds for the route handlers of Next.js, which can be bundled for a runtime without the modules of Node.js"""
        javascript.run(
            "esbuild",
            "next.js",
            "--bundle",
            "--format=esm",
            "--platform=browser",
            "--outfile=next.bundle.js",
            cwd=self.project,
        )
        self.js.run(
            "globalThis.application = async (path, init) => (await import('./next.bundle.js')).handle(new Request(`http://app${path}`, init))"
        )
        self.check_application()
        self.js.until("globalThis.isDone", PATIENCE)

    def test_job(self):
        """JavaScript: the job of the guide saves all rows, and its run ends at 100"""
        self.assertEqual(
            self.js.run("""
          const [{ exportRows }, saved] = [await import("./job.js"), []];
          await exportRows(server, "export", ["a", "b", "c"], (row) => saved.push(row));
          const { state, pieces } = await ending("export");
          return [saved, state, pieces.at(-1).data];
        """),
            [["a", "b", "c"], "complete", 100],
        )


if __name__ == "__main__":
    unittest.main()
