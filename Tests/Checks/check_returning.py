#!/usr/bin/python3 -B
"""Lets a crowd return to a cluster after a day, while the leader is killed. It takes the further options of measure_returning.py."""

import pathlib
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "Benchmarks"))
from measure_returning import measure, parse_options

if __name__ == "__main__":
    measure(parse_options(["--away=1", "--cluster", "--kill-leader", "--without-postgres", "--rest=0", *sys.argv[1:]]))
