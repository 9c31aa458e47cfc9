"""The command that runs whole clusters in simulated time. `Tests/run seeds` and `Tests/Long/seeds` search for violations with it."""

import random
import subprocess

import pytest

from harness.node import LAB

# See docs/internals/lab.md. They end with their violation, and print no trace.
EXPECTED_FAILURES = (2, 45)


def sim(*words):
    return subprocess.run([LAB, "sim", *words], capture_output=True, text=True)


# The seeds differ much in their cost, and other tests share the processors.
@pytest.mark.timeout(1500)
def test_the_same_seed_gives_the_same_run_in_every_process():
    for seed in random.sample([seed for seed in range(1, 61) if seed not in EXPECTED_FAILURES], 3):
        traces = {sim("--seed", str(seed), "--duration", "30s").stdout.splitlines()[-1] for _ in range(2)}
        assert len(traces) == 1, f"seed {seed}: {traces}"
        assert traces.pop().startswith("trace ")


def test_a_seed_takes_the_same_course_in_a_search_and_alone():
    search, alone = (sim(*words, "--duration", "10s").stdout for words in (["--seeds", "7..7"], ["--seed", "7"]))
    assert search[search.index("\nfaults ") :] in alone


@pytest.mark.parametrize(
    "words",
    [[], ["--seed", "x"], ["--seeds", "5..1"], ["--seeds", "5"], ["--seed", "1", "--seeds", "1..2"]],
    ids=" ".join,
)
def test_invalid_options_are_refused(words):
    assert sim(*words).returncode == 2
