#!/usr/bin/python3 -B
"""Plays new stories for the oracle of Tests/System/harness/oracle, with all clients.

Every fourth story has the libraries of 0.3.0. They must miss no stored message, but they can miss gaps.
"""

import argparse
import pathlib
import random
import subprocess
import sys
import tempfile

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness.node import ROOT
from harness.oracle.story import COMPILED, INTERPRETED, Report, play

FIRST_RELEASE = "f3ae85a1"
ACTS = 3


def unpack_first_release(folder):
    paths = ("Sources/Clients", "Tests/System/harness/drivers")
    archive = subprocess.run(["git", "archive", FIRST_RELEASE, *paths], cwd=ROOT, check=True, stdout=subprocess.PIPE)
    subprocess.run(["tar", "-xC", folder], input=archive.stdout, check=True)
    return pathlib.Path(folder)


def check(seeds):
    total = Report([], 0, 0, 0)
    with tempfile.TemporaryDirectory() as folder:
        old = unpack_first_release(folder)
        for seed in seeds:
            is_old = seed % 4 == 0
            report = play(seed, INTERPRETED + COMPILED, ACTS, root=old if is_old else ROOT, checks_gaps=not is_old)
            print(report, flush=True)
            total.add(report, f"seed {seed}{', with the libraries of 0.3.0' * is_old}: ")
    print(f"\n{total}")
    return not total.faults


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("stories", type=int, help="how many")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="that of the first story")
    arguments = parser.parse_args()
    sys.exit(0 if check(range(arguments.seed, arguments.seed + arguments.stories)) else 1)
