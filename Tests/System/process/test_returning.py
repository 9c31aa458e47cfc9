"""Coming back costs what a client has missed, and housekeeping what it changes, whatever else the log contains.

The log is a week of harness/traffic.py. The kernel counts the bytes that the node reads. The bounds say what users need: do not raise them.
"""

import contextlib
import datetime
import json
import re
import time

import pytest

from harness import mercure, traffic
from harness.clock import SkippingClock
from harness.node import ROOT, Node, free_port, until
from harness.returning import (
    BYTES_AFTER_LEAVING,
    Bystander,
    Crowd,
    Meter,
    Subscriber,
    allowed,
    is_quiet,
    wait_until_alone,
)
from harness.ways_to_read import LAST, TIMEOUT, TOKEN_SECRET, WAYS, Visit
from harness.websocket import WebSocket
from process.test_access_matrix import REQUESTS, TRANSPORTS

DAYS = 7
SEGMENT_BYTES = 64 << 20
BYTES_FOR_NO_CHANGE = 100_000_000
CHECKED_BYTES_PER_SECOND = 5 << 20
HOUR = 3600

CASES = [
    (name, kind) for name, way in WAYS.items() for kind in ("room", "prefix") if kind == "room" or way.takes_wildcards
]
CLIENTS = traffic.CLIENTS | {
    "a wildcard for the last level": ["users/me/+"],
    "a thousand quiet rooms": traffic.rooms(traffic.room_with(1), 1000),
    "a thousand prefixes": [f"users/{user}/#" for user in range(1000)],
    "a room in which nothing was said": ["chat/silent"],
}


class ClockedNode(Node):
    clock = None

    def command(self):
        return [*self.clock.prefix, *super().command()]


class Week:
    """A node with a week of traffic, which each client has missed. Each case has topics of its own, so that no cache answers."""

    def __init__(self, node, mqtt_port):
        self.node, self.log = node, traffic.Log()
        self.cursor = traffic.cursor_at_end(node)
        left = datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        self.visits, self.topics, daily = {}, {}, []
        for index, (name, kind) in enumerate(CASES):
            way = WAYS[name]
            if kind == "room":
                filter = topic = f"{way.prefix}chat/{name}"
                daily += [topic] * 50
            else:
                filter, topic = f"{way.prefix}users/{name}/#", f"{way.prefix}users/{name}/inbox"
                daily += [topic, topic, topic.replace("inbox", "badge")]
            self.topics[name, kind] = topic
            self.visits[name, kind] = Visit(node, mqtt_port, f"client-{index}", filter, self.cursor, left)
            if way.leave:
                way.leave(self.visits[name, kind])
        for day in range(DAYS):
            self.publish(traffic.day(day, daily))
        assert node.metric("tidings_journal_bytes") > 3 * SEGMENT_BYTES

    def publish(self, topics, method="POST"):
        traffic.publish(self.node, self.log.add(topics), method)

    def settle(self):
        until(lambda: is_quiet(self.node, seconds=2), 120, "the node to stop reading")

    def crowd(self, clients):
        return Crowd([self.node], self.cursor, [(filters, self.log.matching(filters)) for filters in clients])

    def members(self):
        return self.crowd(map(traffic.member, range(200)))


@pytest.fixture(scope="module")
def week(tmp_path_factory):
    folder, mqtt_port = tmp_path_factory.mktemp("week"), free_port()
    (folder / "secret").write_text(TOKEN_SECRET)
    node = ClockedNode(
        *traffic.OPTIONS,
        "--jwt-secret-file",
        str(folder / "secret"),
        "--mqtt",
        f"127.0.0.1:{mqtt_port}",
        *mercure.configure(folder, shop=mercure.HUB),
    )
    node.clock = SkippingClock(folder)
    with node:
        written = Week(node, mqtt_port)
        written.settle()
        yield written


def test_all_ways_are_measured():
    """Each transport, each start of a read, and each protocol and feature that reads old messages has a way in ways_to_read.py"""
    assert {way.transport for way in WAYS.values()} - {None} == set(TRANSPORTS) - set(REQUESTS)

    source = "".join(path.read_text() for path in ROOT.glob("Sources/Base/ShardAPI/*.swift"))
    starts = re.findall(
        r"^  case (\w+)", re.search(r"enum ReadStart.*?^}", source, re.DOTALL | re.MULTILINE)[0], re.MULTILINE
    )
    answered_from_memory = {"latest", "topics", "values", "state", "expiry"}
    returns_all_it_reads = {"entries"}  # The log of a continuous backup has no filter.
    assert {way.start for way in WAYS.values()} == set(starts) - answered_from_memory - returns_all_it_reads

    modules = {
        path.name
        for folder in ("Protocols", "Features")
        for path in (ROOT / "Sources" / folder).iterdir()
        if path.is_dir()
    }
    without_a_backlog = {"Codecs", "Redis", "Pusher", "Presence", "ManagedAccess", "Failures", "Streams"}
    # A backup wants the whole log, a lag is estimated from one page, and the relay of a database follows the end of the log.
    without_a_client = {"Admin", "Inspection", "Postgres"}
    assert {way.module for way in WAYS.values()} == modules - without_a_backlog - without_a_client


@pytest.mark.parametrize(("name", "kind"), CASES)
def test_way(week, name, kind):
    """A room of 50 lines a day, or a user's three messages a day, cost only these, in every way to read them"""
    way, visit = WAYS[name], week.visits[name, kind]
    week.publish([week.topics[name, kind]], "PUT")
    visit.missed = week.log.matching([visit.filter])
    meter = Meter(week.node)
    assert way.read(visit) == visit.missed[way.wants]
    assert meter.bytes <= allowed(len(visit.missed[way.wants]))


@pytest.mark.parametrize("name", CLIENTS)
def test_client(week, name):
    """A client costs what it has missed, whatever its filters are"""
    filters = CLIENTS[name]
    # The node can only deliver this one when it has passed the whole log.
    week.publish([re.sub("[+#]", "inbox", filters[0])])
    meter = Meter(week.node)
    with week.crowd([filters]) as crowd:
        crowd.catch_up(lambda: meter.bytes > allowed(crowd.missed) or meter.seconds > TIMEOUT)
    assert meter.bytes <= allowed(crowd.missed)
    assert crowd.current == 1


@pytest.mark.slow
def test_crowd(week):
    """200 members return at once. All get their messages, no stream ends, and another user is served meanwhile"""
    meter = Meter(week.node)
    with Bystander(week.node, week.log) as bystander, week.members() as crowd:
        bound = allowed(crowd.missed, resumes=200)
        crowd.catch_up(lambda: meter.bytes > bound or meter.seconds > 3 * TIMEOUT)
    assert meter.bytes <= bound
    assert (crowd.current, crowd.ended, bystander.failures) == (200, 0, [])


@pytest.mark.slow
def test_crowd_leaves(week):
    """When a crowd leaves before it has caught up, the node stops reading for it"""
    meter = Meter(week.node)
    with week.members() as crowd:
        crowd.catch_up(lambda: crowd.received > 0 or meter.seconds > 2)
    wait_until_alone(week.node)
    meter = Meter(week.node)
    until(lambda: is_quiet(week.node) or meter.bytes > BYTES_AFTER_LEAVING, TIMEOUT, "the node to stop reading")
    assert meter.bytes <= BYTES_AFTER_LEAVING


@pytest.mark.slow
def test_greedy_client(week):
    """A client that asks for most of the log with a thousand filters, comes again and again, and never reads, stops nobody, and costs far less than it asks for"""
    meter, attempts = Meter(week.node), 20
    with Bystander(week.node, week.log) as bystander, contextlib.ExitStack() as stack:
        for attempt in range(attempts):
            greedy = Subscriber(week.node.port, traffic.rooms(1, 1000 - attempt), week.cursor, [], number=1000)
            stack.enter_context(greedy.socket)
            with week.crowd([traffic.member(attempt)]) as other:
                other.catch_up(lambda: meter.seconds > 3 * TIMEOUT)
            assert other.current == 1
            if attempt % 4:
                greedy.socket.close()
    week.settle()
    assert bystander.failures == []
    # Each attempt can fill the buffers of its socket.
    assert meter.bytes <= attempts * week.node.metric("tidings_journal_bytes") / 10


def test_rule_for_no_topic(week):
    """A new rule that matches no topic, and its preview, do not read the log"""
    meter = Meter(week.node)
    for path in ("/v1/settings?dryRun=true", "/v1/settings"):
        status, _, answer = week.node.request(
            "POST", path, json.dumps({"topic-retention": "nothing/#=1h"}), timeout=TIMEOUT
        )
        assert status == 200, answer
    week.settle()
    assert meter.bytes <= BYTES_FOR_NO_CHANGE


def read_beside_the_check(node, meter):
    """Waits until the node reads no faster than its paced check of the disk. Returns the bytes beyond that check."""

    def is_only_checking():
        recent = Meter(node)
        time.sleep(3)
        return recent.bytes <= 1.2 * CHECKED_BYTES_PER_SECOND * recent.seconds

    until(is_only_checking, 120, "the node to read no faster than its check of the disk")
    return meter.bytes - CHECKED_BYTES_PER_SECOND * meter.seconds


@pytest.fixture(scope="module")
def erased(week):
    """Deletes a new topic of one message, and waits until it has left the disk. Returns the bytes that were read for that."""
    week.node.publish("new/topic", "a-secret-to-erase")
    meter = Meter(week.node)
    assert week.node.request("DELETE", "/v1/streams/new/topic")[0] == 204
    # So small a deletion waits for an hour. The next check of the disk is due by then too.
    week.node.clock.set(2 * HOUR)
    until(lambda: week.node.metric("tidings_journal_erased_bytes_total") > 0, 120, "the node to erase")
    until(lambda: not week.node.files_with(b"a-secret-to-erase"), 120, "the message to leave the disk")
    return read_beside_the_check(week.node, meter)


def test_deleting_a_new_topic(erased):
    """Deleting a new topic of one message reads at most two segments"""
    assert erased <= 2 * SEGMENT_BYTES


@pytest.mark.usefixtures("erased")
def test_start_after_erasing(week):
    """A start after everything was erased does not read the log again, except for the paced check of the disk"""
    assert week.node.terminate() == 0
    meter = Meter(week.node.start(wait=False))
    week.node.wait_ready(TIMEOUT)
    assert read_beside_the_check(week.node, meter) <= BYTES_FOR_NO_CHANGE


@pytest.fixture(scope="module")
def flooded():
    """A node whose room has some messages, and after them 110,000 that have expired."""
    log = traffic.Log()
    with Node("--shards", "1") as node:
        traffic.publish(node, log.add(["room"] * 2 * LAST))
        for _ in range(11):
            assert (
                node.request(
                    "POST",
                    "/v1/publish",
                    json.dumps([{"topic": "room", "data": "", "ttl": "1ms"}] * 10_000),
                    timeout=TIMEOUT,
                )[0]
                == 200
            )
        yield node, log.matching(["room"])


def test_history_behind_expired_messages(flooded):
    """No number of expired messages makes the history of a topic unreadable"""
    node, stored = flooded
    assert WAYS["history"].read(Visit(node, None, "reader", "room", None, None)) == stored


def test_last_behind_expired_messages(flooded):
    """The same holds for its last messages"""
    node, stored = flooded
    with contextlib.closing(WebSocket(node.port, timeout=TIMEOUT)) as connection:
        connection.subscribe("room", last=LAST)
        assert (
            Visit(node, None, "reader", "room", None, None, stored).collect(lambda: connection.receive()[1])
            == stored[-LAST:]
        )
