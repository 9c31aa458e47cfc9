"""Trouble with one room leaves the other rooms of a client alone, in the JavaScript and the Python library."""

import asyncio
import pathlib
import secrets
import tempfile
import threading
import unittest
import unittest.mock

from harness import javascript
from harness.javascript import NodeJS
from harness.node import Node, until
from harness.python_client import PATIENCE, Retries, tidings

SECRET = secrets.token_hex(32)
ADMIN = {"Authorization": f"Bearer {tidings.create_token(SECRET, 'root', expires_in=86_400)}"}

# The function `grants` fails if it is asked for a topic in `broken`, leaves out those in `taken`, and returns nonsense for those in `forged`. The token allows what is below `own`.
PRELUDE = """
  Object.assign(globalThis, { user, broken: new Set(), taken: new Set(), forged: new Set(), calls: [], failures: 0, heard: [], errors: [], warnings: [], socket: null });
  globalThis.hear = ({ data }) => heard.push(data);
  globalThis.client = connect(url, {
    transports: [transport],
    token: () => (broken.has("token") ? Promise.reject(new Error("down")) : createToken(secret, user, { subscribe: `${user}/own/#`, publish: `${user}/own/out` })),
    onError: (error, refused) => (refused ? errors.push([error.name, ...error.topics]) : warnings.push(error.message)),
    WebSocket: class extends Socket { constructor(...options) { socket = super(...options); } },
    async grants(topics) {
      calls.push(topics);
      if (topics.some((topic) => broken.has(topic))) {
        failures += 1;
        throw new Error("status 500");
      }
      const grants = await createGrants(secret, user, { publish: topics.filter((topic) => !taken.has(topic)) });
      return { ...grants, ...Object.fromEntries([...forged].map((topic) => [topic, "nonsense"])) };
    },
  });
  globalThis.all = ["kept", "lost"].map((name) => client.subscribe(`${user}/${name}`, hear));
"""
TRANSPORTS = ("websocket", "sse", "longpoll")


class GrantTests(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        folder = pathlib.Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        (folder / "rules").write_text("anyone status\nuser root admin, publish #\n")
        (folder / "secret").write_text(SECRET)
        cls.node = cls.enterClassContext(
            Node("--shards", "2", "--access", f"{folder}/rules", "--jwt-secret-file", f"{folder}/secret")
        )
        cls.project = javascript.install(cls)

    def open(self, user, transport):
        js = self.enterContext(NodeJS(self.project))
        js.run(f"const [url, secret, user, transport] = {[self.node.url, SECRET, user, transport]}; {PRELUDE}")
        self.addCleanup(js.run, "client.close()")
        js.until("all.every(({ cursor }) => cursor) && client.status.state === 'live'", PATIENCE)
        return js

    def revoke(self, user, topic):
        self.assertEqual(
            self.node.request(
                "POST", "/v1/revocations", f'{{"user":"{user}","topic":"{topic}"}}', ADMIN, timeout=PATIENCE
            )[0],
            200,
        )

    def test_failing_renewal(self):
        """JavaScript: while the application fails to replace one grant, the other rooms continue. That room later continues where it was"""
        for transport in TRANSPORTS:
            with self.subTest(transport):
                user = f"ann-{transport}"
                js = self.open(user, transport)
                js.run(f"broken.add('{user}/lost')")
                self.revoke(user, f"{user}/lost")
                js.until("failures > 0", PATIENCE)
                js.run("socket?.terminate()")
                for name in ("lost", "kept"):
                    self.node.publish(f"{user}/{name}", name, ADMIN)
                js.until("heard.length > 0", PATIENCE)
                js.run("broken.clear()")
                js.until("heard.length > 1", PATIENCE)
                self.assertEqual(js.evaluate("[heard, errors]"), [["kept", "lost"], []])

    def test_sidebar(self):
        """JavaScript: the grants of 200 rooms, their presence and their history are one call, without the topics that the token allows"""
        for transport in TRANSPORTS:
            with self.subTest(transport):
                js = self.open(f"eva-{transport}", transport)
                self.assertEqual(
                    js.run("""
                  client.close();
                  calls.length = 0;
                  globalThis.rooms = ["a", "b", "own/c"].map((name) => client.presence(`${user}/${name}`));
                  all = Array.from({ length: 20 }, (_, number) => client.subscribe(`${user}/${number}`, hear));
                  all.push(client.subscribe(Array.from({ length: 180 }, (_, number) => `${user}/${20 + number}`), hear), client.subscribe(`${user}/own/in`, hear));
                  await Promise.all([client.history(`${user}/old`), client.history(`${user}/own/old`), client.publish(`${user}/own/out`, "")]);
                  return calls.map(({ length }) => length);
                """),
                    [203],
                )
                js.until("all.every(({ cursor }) => cursor) && client.status.state === 'live'", PATIENCE)
                js.run(
                    "await client.publish(`${user}/own/in`, 'needs a grant'); await client.publish(`${user}/199`, 'has one')"
                )
                js.until("heard.length === 2", PATIENCE)
                self.assertEqual(
                    js.evaluate("[calls.slice(1), errors, warnings]"), [[[f"eva-{transport}/own/in"]], [], []]
                )

    def test_losing_one_of_many(self):
        """JavaScript: a subscription continues without the rooms that it never had or loses, misses nothing of the others, and ends with the last"""
        for transport in TRANSPORTS:
            with self.subTest(transport):
                user = f"fay-{transport}"
                js = self.open(user, transport)
                js.run("""
                  all.forEach((each) => each.unsubscribe());
                  taken.add(`${user}/0`);
                  globalThis.sidebar = client.subscribe(Array.from({ length: 20 }, (_, number) => `${user}/${number}`), hear);
                """)
                js.until("sidebar.cursor && client.status.state === 'live'", PATIENCE)
                js.run("taken.add(`${user}/7`)")
                self.revoke(user, f"{user}/7")
                sent = []

                def is_reported():
                    sent.append(str(len(sent)))
                    self.node.publish(f"{user}/8", sent[-1], ADMIN)
                    return js.evaluate("errors.length === 2")

                until(is_reported, PATIENCE, "the loss")
                self.node.publish(f"{user}/7", "secret", ADMIN)
                is_reported()
                js.until(f"heard.length >= {len(sent)}", PATIENCE)
                lost = [["ForbiddenError", f"{user}/{number}"] for number in (0, 7)]
                self.assertEqual(
                    js.evaluate("[heard, errors, sidebar.filters.length, sidebar.ended]"), [sent, lost, 18, False]
                )
                js.run("sidebar.filters.forEach((topic) => taken.add(topic))")
                self.revoke(user, f"{user}/#")
                js.until("sidebar.ended && client.status.state === 'closed'", PATIENCE)
                self.assertEqual(js.evaluate("errors.slice(2).flatMap((error) => error.slice(1)).length"), 18)

    def test_no_search(self):
        """JavaScript: the loss of one room among 100 costs a few refusals, and bad grants end only their own rooms"""
        for transport in ("sse", "longpoll"):
            with self.subTest(transport):
                user = f"hal-{transport}"
                js = self.open(user, transport)
                js.run("""
                  all.push(...Array.from({ length: 98 }, (_, number) => client.subscribe(`${user}/${number}`, hear)));
                  const send = fetch;
                  globalThis.refusals = 0;
                  globalThis.fetch = (...request) => send(...request).then((response) => ((refusals += response.status === 403), response));
                """)
                js.until("all.every(({ cursor }) => cursor) && client.status.state === 'live'", PATIENCE)
                js.run("taken.add(`${user}/lost`)")
                self.revoke(user, f"{user}/lost")
                js.until("errors.length === 1 && client.status.state === 'live'", PATIENCE)
                # The stream and the refused filter, each before and after the renewal of the credentials.
                self.assertLessEqual(js.evaluate("refusals"), 4)

                # Many grants go bad at once.
                js.run("for (let number = 0; number < 20; number++) forged.add(`${user}/${number}`)")
                self.revoke(user, f"{user}/#")
                js.until("errors.length >= 21 && client.status.state === 'live'", PATIENCE)
                self.node.publish(f"{user}/97", "kept", ADMIN)
                js.until("heard.length > 0", PATIENCE)
                self.assertCountEqual(
                    js.evaluate("errors"), [["ForbiddenError", f"{user}/{name}"] for name in ("lost", *range(20))]
                )

    def test_reported_failures(self):
        """JavaScript: each failure of `grants` or `token` reaches onError, and the topics of a failed call are then asked for separately"""
        js = self.open("gus", "websocket")
        js.run("""
          broken.add("gus/a");
          calls.length = 0;
          globalThis.told = new Set();
          const onError = (error, each) => told.add(`${each.topic ?? each.filters} ${error.name}`);
          all = [client.subscribe("gus/a", hear, { onError }), client.subscribe("gus/b", hear)];
          globalThis.room = client.presence("gus/c", undefined, { enter: true, onError });
        """)
        js.until("failures > 1", PATIENCE)
        js.run("broken.clear()")
        js.until("all.every(({ cursor }) => cursor) && room.count === 1", PATIENCE)
        self.assertEqual(
            js.evaluate("[[...told], errors, calls.map(({ length }) => length).slice(0, 4)]"),
            [["gus/a UnavailableError", "gus/c UnavailableError"], [], [3, 1, 1, 1]],
        )
        self.assertEqual(
            js.evaluate("warnings.splice(0)"),
            ["The function 'grants' has failed: status 500"] * js.evaluate("failures"),
        )
        js.run("broken.add('token'); taken.add('gus/d'); client.subscribe('gus/d', hear)")
        self.assertEqual(js.until("warnings[0]", PATIENCE), "The function 'token' has failed: down")

    def test_presence_without_its_grant(self):
        """JavaScript: an event stream does not wait for the grant of a room that is only entered"""
        js = self.open("bob", "sse")
        js.run("broken.add('bob/hall'); globalThis.room = client.presence('bob/hall', undefined, { enter: true })")
        self.node.publish("bob/kept", "kept", ADMIN)
        js.until("heard.length > 0", PATIENCE)
        js.run("broken.clear()")
        js.until("room.count === 1", PATIENCE)

    def test_too_much_presence(self):
        """JavaScript: only the room that is one too many for a connection is refused"""
        for transport in ("websocket", "sse"):
            with self.subTest(transport):
                user = f"cy-{transport}"
                js = self.open(user, transport)
                js.run(f"for (let number = 0; number <= 256; number++) client.presence(`{user}/${{number}}`)")
                js.until("errors.length > 0", PATIENCE)
                self.node.publish(f"{user}/kept", "kept", ADMIN)
                js.until("heard.length > 0", PATIENCE)
                self.assertEqual(js.evaluate("[errors.length, client.rooms.size]"), [1, 256])

    def run_python(self, function, grant):
        def grants(topics):
            self.calls.append(topics)
            return {topic: grant(topic) for topic in topics}

        async def run():
            async with tidings.AsyncClient(
                self.node.url, token=lambda: tidings.create_token(SECRET, "dee"), grants=grants
            ) as client:
                await asyncio.wait_for(function(client), PATIENCE)

        self.calls = []
        self.retries = Retries(self)
        asyncio.run(run())

    def test_python_failing_renewal(self):
        """Python: while the function fails to renew a grant that a node still accepts, the subscription continues with it"""

        def grant(topic):
            if topic == "dee/old" and is_broken:
                raise error
            return tidings.create_grant(SECRET, "dee", topic)

        async def run(client):
            nonlocal is_broken
            subscription = await client.subscribe(["dee/kept", "dee/old"])
            is_broken = True
            known = client._transport._grants._known
            known["dee/old"] = known["dee/old"][0], 0  # Its renewal is due.
            await subscription.add("dee/new")
            for topic in ("dee/kept", "dee/old"):
                self.node.publish(topic, topic, ADMIN)
                self.assertEqual((await anext(subscription)).data, topic)

        for error in (OSError("unreachable"), KeyError("no such room")):
            with self.subTest(repr(error)):
                is_broken = False
                self.run_python(run, grant)
                self.assertIn(f"The grants function has failed: {error!r}", self.retries.warnings[0])

    def test_python_together(self):
        """Python: calls that begin together share one call for grants, also if the first of them is cancelled"""

        def grant(topic):
            may_answer.wait(PATIENCE)
            return tidings.create_grant(SECRET, "dee", topic, publish=True)

        async def run(client):
            calls = [
                client.history("dee/old"),
                client.publish("dee/new", ""),
                *(client.subscribe(f"dee/{number // 2}") for number in range(40)),
            ]
            first, *others = map(asyncio.ensure_future, calls)
            await asyncio.to_thread(until, lambda: self.calls, PATIENCE, "the call")
            first.cancel()
            await asyncio.wait([first])
            may_answer.set()
            await asyncio.gather(*others)
            self.assertEqual([len(topics) for topics in self.calls], [22])

        may_answer = threading.Event()
        self.run_python(run, grant)

    def test_python_plain_client(self):
        """Python: a plain client's `on_refused` can use the client, and a function for grants that returns something else gets an explanation"""

        def grants(topics):
            return {
                topic: tidings.create_grant(SECRET, "hal", topic, publish=True)
                for topic in topics
                if topic != "hal/closed"
            }

        token = tidings.create_token(SECRET, "hal")
        with tidings.Client(self.node.url, token=token, grants=grants) as client:
            rooms = client.subscribe(
                ["hal/closed", "hal/open"],
                timeout=PATIENCE,
                on_refused=lambda topic, error: client.publish("hal/open", [topic, error.status]),
            )
            self.assertEqual(next(rooms).data, ["hal/closed", 403])
        with tidings.Client(self.node.url, token=token, grants=lambda topics: list(grants(topics).values())) as client:
            self.assertRaisesRegex(TypeError, "must return a dictionary", client.subscribe, "hal/open")

    def test_python_publishes(self):
        """Python: publishes with different grants share requests, and a bad grant fails only its own"""

        async def run(client):
            topics = [f"dee/{number}" for number in range(100)]
            await asyncio.gather(*(client.publish(topic, "") for topic in [*topics, "dee/bad"]), return_exceptions=True)
            with unittest.mock.patch.object(client._transport, "send", wraps=client._transport.send) as send:
                await asyncio.gather(*(client.publish(topic, "") for topic in topics))
            self.assertIn(send.call_count, range(1, 10))
            results = await asyncio.gather(
                *(client.publish(topic, "") for topic in ("dee/1", "dee/bad", "dee/2")), return_exceptions=True
            )
            self.assertEqual(
                [type(result) for result in results], [tidings.Published, tidings.ForbiddenError, tidings.Published]
            )

        self.run_python(
            run, lambda topic: tidings.create_grant(SECRET, "eve" if topic == "dee/bad" else "dee", topic, publish=True)
        )


if __name__ == "__main__":
    unittest.main()
