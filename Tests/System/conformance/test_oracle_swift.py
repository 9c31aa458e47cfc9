"""The oracle of process/test_oracle.py judges the Swift library, which must be compiled first."""

import pytest

from harness.oracle.story import COMPILED, play


@pytest.mark.slow
def test_swift_keeps_the_promise():
    report = play(1, COMPILED)
    print(report)
    assert not report.faults, str(report)
    assert report.lost > 0, "the story must make subscribers lose messages"
