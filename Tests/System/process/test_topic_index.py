"""Whatever happens to the files of the index by topic, each client gets exactly its messages, and the index is built again."""

import copy
import pathlib
import random
import shutil

import pytest

from harness import traffic
from harness.node import Node, until
from harness.returning import Crowd, Meter
from harness.small_disk import SmallDisk
from harness.stored import read, succeed

# With so little memory, a segment has at most 4 MiB.
OPTIONS = ("--memory", "128MiB")
MESSAGES = 66_000  # Three closed segments, and an open one.
# A node waits for this much before it indexes the end of its log.
UNINDEXED_END = 16 << 10

DEEP = "1/2/3/4/5/6/7"
ODD_TOPICS = ["odd", "odd/", "odd//", "odd//x", "/odd", DEEP, f"{DEEP}/8", f"{DEEP}/8/9", f"{DEEP}/9/8"]
QUIET_CLIENTS = [
    traffic.member(0),
    traffic.rooms(5000, 200),
    [f"users/{user}/#" for user in range(100)],
    *([topic] for topic in ODD_TOPICS),
    *(
        [each]
        for each in (
            "odd/#",
            "odd/+",
            "odd//#",
            "/+",
            f"{DEEP}/#",
            f"{DEEP}/+",
            f"{DEEP}/8/#",
            f"{DEEP}/+/8",
            "1/+/3/#",
        )
    ),
]
CLIENTS = [
    *QUIET_CLIENTS,
    traffic.rooms(1),
    traffic.rooms(1, 1000),
    ["devices/#"],
    ["users/+/badge"],
    ["+/me/inbox", "odd"],
    ["odd/#", "odd/", "odd/+", "chat/2"],
]


class Site:
    """A node, and what its clients must get from the beginning of its log."""

    def __init__(self, node, log, cursor):
        self.node, self.log, self.cursor = node, log, cursor

    def publish(self, day, count=MESSAGES):
        topics = traffic.day(day)[:count] + ODD_TOPICS * 20
        random.Random(day).shuffle(topics)
        traffic.publish(self.node, self.log.add(topics))

    @property
    def index_files(self):
        return sorted(pathlib.Path(self.node.data).glob("shards/*/*.topics"))

    @property
    def notices(self):
        return " ".join(self.node.json("/v1/cluster")["cluster"]["notices"])

    def wait_for_index(self):
        shards = len(self.node.json("/v1/cluster")["shards"])
        until(
            lambda: self.node.metric("tidings_journal_unindexed_bytes") < shards * UNINDEXED_END,
            60,
            "the index to be complete",
        )

    def check(self, clients=CLIENTS):
        """Lets the clients return, and compares their messages. Returns the bytes that the node has read for them."""
        before, meter = self.node.metric("tidings_journal_read_bytes_total"), Meter(self.node)
        with Crowd([self.node], self.cursor, [(filters, self.log.matching(filters)) for filters in clients]) as crowd:
            crowd.catch_up(lambda: meter.seconds > 60)
        assert crowd.current == len(clients)
        return self.node.metric("tidings_journal_read_bytes_total") - before

    def check_with_index(self):
        """All quiet clients together cost less than one scan of the log."""
        self.wait_for_index()
        assert self.check(QUIET_CLIENTS) < self.node.metric("tidings_journal_bytes")
        self.check()
        assert self.node.json("/v1/cluster")["cluster"]["state"] == "healthy"


def write(folder, day):
    with Node("--shards", "1", *OPTIONS, data=str(folder)) as node:
        site = Site(node, traffic.Log(), traffic.cursor_at_end(node))
        site.publish(day)
        site.wait_for_index()
        until(lambda: len(site.index_files) >= 3, 30, "the files of the index")
        assert node.terminate() == 0
    return site


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    return write(tmp_path_factory.mktemp("original"), day=0)


def copy_to(folder, original):
    shutil.copytree(original.node.data, folder)
    return Site(Node(*OPTIONS, data=str(folder)), copy.deepcopy(original.log), original.cursor)


@pytest.fixture
def site(original, tmp_path):
    """A copy whose node has not started."""
    return copy_to(tmp_path / "data", original)


def flip(data, *positions):
    changed = bytearray(data)
    for position in positions:
        changed[position] ^= 1
    return bytes(changed)


def with_halves_swapped(data):
    """The first block and the last one stay, so the header and the root are intact."""
    middle = len(data) // 2
    return data[:4096] + data[middle:-4096] + data[4096:middle] + data[-4096:]


# Each gets the content of a file, and that of the file before it.
DAMAGES = {
    "empty": lambda own, _: b"",
    "cut in half": lambda own, _: own[: len(own) // 2],
    "zeroes": lambda own, _: bytes(len(own)),
    "a bit of the header": lambda own, _: flip(own, 40),
    "a bit of the root": lambda own, _: flip(own, -1),
    "a bit of each leaf": lambda own, _: flip(own, *range(100, len(own) - 4096, 500)),
    "blocks in the wrong place": lambda own, _: with_halves_swapped(own),
    "the index of another segment": lambda _, other: other,
    "its header on another index": lambda own, other: own[:100] + other[100:],
}


def damage(files, name):
    contents = [file.read_bytes() for file in files]
    for index, file in enumerate(files):
        file.write_bytes(DAMAGES[name](contents[index], contents[index - 1]))


def test_intact(site):
    """An index finds exact topics, prefixes, empty levels and deep topics, and takes at most a tenth of the log"""
    with site.node as node:
        site.check_with_index()
        assert sum(file.stat().st_size for file in site.index_files) <= node.metric("tidings_journal_bytes") / 10


@pytest.mark.sampled
@pytest.mark.parametrize("name", DAMAGES)
def test_damaged(site, name):
    """An index that is damaged while the node runs omits no message, and is built again"""
    with site.node:
        damage(site.index_files, name)
        site.check()
        site.check_with_index()


def test_of_another_log(site, tmp_path):
    """An index that was left from another log, under the same name, omits no message"""
    for own, stale in zip(site.index_files, write(tmp_path / "other", day=1).index_files, strict=False):
        shutil.copy(stale, own)
    with site.node:
        site.check()
        site.check_with_index()


def test_kills(site):
    """A directory without an index gets one, also if the node is killed while it writes the log and the index"""
    for file in site.index_files:
        file.unlink()
    with site.node as node:
        for day in range(1, 4):
            site.publish(day, count=5000)
            node.kill()
            node.start()
            site.check(QUIET_CLIENTS)
        site.check_with_index()


def test_erasing(site):
    """Segments that are written again get a new index, and the old one leaves the disk"""
    with site.node as node:
        old_files = site.index_files
        # Together they are large enough to be erased at once.
        for topic in traffic.rooms(3, 60):
            assert node.request("DELETE", f"/v1/streams/{topic}")[0] == 204
            del site.log.by_topic[topic]
        untouched = [filters for filters in CLIENTS if "chat/3" not in filters]
        site.check(untouched)
        until(lambda: not any(file.exists() for file in old_files), 60, "the old index to leave the disk")
        site.wait_for_index()
        assert site.check(QUIET_CLIENTS) < node.metric("tidings_journal_bytes")
        site.check(untouched)


def check_each_topic(site):
    """Several shards keep only the order of each topic."""
    for filters in CLIENTS:
        if len(filters) == 1:
            events = read(site.node, filters[0])
            assert sorted(traffic.numbers_in("".join(event["data"] for event in events).encode())) == site.log.matching(
                filters
            ), filters


def test_split(site):
    """Both halves of a split find their messages, with the shared index and with their own"""
    with site.node as node:
        names = {file.name for file in site.index_files}
        succeed("shards", "split", "--to", "2", "--yes", "--url", node.url)
        check_each_topic(site)
        until(lambda: not names & {file.name for file in site.index_files}, 120, "each half to erase the other one")
        site.wait_for_index()
        check_each_topic(site)


def test_restore(site, tmp_path):
    """A restored directory gets an index"""
    with site.node as node:
        succeed("backup", tmp_path / "backup", "--url", node.url)
    succeed("restore", "--replace", "--data", tmp_path / "restored", tmp_path / "backup")
    site.node = Node(*OPTIONS, data=str(tmp_path / "restored"))
    with site.node:
        site.wait_for_index()
        check_each_topic(site)


def test_full_disk(original):
    """A full disk leaves segments without their index. Readers are still served, and the index follows when there is room"""
    with SmallDisk(400) as disk:
        site = copy_to(disk.data, original)
        with site.node:
            disk.fill()
            for file in site.index_files:
                # Deleting them would make room.
                file.rename(disk.root / file.name)
            site.check()
            until(lambda: "more free space" in site.notices, 10, "the status to say why there is no index")
            disk.release()
            site.check_with_index()
            until(lambda: "index" not in site.notices, 10, "the notice to end")


def test_under_load(site):
    """Old segments get their index while new messages keep arriving"""
    missing = site.index_files
    for file in missing:
        file.unlink()
    with site.node as node:

        def is_indexed():
            traffic.publish(node, site.log.add(["busy"] * 2000))
            return all(file.exists() for file in missing)

        until(is_indexed, 30, "the old segments to get their index")
        site.check_with_index()
