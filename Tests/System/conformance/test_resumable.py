"""`resumable` in JavaScript and Python stores a response, and `tidings/ai` reads, resumes and stops it."""

import asyncio
import hashlib
import json
import secrets
import threading
import unittest

import pytest

from harness import javascript
from harness.javascript import NodeJS
from harness.node import Node, until
from harness.python_client import PATIENCE, Retries, tidings

SECRET = secrets.token_hex(32)
# A byte order mark, a character in two chunks, line breaks, and bytes that are no text.
ODD_CHUNKS = [b"\xef\xbb\xbfdata: \xc3", b"\xa9\r\n\r\n", b"", b"\x00\xff", "🙂".encode() * 30_000]
TIME_LIMIT = ["failed", "The response has exceeded its time limit of 0.2 s."]
SIZE_LIMIT = ["failed", "The response has exceeded its size limit of 100000 bytes."]

PRELUDE = """
  Object.assign(globalThis, await import("tidings/ai"), { warnings: [], signals: [], ends: [] });
  const open = (user, rights) => connect(url, { token: () => createToken(secret, user, rights), onError: ({ message }) => warnings.push(message) });
  globalThis.server = open("app", { server: true, manage: "chats/#", subscribe: "chats/#" });
  globalThis.pageOf = (user) => open(user, { subscribe: `chats/${user}/#`, publish: `chats/${user}/+/runs/+/stop` });
  globalThis.page = pageOf("ann");
  globalThis.gate = () => { let open; return Object.assign(new Promise((resolve) => (open = resolve)), { open }); };
  globalThis.failure = (promise) => promise.then(() => "no error", (error) => error.name);
  globalThis.start = (respond, options) =>
    server.resumable(topic, (signal) => (signals.push(signal), respond(signal)), { waitUntil: (done) => ends.push(done), ...options });
  globalThis.ask = (respond, { signal, ...options } = {}) =>
    fetchResumable(page, "/", { signal, fetch: async () => Response.json(await start(respond, options)) });
  globalThis.replay = () => resume(page, topic, { messages: [{ id: "1", role: "user" }] });
  globalThis.answered = { messages: [{ id: "1", role: "user" }, { id: "2", role: "assistant" }] };
  globalThis.hanging = async function* () { yield "data: 1\\n\\n"; await gate(); };
  globalThis.all = async (stream) => {
    const items = [];
    try { for await (const item of stream) items.push(item); } catch (error) { return { items, ending: [error.state ?? error.name, error.message] }; }
    return { items, ending: "complete" };
  };
  globalThis.read = async (response) => { const { items, ending } = await all(response.body); return [Buffer.concat(items).toString(), ending]; };
  const { createHash } = await import("node:crypto");
  globalThis.digest = async (response) => createHash("sha256").update(Buffer.from(await response.arrayBuffer())).digest("hex");
"""


def digest(chunks):
    return hashlib.sha256(b"".join(chunks)).hexdigest()


class ResumableTestCase(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.project = javascript.install(cls)
        (cls.project / "secret").write_text(SECRET)
        cls.node = cls.enterClassContext(Node("--jwt-secret-file", f"{cls.project}/secret"))

    def setUp(self):
        self.topic = f"chats/ann/{self._testMethodName}"
        self.js = self.enterContext(NodeJS(self.project))
        self.js.run(f"const [url, secret] = {[self.node.url, SECRET]}; globalThis.topic = '{self.topic}'; {PRELUDE}")


class JavaScriptTests(ResumableTestCase):
    def test_same_bytes(self):
        """JavaScript: the page that asks and one that resumes get the same bytes, and a finished response is replayed only if the page lacks it"""
        self.assertEqual(
            self.js.run(f"""
          const chunks = {[chunk.hex() for chunk in ODD_CHUNKS]}.map((hex) => Buffer.from(hex, "hex"));
          const before = await resume(page, topic);
          let model;
          const first = await ask(() => new Response(new ReadableStream({{ start: (controller) => (model = controller) }})), {{ question: "1" }});
          const second = await resume(pageOf("ann"), topic, answered);
          for (const chunk of chunks) model.enqueue(chunk);
          model.close();
          return [before, await digest(first), await digest(second), await resume(page, topic, answered), await digest(await replay())];
        """),
            [None, digest(ODD_CHUNKS), digest(ODD_CHUNKS), None, digest(ODD_CHUNKS)],
        )

    def test_other_question(self):
        """JavaScript: a page never resumes the answer to another question, whether that is running, has failed or is complete"""
        results = self.js.run("""
          const withNewQuestion = [...answered.messages, { id: "3", role: "user" }];
          const transport = (messages) => new ChatTransport(page, { topic: () => topic, messages: () => messages });
          const resumed = async (messages) => Boolean(await transport(messages).reconnectToStream({ chatId: "7" }));
          const results = [];
          const end = gate();
          for (const respond of [() => ["data: 1\\n\\n"], () => Promise.reject(new RunError("no")), () => end]) {
            await start(respond, { question: "1" });
            if (results.length < 2) await ends.at(-1);
            results.push([await resumed(withNewQuestion), await resumed([]), await resumed(withNewQuestion.slice(0, 1))]);
          }
          end.open([]);
          await ends.at(-1);
          warnings.length = 0;
          return [results, await resume(page, topic), warnings.splice(0)];
        """)
        assert results[:2] == [[[False, False, True]] * 3, None]
        assert "Pass 'question' to 'resumable', and 'messages' in the page" in results[2][0]

    def test_stop(self):
        """JavaScript: an abort cancels the model and is an error on other pages, but a page that only goes away stops nothing"""
        self.assertEqual(
            self.js.run("""
          let isCancelled = false;
          const first = await ask(() => new ReadableStream({ start: (model) => model.enqueue("one"), cancel: () => void (isCancelled = true) }));
          const reader = first.body.getReader();
          await reader.read();
          await reader.cancel();
          const button = new AbortController();
          const [second, third] = [await resume(page, topic, { signal: button.signal }), await resume(page, topic)];
          const [{ data: { run } }] = await server.history(topic);
          const early = await server.history(`${run}/stop`);
          button.abort();
          const endings = [await failure(second.text()), await read(third)];
          await ends[0];
          return [early, ...endings, signals[0].reason.name, isCancelled, await resume(page, topic), warnings];
        """),
            [
                [],
                "AbortError",
                ["one", ["stopped", "The response was stopped before its end."]],
                "AbortError",
                True,
                None,
                [],
            ],
        )

    def test_early_stop(self):
        """JavaScript: an abort before the backend has responded ends the call at once, and still stops the model"""
        self.assertEqual(
            self.js.run("""
          const [button, mayRespond, started] = [new AbortController(), gate(), gate()];
          const fetch = () => mayRespond.then(() => start(hanging)).then(Response.json).finally(started.open);
          const asked = failure(fetchResumable(page, "/", { signal: button.signal, fetch }));
          button.abort();
          const error = await asked;
          mayRespond.open();
          await started;
          await ends[0];
          return [error, signals[0].aborted];
        """),
            ["AbortError", True],
        )

    def test_failures(self):
        """JavaScript: a response that throws, is refused, never ends or is too large fails for its page, also after a reload"""
        cases = {
            "async function* () { yield 'half'; throw new RangeError('secret'); }": [
                "failed",
                "The producer has failed (RangeError).",
            ],
            "() => new Response('secret', { status: 429 })": ["failed", "The response has the status 429."],
            "() => [{ type: 'start' }]": ["failed", "The producer has failed (TypeError)."],
            "hanging, { timeLimit: 200 }": TIME_LIMIT,
            "gate, { timeLimit: 200 }": TIME_LIMIT,
            "function* () { for (;;) yield 'x'.repeat(1000); }, { maxBytes: 100_000 }": SIZE_LIMIT,
        }
        for arguments, ending in cases.items():
            first, reloaded, warnings = self.js.run(f"""
              const first = await read(await ask({arguments}));
              await ends.pop();
              return [first, await read(await resume(page, topic)), warnings.splice(0)];
            """)
            self.assertEqual((first[1], reloaded, len(warnings)), (ending, first, 1), arguments)
        self.assertTrue(self.js.evaluate("signals.at(-1).aborted"))

    def test_expired(self):
        """JavaScript: a response that has lost its beginning yields no byte, and one that is gone is not resumed"""
        self.assertEqual(
            self.js.run("""
          const { run } = await start(hanging);
          const reader = (await resume(page, topic)).body.getReader();
          await reader.read();
          await reader.cancel();
          const [started] = await server.history(run);
          await server.removeMessage(run, started.position);
          const [text, [state]] = await read(await resume(page, topic));
          await server.stop(run);
          await ends[0];
          await server.deleteTopic(run);
          return [text, state, await resume(page, topic)];
        """),
            ["", "expired", None],
        )

    def test_closed_client(self):
        """JavaScript: a response whose client is closed ends with an error, and the model continues"""
        self.assertEqual(
            self.js.run("""
          const mayEnd = gate();
          const reader = (await ask(async function* () { yield "one "; await mayEnd; yield "two"; })).body.getReader();
          await reader.read();
          page.close();
          const error = await failure(reader.read());
          const reloaded = await resume(pageOf("ann"), topic);
          mayEnd.open();
          return [error, await read(reloaded)];
        """),
            ["TidingsError", ["one two", "complete"]],
        )

    def test_other_users(self):
        """JavaScript: another user can neither resume nor stop a response, and a refused topic starts no model"""
        self.assertEqual(
            self.js.run("""
          const { run } = await start(() => ["private"]);
          await ends[0];
          const bob = pageOf("bob");
          const forged = await fetchResumable(bob, "/", { fetch: async () => Response.json({ run }) });
          const refused = (topic) => failure(server.resumable(topic, () => signals.push("started")));
          return [await failure(resume(bob, topic)), await failure(forged.text()), await failure(bob.stop(run)),
            await refused("elsewhere"), await refused("chats/ann/#"), signals.length];
        """),
            ["ForbiddenError"] * 4 + ["InvalidRequestError", 1],
        )

    def test_chat_transport(self):
        """JavaScript: the chat transport sends the SDK's request, and yields each chunk however the bytes are divided"""
        request, prepared, chunks, errors = self.js.run("""
          const requests = [];
          const text = ': keep-alive\\n\\ndata: {"type":"start"}\\r\\n\\r\\nid: 1\\ndata:{"delta":\\ndata: "é"}\\n\\ndata: [DONE]\\n\\n';
          const backend = async (api, { headers, body, credentials }) => {
            requests.push({ api, headers, body: JSON.parse(body), credentials });
            return Response.json(await start(() => Array.from(Buffer.from(text), (byte) => Uint8Array.of(byte))));
          };
          const message = { chatId: "7", messages: ["a", "b"], trigger: "submit-message", headers: new Headers({ B: "2" }), body: { own: 1 } };
          const send = (options) => new ChatTransport(page, { topic: () => topic, fetch: backend, ...options }).sendMessages(message);
          const chunks = await all(await send({ headers: async () => ({ A: "1" }), body: { model: "m" }, credentials: "include" }));
          await all(await send({ prepareSendMessagesRequest: ({ id, messages }) => ({ api: "/other", body: { id, message: messages.at(-1) } }) }));
          const errors = [new Response("Log in.", { status: 401 }), new Response(text)].map((response) => send({ fetch: async () => response }).catch((error) => error.message));
          return [...requests, chunks, await Promise.all(errors)];
        """)
        self.assertEqual(
            request,
            {
                "api": "/api/chat",
                "headers": {"content-type": "application/json", "a": "1", "b": "2"},
                "body": {"model": "m", "own": 1, "id": "7", "messages": ["a", "b"], "trigger": "submit-message"},
                "credentials": "include",
            },
        )
        self.assertEqual((prepared["api"], prepared["body"]), ("/other", {"id": "7", "message": "b"}))
        self.assertEqual(chunks, {"items": [{"type": "start"}, {"delta": "é"}], "ending": "complete"})
        self.assertEqual(errors[0], "Log in.")
        self.assertIn("'resumable'", errors[1])

    def test_resumed_twice(self):
        """JavaScript: the model continues if the SDK aborts one resume in order to begin the next"""
        self.assertEqual(
            self.js.run("""
          const [mayEnd, first] = [gate(), new AbortController()];
          const { run } = await start(async function* () { await mayEnd; yield "data: 1\\n\\n"; });
          const transport = new ChatTransport(page, { topic: () => topic });
          await transport.reconnectToStream({ chatId: "7", abortSignal: first.signal });
          first.abort();
          const second = await transport.reconnectToStream({ chatId: "7" });
          mayEnd.open();
          return [await all(second), await server.history(`${run}/stop`)];
        """),
            [{"items": [1], "ending": "complete"}, []],
        )

    @pytest.mark.slow
    def test_large(self):
        """JavaScript: a response of 50 MB arrives whole, also as one chunk"""
        # Its 1,500 pieces are stored one after another, which takes longer than one call of the shell may on a slow disk.
        self.js.run("ask(() => ['é'.repeat(25_000_000)]).then(digest).catch(String).then((r) => (globalThis.end = r))")
        until(lambda: self.js.evaluate("Boolean(globalThis.end)"), 300, "the end of the response")
        self.assertEqual(self.js.evaluate("end"), digest(["é".encode() * 25_000_000]))


class PythonTests(ResumableTestCase):
    def setUp(self):
        super().setUp()
        self.log = Retries(self)
        self.token = tidings.create_token(SECRET, "app", server=True, manage="chats/#", subscribe="chats/#")
        self.client = self.enterContext(tidings.Client(self.node.url, token=self.token))

    def run_async(self, function):
        async def run():
            async with tidings.AsyncClient(self.node.url, token=self.token) as client:
                await function(client)
            self.assertEqual(asyncio.all_tasks(), {asyncio.current_task()})

        asyncio.run(run())

    def test_same_bytes(self):
        """Python: the call returns before the body has ended, and a page gets the same bytes"""
        may_end = threading.Event()

        def body():
            yield from ODD_CHUNKS
            self.assertTrue(may_end.wait(PATIENCE))
            yield "é"

        result = self.client.resumable(self.topic, body())
        self.js.run(f"""globalThis.responses = [await resume(page, topic),
          await fetchResumable(page, "/", {{ fetch: async () => Response.json({json.dumps(result)}) }})]""")
        may_end.set()
        self.assertEqual(
            self.js.evaluate("Promise.all(responses.map(digest))"), [digest([*ODD_CHUNKS, "é".encode()])] * 2
        )

    def test_failures(self):
        """Python: a body that raises, never ends or is too large is closed, and fails for its page and in the log"""
        closed = []

        async def body(step):
            try:
                while True:
                    yield await step()
            finally:
                closed.append(step)

        async def time_out():
            raise TimeoutError("secret")

        cases = [
            (time_out, {}, ["failed", "The producer has failed (TimeoutError)."]),
            (lambda: asyncio.sleep(0, {}), {}, ["failed", "The producer has failed (TypeError)."]),
            (asyncio.Future, {"time_limit": 0.2}, TIME_LIMIT),
            (lambda: asyncio.sleep(0, "x" * 1000), {"max_bytes": 100_000}, SIZE_LIMIT),
        ]
        for step, options, ending in cases:
            self.run_async(lambda client: client.resumable(self.topic, body(step), **options))
            self.assertEqual((self.js.evaluate("resume(page, topic).then(read)")[1], closed.pop()), (ending, step))
        self.assertEqual(len(self.log.warnings), len(cases))

    def test_refused(self):
        """Python: a refused topic raises, and the body is closed without being read"""
        body = (self.fail() for _ in range(1))
        with self.assertRaises(tidings.ForbiddenError):
            self.client.resumable("elsewhere", body)
        until(lambda: body.gi_frame is None, PATIENCE, "the body to be closed")

    def test_outlives_request(self):
        """Python: the response continues if its request is cancelled, and closing the client waits for its end"""

        async def body():
            for word in ("one ", "two"):
                yield await asyncio.sleep(0.05, word)

        async def cancel(client):
            request = asyncio.create_task(client.resumable(self.topic, body(), question="1"))
            await asyncio.sleep(0)
            request.cancel()

        self.run_async(cancel)
        self.assertEqual(self.js.evaluate("replay().then(read)"), ["one two", "complete"])

    @pytest.mark.slow
    def test_large(self):
        """Python: a response of 50 MB arrives whole, also as one chunk"""
        self.client.resumable(self.topic, ["é" * 25_000_000], question="1")
        self.js.run("replay().then(digest).catch(String).then((result) => (globalThis.end = result))")
        until(lambda: self.js.evaluate("Boolean(globalThis.end)"), 300, "the end of the response")
        self.assertEqual(self.js.evaluate("end"), digest(["é".encode() * 25_000_000]))


if __name__ == "__main__":
    unittest.main()
