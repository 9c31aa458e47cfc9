"""Decides whether a subscriber got every stored message after its cursor, once and in order, and was told of the others before its cursor passed them.

It is pure. Times are the numbers of a story's steps. An entry of a journal has the step in which the oracle saw it, which is never before it happened.
"""

import dataclasses
import math

from ..sse import offsets_of

NEVER = math.inf


@dataclasses.dataclass
class Message:
    topic: str
    shard: int
    offset: int  # A new shard continues the offsets of its parent.
    published_at: int = 0
    endangered_at: float = NEVER  # From this step on, a deletion or a rule may have removed it.
    is_stored: bool = True  # at the end of the story

    def __str__(self):
        return f"{self.shard}.{self.offset} of {self.topic}"

    def precedes(self, other):
        return self.offset < other.offset and (self.shard == other.shard or self.topic == other.topic)


@dataclasses.dataclass
class Started:
    """The application subscribes, or subscribes again with the cursor that it has saved."""

    at: int
    filters: list
    cursor: str | None = None


@dataclasses.dataclass
class Received:
    at: int
    message: Message
    cursor: str | None = None


@dataclasses.dataclass
class Told:
    """A gap. Without filters, the client does not show them, and the application must assume all."""

    at: int
    filters: list | None = None
    cursor: str | None = None


@dataclasses.dataclass
class Verdict:
    faults: list = dataclasses.field(default_factory=list)
    gaps: int = 0
    needless_gaps: int = 0
    lost: int = 0  # messages that the subscriber did not get, because they were gone


def matches(filters, topic):
    def matches_one(wanted, levels):
        if wanted[-1] == "#":
            wanted, levels = wanted[:-1], levels[: len(wanted) - 1]
        return len(wanted) == len(levels) and all(each in ("+", level) for each, level in zip(wanted, levels))

    return any(matches_one(filter.split("/"), topic.split("/")) for filter in filters)


def judge(messages, journal, has_gaps=True, may_repeat=False):
    """Judges the journal of a subscriber that began before all messages, and has had time to catch up.

    A protocol without gaps only has to deliver what is stored. One that `may_repeat` is judged by the first arrival of each message.
    """
    reader = Reader(messages, has_gaps, may_repeat)
    for entry in journal:
        {Started: reader.start, Received: reader.receive, Told: reader.tell}[type(entry)](entry)
    reader.pass_over(list(reader.owed.values()), NEVER, "the end")
    reader.verdict.needless_gaps = reader.verdict.gaps - len(reader.needed)
    return reader.verdict


class Reader:
    """What one subscriber is owed. Messages are keyed by their identity."""

    def __init__(self, messages, has_gaps, may_repeat):
        self.messages = sorted(messages, key=lambda message: message.offset)
        self.has_gaps, self.may_repeat = has_gaps, may_repeat
        self.filters = None
        self.owed = {}  # in the order of their offsets
        self.optional = set()  # Of a filter that was added: the oracle cannot tell whether they are after the cursor.
        self.received = set()
        self.gaps = []
        self.needed = set()  # the indices of the gaps that have told of a loss
        self.verdict = Verdict()

    def start(self, entry):
        self.move(entry)
        highest = max(offsets_of(entry.cursor).values(), default=0) if entry.cursor else NEVER
        owed = {}
        for message in self.messages:
            if not matches(entry.filters, message.topic):
                self.optional.discard(id(message))
            elif self.filters is None or id(message) in self.owed:
                owed[id(message)] = message
            elif not matches(self.filters, message.topic):
                if message.published_at > entry.at or message.offset > highest:
                    owed[id(message)] = message
                else:
                    self.optional.add(id(message))
        self.filters, self.owed = entry.filters, owed

    def receive(self, entry):
        message = entry.message
        is_expected = self.owed.pop(id(message), None) or id(message) in self.optional
        self.optional.discard(id(message))
        if is_expected:
            self.received.add(id(message))
            self.pass_over(
                [each for each in self.owed_before(message.offset) if each.precedes(message)], entry.at, message
            )
            self.move(entry)
        elif not matches(self.filters, message.topic):
            self.fail(f"got {message}, which its filters do not match")
        elif id(message) not in self.received:
            self.fail(f"got {message} out of order")
        elif not self.may_repeat:
            self.fail(f"got {message} twice")

    def tell(self, entry):
        self.verdict.gaps += 1
        self.gaps.append((entry.at, entry.filters or self.filters))
        self.move(entry)

    def move(self, entry):
        """After a split, a message can be in any of the cursor's shards, so only the lowest offset has certainly passed it."""
        if offsets := entry.cursor and offsets_of(entry.cursor):
            passed = [each for each in self.owed_before(min(offsets.values()) + 1) if each.shard in offsets]
            self.pass_over(passed, entry.at, f"the cursor {entry.cursor}")

    def owed_before(self, offset):
        for message in self.owed.values():
            if message.offset >= offset:
                return
            yield message

    def pass_over(self, messages, at, place):
        for message in messages:
            del self.owed[id(message)]
            telling = {
                index
                for index, (told_at, filters) in enumerate(self.gaps)
                if told_at >= message.endangered_at and matches(filters, message.topic)
            }
            self.needed |= telling
            if message.is_stored or at < message.endangered_at:
                self.fail(f"missed the stored message {message} before {place}")
            elif self.has_gaps and not telling:
                self.fail(f"was not told of the lost message {message} before {place}")
            else:
                self.verdict.lost += 1

    def fail(self, fault):
        self.verdict.faults.append(fault)


def judge_page(stored, shown, size):
    """Returns the faults of a page that shows the newest `size` messages of a topic or more. It may still show some that are gone."""
    offsets = [message.offset for message in shown]
    if offsets != sorted(set(offsets)):
        return [f"shows the offsets {offsets}, which are repeated or out of order"]
    kept = [message for message in shown if message.is_stored]
    expected = stored[-max(size, len(kept)) :]
    return [] if kept == expected else [f"shows {len(kept)} stored messages, which are not the newest {len(expected)}"]
