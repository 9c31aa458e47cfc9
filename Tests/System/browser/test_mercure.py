"""Symfony's Mercure component and a browser's EventSource, both unchanged, while nodes are killed."""

import itertools
import json
import pathlib
import subprocess
import tempfile

from harness.browser import BrowserTestCase
from harness.cluster import Cluster
from harness.mercure import HUB, PATH, bearer, configure, publisher_token, subscriber_token
from harness.node import Node

DRIVER = pathlib.Path(__file__).parents[1] / "harness/drivers/mercure.php"


class MercureClusterTest(BrowserTestCase):
    def test_nodes_killed(self):
        """A page gets each update once and in order while the leader and then its own edge are killed."""
        folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        with Cluster(options=configure(folder, shop=HUB)) as cluster:
            first, second = cluster.edges
            leader = cluster.leader_of_topic("@shop/where")
            page = self.browser.open(f"{first.url}/healthz")
            page.run(f"""
                document.cookie = "mercureAuthorization={subscriber_token("/users/ann/{?topic}")}; path={PATH}";
                window.received = [];
                const source = new EventSource("{second.url}{PATH}?topic=" + encodeURIComponent("/books/{{id}}"), {{ withCredentials: true }});
                source.onmessage = (event) => received.push([event.lastEventId, event.data]);
                await new Promise((resolve, reject) => Object.assign(source, {{ onopen: resolve, onerror: reject }}));""")
            expected = []

            def publish(step):
                updates = [
                    {"topics": ["/books/1", "/users/bob/?topic=1"], "data": "not for Ann", "private": True},
                    {"topics": "/books/1", "data": f"{step}\n& é + more", "retry": 100},
                    {"topics": ["/books/1", "/users/ann/?topic=1"], "data": f"{step}, private", "private": True},
                    {"topics": ["/books/1", "/books/2"], "data": f"{step}, two topics", "id": step},
                ]
                lines = "".join(json.dumps(update) + "\n" for update in updates)
                php = subprocess.run(
                    ["php", DRIVER, first.url + PATH, publisher_token("*")],
                    input=lines,
                    text=True,
                    capture_output=True,
                    timeout=60,
                )
                self.assertEqual(php.returncode, 0, php)
                expected.extend(
                    [id, update["data"]] for id, update in zip(php.stdout.splitlines()[1:], updates[1:], strict=True)
                )

            def check():
                page.until(f"received.length >= {len(expected)}", 30)
                self.assertEqual(page.evaluate("received"), expected)

            publish("healthy")
            leader.kill()
            publish("without the leader")
            check()
            second.kill()
            publish("without the edge")
            second.start()
            check()

    def test_page_of_the_hub(self):
        """A page at the hub's root subscribes and publishes, as Mercure's conformance suite does. Its token has no expiry."""
        folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        node = self.enterContext(Node(*configure(folder, shop=HUB)))
        page = self.browser.open(f"{node.url}/")
        token = publisher_token("*", lifetime=None)
        book, books = "https://example.net/books/1", "https://example.net/books/{id}"
        matching = [(["a"], ["a"]), (["b", "a"], ["a"]), (["a"], ["b", "a"]), ([book], [book]), ([book], [books])]
        others = [(["a}"], ["a"]), ([book + "}"], [book]), (["https://example.net/authors/1}"], [books])]
        for (topics, selectors), is_private in itertools.product(matching + others, [False, True]):
            id, data = f"id-{json.dumps(topics)}", "one\n\n   two"
            fields = (
                [("topic", each) for each in topics] + [("id", id), ("data", data)] + [("private", "on")] * is_private
            )
            page.run(f"""
                const source = new EventSource("{PATH}?" + new URLSearchParams({json.dumps([("topic", each) for each in [*selectors, "end"]])}));
                await new Promise((resolve, reject) => Object.assign(source, {{ onopen: resolve, onerror: reject }}));
                const first = new Promise((resolve) => source.onmessage = resolve);
                for (const fields of [{json.dumps(fields)}, "topic=end&id=end&data=end"]) {{
                    const response = await fetch("{PATH}", {{ method: "POST", headers: {json.dumps(bearer(token))}, body: new URLSearchParams(fields) }});
                    if (response.status !== 200) throw new Error(await response.text());
                }}
                window.received = await first;
                source.close();""")
            expected = [id, data] if (topics, selectors) in matching and not is_private else ["end", "end"]
            self.assertEqual(page.evaluate("[received.lastEventId, received.data]"), expected)
