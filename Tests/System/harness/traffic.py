"""The log of a site with many rooms, users and devices, in which each client wants only a few topics.

A day has 140,000 messages of 100 bytes: 60 % in 100,000 rooms, 20 % for 50,000 users, and 20 % from 5,000 devices. A week takes about 220 MB.
Each message begins with its number in the log, so a client can be checked in any format without parsing that format.
"""

import array
import collections
import itertools
import random
import re

from .wire import Wire

MESSAGES_PER_DAY = 140_000
ROOMS, USERS, DEVICES = 100_000, 50_000, 5_000
# Room N has 1/N of the messages of the first one (Zipf's law).
ROOM_WEIGHTS = list(itertools.accumulate(1 / room for room in range(1, ROOMS + 1)))
# Members stay out of the busiest rooms. One of them then misses about 1,700 messages in a week.
BUSIEST_ROOM_OF_MEMBERS = 80
MESSAGES_IN_FLIGHT = 500
# The options of a node that keeps years of this. The memory decides the size of a segment.
OPTIONS = ("--shards", "1", "--retention", "3650d,1TiB", "--memory", "2GiB")

NUMBER = re.compile(rb"<(\d{9})>")
PADDING = "x" * 87  # The quotes of JSON complete the 100 bytes.


def payload(number):
    return f"<{number:09}>{PADDING}"


def numbers_in(data):
    """Returns the numbers of the messages in any bytes that a client has received."""
    return list(map(int, NUMBER.findall(data)))


def room_with(lines_per_day):
    """Returns the number of the room that has about this many messages in a day."""
    return round(0.6 * MESSAGES_PER_DAY / ROOM_WEIGHTS[-1] / lines_per_day)


def rooms(first, count=1):
    return [f"chat/{room}" for room in range(first, first + count)]


def member(number):
    """Returns the filters of a client with an inbox and 20 rooms."""
    generator, joined = random.Random(f"member {number}"), set()
    while len(joined) < 20:
        joined.add(int(BUSIEST_ROOM_OF_MEMBERS * (ROOMS / BUSIEST_ROOM_OF_MEMBERS) ** generator.random()))
    return [f"users/{number % USERS}/inbox", *(f"chat/{room}" for room in sorted(joined))]


CLIENTS = {
    "a room of 50 lines a day": rooms(room_with(50)),
    "a room of 300 lines a day": rooms(room_with(300)),
    "200 rooms of one line a day": rooms(room_with(1), 200),
    "users/me/#, three a day": ["users/me/#"],
    "a member of 20 rooms": member(USERS - 1),
}
# These filters need the part of the index under their first level, or all of it.
WILDCARD_CLIENTS = {
    "devices/+/alarm, four a day": ["devices/+/alarm"],
    "chat/+/typing, one a day": ["chat/+/typing"],
    "an inbox and +/news": ["users/me/inbox", "+/news"],
}


def day(number, more=()):
    """Returns the topics of the messages of a day, in order. `more` are mixed in. The same day is always the same."""
    generator, fifth = random.Random(f"day {number}"), MESSAGES_PER_DAY // 5
    topics = [f"chat/{room}" for room in generator.choices(range(1, ROOMS + 1), cum_weights=ROOM_WEIGHTS, k=3 * fifth)]
    topics += [
        f"users/{box // 2}/{'badge' if box % 2 else 'inbox'}" for box in generator.choices(range(2 * USERS), k=fifth)
    ]
    topics += [f"devices/{device}" for device in generator.choices(range(DEVICES), k=fifth - 9)]
    topics += [f"devices/{device}/alarm" for device in generator.choices(range(DEVICES), k=4)]
    topics += ["users/me/inbox", "users/me/inbox", "users/me/badge", "chat/7/typing", "site/news", *more]
    generator.shuffle(topics)
    return topics


class Log:
    """Knows the numbers of the messages of each topic."""

    def __init__(self):
        self.count = 0
        self.by_topic = collections.defaultdict(lambda: array.array("I"))

    def add(self, topics):
        """Notes a message for each of the topics. Returns them as pairs of number and topic."""
        messages = list(enumerate(topics, self.count))
        for number, topic in messages:
            self.by_topic[topic].append(number)
        self.count += len(messages)
        return messages

    def matching(self, filters, first=0):
        """Returns the numbers that a client must receive, from the message `first` on."""
        topics = {each for each in filters if each in self.by_topic}
        patterns = [
            re.escape(each).replace(r"\+", "[^/]*").replace(r"/\#", "(/.*)?").replace(r"\#", ".*")
            for each in filters
            if "+" in each or "#" in each
        ]
        if patterns:
            topics.update(filter(re.compile("|".join(patterns)).fullmatch, self.by_topic))
        return sorted(number for topic in topics for number in self.by_topic[topic] if number >= first)


def requests(messages, method="POST", size=100, headers=""):
    """Yields pipelined requests for what `Log.add` has returned, each part with their number. They cost less than a batch, which the node must parse."""
    rest = f"HTTP/1.1\r\nHost: localhost\r\n{headers}Content-Type: application/json\r\nContent-Length: {size}\r\n\r\n"
    end = "x" * (size - 100) + '"'
    for start in range(0, len(messages), MESSAGES_IN_FLIGHT):
        part = messages[start : start + MESSAGES_IN_FLIGHT]
        text = "".join([f'{method} /v1/topics/{topic} {rest}"{payload(number)}{end}' for number, topic in part])
        yield text.encode(), len(part)


def send(node, parts):
    """Stores the messages of `requests`, in order."""
    with Wire(node.port, timeout=60) as wire:
        for data, count in parts:
            wire.send(data)
            # Each answer ends with the only brace in it.
            while wire.buffer.count(b"}") < count:
                assert wire.receive_more(), "the node has closed the connection"
            answers, wire.buffer = wire.buffer, b""
            assert answers.count(b"HTTP/1.1 200 ") == count, answers[answers.find(b"problem+json") :][:500]


def publish(node, messages, method="POST"):
    send(node, requests(messages, method))


def cursor_at_end(node):
    return node.json("/v1/events?topic=%23")["cursor"]
