"""The example of a shared text. Tests/System/conformance/test_yjs.py has the cases of its provider."""

import json

from harness import javascript
from harness.browser import BrowserTestCase
from harness.clients import Balancer, running
from harness.cluster import Cluster
from harness.examples import Example, bundle_editor, type_at
from harness.node import until

PATIENCE = 60  # seconds
TEXT = 'document.querySelector("textarea").value'
STATUS = 'document.getElementById("status").textContent'
CURSORS = '[...document.querySelectorAll(".cursor")].map((cursor) => `${cursor.dataset.name} ${cursor.previousSibling.length}`).join()'


class SharedTextTests(BrowserTestCase):
    def shows(self, page, script, text):
        page.until(f"{script} === {json.dumps(text)}", PATIENCE)

    def test_shared_text(self):
        """Shared text: two editors see each other's cursor, and keep what they type while the node is down"""
        with Example("shared-text") as example:
            bundle_editor(example, javascript.install_with_yjs(type(self)))
            address = example.serve_page()
            ann, bob = self.browser.open(address), self.browser.open(address)
            type_at(ann, "Ann", 0, "Tea at five")
            self.shows(bob, TEXT, "Tea at five")
            type_at(bob, "Bob", 0, "😀 ")
            self.shows(ann, CURSORS, "Bob 3")
            self.shows(bob, CURSORS, "Ann 14")

            example.kill_node()
            type_at(ann, "Ann", 14, "?")
            type_at(bob, "Bob", 0, "😁")
            self.shows(ann, STATUS, "Not saved")
            example.restart_node()
            for page in (ann, bob, self.browser.open(address)):
                self.shows(page, TEXT, "😁😀 Tea at five?")
                self.shows(page, STATUS, "Saved")
            self.shows(ann, CURSORS, "Bob 2")
            bob.navigate("about:blank#gone")
            self.shows(ann, CURSORS, "")
            self.assertEqual([line for line in ann.console + bob.console if "ERR_" not in line], [])

    def test_offline(self):
        """Shared text: an editor that is offline while a broker is killed and retention deletes the log loses no edit, and gets those of the other"""

        def expire():
            def is_deleted():  # Retention deletes whole files, and only after further messages.
                edge.publish("filler", "x" * 200_000)
                return not edge.json("/v1/events?topic=docs/%23&since=earliest")["events"]

            until(is_deleted, PATIENCE, "retention to delete the edits")

        with (
            Example("shared-text") as example,
            Cluster(edges=1, shards=1, broker_options=("--retention", "1h,1MiB")) as cluster,
        ):
            edge = cluster.edges[0]
            network = self.enterContext(running(Balancer([edge.port])))
            script = example.directory / "editor.js"
            script.write_text(script.read_text().replace(f'"{example.node.url}"', "location.hash.slice(1)"))
            bundle_editor(example, javascript.install_with_yjs(type(self)))
            address = example.serve_page()
            ann, bob = (self.browser.open(f"{address}#{way.url}") for way in (edge, network))
            type_at(ann, "Ann", 0, "Tea")
            self.shows(bob, TEXT, "Tea")

            network.ports = []
            network.cut()
            type_at(bob, "Bob", 0, "Green ")
            cluster.leader_of(0).kill()
            type_at(ann, "Ann", 3, " at five")
            self.shows(ann, STATUS, "Saved")
            ann.navigate("about:blank#gone")
            expire()
            self.assertEqual((bob.evaluate(TEXT), bob.evaluate(STATUS)), ("Green Tea", "Not saved"))

            network.ports = [edge.port]
            self.shows(bob, TEXT, "Green Tea at five")
            self.shows(bob, STATUS, "Saved")
            bob.navigate("about:blank#gone")
            expire()
            self.shows(self.browser.open(f"{address}#{edge.url}"), TEXT, "Green Tea at five")
