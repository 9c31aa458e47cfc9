"""Runs `tidings backup --continuous`, and restores moments from it."""

import contextlib
import datetime
import json
import math
import os
import re
import subprocess
import tempfile
import time
import urllib.request

from .node import BINARY, free_port, until


def now():
    """In the format of the times that Tidings prints, so that they can be compared as text."""
    return datetime.datetime.now(datetime.UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def newest_moment(report):
    """Returns the last time in the output of `tidings backup --verify`, or "" if nothing can be restored."""
    return max(re.findall(r"a restore is possible .* (\d{4}-\S+Z)", report), default="")


class Backup(contextlib.AbstractContextManager):
    """A running command. At the end of the `with` block, it must stop with success unless it has ended before."""

    def __init__(self, place, node, *options, program=BINARY, **variables):
        self.port, self.errors = free_port(), tempfile.TemporaryFile("w+")
        words = ["backup", "--continuous", place, "--url", node.url, "--metrics", f"127.0.0.1:{self.port}", *options]
        plain = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
        self.process = subprocess.Popen([program, *map(str, words)], env=plain | variables, stderr=self.errors)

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

    def await_spare(self):
        until(lambda: math.isnan(self.metric("lag_seconds")), 60, "the command to wait as a spare")

    def kill(self):
        self.process.kill()
        self.process.wait()


class Moments:
    """Notes moments of a workload. A continuous backup must restore each of them, whatever happens to the cluster later."""

    def __init__(self, workload, place, program, **variables):
        self.workload, self.place, self.program = workload, place, program
        self.variables = os.environ | variables
        self.noted = []

    def run(self, *command):
        return subprocess.run(command, env=self.variables, capture_output=True, text=True, timeout=600)

    def await_backup(self, moment):
        deadline = time.monotonic() + 180
        while newest_moment((done := self.run(self.program, "backup", "--verify", self.place)).stdout) <= moment:
            assert time.monotonic() < deadline, f"the backup does not reach {moment}:\n{done.stdout}{done.stderr}"
            time.sleep(1)

    def note(self, name):
        """Returns when the backup has the moment."""
        self.await_backup(now())  # The first base may not be complete yet.
        acknowledged = {(each.topic, number) for each in self.workload.publishers for number in list(each.acknowledged)}
        assert acknowledged
        self.workload.wait_for_publishes(120)  # A message's own time is rounded, so it must not be the moment itself.
        self.noted.append((name, moment := now(), acknowledged))
        self.await_backup(moment)

    def check(self, program=None):
        """Each restore has all messages that were acknowledged before its moment, once, and none from after it."""
        program = program or self.program
        done = self.run(program, "backup", "--verify", self.place)
        assert done.returncode in (0, 3), done.stdout + done.stderr  # With 3, the command has stopped.
        for name, moment, acknowledged in self.noted:
            with tempfile.TemporaryDirectory(prefix="tidings-moment-") as data:
                done = self.run(program, "restore", "--copy", "trial", "--data", data, "--at", moment, self.place)
                assert done.returncode == 0, f"{name}: {done.stdout}{done.stderr}"
                lines = subprocess.check_output([program, "export", "--data", data, self.workload.filter], text=True)
            topics = {each.topic for each in self.workload.publishers}
            events = [event for event in map(json.loads, lines.splitlines()) if event["topic"] in topics]
            restored = {(event["topic"], int(str(event["data"]).rpartition(":")[2])) for event in events}
            assert acknowledged <= restored, f"{name}: the restore lacks {sorted(acknowledged - restored)[:10]}"
            assert len(restored) == len(events), f"{name}: the restore repeats messages"
            assert max(event["time"] for event in events) <= moment, f"{name}: the restore has later messages"
            print(f"the backup restores the {len(events)} messages from {name}", flush=True)
