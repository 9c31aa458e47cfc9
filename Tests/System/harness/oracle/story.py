"""A story: devices sleep, return on other nodes and change their filters, while rules change, topics are deleted, shards split, nodes die, and the cluster is restored.

The seed decides what happens, but not the timing. One thread does everything, so the oracle knows the order of all that it has caused.
"""

import collections
import contextlib
import dataclasses
import itertools
import json
import math
import pathlib
import random
import shutil
import tempfile
import time
import unittest
import urllib.parse

from .. import adapters, javascript, mercure, stored
from ..browser import Browser
from ..clients import PATIENCE, running
from ..cluster import Cluster
from ..node import BINARY, until
from ..splitting import applications, set_rules, split
from . import devices
from .judge import NEVER, Message, Received, Started, Told, judge, judge_page, matches

ROOMS = [f"chat/{number}" for number in range(17)]
TYPING = [f"typing/{number}" for number in range(3)]
HUB = devices.MercurePage.PREFIX
UPDATES = [f"{HUB}{name}" for name in ("chat/0", "chat/1", "typing/0")]
BUSY = [*ROOMS[:3], *TYPING, "devices/1/state"]
# These get nothing before the end, but share their rules with busy topics.
QUIET, QUIET_FILTERS = ["typing/ann", "devices/7/state"], ["typing/ann", "devices/7/#"]
FILTERS = [*BUSY, *QUIET_FILTERS, "chat/#", "typing/+", "+/0"]
HUB_FILTERS = [*UPDATES, f"{HUB}chat/+"]
# The filters whose messages live for a second.
BRIEF = [
    ["typing/#", f"{HUB}typing/#"],
    ["typing/1", "devices/#", f"{HUB}chat/1"],
    ["typing/#", "chat/2", f"{HUB}typing/#"],
]
PAGE_SIZE = 5
LONGEST_SLEEP = 540  # seconds; the libraries accept no longer time for retries
QUIET_TIME = 0.4  # seconds without an arrival after which the story goes on; no verdict depends on it
MOST_CONNECTIONS = 3  # of a Mercure page at the end, when nothing disturbs it


@dataclasses.dataclass
class Report:
    faults: list
    lost: int
    gaps: int
    needless_gaps: int

    def add(self, other, source):
        self.faults += [f"{source}{fault}" for fault in other.faults]
        self.lost += other.lost
        self.gaps += other.gaps
        self.needless_gaps += other.needless_gaps

    def __str__(self):
        share = f"{self.needless_gaps / max(self.gaps, 1):.0%}"
        summary = f"{len(self.faults)} faults; subscribers lost {self.lost} messages and got {self.gaps} gaps, of which {self.needless_gaps} ({share}) were needless"
        return "\n".join([*self.faults, summary])


@dataclasses.dataclass
class Backup:
    folder: pathlib.Path
    step: int
    shards: int


def play(seed, clients, acts=1):
    """Plays a story for these clients. In each act, every kind of event happens."""
    print(f"the oracle's seed is {seed}", flush=True)
    with contextlib.ExitStack() as stack:
        story = Story(seed, stack)
        for add in clients:
            add(story)
        for act in range(acts):
            # A pause takes long, so a story of one act has none.
            story.play_act(story.pause_edge if act > 0 else story.publish)
            if act > 0:
                story.play_restores()
        return story.finish()


class Story:
    def __init__(self, seed, stack, program=BINARY):
        self.random, self.stack = random.Random(seed), stack
        self.folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.cluster = Cluster(shards=1, options=applications(self.folder))
        self.mqtt_ports = self.cluster.serve_mqtt()
        self.http_ports = [edge.port for edge in self.cluster.edges]
        for node in self.cluster.nodes:
            node.program = program
        stack.enter_context(self.cluster)
        self.step = 0
        self.messages = {}  # by their text
        self.numbers = itertools.count()
        self.brief = []
        self.shards = 1
        self.backup = None  # that of the next restore
        self.links = []
        self.journals = {}  # by subscriber
        self.openings = collections.Counter()  # by Mercure page, since the last messages were published
        self.pages = {}  # their topics, by name
        self.tab = None
        self.first_cursor = self.node.json("/v1/events?topic=%23")["cursor"]

    @property
    def node(self):
        return self.cluster.running(self.cluster.edges)[0]

    # -- The clients

    def add_javascript(self):
        self.open_tab()
        for transport in javascript.transports():
            client = f"tidings.js over {transport}"
            self.tab.call("connect", client, self.add_link(self.http_ports).url, transport)
            self.add_subscribers(lambda name: devices.JavaScript(name, self.tab, client), client)

    def add_react(self):
        transport = self.random.choice(javascript.transports())
        self.open_tab().call("connect", "React", self.add_link(self.http_ports).url, transport)
        self.add_subscribers(
            lambda name: devices.ReactHook(name, self.tab, "React"), f"useSubscription over {transport}"
        )
        # What a page shows after a gap is a matter of gaps.
        for hook, topics in [("useHistory", ROOMS), ("useLoaded", BUSY)]:
            for topic in topics:
                self.tab.call(hook, "React", topic, PAGE_SIZE)
                self.pages[f"{hook} {topic}"] = topic

    def add_mercure(self):
        first_id = self.post_update({"topic": "first"})
        for name in ("Mercure 1", "Mercure 2", "Mercure 3"):
            page = devices.MercurePage(name, self.open_tab(), self.add_link(self.http_ports))
            self.add(page, self.draw_filters(page), first_id)

    def add_python(self):
        self.add_driver(devices.python_driver())

    def add_swift(self):
        self.add_driver(devices.swift_driver(self.folder))

    def add_other_libraries(self):
        """Adds every further library that has an adapter, always in its present version."""
        for name in sorted(set(adapters.selected()) - {"javascript", "python", "swift"}):
            with contextlib.suppress(unittest.SkipTest):  # test_adapters.py reports a missing compiler.
                for variant, command in adapters.build(name).items():
                    self.add_driver(devices.Library(variant, command))

    def add_driver(self, library):
        client = self.stack.enter_context(library).connect(self.add_link(self.http_ports).url, retry_for=LONGEST_SLEEP)
        self.add_subscribers(lambda name: devices.InDriver(name, client), library.name)

    def add_paho(self):
        for kind, name in ((devices.Paho, "paho with a cursor"), (devices.PahoSession, "paho with a session")):
            self.add_subscribers(lambda each: kind(each, self.add_link(self.mqtt_ports)), name)

    def open_tab(self):
        self.tab = self.tab or devices.Tab(self.stack.enter_context(Browser()), f"{self.node.url}/healthz", self.folder)
        return self.tab

    def add_link(self, ports):
        self.links.append(self.stack.enter_context(running(devices.Link(ports))))
        return self.links[-1]

    def add_subscribers(self, create, name):
        """One reads topics of several rules, one has little to read, and the third is drawn."""
        for number, filters in enumerate((["chat/0", "typing/#"], QUIET_FILTERS, None), 1):
            subscriber = create(f"{name} {number}")
            self.add(subscriber, filters or self.draw_filters(subscriber), self.first_cursor)

    def add(self, subscriber, filters, cursor):
        self.journals[subscriber] = []
        self.subscribe(subscriber, filters, cursor)
        if not isinstance(subscriber, devices.InTab):
            self.stack.callback(subscriber.stop)

    def draw_filters(self, subscriber):
        is_mercure = isinstance(subscriber, devices.MercurePage)
        return self.random.sample(HUB_FILTERS if is_mercure else FILTERS, self.random.randint(2, 3))

    def subscribe(self, subscriber, filters, cursor):
        subscriber.filters = filters
        self.journals[subscriber].append(
            Started(self.step, filters, None if isinstance(subscriber, devices.MercurePage) else cursor)
        )
        subscriber.saved = [(len(self.journals[subscriber]), cursor)]
        subscriber.start(filters, cursor)

    def restart(self, subscriber):
        """The application returns with its cursor. If it saves one for each arrival, its last saves may be lost, with what it had made of them."""
        forgotten, changes, filters = (
            self.random.choice([0, 0, 3, 20]),
            self.random.random() < 0.5,
            self.draw_filters(subscriber),
        )
        cursor = subscriber.stop()
        self.collect()
        if not cursor:
            length, cursor = subscriber.saved[max(0, len(subscriber.saved) - 1 - forgotten)]
            del self.journals[subscriber][length:]
        self.subscribe(subscriber, filters if changes else subscriber.filters, cursor)

    def collect(self):
        """Writes all arrivals into the journals. Returns whether there were any."""
        if self.tab:
            self.tab.collect()
        has_news = False
        for subscriber, journal in self.journals.items():
            while subscriber.arrivals:
                item = subscriber.arrivals.popleft()
                assert "error" not in item, f"{subscriber.name} has failed: {item['error']}"
                if "opened" in item:
                    self.openings[subscriber] += 1
                    continue
                has_news = True
                cursor = item.get("cursor") if subscriber.has_gaps else None
                if "gap" in item:
                    journal.append(Told(self.step, item.get("topics"), cursor))
                else:
                    journal.append(Received(self.step, self.messages[item["text"]], cursor))
                if item.get("cursor"):
                    subscriber.saved.append((len(journal), item["cursor"]))
        return has_news

    # -- The course

    def play_act(self, further_upset):
        losses = [self.delete, self.delete, self.change_rules, self.change_rules, self.expire]
        upsets = [self.split, self.kill_edge, self.kill_leader, self.flood, further_upset]
        for loss, upset in zip(self.random.sample(losses, len(losses)), self.random.sample(upsets, len(upsets))):
            self.play_round(loss, upset)

    def play_restores(self):
        """Two restores in a row, of which one lacks a split. Then two restores of the same cluster, in any order of their backups."""
        for upset in self.random.sample([self.split, self.flood], 2):
            self.play_round(self.back_up)
            self.play_round(upset)
            self.play_round(self.restore)
        self.play_round(self.back_up)
        older = self.backup
        self.play_round(self.random.choice([self.split, self.publish]))
        if self.random.random() < 0.5:
            self.play_round(self.back_up)
        self.play_round(self.restore)
        self.play_round(self.random.choice([self.split, self.publish]))
        self.backup = older
        self.play_round(self.restore)

    def play_round(self, *events):
        """Most devices sleep during the events, and then return."""
        for link in self.links:
            if self.random.random() < 0.7:
                link.sleep()
        for event in (self.publish, *self.random.sample([*events, self.publish], len(events) + 1)):
            self.begin_step(event.__name__)
            event()
        self.begin_step("return")
        for subscriber in self.journals:
            if self.random.random() < 0.25 and subscriber.can_restart:
                self.restart(subscriber)
        for link in self.links:
            link.wake(
                self.random.sample(link.ports, 2),
                self.random.choice([math.inf, math.inf, self.random.randrange(4000)]),
            )
        self.let_clients_read()

    def begin_step(self, name):
        self.collect()
        self.step += 1
        print(f"step {self.step}: {name}", flush=True)

    def let_clients_read(self):
        time.sleep(QUIET_TIME)
        while self.collect():
            time.sleep(QUIET_TIME)

    # -- The events

    def publish(self):
        self.store(self.random.choices(BUSY * 6 + ROOMS, k=self.random.randint(10, 60)))
        for topic in self.random.choices(UPDATES, k=5):
            self.update(topic)

    def flood(self):
        """More than the answer to one poll has."""
        self.store(self.random.choices(BUSY, k=1200))

    def delete(self):
        for topic in self.random.sample(BUSY, 2) + self.random.sample(UPDATES, 1):
            self.endanger([topic])
            self.request("DELETE", f"/v1/streams/{urllib.parse.quote(topic)}", accepted=(204, 404))

    def change_rules(self):
        self.set_rules(self.random.choice(BRIEF))
        self.wait_for_expiry()
        if self.random.random() < 0.5:
            self.set_rules([])

    def expire(self):
        self.set_rules(self.brief or BRIEF[0])
        self.wait_for_expiry()

    def split(self):
        self.shards += 1
        split(self.node, to=self.shards)

    def kill_edge(self):
        self.kill(self.random.choice(self.cluster.edges))

    def kill_leader(self):
        self.kill(self.cluster.leader_of(self.random.randrange(self.shards)))

    def pause_edge(self):
        """The edge returns with a cache that has missed a deletion."""
        edge = self.random.choice(self.cluster.edges)
        edge.pause()
        self.publish()
        until(lambda: self.cluster.is_missed(edge), PATIENCE, "the cluster to miss the edge")
        self.delete()
        edge.resume()
        self.cluster.wait_healthy(PATIENCE)

    def back_up(self):
        self.backup = Backup(self.folder / f"backup-{self.step}", self.step, self.shards)
        stored.succeed("backup", self.backup.folder, "--url", self.node.url)

    def restore(self):
        """All brokers lose their disks. The edges keep running, and must find the restored cluster."""
        for broker in self.cluster.brokers:
            broker.kill()
            shutil.rmtree(broker.data)
        for message in self.messages.values():
            if message.published_at > self.backup.step:
                message.endangered_at = min(message.endangered_at, self.step)
        self.shards = self.backup.shards
        stored.succeed("restore", "--replace", "--data", self.cluster.brokers[0].data, self.backup.folder)
        for broker in self.cluster.brokers:
            broker.start(wait=False)
        self.cluster.wait_healthy(PATIENCE)

    def kill(self, node):
        node.kill()
        self.publish()
        node.start()
        self.cluster.wait_healthy(PATIENCE)

    # -- What the events do

    def set_rules(self, brief):
        self.brief = brief
        self.endanger(brief)
        set_rules(self.node, ",".join([*(f"{filter}=1s" for filter in brief), "chat/#=365d"]))

    def wait_for_expiry(self):
        until(lambda: not any(stored.read(self.node, filter) for filter in self.brief), PATIENCE, "messages to expire")

    def endanger(self, filters):
        for message in self.messages.values():
            if matches(filters, message.topic):
                message.endangered_at = min(message.endangered_at, self.step)

    def note(self, text, topic, shard, offset):
        self.messages[text] = Message(
            topic, shard, offset, self.step, self.step if matches(self.brief, topic) else NEVER
        )

    def store(self, topics):
        for start in range(0, len(topics), 200):
            events = [
                {"topic": topic, "data": f"{(number := next(self.numbers))}.", "key": str(number)}
                for topic in topics[start : start + 200]
            ]

            def results():
                answer = json.loads(self.request("POST", "/v1/publish", json.dumps(events), stored.JSON))
                return answer["failed"] == 0 and answer["results"]

            for event, result in zip(events, until(results, PATIENCE, "the messages to be stored"), strict=True):
                self.note(event["data"], event["topic"], *map(int, result["position"].split(".")))

    def update(self, topic):
        """A hub has one order, and does not tell positions. Some updates have their publisher's own ID."""
        number = next(self.numbers)
        own_id = {"id": f"update-{number}"} if self.random.random() < 0.5 else {}
        self.post_update({"topic": topic.removeprefix(HUB), "data": f"{number}.", "retry": 100} | own_id)
        self.note(f"{number}.", topic, -1, number)

    def post_update(self, fields):
        headers = mercure.bearer(mercure.publisher_token("*")) | {"Content-Type": "application/x-www-form-urlencoded"}
        return self.request("POST", mercure.PATH, urllib.parse.urlencode(fields), headers).decode()

    def request(self, method, path, body=None, headers=None, accepted=(200,)):
        """Repeats the request while a shard has no leader."""

        def answer():
            status, _, content = self.node.request(method, path, body, headers, timeout=PATIENCE)
            assert status in (*accepted, 503), f"{method} {path}: {status} {content}"
            return status != 503 and [content]

        return until(answer, PATIENCE, f"an answer to {method} {path}")[0]

    # -- The verdict

    def finish(self):
        self.begin_step("the last messages")
        self.set_rules([])
        self.store(sorted({*ROOMS, *BUSY, *QUIET}))
        for topic in UPDATES:
            self.update(topic)
        last = [message for message in self.messages.values() if message.published_at == self.step]
        self.collect()
        self.openings.clear()
        for link in self.links:
            link.wake(link.ports)
        self.read_what_is_stored()

        def is_waiting(subscriber):
            received = {id(entry.message) for entry in self.journals[subscriber] if isinstance(entry, Received)}
            return any(matches(subscriber.filters, each.topic) and id(each) not in received for each in last)

        def is_settled():
            self.collect()
            waiting = [each for each in self.journals if self.openings[each] <= MOST_CONNECTIONS and is_waiting(each)]
            return not waiting and not self.faults_of_pages()

        # A timeout would not say what is missing. The judge does.
        deadline = time.monotonic() + PATIENCE
        until(lambda: is_settled() or time.monotonic() > deadline, math.inf)
        return self.report()

    def read_what_is_stored(self):
        found = {event.get("data") for event in stored.read(self.node, "#")}
        for text, message in self.messages.items():
            message.is_stored = text in found
            assert message.is_stored or message.endangered_at < NEVER, f"the cluster has lost {message}"

    def faults_of_pages(self):
        shown = self.tab.call("pages") if self.pages else {}
        kept = sorted((each for each in self.messages.values() if each.is_stored), key=lambda each: each.offset)
        return [
            f"{name}: {fault}"
            for name, topic in self.pages.items()
            for fault in judge_page(
                [each for each in kept if each.topic == topic], [self.messages[text] for text in shown[name]], PAGE_SIZE
            )
        ]

    def report(self):
        report = Report(self.faults_of_pages(), 0, 0, 0)
        for subscriber, journal in self.journals.items():
            verdict = judge(self.messages.values(), journal, subscriber.has_gaps, subscriber.may_repeat)
            if self.openings[subscriber] > MOST_CONNECTIONS:
                verdict.faults.insert(0, "reconnects again and again, although nothing happens")
            if verdict.faults:
                report.faults.append(f"{subscriber.name}: {verdict.faults[0]} ({len(verdict.faults)} faults)")
                print(f"-- the journal of {subscriber.name}:", *map(describe, journal), sep="\n")
            report.lost += verdict.lost
            report.gaps += verdict.gaps
            report.needless_gaps += verdict.needless_gaps
        return report


def describe(entry):
    subject = entry.message if isinstance(entry, Received) else entry.filters
    return f"step {entry.at}: {type(entry).__name__.lower()} {subject} {entry.cursor or ''}"


COMPILED = [Story.add_swift]
INTERPRETED = [Story.add_javascript, Story.add_react, Story.add_mercure, Story.add_python, Story.add_paho]
