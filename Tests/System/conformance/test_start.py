"""Invalid ways to start a node: each mistake gets a clear message and an exit code."""

import os
import pathlib
import socket
import subprocess
import tempfile
import unittest

from harness.node import BINARY, Node, free_port


class Start(unittest.TestCase):
    def setUp(self):
        folder = tempfile.TemporaryDirectory(prefix="tidings-start-")
        self.addCleanup(folder.cleanup)
        self.folder = pathlib.Path(folder.name)

    def assert_refused(self, *arguments, code, words, environment=None):
        """Checks that `tidings serve` exits soon with this code, and that its message contains the words."""
        ended = subprocess.run(
            [str(BINARY), "serve", *map(str, arguments)],
            capture_output=True,
            text=True,
            timeout=10,
            cwd=self.folder,
            env={**os.environ, **(environment or {})},
        )
        with self.subTest(arguments, environment=environment):
            self.assertEqual(ended.returncode, code, ended.stderr)
            for word in words:
                self.assertIn(word, ended.stderr)
            self.assertNotIn("Fatal error", ended.stderr)
            self.assertEqual(ended.stdout, "")

    def test_options(self):
        """Unknown options and invalid values are refused with the name of the option"""
        for arguments, word in (
            (["--nonsense"], "--nonsense"),
            (["--http"], "--http"),
            (["--http", "nonsense"], "--http"),
            (["--http", "127.0.0.1:99999"], "--http"),
            (["--http", "127.0.0.1:-1"], "--http"),
            (["--http", ":x"], "--http"),
            (["--shards", "0"], "--shards"),
            (["--shards", "many"], "--shards"),
            (["--retention", "soon"], "--retention"),
            (["--retention", ""], "--retention"),
            (["--heartbeat", "0s"], "--heartbeat"),
            (["--max-message", "1"], "--max-message"),
            (["--max-connections", "-5"], "--max-connections"),
            (["--durability", "maybe"], "--durability"),
            (["--role", "king"], "--role"),
            (["--auth", "secret"], "--auth"),
            (["--origins", "app.example.com"], "--origins"),
            (["--origins", "https://a/"], "--origins"),
            (["--log-format", "xml"], "--log-format"),
            (["--log-level", "loud"], "--log-level"),
            (["stray"], "stray"),
            (["--join", "a"], "--join"),
            (["--role", "edge"], "--join"),
            (["--mqtts", "127.0.0.1:1"], "--mqtts"),
            (["--https", "127.0.0.1:1"], "--https"),
            (["--event-loops", "9999"], "--event-loops"),
        ):
            self.assert_refused(*arguments, code=2, words=[word])
        self.assert_refused(code=2, words=["TIDINGS_SHARDS"], environment={"TIDINGS_SHARDS": "x"})

    def test_configuration_file(self):
        """Mistakes in the configuration file are reported with file, key and line"""
        path = self.folder / "tidings.json5"
        for text, words in (
            ("{\n  http: '127.0.0.1:1',\n  nonsense: 1,\n}", ["nonsense", "3"]),
            ("{\n shards: 'x'\n}", ["shards", "2"]),
            ("{\n\n shards: }", ["3"]),
            ("[]", ["tidings.json5"]),
            ("", ["tidings.json5"]),
        ):
            path.write_text(text)
            self.assert_refused("--config", path, code=2, words=words)
        self.assert_refused("--config", self.folder / "absent.json5", code=2, words=["absent.json5"])

    def test_beyond_loopback(self):
        """A node on an address that others can reach requires --auth none"""
        for address in ("0.0.0.0", "[::]"):
            self.assert_refused(
                "--http", f"{address}:{free_port()}", "--data", self.folder / "d", code=2, words=["--auth none"]
            )

    def test_port_in_use(self):
        """A port that is in use is named"""
        with socket.socket() as other:
            other.bind(("127.0.0.1", 0))
            other.listen()
            port = other.getsockname()[1]
            self.assert_refused("--http", f"127.0.0.1:{port}", "--data", self.folder / "d", code=1, words=[str(port)])

    def test_data_folders(self):
        """A data directory that is a file, has other content, or is used by another node is refused with the reason"""
        file = self.folder / "file"
        file.write_text("x")
        self.assert_refused("--http", f"127.0.0.1:{free_port()}", "--data", file, code=1, words=[str(file)])
        foreign = self.folder / "foreign"
        foreign.mkdir()
        (foreign / "precious.txt").write_text("do not touch")
        self.assert_refused("--http", f"127.0.0.1:{free_port()}", "--data", foreign, code=1, words=[str(foreign)])
        self.assertEqual([each.name for each in foreign.iterdir()], ["precious.txt"])
        with Node() as node:
            self.assert_refused(
                "--http",
                f"127.0.0.1:{free_port()}",
                "--data",
                node.data,
                code=1,
                words=[node.data, str(node.process.pid)],
            )
            self.assertEqual(node.get("/readyz")[0], 200)
