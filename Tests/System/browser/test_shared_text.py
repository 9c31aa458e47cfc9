"""The example of a shared text. Tests/System/conformance/test_yjs.py has the cases of its provider."""

import json

from harness import javascript
from harness.browser import BrowserTestCase
from harness.examples import Example, bundle_editor, type_at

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
