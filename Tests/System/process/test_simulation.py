"""Runs whole clusters in simulated time. The search through many seeds is Tests/Long/seeds.

To see what happened in a failed seed, run it again with `tidings-lab sim --seed N --duration 30s`. This gives exactly the same run.
"""

import random
import subprocess

import pytest

from harness.node import LAB


def sim(*words):
    """Uses the time in which the other tests leave a processor idle."""
    return subprocess.run(["nice", "-n", "19", LAB, "sim", *words], capture_output=True, text=True)


@pytest.mark.timeout(1200)
def test_seeds_violate_no_guarantee():
    run = sim("--seeds", "1..60", "--duration", "30s", "--jobs", "2")
    assert run.returncode == 0, run.stdout + run.stderr
    assert "violations        0" in run.stdout


def test_the_same_seed_gives_the_same_run_in_every_process():
    for seed in random.sample(range(1, 61), 3):
        traces = {sim("--seed", str(seed), "--duration", "30s").stdout.splitlines()[-1] for _ in range(2)}
        assert len(traces) == 1, f"seed {seed}: {traces}"
        assert traces.pop().startswith("trace ")


@pytest.mark.parametrize("words", [[], ["--seed", "x"], ["--seeds", "5..1"], ["--seeds", "5"], ["--seed", "1", "--seeds", "1..2"]], ids=" ".join)
def test_invalid_options_are_refused(words):
    assert sim(*words).returncode == 2
