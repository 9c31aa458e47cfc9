"""The oracle judges the clients while their cluster is restored four times. See test_oracle.py."""

import contextlib

from harness.oracle.story import INTERPRETED, Story


def test_the_clients_keep_the_promise_across_restores():
    with contextlib.ExitStack() as stack:
        story = Story(1, stack)
        for add in INTERPRETED:
            add(story)
        story.play_restores()
        report = story.finish()
    print(report)
    assert not report.faults, str(report)
    assert report.lost > 0, "the story must make subscribers lose messages"
