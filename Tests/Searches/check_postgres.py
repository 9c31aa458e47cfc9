#!/usr/bin/python3 -B
"""Plays new stories of Tests/System/harness/database_story.py: failovers, recoveries, dumps, refused rows and a second cluster, while pages are open."""

import argparse
import pathlib
import random
import sys
import unittest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness.database_story import Story, draw_acts
from harness.javascript import install

ACTS = 18


class Project(unittest.TestCase):
    """Owns the folder of the JavaScript package."""


def check(seeds):
    project = install(Project)
    try:
        for seed in seeds:
            print(f"seed {seed}", flush=True)
            with Story(seed, project) as story:
                story.play(draw_acts(seed, ACTS))
    finally:
        Project.doClassCleanups()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("stories", type=int, help="how many")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="that of the first story")
    arguments = parser.parse_args()
    check(range(arguments.seed, arguments.seed + arguments.stories))
