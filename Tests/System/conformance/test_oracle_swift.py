"""The oracle of process/test_oracle.py judges the Swift library, which must be compiled first."""

import os

from harness.oracle.story import COMPILED, play


def test_swift_keeps_the_promise():
    report = play(int(os.environ.get("TIDINGS_ORACLE_SEED", "1")), COMPILED)
    print(report)
    assert not report.faults, str(report)
    assert report.lost > 0, "the story must make subscribers lose messages"
