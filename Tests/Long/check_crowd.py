#!/usr/bin/python3 -B
"""Fills a cluster with a million topics and 100,000 of everything else, and lets each event happen that a node handles by itself.
usage: Tests/Long/check_crowd.py [COUNT]

Prints the longest turn of each event, in processor time. It fails if one exceeds the limit, or if a leader loses its office.
"""

import pathlib
import sys
import tempfile
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness.crowd import EVENTS, Crowd
from harness.long_turns import LIMIT_MS

# Events that are known to exceed the limit, with the work of their longest turn.
EXPECTED_FAILURES = {
    Crowd.a_burst_for_everybody: "an edge sends all that its readers have rendered; only the rendering is timed",
    Crowd.a_split: "an edge moves all its subscriptions to the new shards",
}


def check(count=100_000):
    failed = 0
    with tempfile.TemporaryDirectory() as folder, Crowd(folder, count) as crowd:
        for event in EVENTS:
            began = time.monotonic()
            turn, deposed = crowd.watch(event)
            is_long = turn is not None and turn[0] > LIMIT_MS
            verdict = "FAILED" if deposed or (is_long and event not in EXPECTED_FAILURES) else "expected" if is_long else "ok"
            failed += verdict == "FAILED"
            longest = "{} ms for {} on {}".format(*turn) if turn else "no turn of 10 ms"
            print(f"{verdict:9}{event.__name__.replace('_', ' '):35}{time.monotonic() - began:4.0f} s  {longest}", *(f"({name} stepped down)" for name in deposed), flush=True)
    return failed


if __name__ == "__main__":
    sys.exit(1 if check(*map(int, sys.argv[1:])) else 0)
