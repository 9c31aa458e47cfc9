"""tidings.js as Metro compiles it, with only the globals of React Native. Neither Debian nor PyPI has Hermes, so Chromium runs it."""

import json
import subprocess

import pytest

from harness import javascript
from harness.access import create_token
from harness.browser import BrowserTestCase
from harness.clients import DRIVERS
from harness.node import Node

LANGUAGE = """
  Array ArrayBuffer BigInt Boolean Date Error Function Infinity JSON Map Math Number Object Promise Proxy RangeError ReferenceError
  Reflect RegExp Set String TypeError Uint8Array WeakMap WeakSet decodeURIComponent encodeURIComponent undefined
""".split()
PLATFORM = """
  AbortController Headers Request Response TextEncoder WebSocket atob btoa clearInterval clearTimeout console fetch queueMicrotask
  setInterval setTimeout
""".split()

# React Native has the `fetch` of whatwg-fetch, which cannot stream, and an AbortSignal without a reason or static methods.
POLYFILLS = """
  for (const name of ["fetch", "Request", "Response", "Headers"]) delete window[name];
  %s
  for (const name of ["reason", "throwIfAborted"]) delete AbortSignal.prototype[name];
  for (const name of ["timeout", "any", "abort"]) delete AbortSignal[name];
"""

# Runs code that can reach only the globals in `names`. Hermes has no `Symbol.asyncIterator`.
SANDBOX = """
  const bound = (name) => (/^(set|clear|queue|atob|btoa)/.test(name) ? window[name].bind(window) : window[name]);
  const globals = Object.fromEntries(names.map((name) => [name, bound(name)]));
  globals.Symbol = Object.assign((name) => Symbol(name), { iterator: Symbol.iterator, toPrimitive: Symbol.toPrimitive });
  Object.assign(globals, { globalThis: globals, exports: {}, require: () => globals.exports });
  const scope = new Proxy(globals, { has: () => true });
  const run = (code) => new Function("scope", `with (scope) return (function () { ${code} })()`)(scope);
"""

APPLICATION = """
  import { connect, RefusedError } from "tidings";

  return async function ({ url, token, topic }) {
    const errors = [];
    const client = connect(url, { token: async () => token, member: { id: "ann" }, onError: ({ message }) => errors.push(message) });
    await client.publish(topic, "é");
    await new Promise((resolve) => client.presence(topic, ({ count }) => count && resolve(), { enter: true }));
    await new Promise((onStart) => client.subscribe("loaded", () => {}, { load: ({ now }) => now(), storage: "place", onStart }));
    client.checkConnection();
    const control = new AbortController();
    const got = [];
    try {
      for await (const { data } of client.events(topic, { since: "earliest", signal: control.signal })) {
        got.push(typeof data === "string" ? data : [...data]);
        if (got.length === 1) await client.publish(topic, new Uint8Array([255, 0]), { close: true });
        else control.abort();
      }
    } catch ({ name }) {
      got.push(name);
    }
    let state;
    for await (const run of client.readRun(topic)) state = run.state;
    const refusal = await client.publish(topic, "late").catch((error) => [error instanceof RefusedError, error.name]);
    const history = await client.history(topic);
    const { transport } = client.status;
    client.close();
    return { isPolyfill: fetch.polyfill, transport, got, state, refusal, history: history.length, errors };
  };
"""


def compiled(code):
    command = ["env", f"NODE_PATH={javascript.DEBIAN_MODULES}", "node", DRIVERS / "metro.cjs"]
    return subprocess.run(command, input=code, stdout=subprocess.PIPE, text=True, check=True).stdout


class ReactNativeTests(BrowserTestCase):
    @pytest.mark.slow
    def test_react_native(self):
        """With what React Native has, a client subscribes, loads, publishes, reads a run, enters a room, and is refused and aborted"""
        polyfill = (javascript.DEBIAN_MODULES / "whatwg-fetch/dist/fetch.umd.js").read_text()
        library, application = compiled((javascript.PACKAGE / "tidings.js").read_text()), compiled(APPLICATION)
        node = self.enterContext(Node())
        for transport, missing in (("websocket", None), ("longpoll", "WebSocket")):
            with self.subTest(transport):
                names = [name for name in LANGUAGE + PLATFORM if name != missing]
                options = {"url": node.url, "token": create_token(b"unused", "änn", 600), "topic": transport}
                page = self.browser.open(f"{node.url}/healthz", before=POLYFILLS % polyfill)
                result = page.run(f"""
                  const names = {json.dumps(names)};
                  {SANDBOX}
                  run({json.dumps(library)});
                  return run({json.dumps(application)})({json.dumps(options)});""")
                expected = {
                    "isPolyfill": True,
                    "transport": transport,
                    "got": ["é", [255, 0], "AbortError"],
                    "state": "complete",
                    "refusal": [True, "TopicClosedError"],
                    "history": 2,
                    "errors": ["The cursor 'place' cannot be kept in localStorage: this platform has none"],
                }
                self.assertEqual((result, page.console), (expected, []))
