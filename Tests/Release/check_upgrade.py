#!/usr/bin/python3 -B
"""Upgrades what the previous release has used for a while, goes back, lets it write, erase and split, upgrades again and finishes.

Tests/Checks/rehearsal/run does that with an empty cluster. Here the log is old, all that a release can store is in use, and visitors go on chatting.
At each stage, the clients of the earlier stages continue, and what an index finds is compared with what was published.
A second log is at its size limit. Both releases must evict only its oldest messages, and refuse only users with a limit.
"""

import argparse
import contextlib
import json
import pathlib
import random
import tempfile
import sys
import time
import types
import urllib.parse

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "Searches"))
from check_oracle import libraries_of
from release_checks import log, run

from harness import release_uses, releases, stored, traffic
from harness.access import create_token
from harness.mqtt_publisher import MQTTPublisher
from harness.node import BINARY, until
from harness.oracle.story import INTERPRETED, Story
from harness.release_uses import PATIENCE
from harness.splitting import split
from harness.workload import Workload

UPGRADE = "/v1/cluster/upgrade"
READERS = [*traffic.CLIENTS.values(), *map(traffic.member, range(20)), ["devices/7", "users/7/#"]]
SLOWEST_ERASING = 5000  # messages a second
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


def new_sample(stack, program, rules):
    sample = releases.Sample(pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory())), time.time())
    sample.program = program
    release_uses.write_access_files(sample)
    add_rules(sample, rules)
    return sample


def add_rules(sample, rules):
    with open(sample.access / "access", "a") as file:
        print(*rules, sep="\n", file=file)


def restart(node, program, nodes):
    assert node.terminate(PATIENCE) == 0, f"{node.name} did not stop cleanly"
    node.program = program
    node.start(wait=False)
    releases.wait_healthy(nodes)
    log(f"{node.name} runs {program}")


class UsedSite:
    def __init__(self, stack, old, names):
        self.sample = new_sample(stack, old, ["anyone publish load/#, subscribe load/#"])
        self.node, self.brokers = stack.enter_context(releases.running_with_database(self.sample, names))
        self.nodes = list(dict.fromkeys([*self.brokers, self.node]))
        releases.change_settings(
            self.node, {"retention": "3650d,1TiB", "topic-retention": release_uses.RULES, "unstored": "+/typing"}
        )
        self.log, self.days, self.deleted = traffic.Log(), 0, set()
        self.cursors = {}  # by the number of the first message after them
        self.notes = {}  # of the uses that wait to be continued
        self.workload, self.stage = None, 0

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
        self.notes[root] = release_uses.store(self.node, root)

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

    def check_readers(self):
        """They return with the cursors of all stages in turn. A split ends the common order of topics."""
        self.stage += 1
        for number, filters in enumerate(READERS, self.stage):
            first = list(self.cursors)[number % len(self.cursors)]
            found, expected = sorted(self.missed(filters, self.cursors[first])), self.log.matching(filters, first)
            assert found == expected, f"{filters[:3]} differ in the messages {sorted({*found} ^ {*expected})[:10]}"
        for topic in traffic.rooms(traffic.room_with(200), 10):
            events = self.node.json(f"/v1/events?topic={topic}&last=50")["events"]
            assert traffic.numbers_in(repr(events).encode()) == self.log.matching([topic])[-50:], topic

    def roll(self, nodes, program, watch=False):
        self.sample.program = self.node.database.program = program
        if program == BINARY:
            self.node.database.install()
        for node in nodes:
            restart(node, program, self.nodes)
            began = time.monotonic()
            self.check_readers()
            if watch and node in self.brokers:
                longest = longest_delivery(self.workload, began)
                log(f"while the readers returned, the slowest live message took {longest:.2f} s")
                assert longest < LATE_DELIVERY

    def kill_each_broker(self):
        """So brokers of both releases lead."""
        for broker in self.brokers:
            broker.kill()
            broker.start(wait=False)
            releases.wait_healthy(self.nodes)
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
        site.check_readers()
        site.check_chat()
        log(f"{', '.join(names)}: the upgrade is finished, and no reader has missed a message")


class FullLog:
    """One shard at its size limit. Its messages are published one by one, so retention may take only the first of them."""

    SIZE, MESSAGE = 32 << 20, 20_000
    # The rest of a stored message takes about 100 bytes.
    FEWEST_KEPT = SIZE // (MESSAGE + 200)
    USERS = ("flooder", "talker", "guest")

    def __init__(self, stack, old, names):
        rules = ["users publish chat/#", "user limited writes 100KiB/day", "user shop server"]
        self.sample = new_sample(stack, old, rules)
        self.node, brokers = stack.enter_context(releases.running(self.sample, names))
        # The edge comes early, as in Kubernetes, so that its requests reach old brokers.
        self.nodes = list(dict.fromkeys([brokers[0], self.node, *brokers]))
        releases.change_settings(self.node, {"retention": f"30d,{self.SIZE >> 20}MiB", "topic-retention": "audit=365d"})
        self.node.publish("audit", "under another rule")
        self.cursor, self.acknowledged = traffic.cursor_at_end(self.node), []

    def write(self, user, count):
        """Stops at the first refusal, and returns its text."""
        token = create_token(release_uses.TOKEN_SECRET.encode(), None if user == "guest" else user, 3600)
        for _ in range(count):
            text = f"{len(self.acknowledged)} ".ljust(self.MESSAGE, "x")
            status, _, body = self.node.request("POST", f"/v1/topics/chat/{user}", text, release_uses.bearer(token))
            if status == 429:
                return json.loads(body)["detail"]
            assert status == 200, f"{user}: {status} {body}"
            self.acknowledged.append((json.loads(body)["position"], text))
        return None

    def accept(self, user, count):
        assert not (refusal := self.write(user, count)), f"{user} was refused: {refusal}"

    def refuse(self, user, within, reason):
        refusal = self.write(user, within)
        assert refusal and reason in refusal, f"{user} got {refusal!r} instead of '{reason}'"

    def fill(self):
        self.accept("shop", self.FEWEST_KEPT // 4)
        self.accept("flooder", self.FEWEST_KEPT * 11 // 10 - len(self.acknowledged))
        until(self.check_history, PATIENCE, "the size to evict messages")

    def check_history(self):
        """A reader returns with a cursor from before the first message. Returns how many messages retention has taken."""
        found, cursor, has_gap = [], self.cursor, False
        while True:
            page = self.node.json(f"/v1/events?topic=chat/%23&cursor={cursor}")
            if "gap" in page:  # Retention can also overtake the reader.
                assert page["gap"]["reason"] == "expired", page["gap"]
                found, has_gap = [], True
            elif not page["events"] and page["cursor"] == cursor:
                break
            found += [(event["position"], event["data"]) for event in page["events"]]
            cursor = page["cursor"]
        evicted = len(self.acknowledged) - len(found)
        assert found == self.acknowledged[evicted:], "the log does not have exactly the newest acknowledged messages"
        assert len(found) >= self.FEWEST_KEPT, f"only {len(found)} messages are left"
        assert has_gap or not evicted, f"the reader has missed {evicted} messages without a gap"
        assert release_uses.data(stored.read(self.node, "audit")) == ["under another rule"]
        return evicted

    def check_only_set_limits(self):
        for user in self.USERS:
            self.accept(user, 100)
        self.refuse("limited", 10, "writes 100KiB/day")
        self.check_history()


def check_full_log(old, names):
    with contextlib.ExitStack() as stack:
        full = FullLog(stack, old, names)
        full.fill()
        full.check_only_set_limits()
        written_by_old = len(full.acknowledged)
        log(f"the old release has evicted {full.check_history()} of {written_by_old} messages")

        for node in full.nodes:
            restart(node, BINARY, full.nodes)
            for user in full.USERS:
                full.accept(user, 5)
            full.check_history()
        full.check_only_set_limits()
        finish(full.node)
        full.check_only_set_limits()

        add_rules(full.sample, ["users writes 200KiB/day"])
        talker = release_uses.bearer(create_token(release_uses.TOKEN_SECRET.encode(), "talker", 3600))
        until(lambda: "writeBytes" in repr(full.node.json("/v1/access", talker)), PATIENCE, "the node to use the limit")
        for user in full.USERS:
            full.accept(user, 10)
            full.refuse(user, 2, "writes 200KiB/day")
        full.accept("shop", 20)
        evicted = full.check_history()
        assert evicted < written_by_old, "no message of the old release is left to compare"
        log(
            f"{', '.join(names)}: users of the full log are refused only by the limits in the rules; "
            f"it has the newest {len(full.acknowledged) - evicted} messages, {written_by_old - evicted} of them from the old release"
        )


def check_old_libraries(old, seed):
    """Nothing is deleted in this story, so the oracle accepts no missing message, and no gap is due."""
    with contextlib.ExitStack() as stack:
        release = run(old, "--version").split()[1]
        story = Story(seed, stack, stack.enter_context(libraries_of(release)), checks_gaps=True, program=old)
        for add in INTERPRETED:
            add(story)

        def replace(node, program):
            def upgrade():
                assert node.terminate(PATIENCE) == 0, f"{node.name} did not stop cleanly"
                story.publish()
                node.program = program
                node.start()
                story.cluster.wait_healthy(PATIENCE)

            return upgrade

        for program in (BINARY, old, BINARY):
            for node in story.random.sample(story.cluster.nodes, len(story.cluster.nodes)):
                story.play_round(replace(node, program), story.random.choice([story.kill_leader, story.flood]))
            story.play_round(story.split, story.publish)
        finish(story.node)
        report = story.finish()
        log(f"the libraries of {release}, with the seed {seed}: {report}")
        assert not report.faults and not report.gaps


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old", type=pathlib.Path, help="the program of the previous release")
    parser.add_argument("messages", type=int, help="that the log has at first; five million are a gigabyte")
    parser.add_argument("--only", choices=("standalone", "cluster", "full", "libraries"))
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="for the story of the libraries")
    options = parser.parse_args()
    previous = options.old.absolute()
    if options.only in (None, "standalone"):
        check_used_site(previous, ["alone"], options.messages)
    if options.only in (None, "cluster"):
        check_used_site(previous, releases.BROKERS, options.messages)
    if options.only in (None, "full"):
        check_full_log(previous, ["alone"])
        check_full_log(previous, releases.BROKERS)
    if options.only in (None, "libraries"):
        check_old_libraries(previous, options.seed)
