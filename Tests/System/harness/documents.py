"""Runs the commands and transcripts in the documentation. docs/internals/contributing.md describes the format."""

import importlib
import os
import pathlib
import re
import shlex
import shutil
import signal
import subprocess
import tempfile
import urllib.request

from .node import BINARY, ROOT, Node, free_port, until
from .websocket import WebSocket

ADDRESS = "127.0.0.1:8080"  # as written in the documentation; replaced by the address of the test's node
MQTT_PORT, REDIS_PORT = "1883", "6379"  # replaced in the same way
PAGE_PORT = "8000"  # of the web server for pages
EXAMPLES = ROOT / "docs" / "examples"
PYTHON_CLIENT = ROOT / "Sources" / "Clients" / "Python"
TIMEOUT = 180  # seconds to wait for a command's output. A simulation needs ten of a processor, which other tests share


class Block:
    """A fenced code block: its type, the other words of its first line, and its lines."""

    def __init__(self, path, number, info, lines):
        self.location = f"{path.relative_to(ROOT)}, line {number}"
        self.kind, *self.words = info.split() or [""]
        self.lines = lines

    def steps(self):
        """Returns the commands of a console block, each with its expected output."""
        steps = []
        for line in self.lines:
            if line.startswith("$ "):
                steps.append(([line[2:]], []))
            elif steps and not steps[-1][1] and is_unfinished("\n".join(steps[-1][0])):
                steps[-1][0].append(line)
            else:
                assert steps, f"{self.location}: a console block must begin with '$ '"
                steps[-1][1].append(line)
        return [("\n".join(command), shown) for command, shown in steps]


def is_unfinished(command):
    """Returns whether the command continues on the next line: after a backslash, or inside quotes."""
    try:
        shlex.split(command)
    except ValueError:
        return True
    return command.endswith("\\")


def blocks(path):
    found, start, info, lines = [], None, "", []
    for number, line in enumerate(path.read_text().splitlines(), 1):
        if line.startswith("```"):
            if start is None:
                start, info, lines = number, line.lstrip("`"), []
            else:
                found.append(Block(path, start, info, lines))
                start = None
        elif start is not None:
            lines.append(line)
    assert start is None, f"{path.name}, line {start}: the code block has no end"
    return found


def pattern(lines):
    """Returns a regular expression for expected output. `…` matches any text on a line; a line with only `…` matches any number of lines."""
    parts = []
    for line in lines:
        if line.strip() == "…":
            parts.append(r"(?:[^\n]*\n)*?")
        else:
            parts.append(r"[^\n]*?".join(re.escape(piece) for piece in line.rstrip().split("…")) + r"[ \t]*\n")
    return re.compile("".join(parts))


class Document:
    """Runs the blocks of a document in order. They share a directory, variables and a node, unless the document starts its own node.

    The README of an example runs in a copy of the example's folder. Within `with document:`, single commands can be started.
    """

    def __init__(self, path):
        self.path = path
        # Tests/Release and Tests/Searches run the blocks that need Docker, root or minutes.
        self.blocks = [block for block in blocks(path) if "long" not in block.words]
        self.is_example = EXAMPLES in path.parents
        self.directory = None
        self.groups = []
        self.background = []
        self.node = None
        self.postgres = None
        self.ports = {}
        self.variables = {}

    def __enter__(self):
        console = [line for block in self.blocks if block.kind == "console" for line in block.lines]
        libraries = {
            name: importlib.import_module(f"{__package__}.adapters.{name}")
            for name in ("go", "dart")
            if any(line.startswith(f"$ {name} ") for line in console)
        }
        for library in libraries.values():
            self.variables |= library.variables()
        self.directory = pathlib.Path(tempfile.mkdtemp(prefix="tidings-docs-"))
        for name, library in libraries.items():  # This has the effect of unpacking the file of a release.
            shutil.copytree(library.LIBRARY, self.directory / f"tidings-{name}")
        starts_own_node = any(re.search(r"tidings serve.*&", line) for line in console)
        named = console + [line for block in self.blocks if block.words for line in block.lines]
        needs_node = bool(console) or any(block.kind == "websocket" for block in self.blocks)
        listeners = []
        if any("$PGDATABASE" in line for line in console):
            from .postgres import Postgres  # The checks of the chart and the packages run without psycopg.

            self.postgres = Postgres().__enter__()
            self.variables |= self.postgres.variables
        if needs_node and not starts_own_node:
            for option, port in (("--mqtt", MQTT_PORT), ("--redis", REDIS_PORT)):
                if any(port in line for line in named):
                    self.ports[port] = str(free_port())
                    listeners += [option, f"127.0.0.1:{self.ports[port]}"]
            self.node = Node("--diagnostics", *listeners, data=str(self.directory / "tidings-data"))
            self.node.start()
        elif any(f"--mqtt 127.0.0.1:{MQTT_PORT}" in line for line in console):
            self.ports[MQTT_PORT] = str(free_port())
        self.port = self.node.port if self.node else free_port()
        if any(f"http.server {PAGE_PORT}" in line or f"127.0.0.1:{PAGE_PORT}" in line for line in console):
            self.ports[PAGE_PORT] = str(free_port())
        if self.is_example:
            for file in self.path.parent.iterdir():
                copy = self.directory / file.name
                copy.write_text(self.localize(file.read_text()))
                copy.chmod(file.stat().st_mode)
        return self

    def __exit__(self, *_):
        for group in self.groups:
            try:
                os.killpg(group, signal.SIGKILL)
            except ProcessLookupError:
                pass
        if self.node:
            self.node.stop()
        if self.postgres:
            self.postgres.__exit__()
        shutil.rmtree(self.directory, ignore_errors=True)

    def run(self):
        with self:
            for block in self.blocks:
                if block.kind == "websocket":
                    self.run_websocket(block)
                elif block.kind == "console":
                    self.run_console(block)
                elif block.words:
                    self.write(block)
            for process, output, shown, location in self.background:
                self.await_output(process, output, shown, location)

    def write(self, block):
        file = self.directory / block.words[0]
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(self.localize("\n".join(block.lines) + "\n"))

    def localize(self, text):
        text = text.replace(ADDRESS, f"127.0.0.1:{self.port}")
        for written, port in self.ports.items():
            text = re.sub(rf"\b{written}\b", port, text)
        return text

    # -- Console

    def environment(self):
        plain = {name: value for name, value in os.environ.items() if not name.startswith("TIDINGS_")}
        return (
            plain
            | self.variables
            | {
                "PATH": f"{BINARY.parent}:{self.variables.get('PATH', '/usr/bin:/bin:' + os.environ['PATH'])}",
                "TIDINGS_HTTP": f"127.0.0.1:{self.port}",
                "TIDINGS_URL": f"http://127.0.0.1:{self.port}",
                # These two have the effect of installing the Python library.
                "PYTHONPATH": str(PYTHON_CLIENT),
                "PYTEST_PLUGINS": "tidings.pytest_plugin",
            }
        )

    def start(self, command):
        """Starts a command with bash. Returns the process and the file with its output."""
        output = self.directory / f".output-{len(self.groups)}"
        script = (
            f"set -a; [ -f .state ] && . ./.state; {self.localize(command)}\ncode=$?; export -p >.state; exit $code"
        )
        with open(output, "wb") as sink:
            process = subprocess.Popen(
                ["bash", "-c", script],
                stdin=subprocess.DEVNULL,
                stdout=sink,
                stderr=subprocess.STDOUT,
                cwd=self.directory,
                env=self.environment(),
                start_new_session=True,
            )
        self.groups.append(process.pid)
        return process, output

    def serve_page(self, command="http.server"):
        """Serves the page with the document's own command, which contains `command`. Returns the address."""
        self.start(self.command_with(command))
        address = f"http://127.0.0.1:{self.ports[PAGE_PORT]}/"

        def is_served():
            try:
                return urllib.request.urlopen(address, timeout=2).close() is None
            except OSError:
                return False

        until(is_served, 20, "the web server")
        return address

    def command_with(self, part):
        """Returns the only command of the document that contains `part`."""
        commands = [
            command
            for block in self.blocks
            if block.kind == "console"
            for command, _ in block.steps()
            if part in command
        ]
        assert len(commands) == 1, f"{self.path} has {len(commands)} commands that contain {part!r}"
        return commands[0]

    def run_console(self, block):
        for command, shown in block.steps():
            location = f"{block.location}: $ {command}"
            process, output = self.start(command)
            if "background" in block.words:
                self.background.append((process, output, shown, location))
            elif shown and shown[-1] == "^C":
                self.await_output(process, output, shown[:-1], location)
                os.killpg(process.pid, signal.SIGINT)
                process.wait(TIMEOUT)
            else:
                expected = 0
                if shown and (code := re.fullmatch(r"\(exit (\d+)\)", shown[-1])):
                    expected, shown = int(code[1]), shown[:-1]
                code = process.wait(TIMEOUT)
                assert code == expected, (
                    f"{location}\nexited with code {code}, expected {expected}:\n{self.text(output)}"
                )
                if shown:
                    assert pattern(shown).fullmatch(self.text(output)), self.difference(location, shown, output)

    def await_output(self, process, output, shown, location):
        wanted = pattern(shown)
        try:
            until(lambda: wanted.match(self.text(output)), TIMEOUT, "the expected output")
        except AssertionError:
            raise AssertionError(self.difference(location, shown, output)) from None

    def text(self, output):
        text = output.read_text(errors="replace").replace("\r\n", "\n").replace(f"127.0.0.1:{self.port}", ADDRESS)
        for written, port in self.ports.items():
            text = re.sub(rf"\b{port}\b", written, text)
        return text if text.endswith("\n") or not text else text + "\n"

    def difference(self, location, shown, output):
        return (
            f"{location}\n-- expected by the document\n"
            + "\n".join(shown)
            + f"\n-- output of the command\n{self.text(output)}"
        )

    # -- WebSocket

    def run_websocket(self, block):
        """Sends the lines that begin with `> `, and compares the node's next message with each line that begins with `< `."""
        socket = WebSocket(self.port, timeout=TIMEOUT)
        try:
            for line in block.lines:
                if line.startswith("> "):
                    socket.frame(1, line[2:].encode())
                elif line.startswith("< "):
                    received = socket.receive()[1].decode()
                    assert pattern([line[2:]]).fullmatch(received + "\n"), (
                        f"{block.location}\n-- expected by the document\n{line[2:]}\n-- sent by the node\n{received}"
                    )
        finally:
            socket.close()


def anchors(file):
    """Returns the anchors that GitHub creates for a file's headings."""
    headings = re.findall(r"^#+ (.+)$", re.sub(r"```.*?```", "", file.read_text(), flags=re.DOTALL), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def routes_in_source():
    """The paths that the plug-ins add to the HTTP server, each up to its first name."""
    lines = [
        line
        for path in (ROOT / "Sources/Protocols").rglob("*.swift")
        for line in path.read_text().replace("(\n", "(").splitlines()
        if "http.add(" in line or '"/index.html",' in line
    ]
    return set(re.findall(r'"(/[a-z0-9./-]+)[*"]', "\n".join(lines))) - {"/index.html"}
