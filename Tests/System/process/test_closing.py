"""Topics that end, from the command line."""

import json
import subprocess
import unittest

from harness.node import BINARY, Node


class ClosingTests(unittest.TestCase):
    def test_command_line(self):
        """`tidings pub --close` closes a topic after the last line, and `tidings sub` ends with its topics, also after a restart of the node"""
        with Node() as node:

            def tidings(*words, **options):
                return subprocess.run(
                    [BINARY, *words, "--url", node.url], capture_output=True, text=True, timeout=20, **options
                )

            follower = subprocess.Popen(
                [BINARY, "sub", "builds/1", "--since", "earliest", "--url", node.url], stdout=subprocess.PIPE, text=True
            )
            self.addCleanup(follower.stdout.close)
            self.assertEqual(tidings("pub", "builds/1", "-", "--close", input="compiling\nlinking\n").returncode, 0)
            self.assertEqual(follower.communicate(timeout=20)[0], "compiling\nlinking\n")
            self.assertEqual(follower.returncode, 0)
            node.kill()
            node.start()
            late = tidings("pub", "builds/1", "late")
            self.assertEqual(late.returncode, 1)
            self.assertIn("This topic is closed", late.stderr)
            again = tidings("sub", "builds/1", "--since", "earliest", "--json")
            self.assertEqual(
                [json.loads(line).get("data", "closed") for line in again.stdout.splitlines()],
                ["compiling", "linking", "closed"],
            )
            self.assertEqual(tidings("sub", "builds/1").returncode, 0)
            self.assertEqual(tidings("pub", "builds/2", "--close", input="").returncode, 0)
            self.assertEqual(tidings("sub", "builds/2", "--since", "earliest").stdout, "")

    def test_text_without_lines(self):
        """`tidings pub --close` publishes text while a program writes it, without waiting for the end of a line"""
        with Node() as node:
            follower = subprocess.Popen(
                [BINARY, "sub", "runs/1", "--json", "--since", "earliest", "--url", node.url],
                stdout=subprocess.PIPE,
                text=True,
            )
            self.addCleanup(follower.stdout.close)
            producer = subprocess.Popen([BINARY, "pub", "runs/1", "--close", "--url", node.url], stdin=subprocess.PIPE)
            for text in ("The answer", " is 4", "2é."):
                data = text.encode()
                # A character that arrives in two pieces stays whole.
                for piece in (data[:-2], data[-2:]) if "é" in text else (data,):
                    producer.stdin.write(piece)
                    producer.stdin.flush()
                received = ""
                while received != text:
                    received += json.loads(follower.stdout.readline())["data"]
                    self.assertTrue(text.startswith(received), received)
            producer.stdin.close()
            self.assertEqual(producer.wait(20), 0)
            self.assertEqual(json.loads(follower.stdout.readline())["type"], "tidings.closed")
            self.assertEqual(follower.wait(20), 0)


if __name__ == "__main__":
    unittest.main()
