#!/usr/bin/python3 -B
"""Plays new stories for the oracle of Tests/System/harness/oracle, with all clients.

Every fourth story is played with the libraries of each earlier release instead. They must miss no stored message either.
"""

import argparse
import contextlib
import os
import pathlib
import random
import subprocess
import sys
import tempfile

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness.node import ROOT
from harness.oracle.story import COMPILED, INTERPRETED, Report, Story, play

# The commit or tag of each earlier release.
RELEASES = {"0.3.0": "f3ae85a1", "0.4.0": "5fdb86d7", "0.5.0": "18c7a1d8"}
# The libraries of 0.3.0 can miss gaps, and tidings.js of 0.4.0 can repeat messages after a restore.
KNOWN_LIMITS = {"0.3.0": {"checks_gaps": False, "restores": False}, "0.4.0": {"restores": False}}
# Where the adapters were until 0.5.0.
MOVED_ADAPTERS = {
    "drivers/driver.py": "adapters/python/adapter.py",
    "drivers/Driver.swift": "adapters/swift/Adapter.swift",
}
ACTS = 3


@contextlib.contextmanager
def libraries_of(release):
    """Yields a tree with the libraries of a release, and their drivers."""
    command = ["git", "archive", RELEASES[release], "Sources/Clients", "Tests/System/harness"]
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run(["tar", "-xC", folder], input=subprocess.check_output(command, cwd=ROOT), check=True)
        harness = pathlib.Path(folder) / "Tests/System/harness"
        for old, new in MOVED_ADAPTERS.items():
            if (harness / old).exists():
                os.renames(harness / old, harness / new)
        yield pathlib.Path(folder)


def check(seeds):
    total = Report([], 0, 0, 0)

    def play_with(libraries, seed, others=(), **options):
        report = play(seed, [*INTERPRETED, *COMPILED, *others], ACTS, **options)
        print(f"with {libraries}: {report}", flush=True)
        total.add(report, f"seed {seed}, with {libraries}: ")

    for seed in seeds:
        if seed % 4:
            play_with("the present libraries", seed, [Story.add_other_libraries])
            continue
        for release in RELEASES:
            with libraries_of(release) as root:
                play_with(f"the libraries of {release}", seed, root=root, **KNOWN_LIMITS.get(release, {}))
    print(f"\n{total}")
    return not total.faults


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("stories", type=int, help="how many")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="that of the first story")
    arguments = parser.parse_args()
    sys.exit(0 if check(range(arguments.seed, arguments.seed + arguments.stories)) else 1)
