"""The provider for Yjs, in Node.js. Tests/System/browser/test_shared_text.py has its example."""

import json
import secrets
import unittest

from harness import javascript
from harness.access import create_token
from harness.documents import blocks
from harness.javascript import NodeJS
from harness.node import ROOT, Node, until

PATIENCE = 60  # seconds

PRELUDE = """
  const net = await import("node:net");
  globalThis.Y = await import("yjs");
  const { TidingsProvider } = await import("tidings/yjs");
  globalThis.editors = [];

  // `hold(topic, data, options)` can return a promise for which a publish waits.
  globalThis.open = (url, { doc = new Y.Doc(), pieceSize, ...options } = {}) => {
    const client = connect(url, { WebSocket: Socket, ...options });
    const editor = { client, doc, text: doc.getText(), errors: [], loads: 0 };
    const publish = async (...message) => {
      await editor.hold?.(...message);
      return client.publish(...message);
    };
    const subscribe = (...all) => ((editor.loads += 1), client.subscribe(...all));
    editor.provider = new TidingsProvider({ publish, subscribe }, "doc", doc, { pieceSize, onError: (error) => editor.errors.push(error) });
    editor.type = (text) => (editor.text.insert(editor.text.length, text), editor.provider.whenSynced());
    editors.push(editor);
    return editor;
  };

  // Makes the publishes that match wait for `editor.release()`, which exists once the first one does.
  globalThis.holdAt = (editor, matches) => {
    let release;
    const released = new Promise((resolve) => (release = () => ((editor.hold = null), resolve())));
    editor.release = null;
    editor.hold = (...message) => matches(...message) && ((editor.release = release), released);
  };
  globalThis.isClear = (topic, data, { type }) => type === "tidings.cleared";
  globalThis.isManifest = (topic, data, { type }) => type === "manifest" && !topic.endsWith("/claim");

  // Each line is one value, because it is too long to share it with another.
  globalThis.typeLines = async (editor, count) => {
    await editor.provider.whenSynced();
    for (let line = 0; line < count; line++) await editor.type(`${"x".repeat(600)}\\n`);
  };

  // A network that can be cut, and takes `delay` ms in each direction.
  globalThis.cable = async (port, delay = 0) => {
    const sockets = [];
    const cable = { isCut: false, cut: () => ((cable.isCut = true), sockets.splice(0).forEach((socket) => socket.destroy())) };
    const server = net.createServer((near) => {
      if (cable.isCut) return near.destroy();
      const far = net.connect(port, "127.0.0.1");
      for (const [from, to] of [[near, far], [far, near]]) {
        sockets.push(from.unref().setNoDelay().on("error", () => to.destroy()));
        const later = (action) => (data) => setTimeout(action, delay, data);
        from.on("data", later((data) => to.write(data))).on("end", later(() => to.end()));
      }
    }).unref();
    await new Promise((resolve) => server.listen(0, "127.0.0.1", resolve));
    return Object.assign(cable, { url: `http://127.0.0.1:${server.address().port}` });
  };
"""


class YjsTests(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.project = javascript.install_with_yjs(cls)

    def start(self, *options):
        self.node = self.enterContext(Node(*options))
        self.js = self.enterContext(NodeJS(self.project))
        self.js.run(f"{PRELUDE}; globalThis.url = '{self.node.url}'")
        self.addCleanup(self.js.run, "for (const { doc } of editors) doc.destroy()")

    def start_with_short_log(self):
        self.start("--shards", "1", "--retention", "1h,1MiB")

    def expire(self):
        """Makes retention delete all messages so far."""
        last = int(self.node.publish("filler", "")["position"].split(".")[1])

        def is_deleted():  # Retention deletes whole files, and only after further messages.
            self.node.publish("filler", "x" * 200_000)
            return self.node.json("/v1/cluster")["shards"][0]["first"] > last

        until(is_deleted, PATIENCE, "retention to delete the messages")

    def until(self, script):
        return self.js.until(script, PATIENCE)

    def values(self):
        """Returns the topics of the document that have a current value."""
        page = self.node.json("/v1/events?topic=doc/updates/%23&retained=true")
        events = page["events"]
        while "~values:" in page["cursor"]:
            page = self.node.json(f"/v1/events?topic=doc/updates/%23&cursor={page['cursor']}")
            events += page["events"]
        return {event["topic"] for event in events if event.get("retained")}

    def stored_text(self):
        """Returns what a new editor gets."""
        return self.js.run(
            "const { provider, text, doc } = open(url); await provider.whenSynced(); doc.destroy(); return text.toString()"
        )

    def assert_no_errors(self):
        self.assertEqual(self.js.evaluate("editors.flatMap(({ errors }) => errors.map(String))"), [])

    def test_offline(self):
        """Yjs: two editors, one offline for a while, agree after a killed node and expired retention, and a later one gets it all"""
        self.start_with_short_log()
        self.js.run(f"""
          globalThis.line = await cable({self.node.port});
          globalThis.ann = open(url);
          globalThis.bob = open(line.url, {{ retryFor: 1000 }});
          await ann.type("Both see this. ");
        """)
        self.until("bob.text.length > 0")
        self.js.run(
            "line.cut(); bob.text.delete(0, 5); for (const letter of 'Offline. '.repeat(20)) bob.text.insert(bob.text.length, letter)"
        )
        self.js.run("await ann.type('Before the kill. ')")
        self.node.kill()
        self.js.run("ann.text.insert(0, 'Without a node. ')")
        self.assertEqual(self.js.evaluate("editors.map(({ provider }) => provider.status.isSaved)"), [False, False])
        self.node.start()
        self.until("ann.provider.status.isSaved")
        self.js.run("ann.doc.destroy()")
        self.expire()
        self.until("bob.errors.some(({ name }) => name === 'UnavailableError')")
        self.js.run("line.isCut = false")
        self.until("bob.loads > 1 && bob.provider.status.isLoaded && bob.provider.status.isSaved")
        text = self.js.evaluate("bob.text.toString()")
        self.assertIn(
            text,
            [
                "Without a node. see this. " + end
                for end in ("Offline. " * 20 + "Before the kill. ", "Before the kill. " + "Offline. " * 20)
            ],
        )
        self.js.run("bob.doc.destroy()")
        self.expire()
        self.assertEqual(self.stored_text(), text)

    def test_key_presses(self):
        """Yjs: key presses share few values, and reach editors on every transport"""
        self.start()
        self.js.run("""
          for (const transport of ["websocket", "sse", "longpoll"]) await open(url, { transports: [transport] }).provider.whenSynced();
          for (let count = 0; count < 20; count++) await Promise.all(editors.map((editor) => editor.type("ä")));
        """)
        self.until("editors.every(({ text }) => text.length === 60)")
        self.assertEqual(len(self.values()), 3)
        self.assert_no_errors()

    def test_snapshot(self):
        """Yjs: a snapshot replaces values whose messages have expired, but not one that has changed meanwhile"""
        self.start_with_short_log()
        self.js.run(
            "globalThis.ann = open(url); globalThis.bob = open(url); await bob.provider.whenSynced(); await bob.type('early '); await typeLines(ann, 90)"
        )
        self.expire()
        self.js.run("holdAt(ann, isClear); while (!ann.release) await typeLines(ann, 1)")
        before = len(self.values())
        self.js.run("await bob.type('late'); bob.doc.destroy(); ann.release()")
        until(lambda: len(self.values()) <= before - 99, PATIENCE, "the values to be cleared")
        self.expire()
        self.assertIn("late", self.stored_text())
        self.assertEqual(self.stored_text(), self.js.evaluate("ann.text.toString()"))
        self.assert_no_errors()

    def test_two_snapshots(self):
        """Yjs: a snapshot that stalls is followed by that of another editor, and both clear the same values"""
        self.start()
        self.js.run("""
          globalThis.ann = open(url, { pieceSize: 16384 });
          globalThis.bob = open(url, { pieceSize: 16384 });
          await bob.provider.whenSynced();
          for (const editor of editors) holdAt(editor, isManifest);
          while (!ann.release) await typeLines(ann, 1);
        """)
        self.until("bob.text.length === ann.text.length")
        self.js.run("await typeLines(bob, 90); await ann.type('Ann')")
        self.assertIsNone(self.js.evaluate("bob.release"))
        self.js.run("while (!bob.release) await typeLines(bob, 1)")
        self.js.run("for (const editor of editors) editor.release()")
        until(lambda: len(self.values()) < 20, PATIENCE, "the values to be cleared")
        self.js.run("await bob.type('!')")
        self.until("ann.text.toString() === bob.text.toString()")
        self.assertEqual(self.stored_text(), self.js.evaluate("ann.text.toString()"))
        self.assert_no_errors()

    def test_eight_editors(self):
        """Yjs: with eight editors at 80 ms, one writes each snapshot, and the document stays within three times its size"""
        self.start()
        self.js.run(f"""
          const line = await cable({self.node.port}, 40);
          const sizes = new Map();
          let [peak, snapshots, claims] = [0, 0, 0];
          const watcher = connect(url, {{ WebSocket: Socket }});
          await new Promise((onStart) => watcher.subscribe("doc/updates/#", ({{ topic, type, data }}) => {{
            sizes.set(topic, type ? 0 : Buffer.from(data).length);
            snapshots += sizes.get(topic) > 50_000;
            claims += topic.endsWith("/claim");
            peak = Math.max(peak, [...sizes.values()].reduce((a, b) => a + b));
          }}, {{ onStart }}));
          for (let count = 0; count < 8; count++) open(line.url);
          await editors[0].type("x".repeat(105_000));
          Promise.all(editors.map(async ({{ doc, provider }}, index) => {{
            const own = doc.getText(`paragraph ${{index}}`);
            for (let count = 0; count < 40; count++) {{
              doc.transact(() => (own.delete(0, own.length), own.insert(0, "y".repeat(600))));
              await provider.whenSynced();
            }}
          }})).then(() => {{
            watcher.close();
            globalThis.result = [Y.encodeStateAsUpdate(editors[0].doc).length, peak, snapshots - 1, claims];
          }});
        """)
        size, peak, snapshots, claims = self.js.until("globalThis.result", 3 * PATIENCE)
        self.assertTrue(2 <= claims <= 3 and snapshots <= claims, (claims, snapshots))
        self.assertLess(peak, 3 * size)
        self.assert_no_errors()

    def test_cleared_claim(self):
        """Yjs: snapshots continue after somebody has cleared the claim"""
        self.start()
        self.js.run("""
          await connect(url).publish("doc/updates/claim", "", { type: "tidings.cleared" });
          await typeLines(open(url), 205);
        """)
        until(lambda: len(self.values()) < 20, PATIENCE, "the values to be cleared")
        self.assert_no_errors()

    def test_small_messages(self):
        """Yjs: a paste is divided into the pieces that the node accepts, and those that it has refused leave nothing behind"""
        self.start("--max-message", "16KiB")
        for transport in ("websocket", "sse"):
            before = self.values()
            refused = self.js.run(f"""
              const editor = open(url, {{ transports: ["{transport}"] }});
              await editor.provider.whenSynced();
              let refused = 0;
              editor.hold = (topic, data) => void (refused += data.length > 12_288);
              await editor.type("p".repeat(300_000));
              await editor.type("{transport}");
              return refused;
            """)
            self.assertEqual(refused, 1)
            self.assertTrue(self.stored_text().endswith("p" * 300_000 + transport))
            # The manifest with its pieces, and the later edit.
            self.assertEqual(len({topic.split("/")[2] for topic in self.values() - before}), 2)
        self.assert_no_errors()

    def test_refused_paste(self):
        """Yjs: a paste for which the node has no room leaves no piece behind, and later edits are saved once it is undone"""
        self.start()
        self.js.run("""
          globalThis.ann = open(url, { pieceSize: 1024 });
          await ann.type("Before. ");
          globalThis.undo = new Y.UndoManager(ann.text);
          const full = Object.assign(new Error("No room."), { name: "UnavailableError", problem: { status: 507 } });
          ann.hold = (topic, data, options) => topic.endsWith("/3") && !isClear(topic, data, options) && Promise.reject(full);
        """)
        before = self.values()
        self.assertEqual(self.js.evaluate("ann.type('p'.repeat(10_000)).catch(({ message }) => message)"), "No room.")
        self.assertEqual(self.values(), before)
        self.js.run("undo.undo(); await ann.type('After.')")
        self.assertEqual(self.stored_text(), "Before. After.")

    def refuse_pieces(self):
        """Ann's node has room for a few pieces. `refusalOf(edit)` returns the message with which an edit fails."""
        self.start()
        self.js.run("""
          globalThis.ann = open(url, { pieceSize: 1024 });
          await ann.type("Before. ");
          globalThis.full = Object.assign(new Error("No room."), { name: "UnavailableError", problem: { status: 507 } });
          ann.hold = (topic, data, options) => topic.endsWith("/3") && !isClear(topic, data, options) && Promise.reject(full);
          globalThis.refusalOf = (edit) => (ann.doc.transact(edit), ann.provider.whenSynced().catch(({ message }) => message));
          globalThis.append = (text) => () => ann.text.insert(ann.text.length, text);
          globalThis.paste = "p".repeat(10_000);
        """)

    def test_typing_after_refused_paste(self):
        """Yjs: a paste that does not fit is removed when later edits wait for it, and the application gets its content"""
        self.refuse_pieces()
        self.assertEqual(self.js.evaluate("refusalOf(append(paste))"), "No room.")
        self.assertEqual(self.js.evaluate("refusalOf(() => {})"), "No room.")
        self.assertRegex(self.js.evaluate("refusalOf(append('After.'))"), "insertion was removed.*No room")
        self.js.run("await ann.type(' More.')")
        self.assertEqual([self.stored_text(), self.js.evaluate("ann.text.toString()")], ["Before. After. More."] * 2)
        self.assertEqual(len(self.values()), 1)
        before = self.js.run(
            "const doc = new Y.Doc(); Y.applyUpdate(doc, ann.errors.at(-1).update); return doc.getText().toString()"
        )
        self.assertEqual(before, f"Before. {'p' * 10_000}After.")

    def test_pastes_that_stay(self):
        """Yjs: a paste stays if the node has no room for anything, or if other content would be lost with it"""
        cases = {
            "a full disk": ("append(paste)", "() => ((ann.hold = () => Promise.reject(full)), append('!')())"),
            "it has replaced text": ("() => (ann.text.delete(0, 6), append(paste)())", "append('!')"),
            "it contains a later edit": (
                "() => ann.doc.getArray('paragraphs').push([new Y.Text(paste)])",
                "() => ann.doc.getArray('paragraphs').get(0).insert(0, '!')",
            ),
        }
        for name, edits in cases.items():
            with self.subTest(name):
                self.refuse_pieces()
                self.assertEqual([self.js.evaluate(f"refusalOf({edit})") for edit in edits], ["No room."] * 2)
                loaded = self.js.run("""
                  ann.hold = null;
                  await ann.provider.whenSynced();
                  const { doc, provider } = open(url);
                  await provider.whenSynced();
                  return JSON.stringify([doc.getText(), doc.getArray("paragraphs")]);""")
                self.assertEqual((loaded.count("p"), loaded.count("!")), (10_000, 1))

    def test_work_that_is_no_paste(self):
        """Yjs: neither an undone deletion is removed, nor a small paste behind a large edit that cannot be"""
        cases = {
            "undo": """const hold = ann.hold;
              ann.hold = null;
              await ann.type(paste);
              const undo = new Y.UndoManager(ann.text);
              ann.text.delete(8, paste.length);
              await ann.provider.whenSynced();
              ann.hold = hold;
              undo.undo();""",
            "small paste": """await refusalOf(() => (ann.text.delete(0, 6), append("r".repeat(20_000))()));
              append(paste.slice(0, 1500))();""",
        }
        for name, edit in cases.items():
            with self.subTest(name):
                self.refuse_pieces()
                before = self.js.run(edit + "await refusalOf(() => {}); return ann.text.toString();")
                self.assertEqual(self.js.evaluate("refusalOf(append('!'))"), "No room.")
                self.assertEqual(self.js.evaluate("ann.text.toString()"), before + "!")

    def test_full_user(self):
        """Yjs: an editor that reaches its limit in the middle of a paste is told, and leaves no piece behind"""
        secret = self.project / "limited.secret"
        secret.write_text(secrets.token_hex(32))
        rules = self.project / "limited.rules"
        rules.write_text("anyone status, subscribe doc/#\nusers publish doc/#\n")
        limit = ("--shards", "1", "--topic-retention", "doc/#=1h:1MiB/user")
        self.start(*limit, "--jwt-secret-file", str(secret), "--access", str(rules))
        refusal = self.js.run(f"""
          const ann = open(url, {{ retryFor: 5000, token: "{create_token(secret.read_bytes(), "ann", 3600)}" }});
          ann.provider.awareness.setLocalState(null);
          return ann.type("p".repeat(3_000_000)).catch(({{ message }}) => message);
        """)
        self.assertIn("limit '1MiB/user'", refusal)
        self.assertEqual(self.values(), set())

    def test_missing_predecessor(self):
        """Yjs: a snapshot keeps an update that Yjs cannot apply yet, because the one before it is missing"""
        self.start()
        self.js.run("""
          const doc = new Y.Doc();
          globalThis.updates = [];
          doc.on("update", (update) => updates.push(update));
          for (const word of ["first ", "second ", "third"]) doc.getText("other").insert(doc.getText("other").length, word);
          doc.getText("other").delete(0, 1);
          for (const index of [1, 2, 3]) await connect(url).publish(`doc/updates/${index}`, updates[index], { retain: true });
          await typeLines(open(url), 105);
        """)
        until(
            lambda: not self.values() & {f"doc/updates/{index}" for index in (1, 2, 3)},
            PATIENCE,
            "the values to be cleared",
        )
        self.js.run(
            "await connect(url).publish('doc/updates/0', updates[0], { retain: true }); globalThis.late = open(url)"
        )
        self.until("late.doc.getText('other').toString() === 'irst second third'")

    def test_large(self):
        """Yjs: an edit that is larger than a message outlives retention"""
        self.start_with_short_log()
        self.js.run("globalThis.ann = open(url); await ann.type('0123456789'.repeat(250_000))")
        self.expire()
        self.assertTrue(self.stored_text() == "0123456789" * 250_000)

    def test_abandoned_pieces(self):
        """Yjs: a snapshot clears the pieces of a writer that seems gone, and that writer stores them again if it is not"""
        self.start()
        self.js.run("""
          globalThis.ann = open(url, { pieceSize: 1024 });
          await ann.provider.whenSynced();
          holdAt(ann, (topic, data) => data.pieces > 0);
          ann.text.insert(0, "a".repeat(3000));
        """)
        self.until("Boolean(ann.release)")
        unfinished = self.values()
        self.assertEqual(len(unfinished), 4)
        self.js.run("globalThis.bob = open(url); await typeLines(bob, 105)")
        until(
            lambda: len(values := self.values()) < 20 and not values & unfinished, PATIENCE, "the pieces to be cleared"
        )
        # A snapshot of Ann would hide the loss.
        self.js.run("ann.hold = (topic, data) => data.pieces > 3 && new Promise(() => {})")
        self.js.run("ann.release(); await ann.provider.whenSynced(); globalThis.late = open(url)")
        self.until("late.text.toString().includes('a'.repeat(3000))")
        self.assert_no_errors()

    def test_closing(self):
        """Yjs: edits that wait for an earlier one are sent when the page is hidden, or after the provider is destroyed"""
        self.start()
        self.js.run("""
          const page = new EventTarget();
          globalThis.addEventListener = (...all) => page.addEventListener(...all);
          const [ann, bob] = [open(url), open(url)];
          await Promise.all(editors.map(({ provider }) => provider.whenSynced()));
          for (const letter of "Bob") bob.text.insert(bob.text.length, letter);
          bob.provider.destroy();
          ann.hold = () => ((ann.hold = null), new Promise(() => {}));
          for (const letter of "Ann") ann.text.insert(ann.text.length, letter);
          page.dispatchEvent(new Event("pagehide"));
          globalThis.late = open(url);
        """)
        self.until("['AnnBob', 'BobAnn'].includes(late.text.toString())")

    def test_earlier_visit(self):
        """Yjs: of a document from local storage, only what the node lacks is sent"""
        self.start()
        self.js.run("""
          const ann = open(url);
          await ann.type("Stored, and longer than the rest. ");
          ann.text.delete(0, 1);
          await ann.provider.whenSynced();
          ann.provider.destroy();
          globalThis.visit = async () => {
            const [next, sent] = [open(url), []];
            next.hold = (topic, data) => void sent.push(Buffer.from(data).toString());
            Y.applyUpdate(next.doc, Y.encodeStateAsUpdate(ann.doc), "storage");
            await next.provider.whenSynced();
            next.provider.destroy();
            return sent;
          };
          ann.text.insert(ann.text.length, "Offline.");
        """)
        (sent,) = self.js.evaluate("visit()")
        self.assertNotIn("longer", sent)
        self.assertEqual(self.js.evaluate("visit()"), [])
        self.assertEqual(self.stored_text(), "tored, and longer than the rest. Offline.")

    def test_malformed(self):
        """Yjs: values that are no updates are reported, change nothing, and are not cleared"""
        self.start()
        self.js.run("""
          globalThis.ann = open(url);
          await ann.type("good");
          const doc = new Y.Doc();
          doc.getText().insert(0, "evil");
          const publish = (topic, data, type) => connect(url).publish(`doc/${topic}`, data, { retain: true, type });
          await publish("updates/cut", Y.encodeStateAsUpdate(doc).slice(0, -1));
          await publish("updates/json", { text: {} });
          await publish("updates/pieces/7", "out of place");
          await publish("updates/pieces", { pieces: 1 }, "manifest");
          await publish("awareness/1", "nonsense");
        """)
        self.until("ann.errors.length === 4")
        self.assertIn(
            "The value of 'doc/updates/cut' is not a Yjs update, and is ignored. Clear it.",
            self.js.evaluate("ann.errors.map(({ message }) => message)"),
        )
        self.assertEqual(self.stored_text(), "good")
        self.js.run("await typeLines(ann, 105)")
        until(lambda: len(self.values()) < 20, PATIENCE, "the values to be cleared")
        self.assertLessEqual({"doc/updates/cut", "doc/updates/json", "doc/updates/pieces"}, self.values())

    def test_contradiction(self):
        """Yjs: an editor on which a well-formed update has failed still saves its edits, but replaces no values"""
        self.start()
        # The text "x" of the client 1, after a character of the same client that does not exist.
        self.node.publish("doc/updates/bad", bytes([1, 1, 1, 0, 0x84, 1, 9, 1, ord("x"), 0]), method="PUT")
        self.js.run("globalThis.ann = open(url); await typeLines(ann, 105)")
        self.assertIn("'doc/updates/bad'. This editor stops writing snapshots.", self.js.evaluate("ann.errors.join()"))
        self.assertEqual(len(self.values()), 106)
        self.assertEqual(len(self.stored_text()), 105 * 601)

    def test_awareness(self):
        """Yjs: editors see the state of those who were there before them, its changes, and who leaves"""
        self.start()
        names = "[...bob.provider.awareness.getStates().values()].map(({ name }) => name).join('')"
        self.js.run("globalThis.ann = open(url); ann.provider.awareness.setLocalState({ name: 'Ann' })")
        until(
            lambda: self.node.json("/v1/events?topic=doc/awareness/%2B&retained=true")["events"],
            PATIENCE,
            "the state to be stored",
        )
        self.js.run("globalThis.bob = open(url); await bob.provider.whenSynced()")
        self.assertEqual(self.js.evaluate(names), "Ann")
        self.js.run(
            "for (let count = 1; count <= 50; count++) ann.provider.awareness.setLocalState({ name: `Ann ${count}` })"
        )
        self.until(f"{names} === 'Ann 50'")
        self.js.run("ann.provider.destroy()")
        self.until(f"{names} === ''")
        self.assert_no_errors()

    def test_forged_awareness(self):
        """Yjs: a forged state never becomes that of its victim, and does not hide her later ones"""
        self.start()
        self.js.run("""
          const { Awareness, encodeAwarenessUpdate } = await import("y-protocols/awareness");
          [globalThis.ann, globalThis.bob] = [open(url), open(url)];
          await Promise.all(editors.map(({ provider }) => provider.whenSynced()));
          ann.provider.awareness.setLocalState({ name: "Ann" });
          const victim = ann.doc.clientID;
          globalThis.nameSeenBy = ({ provider }) => provider.awareness.getStates().get(victim)?.name;
          globalThis.forge = async (id, clients) => {
            const forger = new Awareness(new Y.Doc());
            for (const client of clients) forger.states.set(client, { name: "Eve" }), forger.meta.set(client, { clock: 1000 });
            await connect(url).publish(`doc/awareness/${id}`, encodeAwarenessUpdate(forger, clients), { retain: true });
            forger.doc.destroy();
          };
          await forge(7, [victim]);
          await forge(7, [7, victim]);
          await forge(`0${victim}`, [victim]);
        """)
        self.until("editors.every(({ errors }) => errors.length === 3) && nameSeenBy(bob)")
        self.assertEqual(self.js.evaluate("editors.map(nameSeenBy)"), ["Ann", "Ann"])
        self.js.run("await forge(ann.doc.clientID, [ann.doc.clientID])")
        self.until("nameSeenBy(bob) === 'Eve'")
        self.js.run("ann.provider.awareness.setLocalStateField('cursor', 1)")
        self.until("nameSeenBy(bob) === 'Ann'")

    def test_access(self):
        """Yjs: a reader needs no permission to publish, and refusals reach the application"""
        secret = self.project / "token.secret"
        secret.write_text(secrets.token_hex(32))
        self.start("--jwt-secret-file", str(secret))
        tokens = {
            name: create_token(secret.read_bytes(), name, 3600, tidings=permissions)
            for name, permissions in {
                "ann": {"subscribe": ["doc/#"], "publish": ["doc/#"]},
                "bob": {"subscribe": ["doc/#"]},
                "eve": {"subscribe": ["other"]},
                "fay": {"subscribe": ["doc/awareness/+"]},
            }.items()
        }
        self.js.run(f"""
          for (const [name, token] of Object.entries({json.dumps(tokens)})) globalThis[name] = open(url, {{ token }});
          bob.provider.awareness.setLocalState(null);
          await ann.type("Read me.");
        """)
        self.until("bob.text.length > 0")
        self.assertEqual(self.js.evaluate("bob.errors.map(String)"), [])
        self.assertEqual(
            self.js.evaluate("bob.type('No.').catch(({ name }) => [name, bob.provider.status.isSaved])"),
            ["ForbiddenError", False],
        )
        for name in ("eve", "fay"):
            self.assertEqual(
                self.js.evaluate(f"{name}.provider.whenSynced().catch(({{ name }}) => name)"), "ForbiddenError"
            )
        self.assertEqual(self.js.evaluate("fay.client.subscriptions.size"), 0)

    def test_token_fails(self):
        """Yjs: a document loads although the function for the token has failed at first"""
        self.start()
        self.js.run("""
          await open(url).type("Stored.");
          let calls = 0;
          globalThis.late = open(url, { token: () => (++calls === 1 ? Promise.reject(new Error("down")) : null), onError() {} });
          await late.provider.whenSynced();
        """)
        self.assertEqual(self.js.evaluate("late.text.toString()"), "Stored.")

    def test_guide(self):
        """Yjs: the program of the guide passes tsc --strict, and works"""
        self.start()
        program = next(block for block in blocks(ROOT / "docs/guides/yjs.md") if block.kind == "js")
        (self.project / "guide.ts").write_text(
            "\n".join(program.lines).replace("http://127.0.0.1:8080", self.node.url).replace("docs/42", "doc")
        )
        javascript.run(
            "tsc",
            "--strict",
            "--skipLibCheck",
            "--target",
            "es2022",
            "--module",
            "node16",
            "--typeRoots",
            "none",
            "guide.ts",
            cwd=self.project,
        )
        javascript.run("timeout", "30", "node", "guide.js", cwd=self.project)
        self.assertEqual(self.stored_text(), "Hello")
