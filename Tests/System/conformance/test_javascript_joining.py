"""Subscriptions of the JavaScript package come and go on an open WebSocket or event stream."""

import json
import unittest

from harness import javascript
from harness.javascript import NodeJS
from harness.node import Node

# The client records its sockets, what they send and receive, and its statuses. While `gate` is set, the responses to its polls wait for it.
PRELUDE = """
  Object.assign(globalThis, { sockets: [], sent: [], heard: [], got: {}, errors: [], gate: null, held: 0 });
  class Watched extends Socket {
    constructor(...options) {
      super(...options).on("message", (text) => heard.push(...[JSON.parse(text)].flat()));
      sockets.push(this);
    }
    send(text) { sent.push(JSON.parse(text)); super.send(text); }
  }
  const send = fetch;
  globalThis.fetch = async (url, init) => {
    const response = await send(url, init);
    if (gate && new URL(url).pathname === "/v1/events") { held += 1; await new Promise((resolve, reject) => gate.push({ resolve, reject })); }
    return response;
  };
  globalThis.client = connect("%s", { WebSocket: Watched, transports: ["websocket"], member: { id: "ann" }, onError: (error) => errors.push(error.message) });
  globalThis.follow = (name, filters, options) => client.subscribe(filters, ({ data }) => got[name].push(data), (got[name] = [], options));
  globalThis.room = client.presence("room", undefined, { enter: true });
"""


class JoiningTests(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.project = javascript.install(cls)
        # With several shards, the cursors that are joined have several parts.
        cls.node = cls.enterClassContext(Node(shards=16))

    def setUp(self):
        self.js = self.enterContext(NodeJS(self.project))
        self.js.run(PRELUDE % self.node.url)
        self.addCleanup(self.js.run, "client.close()")
        self.js.until("room.count > 0")

    def publish(self, topic, numbers, **fields):
        batch = [{"topic": topic, "data": number, **fields} for number in numbers]
        self.assertEqual(
            self.js.run(f"""
          const response = await fetch(new URL("{self.node.url}/v1/publish"), {{ method: "POST", body: JSON.stringify({json.dumps(batch)}) }});
          return (await response.json()).failed;"""),
            0,
        )

    def expect(self, name, numbers):
        self.js.until(f"got.{name}.length >= {len(numbers)}", 30)
        self.assertEqual(self.js.evaluate(f"got.{name}"), list(numbers))

    def assert_sockets(self, count):
        self.assertEqual(self.js.evaluate("[sockets.length, errors]"), [count, []])

    def test_starts(self):
        """JavaScript: subscriptions with every start are opened and closed on one WebSocket"""
        cursor = self.node.publish("starts", "before")["cursor"]
        self.publish("starts", range(3), retain=True)
        self.js.run(f"""globalThis.all = [
          follow("last", "starts", {{ last: 2 }}), follow("retained", "starts", {{ retained: true }}), follow("cursor", "starts", {{ cursor: "{cursor}" }})]""")
        self.js.until("all.every(({ cursor }) => cursor)")
        self.publish("starts", [3])
        for name, first in (("last", 1), ("retained", 2), ("cursor", 0)):
            self.expect(name, range(first, 4))
        self.js.run("all.forEach((each) => each.unsubscribe())")
        self.js.until(
            "heard.filter(({ op }) => op === 'unsubscribed').length === sent.filter(({ op }) => op === 'subscribe').length"
        )
        self.assert_sockets(1)

    def test_start_before_messages(self):
        """JavaScript: onStart finds the cursor of the start, also if the first message arrives in the same packet as the confirmation"""
        self.js.run("""
          globalThis.frames = [];
          globalThis.receive = sockets[0].onmessage;
          sockets[0].onmessage = (frame) => frames.push(frame);
          follow("joined", "joined", { onStart: ({ cursor }) => (globalThis.started = { cursor, got: [...got.joined] }) });""")
        self.js.until("heard.some(({ op }) => op === 'subscribed')")
        self.publish("joined", [1])
        self.js.until("heard.some(({ data }) => data === 1)")
        self.js.run("sockets[0].onmessage = receive; frames.forEach(receive)")
        self.expect("joined", [1])
        past = self.js.run("return await client.history('joined', { upTo: started.cursor })")
        self.assertEqual((self.js.evaluate("started.got"), past), ([], []))

    def test_overlap(self):
        """JavaScript: a new subscription misses nothing that the WebSocket has sent for another one, although a poll fails and its buffer overflows"""
        self.js.run("globalThis.wide = follow('wide', 'overlap/#')")
        self.js.until("wide.cursor")
        self.publish("overlap/1", range(5))
        self.js.run(
            "gate = []; follow('late', 'overlap/1', { since: 'earliest', onClose: () => got.late.push('closed') })"
        )
        self.js.until("held === 1")
        # These are newer than its first response, and older than its start on the WebSocket.
        self.publish("overlap/1", range(5, 10))
        self.expect("wide", range(10))
        self.js.run("gate.pop().resolve()")
        self.js.until("held === 2")
        self.js.run("gate.pop().reject(new Error('lost'))")
        self.js.until("held === 3")
        self.publish("overlap/1", range(10, 2_500))
        self.publish("overlap/1", [2_500], close=True)
        self.expect("wide", range(2_501))
        self.js.run("gate.pop().resolve(); gate = null")
        self.expect("late", [*range(2_501), "closed"])
        self.assert_sockets(1)

    def test_shared(self):
        """JavaScript: after a reconnect, subscriptions share one of the node. Closing one keeps the WebSocket, and its messages are no longer sent"""
        self.js.run("globalThis.all = [follow('kept', 'shared/kept'), follow('gone', 'shared/gone')]")
        self.js.until("all.every(({ cursor }) => cursor)")
        self.js.run("heard.length = 0; sockets[0].terminate()")
        self.js.until("heard.some(({ op }) => op === 'subscribed')")
        self.js.run("""
          const published = Array.from({ length: 200 }, (_, number) => client.publish("shared/kept", number));
          all[1].unsubscribe();
          await Promise.all(published);""")
        self.js.until("heard.some(({ op }) => op === 'unsubscribed')")
        self.publish("shared/gone", ["unwanted"])
        self.publish("shared/kept", [200])
        self.js.until("got.kept.includes(200)")
        stored = [event["data"] for event in self.node.json("/v1/events?topic=shared/kept&since=earliest")["events"]]
        self.expect("kept", stored)
        self.assertFalse(self.js.evaluate("heard.some(({ data }) => data === 'unwanted')"))
        self.assert_sockets(2)

    def test_last(self):
        """JavaScript: the WebSocket stays if the last subscription or room is closed, and the next one is opened in the same task"""
        self.js.run("room.close(); globalThis.one = follow('one', 'last/1')")
        self.js.until("one.cursor && heard.some(({ op }) => op === 'left')")
        self.js.run("one.unsubscribe(); globalThis.two = follow('two', 'last/2', { last: 1 })")
        self.js.until("two.cursor")
        self.publish("last/2", [1])
        self.expect("two", [1])
        self.assert_sockets(1)

    def test_slow_link(self):
        """JavaScript: a member that receives messages shows that it is there, also if no ping of the node gets through"""
        self.js.run("globalThis.slow = follow('slow', 'slow')")
        self.js.until("slow.cursor")
        self.js.run("const now = Date.now; Date.now = () => now() + 13_000")
        self.publish("slow", [1])
        self.js.until("sent.some(({ op }) => op === 'ping')", 10)

    def test_truncated_list(self):
        """JavaScript: a member after the end of a truncated list is forgotten, but not reported as left"""
        self.assertEqual(
            self.js.run("""
          let left;
          room.apply({ count: 3, members: [{ id: "a" }, { id: "b" }, { id: "c" }] });
          room.handler = (_, change) => (left = change.left);
          room.apply({ count: 2, members: [{ id: "b" }], truncated: true });
          return [left, [...room.members.keys()]];"""),
            [[{"id": "a"}], ["b"]],
        )

    def test_late_answer(self):
        """JavaScript: an answer that arrives while the client closes does not make its status `live`"""
        self.assertEqual(
            self.js.run("""
          const polling = connect(client.base, { transports: ["longpoll"] });
          const turn = () => new Promise((resolve) => setImmediate(resolve));
          const answer = await new Promise((asked) => {
            globalThis.fetch = () => new Promise(asked);
            polling.presence("late");
          });
          polling.close();
          await turn();
          answer(new Response('{"events": [], "cursor": "v1~0123456789ab"}'));
          await turn();
          return polling.status.state;"""),
            "closed",
        )

    def connect_with_held_start(self):
        """`streaming` uses SSE, and `answerStream(url)` can replace the node's answer. The first poll for `held` waits for `release()`."""
        self.js.run("""
          const send = fetch;
          Object.assign(globalThis, { streams: [], ended: [], isHeld: false, answerStream: () => null });
          globalThis.fetch = (url, init) => {
            const topics = new URL(url).searchParams.getAll("topic");
            if (init.headers.Accept?.startsWith("text/event-stream")) return streams.push(topics), answerStream(topics) ?? send(url, init);
            if (topics[0] !== "held" || isHeld) return send(url, init);
            isHeld = true;
            return new Promise((resolve, reject) => {
              globalThis.release = () => resolve(send(url, init));
              init.signal.addEventListener("abort", () => reject(init.signal.reason));
            });
          };
          globalThis.streaming = connect(client.base, { transports: ["sse"], onError: ({ topics }) => ended.push(...topics) });
        """)
        self.addCleanup(self.js.run, "streaming.close()")

    def test_refused_stream(self):
        """JavaScript: an event stream that is refused ends its own subscriptions, and not one that is starting meanwhile"""
        self.connect_with_held_start()
        self.js.run("streaming.subscribe('first', () => {})")
        self.js.until("streaming.status.state === 'live'")
        self.js.run("""
          answerStream = (topics) => topics.includes("second") ? Response.json({ detail: "No." }, { status: 400 }) : null;
          globalThis.starting = streaming.subscribe("held", () => {});
          streaming.subscribe("second", () => {});
        """)
        self.js.until("starting.cursor !== null || starting.ended")
        self.assertEqual(self.js.run("return ended.sort()"), ["first", "second"])

    def test_stream_without_subscriptions(self):
        """JavaScript: an event stream is not opened again when its last subscription has ended"""
        self.connect_with_held_start()
        self.js.run("""
          const body = new ReadableStream({ start: (controller) => { globalThis.node = controller; } });
          answerStream = () => streams.length === 1 ? new Response(body, { headers: { "Content-Type": "text/event-stream" } }) : null;
          globalThis.say = (name) => node.enqueue(new TextEncoder().encode(`event: tidings.${name}\\ndata: {}\\n\\n`));
          say("live");
          globalThis.first = streaming.subscribe("first", () => {});
        """)
        self.js.until("streaming.status.state === 'live'")
        self.js.run("streaming.subscribe('held', () => {})")
        self.js.until("isHeld")
        self.js.run("first.unsubscribe(); say('reconnect'); node.close(); release()")
        self.js.until("streams.length > 1")
        self.assertEqual(self.js.run("return [streams.slice(0, 2), ended]"), [[["first"], ["held"]], []])

    def test_many(self):
        """JavaScript: 600 subscriptions that are opened and closed at once do not make the node close the WebSocket"""
        self.js.run(
            "globalThis.all = Array.from({ length: 600 }, (_, number) => follow(`room${number}`, `many/${number}`))"
        )
        self.js.until("all.every(({ cursor }) => cursor)", 60)
        self.js.run("all.slice(1).forEach((each) => each.unsubscribe())")
        self.js.until("heard.filter(({ op }) => op === 'unsubscribed').length === 599", 60)
        self.publish("many/0", [1])
        self.expect("room0", [1])
        self.assert_sockets(1)


if __name__ == "__main__":
    unittest.main()
