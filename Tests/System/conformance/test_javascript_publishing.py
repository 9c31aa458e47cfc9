"""What only the JavaScript client does when it publishes. test_clients_publishing.py has the cases of all libraries."""

import unittest

from harness import javascript
from harness.javascript import NodeJS
from harness.node import Node

# The client has an open WebSocket. `frames` and `bodies` record its publishes. `intercept(events)` can answer a request.
PRELUDE = """
  Object.assign(globalThis, { frames: [], bodies: [], sockets: [], intercept: () => null });
  class Watched extends Socket {
    constructor(...options) { sockets.push(super(...options)); }
    send(text) {
      if (JSON.parse(text).op === "publish") frames.push(JSON.parse(text));
      super.send(text);
    }
  }
  const send = fetch;
  globalThis.fetch = (url, init) => {
    if (!url.endsWith("/v1/publish")) return send(url, init);
    bodies.push(JSON.parse(init.body));
    return intercept(bodies.at(-1)) ?? send(url, init);
  };
  globalThis.client = connect("%s", { WebSocket: Watched });
  await new Promise((onStart) => client.subscribe("other", () => {}, { onStart }));
  globalThis.outcomes = (calls) => Promise.all(calls.map((call) => call.then(() => "sent", ({ name, outcome }) => `${name} ${outcome}`)));
  globalThis.stored = async (topic) => (await client.history(topic)).map(({ data }) => data);
"""


class PublishingTests(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.project = javascript.install(cls)
        cls.node = cls.enterClassContext(Node())

    def setUp(self):
        self.js = self.enterContext(NodeJS(self.project))
        self.js.run(PRELUDE % self.node.url)
        self.addCleanup(self.js.run, "client.close()")

    def test_socket_breaks(self):
        """JavaScript: messages on a WebSocket name their predecessors, and keep their order when requests take over"""
        self.assertEqual(
            self.js.run("""
              const write = sockets[0].send;
              sockets[0].send = function (text) {
                write.call(this, text);
                if (frames.length === 2) this.terminate();
              };
              await Promise.all([1, 2, 3].map((number) => client.publish("broken", number, { key: `k${number}` })));
              return [frames.slice(0, 2).map(({ ifStored }) => ifStored), bodies.flat().map(({ key }) => key), await stored("broken")];"""),
            [[None, "k1"], ["k1", "k2", "k3"], [1, 2, 3]],
        )

    def test_large_message(self):
        """JavaScript: a message that is too large gets its error, and does not close the WebSocket"""
        self.assertEqual(
            self.js.run("return [await outcomes([client.publish('large', 'x'.repeat(1_100_000))]), sockets.length]"),
            [["InvalidRequestError refused"], 1],
        )

    def test_request_refused_for_one_message(self):
        """JavaScript: if a proxy refuses a whole request because of one message, only that message fails"""
        self.assertEqual(
            self.js.run("""
              intercept = (events) => (events.some(({ data }) => data === 5) ? new Response("", { status: 400 }) : null);
              const plain = connect(client.base);
              const results = await outcomes([1, 2, 3, 4, 5, 6, 7].map((number) => plain.publish("proxied", number)));
              return [results.filter((result) => result !== "sent"), await stored("proxied")];"""),
            [["InvalidRequestError refused"], [1, 2, 3, 4, 6, 7]],
        )

    def test_renewal_of_a_lease(self):
        """JavaScript: the renewal of a lease does not wait behind a message of its topic"""
        self.assertEqual(
            self.js.run("""
              intercept = ([{ data }]) => (data === "hangs" ? new Promise(() => {}) : null);
              const plain = connect(client.base);
              await plain.publish("leased", "first", { lease: 60_000 });
              const hanging = plain.publish("leased", "hangs");
              await plain.publish("leased", undefined, { lease: 60_000 });
              plain.close();
              return outcomes([hanging]);"""),
            ["UnavailableError unknown"],
        )

    def test_data_is_copied(self):
        """JavaScript: a change of an object after the call does not change the queued message"""
        self.assertEqual(
            self.js.run("""
              const note = { edits: 0 };
              await Promise.all([1, 2].map((edits) => client.publish("copied", Object.assign(note, { edits }))));
              return stored("copied");"""),
            [{"edits": 1}, {"edits": 2}],
        )


if __name__ == "__main__":
    unittest.main()
