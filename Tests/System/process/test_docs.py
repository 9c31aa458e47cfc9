"""The documentation is correct: its commands and transcripts are run, and its lists are compared with the product.

docs/internals/contributing.md describes the format.
"""

import os
import pathlib
import re
import subprocess
import tempfile
import unittest

import pytest

from harness.documents import EXAMPLES, Document, anchors, blocks, routes_in_source
from harness.names import error_codes, metrics_page, websocket_operations
from harness.node import BINARY, LAB, ROOT, Node

DOCS = ROOT / "docs"
STATEMENT = r"\[(MQTT-[0-9.]+-[0-9]+(?: of 3\.1\.1)?)\]"
DOCUMENTS = [path for path in sorted(DOCS.rglob("*.md")) if path.parent != EXAMPLES] + [ROOT / "README.md"]


@pytest.mark.parametrize("path", DOCUMENTS, ids=lambda path: str(path.relative_to(ROOT)))
def test_commands(path):
    """Every command in the documentation works and prints the documented output"""
    document = Document(path)
    document.run()
    assert document.groups or not any(block.kind == "console" for block in document.blocks)


def test_production_steps_show_errors_and_end():
    """No step of the page on production hides its errors, or waits without a limit"""
    steps = [
        step for block in blocks(DOCS / "install/production.md") if block.kind == "console" for step, _ in block.steps()
    ]
    hides = r"2>\s*/dev/null|&>|curl -s\b|scp -q"
    waits = r"\b(until|while|tidings sub|curl(?!.* -m \d) -)"
    assert [step for step in steps if re.search(hides, step) or re.search(waits, step.partition("timeout ")[0])] == []


@pytest.mark.parametrize("module", ["Raft", "Journal", "WAL", "Shard", "Replica", "Routing"])
def test_invariants(module):
    """Each invariant of a module that protects data names an assertion or a test that exists"""
    [readme] = ROOT.glob(f"Sources/*/{module}/README.md")
    invariants = re.search(r"Invariants\**\n\n- (.*?)(?:\n\n|\Z)", readme.read_text(), re.DOTALL)[1].split("\n- ")
    sources = [path.read_text() for folder in ("Sources", "Tests/Unit") for path in (ROOT / folder).rglob("*.swift")]
    for invariant in invariants:
        checks = re.split(r"(?:Asserted\s+in|Tested\s+by)", invariant, maxsplit=1)[1:]
        assert checks, f"say where this is checked: {invariant}"
        for owner, function in re.findall(r"`(\w+)\.(\w+)`", checks[0]):
            declared = re.compile(rf"(?:struct|class|extension) {owner}\b")
            assert any(f"func {function}(" in text and declared.search(text) for text in sources), f"{owner}.{function}"


def test_the_commands_are_found():
    assert len(DOCUMENTS) > 16
    assert (
        sum(
            len(list(block.steps())) for path in DOCUMENTS for block in Document(path).blocks if block.kind == "console"
        )
        > 60
    )


class DocumentationTests(unittest.TestCase):
    def test_transcripts(self):
        """The documentation contains WebSocket transcripts, and all code blocks have known types"""
        kinds = {block.kind for path in DOCS.rglob("*.md") for block in blocks(path)}
        self.assertLessEqual({"console", "websocket"}, kinds)
        self.assertLessEqual(
            kinds,
            {
                "",
                "console",
                "websocket",
                "sh",
                "python",
                "js",
                "tsx",
                "cpp",
                "html",
                "json",
                "json5",
                "nginx",
                "ini",
                "yaml",
                "text",
                "promql",
                "swift",
                "java",
                "kotlin",
                "xml",
                "php",
                "ruby",
                "go",
                "dart",
                "sql",
            },
        )

    def help(self, *words):
        flag = "--help-all" if words == ("serve",) else "--help"
        return subprocess.run(
            [LAB if words[:1] == ("bench",) else BINARY, *words, flag], capture_output=True, text=True, check=True
        ).stdout

    def options(self, *words):
        return re.findall(r"^\s+(?:-\w, )?(--[a-z-]+)", self.help(*words), re.MULTILINE)

    def test_configuration(self):
        """configuration.md lists every option of `tidings serve` with its default"""
        text = (DOCS / "reference" / "configuration.md").read_text()
        options = self.options("serve")
        self.assertGreater(len(options), 15)
        for option in options:
            self.assertIn(f"`{option}", text)
        rows = dict(re.findall(r"^\| `(--[a-z-]+)[^`]*` \| ([^|]+?) \|", text, re.MULTILINE))
        self.assertLessEqual(rows.keys(), set(options))
        for paragraph in re.findall(r"^ {6}--.*(?:\n {30}.*)*", self.help("serve"), re.MULTILINE):
            flat = " ".join(paragraph.split())
            if default := re.search(r"\(default: (.+?)\)$", flat):
                option = flat.split()[0]
                self.assertIn(default[1], rows.get(option, "").replace("`", ""), option)

    def test_command_line(self):
        """command-line.md lists every command and its options"""
        text = (DOCS / "reference" / "command-line.md").read_text()
        commands = re.findall(r"^  tidings ([\w-]+)", self.help(), re.MULTILINE)
        self.assertIn("serve", commands)
        for command in commands:
            self.assertIn(f"## tidings {command}", text)
        for words in [[command] for command in commands if command not in ("serve", "check-config", "passwd")]:
            for option in self.options(*words):
                self.assertIn(f"`{option}", text, " ".join(words))

    def test_lab(self):
        """lab.md lists every option of the load generator"""
        text = (DOCS / "internals" / "lab.md").read_text()
        for scenario in ("fanout", "publish", "idle", "storm"):
            for option in self.options("bench", scenario):
                self.assertIn(f"`{option}", text, scenario)

    def test_routes(self):
        """http.md lists every route"""
        text = (DOCS / "reference" / "http.md").read_text()
        routes = routes_in_source()
        self.assertGreater(len(routes), 12)
        for route in routes:
            self.assertIn(f"{route.rstrip('/')}", text, route)

    def test_parameters(self):
        """http.md lists every parameter for reading and every header for publishing"""
        text = (DOCS / "reference" / "http.md").read_text()
        source = (ROOT / "Sources/Protocols/API/ReadParameters.swift").read_text()
        names = re.findall(r'^    case "([a-z]+)"', source, re.MULTILINE)
        self.assertGreater(len(names), 8)
        for name in names:
            self.assertIn(f"`{name}", text)
        for header in (
            "Tidings-Event",
            "Tidings-TTL",
            "Tidings-Ack",
            "Idempotency-Key",
            "If-Match",
            "If-None-Match",
            "Last-Event-ID",
            "Tidings-Cursor",
            "Tidings-Position",
        ):
            self.assertIn(f"`{header}", text)

    def test_operations(self):
        """websocket.md lists every operation"""
        text = (DOCS / "reference" / "websocket.md").read_text()
        operations = websocket_operations()
        self.assertGreater(len(operations), 10)
        for name in operations:
            self.assertIn(f"`{name}`", text)

    def test_error_codes(self):
        """errors.md lists exactly the error codes of each protocol, each with a cause and a remedy"""
        text = (DOCS / "reference" / "errors.md").read_text()
        documented = {}
        for heading, section in re.findall(r"^## (.+)\n((?:(?!## ).*\n)*)", text, re.MULTILINE):
            _header, _rule, *rows = re.findall(r"^\| (.*) \|$", section, re.MULTILINE)
            for row in rows:
                code, *_, cause, remedy = row.split(" | ")
                self.assertTrue(cause.strip() and remedy.strip(), f"docs/reference/errors.md: {code}")
                documented.setdefault(heading, set()).add(code.strip("`"))
        # test_openapi.py compares the HTTP statuses.
        for heading, codes in error_codes().items():
            self.assertEqual(documented[heading], codes, f"docs/reference/errors.md: {heading}")

    def test_metrics(self):
        """operations.md lists exactly the metrics that a node exports"""
        text = (DOCS / "operate" / "operations.md").read_text()
        exported = set(re.findall(r"^# TYPE (\S+)", metrics_page(), re.MULTILINE))
        documented = set(re.findall(r"`(tidings_[a-z_]+)`", text))
        self.assertEqual(documented, exported)

    def test_conformance(self):
        """conformance/mqtt.md lists exactly the MQTT statements that the tests name, with these tests"""
        named = {}
        for path in sorted((ROOT / "Tests/Unit/Protocols/Codecs/MQTT").glob("*.swift")):
            for sentence, function in re.findall(
                r'@Test\(\s*"((?:[^"\\]|\\.)*)".*?func (\w+)', path.read_text(), re.DOTALL
            ):
                for statement in re.findall(STATEMENT, sentence):
                    named.setdefault(statement, set()).add(f"{path.stem}.{function}")
        for path in sorted((ROOT / "Tests/System/conformance").glob("test_mqtt_*.py")):
            text = path.read_text()
            for function, sentence in re.findall(r'def (test_\w+)\(self\):\n\s+"""(.*?)"""', text, re.DOTALL):
                for statement in re.findall(STATEMENT, sentence):
                    named.setdefault(statement, set()).add(f"{path.stem}.{function}")
            for statement in re.findall(r'yield f?".*?", "([0-9.]+-[0-9]+)"', text):
                named.setdefault(f"MQTT-{statement}", set()).add(f"{path.stem}.test_everything")
        self.assertGreater(len(named), 100)
        shown = {}
        for statement, tests in re.findall(
            r"^\| (MQTT-[^|]+?) \|[^|]+\| ([^|]+) \|$",
            (ROOT / "Tests/System/conformance/mqtt.md").read_text(),
            re.MULTILINE,
        ):
            shown[statement] = set(re.findall(r"`([^`]+)`", tests))
        self.assertEqual(shown, named)

    def test_links(self):
        """Every link and image in the documentation exists, including the headings that links refer to"""
        broken, checked = [], 0
        for path in all_documents():
            text = re.sub(r"```.*?```", "", path.read_text(), flags=re.DOTALL)
            for target in re.findall(r"\]\(([^)\s]+)\)", text) + re.findall(r'(?:src|href)="([^"]+)"', text):
                if "://" in target:
                    continue
                checked += 1
                name, _, anchor = target.partition("#")
                file = (path.parent / name).resolve() if name else path
                if not file.exists():
                    broken.append(f"{path.relative_to(ROOT)}: {target}")
                elif anchor and file.suffix == ".md" and anchor not in anchors(file):
                    broken.append(f"{path.relative_to(ROOT)}: {target}")
        self.assertEqual(broken, [])
        self.assertGreater(checked, 200)

    def test_pictures(self):
        """Every image is used, has an alternative text, and is smaller than 150 kB"""
        shown = {}
        for path in all_documents():
            for words, target in re.findall(r"!\[([^\]]*)\]\(([^)\s]+)\)", path.read_text()):
                shown.setdefault((path.parent / target).resolve(), []).append(words)
        pictures = sorted((DOCS / "images").rglob("*.png"))
        self.assertGreater(len(pictures), 6)
        for picture in pictures:
            self.assertTrue(any(shown.get(picture, [])), picture.name)
            self.assertLess(picture.stat().st_size, 150_000, picture.name)

    def test_configuration_file(self):
        """A node accepts the example configuration file in configuration.md"""
        shown = [block for block in blocks(DOCS / "reference" / "configuration.md") if block.kind == "json5"]
        self.assertTrue(shown)
        with tempfile.TemporaryDirectory() as folder:
            file = pathlib.Path(folder) / "tidings.json5"
            file.write_text("\n".join(shown[0].lines))
            with Node("--config", str(file)) as node:
                self.assertEqual(node.json("/v1/cluster")["cluster"]["state"], "healthy")


def all_documents():
    """Returns all Markdown files of the repository."""
    found = []
    for folder, children, files in os.walk(ROOT):
        # Hidden folders are not even entered: other tests create and delete files in .build meanwhile.
        children[:] = [name for name in children if not is_hidden(name)]
        found += [pathlib.Path(folder, name) for name in files if name.endswith(".md") and not is_hidden(name)]
    return sorted(found)


def is_hidden(name):
    return name.startswith(".") and name != ".github"


if __name__ == "__main__":
    unittest.main()
