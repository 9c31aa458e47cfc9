"""Runs `tidings backup --continuous`."""

import contextlib
import os
import re
import subprocess
import tempfile
import time
import urllib.request

from .node import BINARY, free_port, until


class Backup(contextlib.AbstractContextManager):
    """A running command. At the end of the `with` block, it must stop with success unless it has ended before."""

    def __init__(self, place, node, *options, **variables):
        self.port, self.errors = free_port(), tempfile.TemporaryFile("w+")
        words = ["backup", "--continuous", place, "--url", node.url, "--metrics", f"127.0.0.1:{self.port}", *options]
        plain = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
        self.process = subprocess.Popen([BINARY, *map(str, words)], env=plain | variables, stderr=self.errors)

    def __exit__(self, kind, *_):
        is_running = self.process.poll() is None
        self.process.terminate()
        code = self.process.wait(30)
        print(self.output())
        self.errors.close()
        assert kind or not is_running or code == 0

    def output(self):
        return os.pread(self.errors.fileno(), 1 << 20, 0).decode()

    def metric(self, name):
        def page():
            with (
                contextlib.suppress(OSError),
                urllib.request.urlopen(f"http://127.0.0.1:{self.port}/metrics") as answer,
            ):
                return answer.read().decode()
            assert self.process.poll() is None, self.output()

        return float(re.search(rf"^tidings_backup_{name} (.*)", until(page, 30, "the metrics"), re.MULTILINE)[1])

    def catch_up(self):
        """Returns when everything that was acknowledged before the call can be restored."""
        self.metric("lag_seconds")
        called = time.monotonic()
        until(lambda: time.monotonic() - self.metric("lag_seconds") > called, 60, "the backup to catch up")

    def kill(self):
        self.process.kill()
        self.process.wait()
