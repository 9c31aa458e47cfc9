"""What Chromium downloads for a long answer. conformance/test_clients_streams.py has the cases for all libraries."""

import json
import re

from harness import downloads, javascript
from harness.browser import BrowserTestCase
from harness.clients import PATIENCE, Balancer, running, website
from harness.node import Node


class CatchingUpTests(BrowserTestCase):
    def test_answer(self):
        """A page of another site gets an answer of 17 kB in at most 60 kB, after an outage and on a connection that is open"""
        site = self.enterContext(website(lambda _: (200, {"Content-Type": "text/html"}, "")))
        origin = site.url.replace("127.0.0.1", "localhost")
        node = self.enterContext(Node("--origins", origin))
        links, pages = {}, {}
        for transport in javascript.transports():
            link = links[transport] = self.enterContext(running(Balancer([node.port])))
            page = pages[transport] = self.browser.open(origin)
            page.run(f"""
              const {{ connect }} = await import("{node.url}/tidings.js");
              window.client = connect("{link.url}", {{ transports: ["{transport}"] }});
              window.text = "";
              client.subscribe("answer", ({{ data }}) => (text += data));
              client.subscribe("other", () => {{}});
            """)
            page.until("client.status.state === 'live' && [...client.subscriptions].every(({ cursor }) => cursor)")
            link.ports = []
            link.cut()
        messages = downloads.answer("answer", 3_000)
        downloads.publish(node, messages)
        is_complete = f"text === {json.dumps(''.join(message['data'] for message in messages))}"

        for transport, link in links.items():
            for situation, script in {
                "outage": "client.checkConnection()",
                "open": "text = ''; (async () => { for await ({ text } of client.readRun('answer')); })()",
            }.items():
                with self.subTest(f"{transport}, {situation}"):
                    pieces = []
                    link.edit = lambda data, pieces=pieces: pieces.append(data) or data
                    link.ports = [node.port]
                    pages[transport].run(script)
                    pages[transport].until(is_complete, PATIENCE)
                    self.assertLessEqual(sum(map(len, pieces)), downloads.ALLOWED_FOR_ANSWER)
                    self.assertLessEqual(len(re.findall(rb"(?i)content-encoding: gzip", b"".join(pieces))), 1)
