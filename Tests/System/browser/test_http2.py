"""One HTTP/2 connection carries everything that a page needs."""

import pathlib
import shutil
import subprocess
import tempfile

from harness.browser import BrowserTestCase
from harness.node import BINARY, Node, free_port


class HTTP2Tests(BrowserTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.folder = pathlib.Path(tempfile.mkdtemp(prefix="tidings-http2-"))
        subprocess.run([BINARY, "certificate", "--out", cls.folder, "localhost"], check=True, capture_output=True)
        cls.https = free_port()
        cls.node = Node(
            "--https",
            f"127.0.0.1:{cls.https}",
            "--certificate",
            f"{cls.folder}/node.pem",
            "--key",
            f"{cls.folder}/node-key.pem",
        ).start()

    @classmethod
    def tearDownClass(cls):
        cls.node.stop()
        shutil.rmtree(cls.folder)
        super().tearDownClass()

    def test_many_streams(self):
        """A page opens 20 event streams and a WebSocket, and can still send requests"""
        page = self.browser.open(f"https://localhost:{self.https}/tidings.js", accepts_any_certificate=True)
        # Over HTTP/1.1, browsers open six connections at most, and the seventh event stream would wait for ever.
        page.evaluate("""{
          window.opened = 0
          window.received = []
          for (let number = 0; number < 20; number++) {
            const events = new EventSource(`/v1/events?topic=page/${number}`)
            events.onopen = () => opened += 1
            events.onmessage = (event) => received.push(event.data)
          }
          const socket = new WebSocket(`wss://${location.host}/v1/ws`)
          socket.onopen = () => socket.send('{"op":"subscribe","id":"s","topics":["page/0"]}')
          socket.onmessage = (message) => {
            const event = JSON.parse(message.data)
            if (event.op === 'subscribed') opened += 1
            if (event.op === 'event') received.push(`socket ${event.data}`)
          }
        }""")
        page.until("opened === 21")
        page.evaluate(
            "for (let number = 0; number < 20; number++) fetch(`/v1/topics/page/${number}`, { method: 'POST', body: `${number}` })"
        )
        page.until("received.length === 21")
        self.assertEqual(sorted(page.evaluate("received")), sorted([*map(str, range(20)), "socket 0"]))
        # The browser lists a request only after its response has ended, which can be later than the event.
        page.until("performance.getEntriesByType('resource').length > 0")
        protocols = page.evaluate(
            "[...new Set(performance.getEntriesByType('resource').map((entry) => entry.nextHopProtocol))]"
        )
        self.assertEqual(protocols, ["h2"])
