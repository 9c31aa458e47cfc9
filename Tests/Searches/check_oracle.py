#!/usr/bin/python3 -B
"""Plays new stories for the oracle of Tests/System/harness/oracle, with all clients."""

import argparse
import pathlib
import random
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness.oracle.story import COMPILED, INTERPRETED, Report, Story, play

ACTS = 3


def check(seeds):
    total = Report([], 0, 0, 0)
    for seed in seeds:
        report = play(seed, [*INTERPRETED, *COMPILED, Story.add_other_libraries], ACTS)
        print(report, flush=True)
        total.add(report, f"seed {seed}: ")
    print(f"\n{total}")
    return not total.faults


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("stories", type=int, help="how many")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="that of the first story")
    arguments = parser.parse_args()
    sys.exit(0 if check(range(arguments.seed, arguments.seed + arguments.stories)) else 1)
