"""The sample of a release: what its program has stored and issued. Tests/System/releases keeps one for each release.

    alone/          the data directory of a standalone node, after a crash
    broker-1/ …     those of a cluster
    backup/         a backup of that cluster
    continuous/     a continuous backup of that cluster
    access/         the files for access control; their secrets protect nothing else
    notes.json      what the clients knew at the end, such as cursors and tokens

`release_uses` has the clients, and `release_formats` finds the formats that they have left out.
"""

import contextlib
import json
import lzma
import pathlib
import re
import subprocess
import tempfile
import time

from . import release_formats, release_uses
from .clock import Clock
from .node import BINARY, ROOT, Node, free_port, until
from .release_uses import PATIENCE, assert_kept
from .splitting import SHARDS, plan, split

FOLDER = ROOT / "Tests" / "System" / "releases"
SUFFIX = ".tar.xz"
BROKERS = ("broker-1", "broker-2", "broker-3")
# The ways to start from a sample: the directories to start, and what `tidings restore` gets before.
STARTS = {
    "alone": (["alone"], []),
    "cluster": (BROKERS, []),
    "backup": (["restored"], ["backup"]),
    "continuous": (["restored"], ["continuous"]),
    "survivors": (["restored"], BROKERS[:2]),
}


def version():
    return subprocess.run([BINARY, "--version"], capture_output=True, text=True, check=True).stdout.split()[1]


def released_versions():
    """Returns the versions that have a date in the changelog."""
    return re.findall(
        r"^## (\d+\.\d+\.\d+), \d{4}-\d\d-\d\d$", (ROOT / "docs" / "changelog.md").read_text(), re.MULTILINE
    )


def kept_versions():
    return sorted(file.name.removesuffix(SUFFIX) for file in FOLDER.glob("*" + SUFFIX))


class Sample:
    """An unpacked sample. Its programs see the time at which it was written, so that nothing has expired years later."""

    program = BINARY

    def __init__(self, folder, moment):
        self.folder, self.access, self.ahead = folder, folder / "access", round(moment - time.time())
        self.clock = Clock(folder, self.ahead)

    def now(self):
        return time.time() + self.ahead

    def run(self, *words, input=""):
        done = subprocess.run(
            [*self.clock.prefix, self.program.absolute(), *words],
            cwd=self.folder,
            input=input,
            capture_output=True,
            text=True,
            timeout=PATIENCE,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()


class SampleNode(Node):
    """Requests are those of an administrator, unless they have other credentials."""

    is_restored = False

    def __init__(self, sample, name, *options):
        super().__init__(*options, data=str(sample.folder / name))
        self.sample, self.name, self.mqtt, self.program = sample, name, free_port(), sample.program
        self.token = (sample.access / "admin.token").read_text()
        self.connected = contextlib.ExitStack()  # The clients that stay until the crash.

    def command(self):
        files = [
            word for option in release_uses.ACCESS_OPTIONS for word in (f"--{option}", self.sample.access / option)
        ]
        return [
            *self.sample.clock.prefix,
            self.program,
            "serve",
            "--node",
            self.name,
            "--http",
            self.address,
            "--mqtt",
            f"127.0.0.1:{self.mqtt}",
            "--drain-window",
            "100ms",
            *(() if self.name == "edge" else ("--data", self.data)),
            *files,
            *self.options,
        ]

    def request(self, method, path, body=None, headers=None, timeout=PATIENCE):
        own = {} if "Cookie" in (headers or {}) else release_uses.bearer(self.token)
        return super().request(method, path, body, own | (headers or {}), timeout)

    def call(self, method, path, **fields):
        status, _, body = self.request(method, path, json.dumps(fields) if fields else None)
        assert status < 300, f"{method} {path}: {status} {body}"
        return json.loads(body or "null")


@contextlib.contextmanager
def running(sample, names, broker_options=(), front_options=()):
    """Starts the directories on new ports. Yields the node for clients, and the brokers."""
    if len(names) == 1:
        nodes = brokers = [SampleNode(sample, names[0], *front_options)]
    else:
        addresses = [f"127.0.0.1:{free_port()}" for _ in names]
        join = ("--join", ",".join(addresses))
        brokers = [
            SampleNode(
                sample,
                name,
                "--role",
                "broker",
                "--cluster",
                address,
                "--bootstrap-expect",
                str(len(names)),
                *join,
                *broker_options,
            )
            for name, address in zip(names, addresses)
        ]
        nodes = [
            SampleNode(
                sample, "edge", "--role", "edge", "--cluster", f"127.0.0.1:{free_port()}", *join, *front_options
            ),
            *brokers,
        ]
    with nodes[0].connected, contextlib.ExitStack() as stack:
        for node in nodes:
            stack.push(node.start(wait=False))
        wait_healthy(nodes)
        yield nodes[0], brokers


def wait_healthy(nodes):
    def is_healthy(node):
        # A node admits nobody until it has the revocations.
        status, _, body = node.get("/v1/cluster")
        return status == 200 and json.loads(body)["cluster"]["state"] == "healthy"

    for node in nodes:
        node.wait_ready(PATIENCE)
    until(lambda: all(map(is_healthy, nodes)), PATIENCE, "all nodes to be healthy")


def change_settings(node, changes):
    """Returns all settings."""
    old = node.json("/v1/settings")["settings"]
    plan(node, "/v1/settings?confirm=true", changes)
    return until(
        lambda: (new := node.json("/v1/settings")["settings"]) != old and new, PATIENCE, "the node to use the settings"
    )


def take_snapshots(node, brokers):
    """Restarts the brokers. What is stored afterwards is only in their logs."""
    for broker in brokers:
        broker.process.terminate()
        broker.options += ("--memory", "900MiB")  # A new limit is a command in the log.
    assert [broker.process.wait(PATIENCE) for broker in brokers] == [0] * len(brokers)
    wait_healthy([*(broker.start(wait=False) for broker in brokers), node])


@contextlib.contextmanager
def continuous_backup(node):
    """What is stored before the block is in the base, and what is stored within it is only in the log files."""
    sample = node.sample
    program = (*sample.clock.prefix, sample.program.absolute())
    # The cluster records the absolute path of its backup, and this one does not name the temporary folder.
    place = "/proc/self/cwd/continuous"
    command = [*program, "backup", "--continuous", place, "--url", node.url, "--token", node.token]

    def has_base():
        assert backup.poll() is None, "the continuous backup has ended"
        verify = [*program, "backup", "--verify", "continuous"]
        return subprocess.run(verify, cwd=sample.folder, capture_output=True).returncode == 0

    with subprocess.Popen(command, cwd=sample.folder) as backup:
        try:
            until(has_base, PATIENCE, "the base of the continuous backup")
            yield
        finally:
            backup.terminate()  # It then saves what it still lacks.
        assert backup.wait(PATIENCE) == 0


def fill(node, brokers, around_last_round=contextlib.nullcontext):
    """Uses everything three times, because the same state has other bytes after a split, in a snapshot and in the log. Returns the notes."""
    uses = {}
    change_settings(node, {"retention": "30d,1GiB", "topic-retention": release_uses.RULES, "unstored": "+/typing"})
    uses["split"] = release_uses.store(node, "split")
    split(node, to=5, together=["+/messages"])  # With fewer shards, cursors have no packed part.
    until(
        lambda: not any(each.files_with(release_uses.DELETED) for each in brokers),
        PATIENCE,
        "the deleted messages to be erased",
    )
    wait_healthy([node, *brokers])
    uses["snapshot"] = release_uses.store(node, "snapshot")
    take_snapshots(node, brokers)
    with around_last_round(node):
        rules = release_uses.RULES + ",+/messages/#=forever:100MiB"
        changes = {"topic-retention": rules, "max-message": "2MiB", "replace-after": "1h"}
        settings = change_settings(node, changes | {"presence-events": "+/lobby", "edge-timeout": "6s"})
        # Commands that share an entry would be hidden from `release_formats`.
        uses["log"] = release_uses.store(node, "log", at_once=1)
    return {"uses": uses, "settings": settings, "shards": node.json(SHARDS)["count"]}


@contextlib.contextmanager
def running_with_database(sample, names, *broker_options):
    from .postgres import Postgres  # The short run has no psycopg.

    with Postgres() as database:
        database.program = sample.program
        database.install()
        with running(sample, names, broker_options, database.options("+/rows")) as (node, brokers):
            node.database = database
            yield node, brokers


def write(file, moment, with_all_formats=False):
    """Writes the sample of the present program, whose clocks begin at `moment`. Fails if it leaves out a setting.

    The sample of a release is kept, so that one must be written `with_all_formats`.
    """
    with tempfile.TemporaryDirectory(prefix="tidings-release-") as name:
        sample, notes = Sample(pathlib.Path(name), moment), {}
        release_uses.write_access_files(sample)
        with running_with_database(sample, ["alone"]) as (node, brokers):
            notes["alone"] = fill(node, brokers) | {"time": sample.now()}
        with running_with_database(sample, BROKERS, "--shards", "1", "--replicas", "2") as (node, brokers):
            first, filled = node.json("/v1/settings")["settings"], fill(node, brokers, continuous_backup)
            notes["continuous"] = filled | {"time": sample.now()}

            # Only the backup has this durability, which would allow the crash to lose messages.
            settings = change_settings(node, {"replicas": "3", "durability": "memory"})
            assert not (same := [each for each in first if settings[each] == first[each]]), (
                f"`fill` must change the settings {same}"
            )
            sample.run("backup", "backup", "--url", node.url, "--token", node.token)
            notes["backup"] = filled | {"settings": settings, "time": sample.now()}

            settings = change_settings(node, {"durability": "fsync"})
            until(
                lambda: all(len(shard["replicas"]) == 3 for shard in node.json("/v1/cluster")["shards"]),
                PATIENCE,
                "the third replicas",
            )
            wait_healthy([node, *brokers])
        notes["cluster"] = notes["survivors"] = filled | {"settings": settings, "time": sample.now()}
        (sample.folder / "notes.json").write_text(json.dumps(notes, indent=2))
        missing = with_all_formats and release_formats.missing(sample.folder)
        assert not missing, (
            f"The sample lacks {missing}. Add a use to release_uses.py, or a reason to release_formats.py."
        )
        archive = pack(sample.folder, ["alone", *BROKERS, "backup", "continuous", "access", "notes.json"])
        assert name.encode() not in archive, "the sample has a path of this machine"
        file.write_bytes(lzma.compress(archive))


def pack(folder, names):
    """Returns a tar archive. Most of a data directory is reserved space, which the archive has as holes."""
    with tempfile.TemporaryDirectory(prefix="tidings-release-") as sparse:
        subprocess.run(["cp", "--recursive", "--sparse=always", *names, sparse], cwd=folder, check=True)
        return subprocess.check_output(
            [
                "tar",
                "--create",
                "--sparse",
                "--sort=name",
                "--numeric-owner",
                "--owner=0",
                "--group=0",
                "--mtime=@1",
                *names,
            ],
            cwd=sparse,
        )


def check(file, start):
    """Starts the present program from a sample, in one of the `STARTS`, and lets all clients continue."""
    directories, sources = STARTS[start]
    with tempfile.TemporaryDirectory(prefix="tidings-release-") as name:
        subprocess.run(
            ["tar", "--extract", "--no-same-owner"], input=lzma.decompress(file.read_bytes()), cwd=name, check=True
        )
        notes = json.loads(pathlib.Path(name, "notes.json").read_text())[start]
        sample = Sample(pathlib.Path(name), notes["time"] + 2)
        if sources:
            sample.run("restore", "--replace", "--force", "--data", *directories, *sources)
        with running(sample, directories) as (node, brokers):
            node.is_restored = bool(sources)
            assert_kept(node.json("/v1/settings")["settings"], notes["settings"] | {"replicas": str(len(brokers))})
            assert node.json(SHARDS)["count"] == notes["shards"]
            for root, uses in notes["uses"].items():
                release_uses.verify(node, root, uses)
            # Clients would not notice a file that the program cannot read, if the broker copies the shard from the others.
            assert not [
                line
                for broker in brokers
                for line in broker.whole_log().splitlines()
                if re.search("damage|set.aside", line, re.IGNORECASE)
            ]
