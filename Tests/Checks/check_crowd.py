#!/usr/bin/python3 -B
"""Fills a cluster with a million topics and 100,000 of everything else, and lets each event happen that a node handles by itself.
usage: Tests/Checks/check_crowd.py [COUNT]

Prints the longest turn of each event, in processor time, and the longest wait of a publisher on the crowded edge.
It fails if a turn exceeds the limit, or if a leader loses its office.
"""

import pathlib
import sys
import tempfile
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness.crowd import EVENTS, Bystander, Crowd
from harness.long_turns import LIMIT_MS


def check(count=100_000):
    failed = 0
    with tempfile.TemporaryDirectory() as folder, Crowd(folder, count) as crowd:
        for event in EVENTS:
            began = time.monotonic()
            with Bystander(crowd.edge) as bystander:
                turns, deposed = crowd.watch(event)
            verdict = "FAILED" if deposed or any(turn[0] > LIMIT_MS for turn in turns) else "ok"
            failed += verdict == "FAILED"
            longest = "{} ms for {} on {}".format(*turns[0]) if turns else "no turn of 10 ms"
            print(
                f"{verdict:9}{event.__name__.replace('_', ' '):35}{time.monotonic() - began:4.0f} s",
                f"a publisher waited {bystander.longest * 1000:5.0f} ms; {longest}",
                *(f"({name} stepped down)" for name in deposed),
                flush=True,
            )
    return failed


if __name__ == "__main__":
    sys.exit(1 if check(*map(int, sys.argv[1:])) else 0)
