#!/usr/bin/python3 -B
"""Splits a cluster that stores a gigabyte, under load from all protocols, and prints how long publishing has paused.
usage: Tests/Benchmarks/measure_split.py [MEGABYTES [TOPICS]]

Each publisher sends a message every 0.05 s, so no pause is shorter. The three brokers need up to six times the stored size on the disk.
"""

import json
import pathlib
import sys
import tempfile

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness.splitting import PATIENCE, grow_under_load
from harness.stored import JSON

BATCH = 500


def measure(megabytes=1000, topics=10_000):
    def fill(edge):
        for first in range(0, megabytes * 1000, BATCH):
            batch = [
                {"topic": f"stored/{number % topics}", "data": "x" * 1000} for number in range(first, first + BATCH)
            ]
            status, _, body = edge.request("POST", "/v1/publish", json.dumps(batch), JSON, PATIENCE)
            assert status == 200 and not json.loads(body)["failed"], body[:500]

    for kills in (False, True):
        print(
            f"{megabytes} MB in {topics} topics, {'a leader is killed in each step' if kills else 'no failure'}:",
            flush=True,
        )
        with tempfile.TemporaryDirectory() as folder:
            steps, report = grow_under_load(pathlib.Path(folder), kills, fill)
        for step in steps:
            print(
                f"  {step.name}: done after {step.seconds:.1f} s; the longest pause of a publisher was {step.pause:.2f} s"
            )
        print(report)


if __name__ == "__main__":
    measure(*map(int, sys.argv[1:]))
