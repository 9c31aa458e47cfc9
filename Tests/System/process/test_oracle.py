"""The promise, judged by the oracle: a subscriber gets every stored message after its cursor, once and in order. If some are gone, it is told before its cursor passes them.

Tests/Searches/check_oracle.py plays longer stories, from new seeds.
"""

import pytest

from harness.oracle.judge import Message, Received, Started, Told, judge, judge_page
from harness.oracle.story import INTERPRETED, play


def test_the_clients_keep_the_promise():
    report = play(1, INTERPRETED)
    print(report)
    assert not report.faults, str(report)
    assert report.lost > 0, "the story must make subscribers lose messages"


# -- The judge

FIRST, SECOND, THIRD = (Message("chat", 0, offset, published_at=1) for offset in (1, 3, 4))
LOST = Message("typing", 0, 2, published_at=1, endangered_at=5, is_stored=False)
LOG = [FIRST, LOST, SECOND, THIRD]
BOTH = Started(0, ["chat", "typing"])


def got(*messages, at=9):
    return [Received(at, message) for message in messages]


def cursor(places):
    return f"v1~0123456789ab~{places}"


@pytest.mark.parametrize(
    "journal",
    [
        pytest.param([BOTH, *got(*LOG, at=2)], id="it has read everything in time"),
        pytest.param([BOTH, Told(9), *got(FIRST, SECOND, THIRD)], id="the gap comes first"),
        pytest.param(
            [BOTH, *got(FIRST), Told(9, ["+"], cursor("0.2")), *got(SECOND), Told(9), *got(THIRD)],
            id="the gap is repeated",
        ),
        pytest.param(
            [BOTH, *got(FIRST), Started(9, ["chat"], cursor("0.1")), *got(SECOND, THIRD)],
            id="it has dropped the filter",
        ),
        pytest.param(
            [Started(0, ["chat"]), *got(FIRST, SECOND), Started(9, ["#"], cursor("0.3")), *got(THIRD)],
            id="the loss of a new filter is before the cursor",
        ),
    ],
)
def test_the_judge_accepts(journal):
    assert judge(LOG, journal).faults == []


@pytest.mark.parametrize(
    "journal, fault",
    [
        ([BOTH, Told(9), *got(FIRST, THIRD)], "missed the stored message 0.3 of chat before 0.4"),
        ([BOTH, Told(9), *got(FIRST, SECOND)], "missed the stored message 0.4 of chat before the end"),
        ([BOTH, *got(FIRST, SECOND, at=2), Told(9), *got(THIRD)], "missed the stored message 0.2 of typing"),
        (
            [BOTH, Told(9, None, cursor("0.2")), *got(SECOND, THIRD)],
            "missed the stored message 0.1 of chat before the cursor",
        ),
        ([BOTH, Told(9), *got(FIRST, FIRST, SECOND, THIRD)], "got 0.1 of chat twice"),
        ([Started(0, ["chat"]), *got(*LOG)], "got 0.2 of typing, which its filters do not match"),
        ([BOTH, *got(FIRST, SECOND, THIRD)], "was not told"),
        ([BOTH, *got(FIRST, SECOND), Told(9), *got(THIRD)], "was not told"),
        ([BOTH, Told(4), *got(FIRST, SECOND, THIRD)], "was not told"),
        ([BOTH, Told(9, ["chat"]), *got(FIRST, SECOND, THIRD)], "was not told"),
        ([BOTH, *got(FIRST), Started(9, BOTH.filters, cursor("0.2")), Told(9), *got(SECOND, THIRD)], "was not told"),
        (
            [Started(0, ["chat"]), Told(9), *got(FIRST), Started(9, ["#"], cursor("0.1")), *got(SECOND, THIRD)],
            "was not told",
        ),
    ],
)
def test_the_judge_finds(journal, fault):
    (found,) = judge(LOG, journal).faults
    assert found.startswith(fault)


def test_the_judge_demands_order_within_a_shard_and_within_a_topic():
    moved, other = Message("chat", 1, 7), Message("news", 0, 8)

    def faults(*messages):
        return judge(messages, [Started(0, ["#"]), *got(*messages)]).faults

    assert not faults(other, moved)
    assert faults(other, FIRST)[-1] == faults(moved, FIRST)[-1] == "got 0.1 of chat out of order"


def test_the_judge_knows_the_limits_of_other_protocols():
    assert not judge(LOG, [BOTH, *got(FIRST, SECOND, FIRST, SECOND, THIRD)], has_gaps=False, may_repeat=True).faults
    assert judge(LOG, [BOTH, *got(FIRST, THIRD)], has_gaps=False, may_repeat=True).faults


def test_the_judge_counts_needless_gaps():
    verdict = judge(LOG, [BOTH, Told(9, ["chat"]), Told(9), *got(FIRST, SECOND), Told(9), *got(THIRD)])
    assert (verdict.lost, verdict.gaps, verdict.needless_gaps) == (1, 3, 2)


def test_a_page_must_show_the_newest_stored_messages():
    stored = [FIRST, SECOND, THIRD]
    for shown in ([SECOND, THIRD], stored, LOG):
        assert not judge_page(stored, shown, 2)
    for shown in ([], [THIRD], [FIRST, SECOND], [FIRST, THIRD], [THIRD, SECOND], [SECOND, SECOND, THIRD]):
        assert judge_page(stored, shown, 2)
