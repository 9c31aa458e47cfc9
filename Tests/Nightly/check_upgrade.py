#!/usr/bin/python3 -B
"""Upgrades what the previous release has used for a while, goes back, lets it write, erase and split, upgrades again and finishes.

Tests/Nightly/rehearsal/run does that with an empty cluster. Here the log is old, all that a release can store is in use, and visitors go on chatting.
At each stage, the clients of the earlier stages continue, and what an index finds is compared with what was published.
"""

import argparse
import contextlib
import itertools
import json
import pathlib
import random
import tempfile
import time
import types
import urllib.parse

from check_oracle import unpack_first_release
from release_checks import log

from harness import release_uses, releases, traffic
from harness.mqtt_publisher import MQTTPublisher
from harness.node import BINARY, until
from harness.oracle.story import INTERPRETED, Story
from harness.release_uses import PATIENCE
from harness.splitting import split
from harness.workload import Workload

UPGRADE = "/v1/cluster/upgrade"
READERS = [*traffic.CLIENTS.values(), *map(traffic.member, range(20)), ["devices/7", "users/7/#"]]
# Without an index, each reader scans the whole log. So at each stage, as many return as scan this many messages together.
SCANNED_MESSAGES = 10_000_000
SLOWEST_ERASING = SLOWEST_INDEXING = 5000  # messages a second
UNINDEXED = "tidings_journal_unindexed_bytes"
MUCH_UNINDEXED = 128 << 20  # From here on, the status shows the progress.
LATE_DELIVERY = 3  # seconds, after which the status calls live messages late


def finish(node):
    until(lambda: not node.json(UPGRADE)["obstacles"], PATIENCE, "the reports of all nodes")
    status, _, body = node.request("POST", UPGRADE, timeout=PATIENCE)
    assert status == 200, body
    until(lambda: node.json(UPGRADE)["finished"], PATIENCE, "the upgrade to finish")


def longest_delivery(workload, since):
    """Returns the longest time from a publish to its first subscriber. The others may be reconnecting."""
    workload.wait_for_publishes(PATIENCE)
    arrivals = {}
    for subscriber in workload.subscribers:
        for (topic, _, data), moment in zip(list(subscriber.events), subscriber.received_at):
            arrivals[topic, int(data)] = min(moment, arrivals.get((topic, int(data)), moment))
    return max(
        arrivals.get((publisher.topic, number), time.monotonic()) - sent
        for publisher in workload.publishers
        for number, sent in zip(publisher.acknowledged, list(publisher.sent_at))
        if sent >= since
    )


class UsedSite:
    def __init__(self, stack, old, names):
        self.sample = releases.Sample(pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory())), time.time())
        self.sample.program = old
        release_uses.write_access_files(self.sample)
        with open(self.sample.access / "access", "a") as rules:
            rules.write("anyone publish load/#, subscribe load/#\n")
        self.node, self.brokers = stack.enter_context(releases.running_with_database(self.sample, names))
        self.nodes = list(dict.fromkeys([*self.brokers, self.node]))
        releases.change_settings(
            self.node, {"retention": "3650d,1TiB", "topic-retention": release_uses.RULES, "unstored": "+/typing"}
        )
        self.log, self.days, self.deleted = traffic.Log(), 0, set()
        self.cursors = {}  # by the number of the first message after them
        self.notes = {}  # of the uses that wait to be continued
        self.workload, self.readers = None, itertools.cycle(enumerate(READERS))

    def chat(self, stack):
        device = MQTTPublisher([types.SimpleNamespace(port=self.node.mqtt)], "load/device", 5, 0)
        topics = [f"load/{number}" for number in range(3)]
        self.workload = stack.enter_context(Workload(None, topics, 5, edges=[self.node], more_publishers=[device]))

    def check_chat(self):
        self.workload.wait_for_publishes(PATIENCE)
        report = self.workload.finish().check()
        print(report, flush=True)
        assert not report.unknown

    def write(self, count):
        self.cursors[self.log.count] = traffic.cursor_at_end(self.node)
        headers = f"Authorization: Bearer {self.node.token}\r\n"
        while count > 0:
            topics = [topic for topic in traffic.day(self.days) if topic not in self.deleted][:count]
            traffic.send(self.node, traffic.requests(self.log.add(topics), headers=headers))
            self.days, count = self.days + 1, count - len(topics)
        log(f"the log has {self.log.count} messages")

    def use(self, root):
        self.notes[root] = release_uses.store(self.node, root, uses=release_uses.BEFORE_FINISHING)

    def continue_uses(self):
        for root, notes in self.notes.items():
            release_uses.verify(self.node, root, notes)
            log(f"the clients of the round '{root}' have continued")
        self.notes = {}

    def erase_and_split(self, topic):
        """A split begins the erasing at once. It writes the segments again, so their index no longer fits."""
        self.sample.run("topics", "delete", topic, "--yes", "--url", self.node.url, "--token", self.node.token)
        self.deleted.add(topic)
        oldest = traffic.payload(self.log.by_topic.pop(topic)[0]).encode()
        split(self.node, to=3, together=["+/messages"])
        patience = PATIENCE + self.log.count / SLOWEST_ERASING
        until(lambda: not any(each.files_with(oldest) for each in self.brokers), patience, f"{topic} to be erased")
        releases.wait_healthy(self.nodes)

    def missed(self, filters, cursor):
        numbers, query = [], urllib.parse.urlencode([("topic", each) for each in filters])
        while True:
            status, _, body = self.node.request("GET", f"/v1/events?{query}&cursor={cursor}", timeout=5 * PATIENCE)
            assert status == 200, body
            page = json.loads(body)
            assert "gap" not in page, f"{filters[:3]} got {page['gap']}"
            if not page["events"] and page["cursor"] == cursor:
                return numbers
            numbers += traffic.numbers_in(repr(page["events"]).encode())
            cursor = page["cursor"]

    def check_readers(self, count=None):
        """They return with a cursor of each stage. A split ends the common order of topics."""
        count = count or max(1, min(len(READERS), SCANNED_MESSAGES // self.log.count))
        for number, filters in itertools.islice(self.readers, count):
            first = list(self.cursors)[number % len(self.cursors)]
            found, expected = sorted(self.missed(filters, self.cursors[first])), self.log.matching(filters, first)
            assert found == expected, f"{filters[:3]} differ in the messages {sorted({*found} ^ {*expected})[:10]}"
        for topic in traffic.rooms(traffic.room_with(200), 10):
            events = self.node.json(f"/v1/events?topic={topic}&last=50")["events"]
            assert traffic.numbers_in(repr(events).encode()) == self.log.matching([topic])[-50:], topic

    def watch_indexing(self):
        """While brokers index the old log, the status shows the progress, readers return, and live messages are not late."""
        began, shown, rounds = time.monotonic(), set(), 0

        def is_indexed():
            nonlocal rounds
            left = max(broker.metric(UNINDEXED) for broker in self.brokers)
            shown.update(each for each in self.node.json("/v1/cluster")["cluster"]["notices"] if "no index" in each)
            self.check_readers()
            rounds += 1
            return left < MUCH_UNINDEXED // 100

        first = max(broker.metric(UNINDEXED) for broker in self.brokers)
        until(is_indexed, PATIENCE + self.log.count / SLOWEST_INDEXING, "the index of the old log")
        # The status is a moment behind the metric.
        assert shown or first < 4 * MUCH_UNINDEXED, "the status has not shown the progress"
        longest = longest_delivery(self.workload, began)
        log(
            f"indexed {first / 1e6:.0f} MB in {time.monotonic() - began:.0f} s; readers returned {rounds} times, "
            f"the status had {len(shown)} notices, and the slowest live message took {longest:.2f} s"
        )
        assert longest < LATE_DELIVERY

    def start(self, node):
        node.start(wait=False)
        releases.wait_healthy(self.nodes)

    def roll(self, nodes, program, watch=False):
        self.sample.program = self.node.database.program = program
        if program == BINARY:
            self.node.database.install()
        for node in nodes:
            assert node.terminate(PATIENCE) == 0, f"{node.name} did not stop cleanly"
            node.program = program
            self.start(node)
            if watch and node in self.brokers:
                self.watch_indexing()
            self.check_readers()
            log(f"{node.name} runs {program}")

    def kill_each_broker(self):
        """So brokers of both releases lead."""
        for broker in self.brokers:
            broker.kill()
            self.start(broker)
            self.write(1000)
            self.check_readers()


def check_used_site(old, names, messages):
    with contextlib.ExitStack() as stack:
        site = UsedSite(stack, old, names)
        site.write(messages)
        site.use("old")
        site.chat(stack)
        early = list(dict.fromkeys([site.brokers[0], site.node]))
        site.roll(early, BINARY, watch=True)
        site.continue_uses()
        site.kill_each_broker()
        site.roll([node for node in site.nodes if node not in early], BINARY, watch=True)
        site.write(messages // 10)
        site.use("new")

        site.roll(site.nodes, old)
        site.continue_uses()
        site.write(messages // 10)
        site.erase_and_split(traffic.rooms(traffic.room_with(2000))[0])
        site.write(messages // 10)
        site.use("back")

        site.roll(site.nodes, BINARY)
        finish(site.node)
        site.continue_uses()
        site.check_readers(len(READERS))
        site.check_chat()
        log(f"{', '.join(names)}: the upgrade is finished, and no reader has missed a message")


def check_old_libraries(old, seed):
    """Nothing is deleted in this story, so the oracle accepts no missing message, and no gap is due."""
    with contextlib.ExitStack() as stack:
        root = unpack_first_release(stack.enter_context(tempfile.TemporaryDirectory()))
        story = Story(seed, stack, root, checks_gaps=False, program=old)
        for add in INTERPRETED:
            add(story)

        def restart(node, program):
            def upgrade():
                assert node.terminate(PATIENCE) == 0, f"{node.name} did not stop cleanly"
                story.publish()
                node.program = program
                node.start()
                story.cluster.wait_healthy(PATIENCE)

            return upgrade

        for program in (BINARY, old, BINARY):
            for node in story.random.sample(story.cluster.nodes, len(story.cluster.nodes)):
                story.play_round(restart(node, program), story.random.choice([story.kill_leader, story.flood]))
            story.play_round(story.split, story.publish)
        finish(story.node)
        report = story.finish()
        log(f"the libraries of 0.3.0, with the seed {seed}: {report}")
        assert not report.faults and not report.gaps


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old", type=pathlib.Path, help="the program of the previous release")
    parser.add_argument("messages", type=int, help="that the log has at first; five million are a gigabyte")
    parser.add_argument("--only", choices=("standalone", "cluster", "libraries"))
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="for the story of the libraries")
    options = parser.parse_args()
    previous = options.old.absolute()
    if options.only in (None, "standalone"):
        check_used_site(previous, ["alone"], options.messages)
    if options.only in (None, "cluster"):
        check_used_site(previous, releases.BROKERS, options.messages)
    if options.only in (None, "libraries"):
        check_old_libraries(previous, options.seed)
