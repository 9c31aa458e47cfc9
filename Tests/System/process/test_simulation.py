"""The command that runs whole clusters in simulated time. `Tests/run all seeds` and `Tests/search` search for violations with it."""

import subprocess

import pytest

from harness import search
from harness.node import LAB


def sim(*words):
    return subprocess.run([LAB, "sim", *words], capture_output=True, text=True)


@pytest.mark.sampled
def test_the_same_seed_gives_the_same_run_in_every_process():
    seed = search.seed(6)
    splits = ["--splits", "off"] if search.TAKES_SAMPLES else []
    traces = {sim("--seed", str(seed), "--duration", "10s", *splits).stdout.splitlines()[-1] for _ in range(2)}
    assert len(traces) == 1, f"seed {seed}: {traces}"
    assert traces.pop().startswith("trace ")


@pytest.mark.slow
def test_a_seed_takes_the_same_course_in_a_search_and_alone():
    together, alone = (sim(*words, "--duration", "10s").stdout for words in (["--seeds", "5..5"], ["--seed", "5"]))
    assert together[together.index("\nfaults ") :] in alone


@pytest.mark.parametrize(
    "words",
    [[], ["--seed", "x"], ["--seeds", "5..1"], ["--seeds", "5"], ["--seed", "1", "--seeds", "1..2"]],
    ids=" ".join,
)
def test_invalid_options_are_refused(words):
    assert sim(*words).returncode == 2
