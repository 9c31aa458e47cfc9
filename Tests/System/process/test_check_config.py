"""`tidings check-config` reports every mistake that a node would find in its configuration, and changes nothing."""

import json
import os
import pathlib
import resource
import socket
import subprocess
import tempfile
import unittest

from harness.node import BINARY, Node, free_port


class CheckConfigTests(unittest.TestCase):
    def setUp(self):
        folder = tempfile.TemporaryDirectory(prefix="tidings-test-")
        self.addCleanup(folder.cleanup)
        self.folder = pathlib.Path(folder.name)

    def run_command(self, *words, environment=None, command="check-config", **more):
        plain = {name: value for name, value in os.environ.items() if not name.startswith("TIDINGS_")}
        done = subprocess.run(
            [str(BINARY), command, *map(str, words)],
            capture_output=True,
            text=True,
            timeout=20,
            cwd=self.folder,
            env=plain | (environment or {}),
            **more,
        )
        return done.returncode, done.stdout, done.stderr

    def test_touches_nothing(self):
        """It creates no directory, opens no port and takes no lock, even if a running node uses the same ones"""
        with Node() as node:
            words = ("--data", node.data, "--http", node.address, "--mqtt", f"127.0.0.1:{free_port()}")
            # A paused node keeps its ports and locks, and writes nothing in the meantime.
            node.pause()
            before = sorted(pathlib.Path(node.data).rglob("*"))
            done = self.run_command(*words)
            after = sorted(pathlib.Path(node.data).rglob("*"))
            node.resume()
            self.assertEqual((done[0], after), (0, before))
            self.assertEqual(node.get("/readyz")[0], 200)
        self.assertEqual(self.run_command("--data", "new/one")[0], 0)
        self.assertEqual(list(self.folder.iterdir()), [])

    def test_table(self):
        """The table shows each option's value and where it was set"""
        (self.folder / "node.json5").write_text("{\n  // why\n  heartbeat: '20s',\n  node: 'file' }\n")
        code, out, err = self.run_command(
            "--config", "node.json5", "--shards=4", environment={"TIDINGS_NODE": "variable"}
        )
        self.assertEqual((code, err), (0, "no errors or warnings\n"))
        rows = {line.split()[0]: line.split(None, 1)[1] for line in out.splitlines()}
        self.assertRegex(rows["heartbeat"], r"20s +node.json5, line 3$")
        self.assertRegex(rows["node"], r"variable +TIDINGS_NODE, not node.json5, line 4$")
        self.assertRegex(rows["shards"], r"4 +--shards$")
        self.assertRegex(rows["http"], r"127.0.0.1:8080 +default$")
        expected_by_serve = subprocess.run([str(BINARY), "serve", "--help-all"], capture_output=True, text=True).stdout
        for name in rows.keys() - {"OPTION"}:
            self.assertIn(f"--{name}", expected_by_serve)

    def test_mistakes(self):
        """Every mistake is reported with a solution, and the exit code is 1. `tidings serve` stops at the first mistake"""
        (self.folder / "node.json5").write_text("{\n htpp: 'x',\n retention: '5x' }")
        words = ("--config", "node.json5", "--cluster", "10.0.0.1:7400")
        code, out, err = self.run_command(*words, "--json", environment={"TIDINGS_SHARD": "3"})
        found = json.loads(out)
        self.assertEqual((code, found["ok"], err), (1, False, ""))
        problems = [each["problem"] for each in found["mistakes"]]
        self.assertEqual(len(problems), 4, problems)
        for word in ("line 2: 'htpp'", "TIDINGS_SHARD", "line 3: 'retention'", "--cluster 10.0.0.1:7400"):
            self.assertTrue(any(word in each for each in problems), word)
        code, _, err = self.run_command(*words, command="serve", environment={"TIDINGS_SHARD": "3"})
        self.assertEqual(code, 2)
        self.assertIn(problems[0], err)
        code, out, err = self.run_command(*words, environment={"TIDINGS_SHARD": "3"})
        self.assertTrue(err.endswith("4 errors\n"), err)
        self.assertIn("5x (refused)", out)

    def test_files(self):
        """Unreadable files are reported. The content of a secret is never printed"""
        self.assertIn("cannot be read", self.run_command("--config", "none.json5")[2])
        (self.folder / "broken.json5").write_text("{ a: ")
        self.assertIn("line 1", self.run_command("--config", "broken.json5")[2])
        self.assertIn("cannot be read", self.run_command("--join", "a:1", "--cluster-secret-file", "none")[2])
        secret = self.folder / "secret"
        secret.write_text("too short\n")
        self.assertEqual(self.run_command("--join", "a:1", "--cluster-secret-file", "secret")[0], 1)
        secret.write_text("correct horse battery staple\n")
        secret.chmod(0o644)
        code, out, err = self.run_command("--join", "a:1", "--cluster-secret-file", "secret")
        self.assertEqual(code, 0)
        self.assertIn("warning: other users can read --cluster-secret-file secret", err)
        self.assertNotIn("horse", out + err)

    def test_machine(self):
        """It warns if the limit of open files is too low"""

        def limit_open_files():
            resource.setrlimit(resource.RLIMIT_NOFILE, (1024, 1024))

        code, _, err = self.run_command("--max-connections", "5000", preexec_fn=limit_open_files)
        self.assertEqual(code, 0)
        self.assertIn("the limit of open files, 1024", err)

    def test_agrees_with_serve(self):
        """`tidings serve` refuses the same directories and addresses, for the same reasons"""
        (self.folder / "letter.txt").touch()
        port = free_port()
        web, everywhere = ("--http", f"127.0.0.1:{port}"), ("--http", f"0.0.0.0:{port}", "--auth", "none")
        for words, expected, expected_by_serve in (
            (("--data", "letter.txt"), "--data letter.txt is not a directory", "cannot use letter.txt"),
            (
                ("--data", "letter.txt/below"),
                "--data letter.txt/below cannot be created",
                "cannot use letter.txt/below",
            ),
            (("--data", "."), "it holds 'letter.txt'", "it holds 'letter.txt'"),
            (("--data", "/proc/tidings"), "--data /proc/tidings cannot be created", "cannot use /proc/tidings"),
            ((*web, "--mqtt", web[1]), "are the same address", "are the same address"),
            ((*web, "--cluster", web[1]), "are the same address", "are the same address"),
            ((*everywhere, "--mqtt", web[1]), "overlap", "overlap"),
        ):
            with self.subTest(" ".join(words)):
                code, _, err = self.run_command(*words)
                self.assertEqual(code, 1)
                self.assertIn(expected, err)
                self.assertIn("1 error", err)
                code, _, err = self.run_command(*words, command="serve")
                self.assertNotEqual(code, 0)
                self.assertIn(expected_by_serve, err)
        self.assertEqual([each.name for each in self.folder.iterdir()], ["letter.txt"])

    def test_advertised(self):
        """It checks whether other nodes can reach a node through its host name, as the node does"""
        (self.folder / "secret").write_text("correct horse battery staple\n")
        words = (
            "--role",
            "edge",
            "--join",
            "127.0.0.1:1",
            "--cluster",
            "0.0.0.0:7400",
            "--cluster-secret-file",
            "secret",
        )
        try:
            addresses = {entry[4][0] for entry in socket.getaddrinfo(socket.gethostname(), None, socket.AF_INET)}
        except socket.gaierror:
            addresses = set()
        has_address = any(not address.startswith("127.") for address in addresses)
        code, _, err = self.run_command(*words)
        self.assertEqual((code, "resolves to no address" in err), (0, False) if has_address else (1, True), err)
        self.assertNotIn("resolves to no address", self.run_command(*words, "--advertise", "10.0.0.1:7400")[2])


if __name__ == "__main__":
    unittest.main()
