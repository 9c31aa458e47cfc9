"""What differs when Tests/search runs a test. The search runs every file that imports this module, also if .ci/run does."""

import functools
import os
import re

_FRESH_SEED = os.environ.get("TEST_SEARCH_SEED")
# True in the two runs of .ci/run, which take only a part of a test that is marked as `sampled`.
TAKES_SAMPLES = os.environ.get("TEST_EXTENT") in ("short", "rest")
# A machine that is only busy stays far below this many seconds.
BUSY_MACHINE_LIMIT = 30


def seed(fixed=1):
    """Returns a fresh seed in the search, and otherwise the fixed one. A fresh seed can find a fault that has nothing to do with a change."""
    return int(_FRESH_SEED or fixed)


def time_limit(seconds):
    """Returns an upper bound on wall time: `seconds` in the search, which runs nothing beside the test, and otherwise a generous one."""
    return seconds if _FRESH_SEED else max(seconds, BUSY_MACHINE_LIMIT)


@functools.cache
def is_imported_by(path):
    return bool(re.search(r"(?m)^from harness(\.search import| import .*\bsearch\b)", path.read_text()))
