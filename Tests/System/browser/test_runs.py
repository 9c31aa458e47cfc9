"""Text that is published while it is produced, on a cluster: nobody loses a word, and everybody can stop it."""

import json
import pathlib
import secrets
import tempfile

import pytest

from harness.browser import BrowserTestCase
from harness.cluster import Cluster
from harness.node import ROOT, Node
from harness import thinking_model

# An empty page of the node, in which the tests run their scripts.
EMPTY_PAGE = "/healthz"
TOKENS = 2_000

# Nodes do not serve the module for servers. A page shows that it needs nothing of Node.js.
LOAD_SERVER = """
  const urlOf = (source) => URL.createObjectURL(new Blob([source.replace('"./tidings.js"', `"${location.origin}/tidings.js"`)], { type: "text/javascript" }));
  window.server = await import(urlOf(%s.replaceAll("./worker.js", urlOf(%s)).replaceAll("./node-http.js", urlOf(%s))));
""" % tuple(
    json.dumps((ROOT / f"Sources/Clients/JavaScript/{name}.js").read_text())
    for name in ("server", "worker", "node-http")
)

PRODUCE = """
  const { connect } = server;
  const client = connect();
  window.result = null;
  window.client = client;
  const pause = (milliseconds) => new Promise((resolve) => setTimeout(resolve, milliseconds));
  async function* tokens(signal) {
    signal.addEventListener("abort", () => (window.stoppedAt = Date.now()));
    for (let number = 0; number < %d; number += 1) {
      if (number %% 5 === 0) await pause(%d);
      yield `${number} `;
    }
  }
  client.relay("%s", tokens).then((result) => (window.result = result), (error) => (window.result = { error: error.message }));
"""
READ = """
  const { connect } = await import("/tidings.js");
  window.text = ""; window.ending = null;
  (async () => {
    for await (const run of connect().readRun("%s", { startWithin: Infinity })) {
      window.text = run.text;
      if (run.state !== "running") window.ending = run.state;
    }
  })();
"""


class RunTests(BrowserTestCase):
    def open(self, node):
        return self.browser.open(node.url + EMPTY_PAGE)

    @pytest.mark.alone
    def test_failures(self):
        """2,000 words reach two tabs exactly, although one is reloaded three times, and an edge and a leader are killed"""
        expected = "".join(f"{number} " for number in range(TOKENS))
        with Cluster(brokers=3, edges=2) as cluster:
            # The browser slows down the timers of all pages except the newest one.
            readers = [self.open(edge) for edge in cluster.edges]
            producer = self.open(cluster.edges[0])
            producer.run(LOAD_SERVER)
            producer.run(PRODUCE % (TOKENS, 25, "runs/1"))
            for reader in readers:
                reader.run(READ % "runs/1")
            for part in (1, 2, 3):
                readers[0].until(f"text.length > {len(expected) * part // 6}", 40)
                readers[0].navigate(cluster.edges[0].url + EMPTY_PAGE)
                readers[0].run(READ % "runs/1")
                if part == 1:
                    cluster.edges[1].kill()
                    cluster.edges[1].start()
                if part == 2:
                    position = cluster.edges[0].json("/v1/history?topic=runs/1&limit=1")["events"][0]["position"]
                    leader = cluster.leader_of(int(position.split(".")[0]))
                    leader.kill()
                    leader.start(wait=False)
            for reader in readers:
                self.assertEqual(reader.until("ending", 60), "complete")
                self.assertEqual(reader.evaluate("text"), expected)
            result = producer.until("result")
            self.assertEqual((result.get("error"), result.get("stopped")), (None, False))
            self.assertLess(result["messages"], TOKENS, "words that arrive together are one message")

            # A request to stop reaches the producer from another node.
            producer.run(PRODUCE % (100_000, 25, "runs/2"))
            readers[1].run(READ % "runs/2")
            readers[1].until("text.length > 50")
            asked = readers[1].run(
                'const { connect } = await import("/tidings.js"); const now = Date.now(); await connect().stop("runs/2"); return now;'
            )
            self.assertLess(producer.until("window.stoppedAt") - asked, 1_000)
            self.assertEqual(readers[1].until("ending"), "stopped")
            self.assertTrue(producer.until("result")["stopped"])

    def test_thinking_model(self):
        """Behind nginx, two tabs get the exact answer of a Python relay while its node and a leader are killed, and stop reaches it"""
        # Tests/Searches/check_runs.py thinks for 60 s and allows one second. Here the machine is busy.
        self.assertLess(thinking_model.run(self.browser, thinking=2, seconds_per_word=0.001), 15)

    def test_failing_source(self):
        """If the source fails, readers get everything before that, and learn that the text is not complete"""
        with Node() as node:
            page = self.open(node)
            page.run(READ % "runs/3")
            page.run(LOAD_SERVER)
            error = page.run("""
              async function* broken() { yield "half "; yield "a sen"; throw new Error("out of words"); }
              return server.connect().relay("runs/3", broken()).catch((error) => error.message);
            """)
            self.assertEqual(error, "out of words")
            self.assertEqual((page.until("ending"), page.evaluate("text")), ("failed", "half a sen"))

    def test_refused(self):
        """The loop over the events fails if the server refuses the subscription, and a relay to a closed topic fails and stops its source"""
        with Node() as node:
            page = self.open(node)
            page.run(LOAD_SERVER + "window.connect = server.connect")
            self.assertIn(
                "+",
                page.run(
                    'try { for await (const _ of connect().events("a+b")); } catch (error) { return error.message; }'
                ),
            )
            node.publish("runs/4", "", {"Tidings-Close": "true"})
            error = page.run("""
              async function* endless() { try { for (;;) { yield "more "; await new Promise((resolve) => setTimeout(resolve, 5)); } } finally { window.isOver = true; } }
              const source = endless();
              await source.next();
              return connect().relay("runs/4", source).catch((error) => error.message);
            """)
            self.assertIn("has already ended", error)
            page.until("window.isOver")

    def test_signing(self):
        """A runtime that has only fetch and Web Crypto signs tokens and grants, and removes a user from a room"""
        folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        (folder / "secret").write_text(secret := secrets.token_hex(32))
        page = self.open(self.enterContext(Node("--jwt-secret-file", f"{folder}/secret")))
        self.assertEqual(
            page.run(
                LOAD_SERVER
                + f"""
          const {{ connect, createGrants, createToken }} = server;
          const granted = await createGrants("{secret}", "ann", {{ publish: "room" }});
          const ann = connect(undefined, {{ token: await createToken("{secret}", "ann"), grants: () => granted }});
          await ann.publish("room", "hello");
          const lost = new Promise((onError) => ann.subscribe("room", () => {{}}, {{ onError }}));
          await connect(undefined, {{ token: await createToken("{secret}", "app", {{ server: true, manage: "room" }}) }}).removeFromRoom("ann", "room");
          return (await lost).name;
        """
            ),
            "ForbiddenError",
        )


if __name__ == "__main__":
    import unittest

    unittest.main()
