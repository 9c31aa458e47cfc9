"""Trouble with one room leaves the other rooms of a client alone, in the JavaScript and the Python library."""

import asyncio
import pathlib
import secrets
import tempfile
import unittest

from harness import javascript
from harness.javascript import NodeJS
from harness.node import Node, until
from harness.python_client import PATIENCE, Retries, tidings

SECRET = secrets.token_hex(32)
ADMIN = {"Authorization": f"Bearer {tidings.create_token(SECRET, 'root', expires_in=86_400)}"}

# The function `grant` fails for the topics in `broken`.
PRELUDE = """
  const { createHmac } = await import("node:crypto");
  const sign = (claims) => {
    const parts = [{ alg: "HS256" }, { sub: user, iat: Math.floor(Date.now() / 1000), ...claims }];
    const text = parts.map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
    return `${text}.${createHmac("sha256", secret).update(text).digest("base64url")}`;
  };
  Object.assign(globalThis, { broken: new Set(), failures: 0, heard: [], errors: [], socket: null });
  globalThis.client = connect(url, {
    transports: [transport], token: sign({}), onError: (error, { topic }) => errors.push([error.name, topic]),
    WebSocket: class extends Socket { constructor(...options) { socket = super(...options); } },
    grant(topic) {
      if (!broken.has(topic)) return sign({ tidings: { topic } });
      failures += 1;
      throw new Error("status 500");
    },
  });
  globalThis.all = ["kept", "lost"].map((name) => client.subscribe(`${user}/${name}`, ({ data }) => heard.push(data)));
"""


class GrantTests(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        folder = pathlib.Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        (folder / "rules").write_text("anyone status\nuser root admin, publish #\n")
        (folder / "secret").write_text(SECRET)
        cls.node = cls.enterClassContext(Node("--shards", "2", "--access", f"{folder}/rules", "--jwt-secret-file", f"{folder}/secret"))
        cls.project = javascript.install(cls)

    def open(self, user, transport):
        js = self.enterContext(NodeJS(self.project))
        js.run(f"const [url, secret, user, transport] = {[self.node.url, SECRET, user, transport]}; {PRELUDE}")
        self.addCleanup(js.run, "client.close()")
        js.until("all.every(({ cursor }) => cursor) && client.status.state === 'connected'", PATIENCE)
        return js

    def test_failing_renewal(self):
        """JavaScript: while the application fails to replace one grant, the other rooms continue. That room later continues where it was"""
        for transport in ("websocket", "sse", "longpoll"):
            with self.subTest(transport):
                user = f"ann-{transport}"
                js = self.open(user, transport)
                js.run(f"broken.add('{user}/lost')")
                self.assertEqual(self.node.request("POST", "/v1/revocations", f'{{"user":"{user}","topic":"{user}/lost"}}', ADMIN)[0], 200)
                js.until("failures > 0", PATIENCE)
                js.run("socket?.terminate()")
                for name in ("lost", "kept"):
                    self.node.publish(f"{user}/{name}", name, ADMIN)
                js.until("heard.length > 0", PATIENCE)
                js.run("broken.clear()")
                js.until("heard.length > 1", PATIENCE)
                self.assertEqual(js.evaluate("[heard, errors]"), [["kept", "lost"], []])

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
        async def run():
            async with tidings.AsyncClient(self.node.url, token=tidings.create_token(SECRET, "dee"), grant=grant) as client:
                await asyncio.wait_for(function(client), PATIENCE)
        Retries(self)
        asyncio.run(run())

    def test_python_failing_renewal(self):
        """Python: if the function for grants fails for one subscription of a shared poll, the others neither wait nor get its exception"""
        def grant(topic):
            if topic == "dee/lost" and is_broken:
                failures.append(error)
                raise error
            return tidings.create_grant(SECRET, "dee", topic)

        async def run(client):
            nonlocal is_broken
            subscriptions = [await client.subscribe(topic) for topic in ("dee/kept", "dee/lost")]
            kept, lost = [asyncio.ensure_future(anext(each)) for each in subscriptions]
            await asyncio.to_thread(until, lambda: all(each._inbox.poll for each in subscriptions), PATIENCE, "the subscriptions to wait")
            is_broken = True
            # Like a grant that is about to expire, and that the node still accepts.
            (cache,) = client._transport._grants.of(["dee/lost"])
            cache.discard(cache.current)
            self.node.publish("dee/kept", "first", ADMIN)
            self.assertEqual((await kept).data, "first")
            kept = asyncio.ensure_future(anext(subscriptions[0]))
            await asyncio.to_thread(until, lambda: failures, PATIENCE, "the renewal")
            self.node.publish("dee/kept", "second", ADMIN)
            self.assertEqual((await kept).data, "second")
            if isinstance(error, OSError):
                self.node.publish("dee/lost", "late", ADMIN)
                is_broken = False
                self.assertEqual((await lost).data, "late")
            else:
                self.assertEqual(await asyncio.gather(lost, return_exceptions=True), [error])

        for error in (OSError("unreachable"), KeyError("no such room")):
            with self.subTest(repr(error)):
                is_broken = False
                failures = []
                self.run_python(run, grant)

    def test_python_publishes(self):
        """Python: publishes with different grants share requests, and a bad grant fails only its own"""
        async def run(client):
            async def count(request):
                requests.append(request)

            topics = [f"dee/{number}" for number in range(100)]
            await asyncio.gather(*(client.publish(topic, "") for topic in [*topics, "dee/bad"]), return_exceptions=True)
            requests = []
            client._transport._http.event_hooks["request"].append(count)
            await asyncio.gather(*(client.publish(topic, "") for topic in topics))
            self.assertLess(len(requests), 10)
            results = await asyncio.gather(*(client.publish(topic, "") for topic in ("dee/1", "dee/bad", "dee/2")), return_exceptions=True)
            self.assertEqual([type(result) for result in results], [tidings.Published, tidings.ForbiddenError, tidings.Published])

        self.run_python(run, lambda topic: tidings.create_grant(SECRET, "eve" if topic == "dee/bad" else "dee", topic, publish=True))


if __name__ == "__main__":
    unittest.main()
