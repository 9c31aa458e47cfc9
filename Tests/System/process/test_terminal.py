"""No command passes control characters from a node to the terminal. The commands come from the program's own table."""

import http.server
import json
import re
import subprocess
import threading

import pytest

from harness.node import BINARY, Node
from harness.terminal import VARIABLES
from harness.wire import fetch

# It clears the screen, sets the window's title, reverses the direction of writing, and begins a line of its own.
HOSTILE = "\x1b[2J\x1b]0;title\x07\x9b31m\r\u202e\nforged"
CONTROL = re.compile("[\x00-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e]|^forged", re.MULTILINE)


def poisoned(value):
    if isinstance(value, dict):
        return {name: poisoned(member) for name, member in value.items()}
    if isinstance(value, list):
        return [poisoned(each) for each in value]
    return value + HOSTILE if isinstance(value, str) else value


class HostileProxy(http.server.BaseHTTPRequestHandler):
    """Adds hostile text to every string that the node returns, and refuses all other requests with such text."""

    def do_GET(self):
        if self.path.startswith(("/v1/events", "/v1/backup")):
            return self.refuse()
        response = fetch(self.server.node.port, "GET", self.path)
        if "json" not in (response["Content-Type"] or ""):
            return self.refuse()
        document = response.json()
        if isinstance(document.get("cluster"), dict):
            document["cluster"]["notices"] = ["A client was refused: "]
        return self.answer(response.status, document)

    def refuse(self):
        self.rfile.read(int(self.headers["Content-Length"] or 0))
        self.answer(400, {"title": "Bad Request", "detail": "No."})

    do_POST = do_PUT = do_PATCH = do_DELETE = do_QUERY = refuse

    def answer(self, status, document):
        body = json.dumps(poisoned(document), ensure_ascii=False).encode()
        self.wfile.write(b"HTTP/1.0 %d OK\r\nContent-Type: application/json\r\n\r\n%s" % (status, body))


@pytest.fixture(scope="module")
def url():
    with Node() as node, http.server.ThreadingHTTPServer(("127.0.0.1", 0), HostileProxy) as proxy:
        node.publish("a", "value", method="PUT")
        node.get("/v1/events?topic=a&consumer=a")
        node.get("/v1/events?topic=a&group=a")
        node.get("/v1/events?unknown=1")
        proxy.node = node
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        yield f"127.0.0.1:{proxy.server_port}"
        proxy.shutdown()


def commands_that_ask_a_node():
    """Yields each command that has `--url`, with each of its actions, and whether it has `--json`."""
    script = subprocess.check_output([BINARY, "completion", "fish"], text=True)
    for names in re.findall(r"_command ([^']+)' -l url\b", script):
        actions = re.findall(rf"_command {names}' -n 'not __fish_seen_subcommand_from ([^']+)'", script)
        for action in ["", *" ".join(actions).split()]:
            yield [names.split()[0], *action.split()], f"_command {names}' -l json " in script


def test_no_command_prints_control_characters(url, tmp_path):
    faults, escaping = {}, set()
    for command, has_json in commands_that_ask_a_node():
        for options in [[], ["--json"]] if has_json else [[]]:
            # Take as many operands as the command wants.
            for operands in [], ["a"], ["a", "a"]:
                words = [*command, *operands, *options]
                done = subprocess.run(
                    [BINARY, *words, "--url", url],
                    input=b"",
                    capture_output=True,
                    cwd=tmp_path,
                    env=VARIABLES,
                    timeout=60,
                )
                shown = (done.stdout + done.stderr).decode()
                if CONTROL.search(shown):
                    faults[" ".join(words)] = shown[:200]
                if "\\u001b[2J" in shown:
                    escaping.add(command[0])
                if done.returncode != 2:
                    break
    assert not faults
    assert {"status", "topics", "consumers", "refusals", "pub", "sub"} <= escaping
