"""A node in its own process, with a temporary data directory."""

import contextlib
import http.client
import itertools
import json
import os
import pathlib
import random
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import time
import urllib.parse

from . import long_turns, processes

ROOT = pathlib.Path(__file__).resolve().parents[3]
# TIDINGS_BINARY selects another build, for example .build/debug/tidings, which compiles much faster.
BINARY = pathlib.Path(
    os.environ.get("TIDINGS_BINARY")
    or ROOT / ".build" / os.environ.get("TIDINGS_BUILD", "").removeprefix("release") / "release" / "tidings"
)
LAB = BINARY.with_name("tidings-lab")


# Ports below the range that the system uses for outgoing connections, so that a restarted node finds its port free. They are above the ports in
# the documentation, and each process of pytest has its own range. There is room for ten.
PORTS_PER_WORKER = 1_250
FIRST_PORT = 20_000 + PORTS_PER_WORKER * int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
port_offsets = itertools.count(random.randrange(PORTS_PER_WORKER))


def free_port():
    """Returns a port that is free for TCP and UDP and was not returned before."""
    while True:
        port = FIRST_PORT + next(port_offsets) % PORTS_PER_WORKER
        try:
            with socket.socket() as stream, socket.socket(type=socket.SOCK_DGRAM) as datagrams:
                stream.bind(("127.0.0.1", port))
                datagrams.bind(("127.0.0.1", port))
            return port
        except OSError:
            continue


def until(condition, seconds=10.0, what="the condition"):
    """Waits until `condition` returns a true value, and returns that value. Fails after `seconds`; `what` names the awaited event."""
    began = time.monotonic()
    while True:
        value = condition()
        if value:
            return value
        waited = time.monotonic() - began
        if waited > seconds:
            raise AssertionError(f"timed out after {seconds} s while waiting for {what}")
        # Most conditions send requests, so long waits ask less often.
        time.sleep(min(0.01 + waited / 10, 0.1))


class Node:
    host = "127.0.0.1"
    program = BINARY
    group = None  # The control group of `confine`.
    shards = None  # For a new directory. Without it, the node has one shard, like that of a user.

    def __init__(self, *options, data=None, shards=None):
        self.shards = shards or self.shards
        self.port = free_port()
        self.options = options
        self.keeps_data = data is not None
        self.data = data or tempfile.mkdtemp(prefix="tidings-test-")
        self.process = None
        self.is_paused = False
        self.log_path = pathlib.Path(tempfile.mkstemp(prefix="tidings-log-")[1])
        processes.adopt(self)

    @property
    def address(self):
        return f"{self.host}:{self.port}"

    @property
    def url(self):
        return f"http://{self.address}"

    def command(self):
        mqtt = [] if "--mqtt" in self.options else ["--mqtt", "off"]
        is_decided = not self.shards or "--shards" in self.options or pathlib.Path(self.data, "state.a").exists()
        shards = [] if is_decided else ["--shards", str(self.shards)]
        return [str(self.program), "serve", "--data", self.data, "--http", self.address, *mqtt, *shards, *self.options]

    def confine(self, limit):
        """Makes the node start in a control group with this limit of memory. Raises `OSError` where it may not create one."""
        paths = dict(line.split(":", 2)[1:] for line in pathlib.Path("/proc/self/cgroup").read_text().splitlines())
        # In cgroup v2, a group that has processes cannot limit its children. So the new group is a sibling of this one.
        parent, file = (
            (f"/memory{paths['memory']}", "memory.limit_in_bytes")
            if "memory" in paths
            else (os.path.dirname(paths.get("", "")), "memory.max")
        )
        group = pathlib.Path(f"/sys/fs/cgroup{parent}/tidings-test-{os.getpid()}-{self.port}")
        group.mkdir()
        try:
            (group / file).write_text(str(limit))
        except OSError:
            group.rmdir()
            raise
        self.group = group

    def start(self, wait=True):
        enter = ["sh", "-c", f'echo $$ >{self.group}/cgroup.procs && exec "$@"', "sh"] if self.group else []
        with open(self.log_path, "ab") as log:
            self.process = subprocess.Popen([*enter, *self.command()], stdout=log, stderr=log, stdin=subprocess.DEVNULL)
        if wait:
            self.wait_ready()
        return self

    def wait_ready(self, seconds=20.0):
        def ready():
            if self.process.poll() is not None:
                raise AssertionError(f"the node exited with code {self.process.returncode}:\n{self.log()}")
            try:
                status, _, reason = self.get("/readyz", timeout=2)
                # A broker without a quorum never becomes ready, and the test may be about to start the others.
                return status == 200 or b"has not reached a leader yet" in reason
            except OSError:
                return False

        until(ready, seconds, "the node to become ready")

    def kill(self):
        """Ends the process immediately (SIGKILL). Data that was not synced survives in the page cache."""
        self.process.send_signal(signal.SIGKILL)
        self.process.wait()

    def pause(self):
        """Stops all threads of the node (SIGSTOP), like a machine that hangs. Returns when they have stopped."""
        self.process.send_signal(signal.SIGSTOP)
        os.waitpid(self.process.pid, os.WUNTRACED)
        self.is_paused = True

    def resume(self):
        self.process.send_signal(signal.SIGCONT)
        self.is_paused = False

    def terminate(self, seconds=20.0):
        self.process.send_signal(signal.SIGTERM)
        return self.process.wait(seconds)

    def stop(self):
        """Kills the node in any state and deletes its files. For cleanup."""
        if self.process and self.process.poll() is None:
            self.kill()
        if not self.keeps_data:
            shutil.rmtree(self.data, ignore_errors=True)
        self.collect_long_turns()
        self.log_path.unlink(missing_ok=True)
        if self.group:
            self.group.rmdir()

    def collect_long_turns(self):
        # An unoptimised build is dozens of times slower, and so is that of Tests/Checks/threads.
        if self.log_path.exists() and pathlib.Path(self.program).parent.name not in ("debug", "threads"):
            long_turns.collect(self.whole_log())

    def whole_log(self):
        return self.log_path.read_text(errors="replace")

    def log(self):
        return self.whole_log()[-4000:]

    def events(self, name, level=None, naming=""):
        """Returns the lines of the log that report an event, in either format.

        `naming` is something that the line must mention, such as an option, a file or an address. It is no sentence: those get edited.
        """
        found = []
        for line in self.whole_log().splitlines():
            start = re.match(r'{"time":"[^"]*","level":"(\w+)","event":"([^"]+)"|\S+ ([A-Z]+) +([\w-]+)', line)
            if start:
                its_level, event = filter(None, start.groups())
                if event == name and naming in line and (not level or level.startswith(its_level.lower())):
                    found.append(line)
        return found

    def wait_for_event(self, name, level=None, naming="", count=1, seconds=30):
        """Waits until the log has reported an event `count` times, and returns that line."""
        what = f"the event '{name}' {naming}".strip()
        return until(lambda: self.events(name, level, naming)[count - 1 :], seconds, what)[0]

    def __enter__(self):
        try:
            return self.start()
        except BaseException:
            # A node that is not ready in time would otherwise keep running, and slow down all later tests.
            self.stop()
            raise

    def __exit__(self, kind, error, trace):
        if error is not None and self.log_path.exists():
            print(f"-- end of the node's log:\n{self.log()}")
        self.stop()

    def processor_time(self):
        """Returns the CPU time of the node so far, in seconds."""
        fields = pathlib.Path(f"/proc/{self.process.pid}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def memory(self):
        """Returns the resident memory of the node in bytes."""
        return int(pathlib.Path(f"/proc/{self.process.pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")

    def peak_memory(self):
        """Returns the highest resident memory that the node has had, in bytes."""
        return self._number("status", "VmHWM") * 1024

    def wait_for_write_ahead_log(self):
        """A new node may be ready before it has filled this log with zeroes."""
        until(pathlib.Path(self.data, "group-0.mark").exists, 60, "the node to create its write-ahead log")

    def written_bytes(self):
        """Returns how much the node has written to files, without the zeroes that fill its write-ahead log."""
        self.wait_for_write_ahead_log()
        return self._number("io", "wchar") - pathlib.Path(self.data, "group-0.log").stat().st_size

    def files_with(self, text):
        """Returns the names of all files in the data directory that contain the text."""
        while True:
            with contextlib.suppress(FileNotFoundError):
                return [
                    path.name
                    for path in pathlib.Path(self.data).rglob("*")
                    if path.is_file() and text in path.read_bytes()
                ]

    def _number(self, file, name):
        lines = pathlib.Path(f"/proc/{self.process.pid}/{file}").read_text().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith(name + ":"))

    # -- Requests

    def request(self, method, path, body=None, headers=None, timeout=10):
        """Sends one request on a new connection. Returns (status, headers, body)."""
        connection = http.client.HTTPConnection(self.host, self.port, timeout=timeout)
        try:
            connection.request(method, path, body=body, headers=headers or {})
            response = connection.getresponse()
            return response.status, response.headers, response.read()
        except http.client.HTTPException as error:
            # If the node dies while it responds, report this like a refused connection.
            raise ConnectionError(str(error)) from error
        finally:
            connection.close()

    def get(self, path, headers=None, timeout=10):
        return self.request("GET", path, headers=headers, timeout=timeout)

    def json(self, path, headers=None):
        status, _, body = self.get(path, headers)
        assert status == 200, f"{path}: {status} {body[:500]}"
        return json.loads(body)

    def metric(self, name):
        """Returns the sum of a metric over all its labels."""
        total = 0.0
        for line in self.get("/metrics")[2].decode().splitlines():
            if line.startswith((name + " ", name + "{")):
                total += float(line.rsplit(" ", 1)[1])
        return total

    def publish(self, topic, body, headers=None, method="POST"):
        path = "/v1/topics/" + urllib.parse.quote(topic)
        status, _, response = self.request(
            method, path, body=body.encode() if isinstance(body, str) else body, headers=headers
        )
        assert status == 200, f"publish to {topic}: {status} {response[:500]}"
        return json.loads(response)
