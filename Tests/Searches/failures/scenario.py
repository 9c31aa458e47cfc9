"""Shared by the failures in this folder: imports the test harness, prints progress, and reports the result."""

import contextlib
import pathlib
import signal
import sys
import threading
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2] / "System"))

from harness.cluster import Cluster  # noqa: F401
from harness.node import until  # noqa: F401
from harness.sse import SSEStream
from harness.workload import Workload  # noqa: F401

BEGAN = time.monotonic()


def interrupted(*_):
    raise KeyboardInterrupt


# Raise an exception on these signals, so that the script stops all processes that it started.
signal.signal(signal.SIGTERM, interrupted)
signal.signal(signal.SIGHUP, interrupted)


def log(text):
    print(f"{time.monotonic() - BEGAN:7.2f} s  {text}", flush=True)


def topics(name, count):
    return [f"{name}/{number}" for number in range(count)]


class ByteCounter(threading.Thread):
    """A subscriber that only counts the bytes that it receives, so that it keeps up with megabytes a second."""

    def __init__(self, edge, topic):
        super().__init__(daemon=True)
        self.stream = SSEStream(edge.port, f"/v1/events?topic={topic}", host=edge.host).wait_for_start()
        self.count = 0
        self.start()

    def run(self):
        buffer = bytearray(1 << 20)
        # The nodes are killed at the end.
        with contextlib.suppress(ConnectionResetError):
            while count := self.stream.socket.recv_into(buffer):
                self.count += count


def conclude(report, *failures):
    """Prints the report and returns the exit code. `failures` describes problems other than lost and duplicated messages."""
    print(report, flush=True)
    problems = [*failures, *report.problems[:10]]
    for problem in problems:
        print(f"  ✘ {problem}", flush=True)
    is_good = report.is_good and not failures
    print("no message was lost or duplicated" if is_good else "FAILED", flush=True)
    return 0 if is_good else 1
