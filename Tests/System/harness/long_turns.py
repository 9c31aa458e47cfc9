"""Every test looks for long turns: when a node is stopped, its log is searched for them, and `conftest.py` fails the test."""

import os
import re

# No turn of an event loop may need more processor time.
LIMIT_MS = 50
# The build with checks is slower than a release, and a virtual machine that is short of memory or cores charges its waiting as processor time.
NOISE_FACTOR = 10

found = []


def find(log):
    """Returns (milliseconds, work) of the turns in a log."""
    return [
        (int(milliseconds), work)
        for work, milliseconds in re.findall(r"mostly for ([^.\n]*)\..*processor-ms\W+(\d+)", log)
    ]


def collect(log):
    found.extend(find(log))


def take_too_long(test):
    """Returns the worst turn since the last call, if it is too long. LONG_TURNS names a file that gets each test's worst one."""
    worst = max(found, default=None)
    found.clear()
    if worst and (path := os.environ.get("LONG_TURNS")):
        with open(path, "a") as file:
            print(*worst, test, sep="\t", file=file)
    return worst if worst and worst[0] > LIMIT_MS * NOISE_FACTOR else None
