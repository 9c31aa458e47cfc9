"""The oracle of process/test_oracle.py judges the libraries that no other story has, such as Java, Dart and Go."""

import contextlib

import pytest

from harness import adapters
from harness.oracle.story import Story


@pytest.mark.slow
def test_the_libraries_keep_the_promise_across_splits_and_restores():
    with contextlib.ExitStack() as stack:
        story = Story(1, stack)
        story.add_other_libraries()
        if not story.journals:
            raise adapters.nothing_to_run("the other stories judge these libraries.")
        story.play_act(story.publish)
        story.play_restores()
        report = story.finish()
    print(report)
    assert not report.faults, str(report)
    assert report.lost > 0, "the story must make subscribers lose messages"
