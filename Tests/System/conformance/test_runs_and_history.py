"""Runs and history in the Python and the JavaScript library. Each reads what both have written."""

import contextlib
import itertools
import json
import re
import tempfile
import unittest

from harness import javascript
from harness.javascript import NodeJS
from harness.node import Node, until
from harness.node_test import NodeTest
from harness.python_client import PATIENCE, data, tidings
from harness.stored import succeed
from harness.websocket import WebSocket

CALL = {"name": "multiply", "arguments": {"a": 6, "b": 7}}
EXPIRED = "The run has expired, was deleted, or has never started."


class LibraryTest(NodeTest):
    shards = 16  # A position can belong to the wrong shard.

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.js = cls.enterClassContext(NodeJS(javascript.install(cls)))
        cls.js.run(f"""
          globalThis.client = connect("{cls.node.url}", {{ WebSocket: Socket }});
          globalThis.ending = async (runs) => {{ let last; for await (last of runs); return last; }};
        """)
        cls.client = cls.enterClassContext(tidings.Client(cls.node.url))


class RunTests(LibraryTest):
    def read(self, topic, start_within=0):
        """Returns the state, the pieces and the reason at the end of a run, on which both libraries must agree."""
        *_, run = self.client.read_run(topic, start_within=start_within)
        pieces = [{"type": piece.type, "data": piece.data} for piece in run.pieces]
        expected = {"state": run.state, "text": run.text, "pieces": pieces} | (
            {"reason": run.reason} if run.reason else {}
        )
        self.assertEqual(run.lost, run.reason == "The producer has disappeared.")
        if run.lost:
            expected["lost"] = True
        self.assertEqual(
            self.js.evaluate(f"ending(client.readRun('{topic}', {{ startWithin: {start_within * 1000} }}))"), expected
        )
        return run.state, [(piece.type, piece.data) for piece in run.pieces], run.reason

    def relay(self, name, pieces):
        """Relays pairs of type and data, and plain values, with both libraries. Returns the topics."""
        self.client.relay(
            f"{name}/python", [tidings.Piece(*piece) if isinstance(piece, tuple) else piece for piece in pieces]
        )
        self.js.run(
            f"await client.relay('{name}/js', {json.dumps(pieces)}.map((piece) => (Array.isArray(piece) ? new Piece(...piece) : piece)))"
        )
        return f"{name}/python", f"{name}/js"

    def test_a_long_run_is_complete_after_a_restore(self):
        """A slow reader subscribes again on its way, before it has passed the restore"""
        folder = self.enterContext(tempfile.TemporaryDirectory())
        with Node() as node:
            # This is more than one poll returns. The end of the body closes the topic.
            lines = (json.dumps(["x" * 500]) + "\n") * 3000
            headers = {"Tidings-Split": "lines", "Content-Type": "application/x-ndjson"}
            self.assertEqual(node.request("POST", "/v1/topics/run", lines, headers)[0], 200)
            succeed("backup", f"{folder}/backup", "--url", node.url)
        succeed("restore", "--replace", "--data", f"{folder}/data", f"{folder}/backup")
        with Node(data=f"{folder}/data") as node, tidings.Client(node.url) as client:
            *_, run = client.read_run("run")
            self.assertEqual((run.state, len(run.pieces)), ("complete", 3000))
            self.js.run(f"""
              const restored = connect("{node.url}", {{ WebSocket: Socket }});
              const slowly = async (items) => {{
                let last;
                for await (last of items) await new Promise((resolve) => setImmediate(resolve));
                return last;
              }};
              globalThis.gaps = [];
              await slowly(restored.events("run", {{ since: "earliest", onGap: (gap) => gaps.push(gap) }}));
              globalThis.run = await slowly(restored.readRun("run"));
              restored.close();
            """)
            self.assertEqual(self.js.evaluate("[run.state, run.pieces.length, gaps]"), ["complete", 3000, []])

    def test_pieces(self):
        """Text and reasoning are joined, each by itself, and other pieces stay apart and in order"""
        written = [
            ("reasoning", "I "),
            ("reasoning", None),
            ("reasoning", "multiply."),
            "One ",
            ("text", "moment."),
            ("tool-call", CALL),
            ("tool-result", "4"),
            ("tool-result", "2"),
            ("tool-result", ""),
            {"plain": 1},
            "",
            " It is 42.",
        ]
        expected = [
            ("reasoning", "I multiply."),
            ("text", "One moment."),
            ("tool-call", CALL),
            ("tool-result", "4"),
            ("tool-result", "2"),
            ("tool-result", ""),
            ("data", {"plain": 1}),
            ("text", " It is 42."),
        ]
        for topic in self.relay("pieces", written):
            self.assertEqual(self.read(topic), ("complete", expected, None))
            self.assertEqual(list(self.client.read_run(topic))[-1].text, "One moment. It is 42.")

    def test_reserved_types(self):
        """A piece cannot pose as an ending"""
        with self.assertRaisesRegex(ValueError, "RunError"):
            tidings.Piece("failed", "")
        self.assertIn(
            "RunError", self.js.run("try { new Piece('stopped', ''); } catch (error) { return error.message; }")
        )

    def test_reasons(self):
        """Readers get the text of a RunError, and only the class of any other error"""

        def source(error):
            yield "half"
            raise error

        for name, python, js, reason in [
            ("told", tidings.RunError("Out of words."), "RunError('Out of words.')", "Out of words."),
            ("long", tidings.RunError("🙂" * 600), "RunError('🙂'.repeat(600))", "🙂" * 500),
            ("secret", TypeError("key sk-1"), "TypeError('key sk-1')", "The producer has failed (TypeError)."),
        ]:
            with self.assertRaises(type(python)):
                self.client.relay(f"{name}/python", source(python))
            self.js.run(
                f"await client.relay('{name}/js', function* () {{ yield 'half'; throw new {js}; }}).catch(() => {{}})"
            )
            for library in ("python", "js"):
                self.assertEqual(self.read(f"{name}/{library}"), ("failed", [("text", "half")], reason))

    def test_endings(self):
        """A late reader is told that a run was stopped, was empty, or has lost its producer"""
        for library in ("python", "js"):
            self.client.stop(f"stopped/{library}")
        self.client.relay("stopped/python", ["unread"])
        self.js.run("await client.relay('stopped/js', async function* () { await new Promise(() => {}); })")
        for library in ("python", "js"):
            self.assertEqual(self.read(f"stopped/{library}"), ("stopped", [], None))
        for topic in self.relay("empty", []):
            self.assertEqual(self.read(topic), ("complete", [], None))
        self.client.publish("lost", "half", lease=2)
        self.assertEqual(self.read("lost"), ("failed", [("text", "half")], "The producer has disappeared."))

    def test_expired(self):
        """A run whose messages have expired, that was deleted or that has never existed is not running"""
        self.client.relay("expired/python", ["gone"], ttl=0.001)
        self.js.run("await client.relay('expired/js', ['gone'], { ttl: '1ms' })")
        self.client.relay("deleted", ["gone"])
        self.assertEqual(self.node.request("DELETE", "/v1/streams/deleted")[0], 204)
        for topic in ("expired/python", "expired/js", "deleted", "unknown"):
            until(lambda: not self.client.history(topic), PATIENCE, "the messages to expire")
            self.assertEqual(self.read(topic), ("expired", [], EXPIRED), topic)

    def test_beginning_expired(self):
        """The rest of a run whose beginning has expired does not pass for the complete answer"""

        def source():
            until(lambda: not self.client.history("rest/python"), PATIENCE, "the beginning to expire")
            self.client.publish("rest/python", "safe.")
            yield from ()

        self.client.relay("rest/python", source(), ttl=0.001)
        self.js.run(
            "await client.relay('rest/js', async function* () { await client.publish('rest/js', 'safe.'); }, { ttl: '1ms' })"
        )
        for topic in ("rest/python", "rest/js"):
            until(lambda: data(self.client.history(topic)) == ["safe."], PATIENCE, "the beginning to expire")
            self.assertEqual(self.read(topic), ("expired", [("text", "safe.")], EXPIRED), topic)
        # Other producers need not begin with `started`.
        self.client.publish("rest/plain", "all", close=True)
        self.assertEqual(self.read("rest/plain"), ("complete", [("text", "all")], None))

    def test_thinking(self):
        """A relay whose source has yielded nothing yet is running, and has no pieces"""

        def source():
            seen.append(next(self.client.read_run("thinking/python", start_within=PATIENCE)))
            seen.append([message.type for message in self.client.history("thinking/python")])
            yield "at last"

        seen = []
        self.client.relay("thinking/python", source())
        self.assertEqual(seen, [tidings.Run("running"), ["started"]])
        self.assertEqual(
            self.js.run(f"""
          let first;
          await client.relay("thinking/js", async function* () {{ for await (first of client.readRun("thinking/js", {{ startWithin: {PATIENCE}_000 }})) break; }});
          return first;"""),
            {"state": "running", "text": "", "pieces": []},
        )

    def test_current_value(self):
        """A subscription that starts with the current value of a closed topic also gets its last message, once"""
        self.client.publish("job/died", "30 %", retain=True)
        self.client.publish("job/died", "", type="failed", close=True)
        self.client.publish("job/done", "100 %", retain=True, close=True)
        self.client.publish("job/quiet", "50 %", retain=True)
        self.client.publish("job/quiet", "not the last message")
        self.client.publish("job/quiet", "", close=True)
        for topic, expected in [("job/died", ["30 %", "failed"]), ("job/done", ["100 %"]), ("job/quiet", ["50 %"])]:
            self.assertEqual(
                [item.type or item.data for item in self.client.subscribe(topic, retained=True, timeout=PATIENCE)],
                expected,
            )
            self.assertEqual(
                self.js.run(f"""
              const got = [];
              for await (const {{ type, data }} of client.events("{topic}", {{ retained: true }})) got.push(type ?? data);
              return got;"""),
                expected,
            )

    def test_late_without_a_library(self):
        """A page that opens with retained=true after the lease has ended gets the value, the failure and the close, on SSE, a poll and a WebSocket"""
        self.client.publish("job/late", "30 %", retain=True, lease=1)
        until(lambda: self.node.json("/v1/events?topic=job/late&wait=0").get("closed"), PATIENCE, "the lease to end")
        stream = self.node.get("/v1/events?topic=job/late&retained=true", {"Accept": "text/event-stream"})[2].decode()
        self.assertEqual(
            re.findall(r"^(?:event|data): (.+)", stream, re.M), ["30 %", "failed", "tidings.closed", "job/late"]
        )
        expected = ["30 %", "failed", "tidings.closed"]
        for path in ("/v1/events?topic=job/late&retained=true", "/v1/events?topic=job/late&retained=true&wait=10"):
            answer = self.node.json(path)
            self.assertEqual(
                ([event.get("type") or event["data"] for event in answer["events"]], answer["closed"]), (expected, True)
            )
        with contextlib.closing(WebSocket(self.node.port)) as socket:
            socket.send({"op": "subscribe", "id": "1", "topics": ["job/late"], "retained": True})
            frames = itertools.takewhile(lambda frame: frame.get("op") != "closed", iter(socket.message, None))
            self.assertEqual([frame.get("type") or frame["data"] for frame in frames if "topic" in frame], expected)
        _, headers, value = self.node.get("/v1/topics/job/late")
        after = self.node.json(f"/v1/events?topic=job/late&cursor={headers['Tidings-Cursor']}")["events"]
        self.assertEqual([value.decode(), *(event["type"] for event in after)], expected)


class HistoryTests(LibraryTest):
    def history(self, topic, **options):
        """Returns the messages, on which both libraries must agree."""
        messages = self.client.history(topic, **options)
        positions = self.js.evaluate(
            f"(await client.history('{topic}', {json.dumps(options)})).map(({{ position }}) => position)"
        )
        self.assertEqual(positions, [message.position for message in messages])
        return messages

    def test_pages(self):
        """Pages follow each other without a hole or a repeat, whatever else the log contains"""
        topic = "a b/é"
        events = [
            event
            for number in range(120)
            for event in ({"topic": topic, "data": number}, {"topic": topic, "lease": "1h"})
        ]
        self.node.request("POST", "/v1/publish", json.dumps([*events, {"topic": topic, "close": True}]))
        pages = [self.history(topic)]
        while pages[-1]:
            pages.append(self.history(topic, before=pages[-1][0].position))
        self.assertEqual(
            [data(page) for page in pages], [list(range(70, 120)), list(range(20, 70)), list(range(20)), []]
        )
        self.assertEqual(next(self.client.subscribe(topic, cursor=pages[1][-1].cursor)).data, 70)

    def test_large(self):
        """A page is complete although it does not fit into one response"""
        for number in range(10):
            self.client.publish("large", str(number) * 1_000_000)
        self.assertEqual([text[0] for text in data(self.history("large"))], list("0123456789"))

    def test_wrong_position(self):
        """A position that cannot belong to the topic is refused"""
        shard = int(self.client.publish("wrong", "").position.split(".")[0])
        for before in ("nonsense", f"{shard + 1}.1"):
            with self.assertRaisesRegex(tidings.InvalidRequestError, "the position of a message"):
                self.client.history("wrong", before=before)
            self.assertEqual(
                self.js.evaluate(f"client.history('wrong', {{ before: '{before}' }}).catch((error) => error.name)"),
                "InvalidRequestError",
            )


if __name__ == "__main__":
    unittest.main()
