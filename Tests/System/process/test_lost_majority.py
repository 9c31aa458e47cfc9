"""A new cluster from the data directories of the brokers that are left: `tidings restore --data NEW DIR…`."""

import hashlib
import json
import pathlib
import shutil
import subprocess

import pytest

from harness.cluster import Cluster, is_balanced
from harness.node import BINARY, Node, until
from harness.powercut import WriteAheadLog, cut_power, durable_marks
from harness.splitting import split
from harness.stored import JSON, by_topic, consume, read, run, succeed

TOPICS = [f"orders/{number}" for number in range(12)]


def publish_round(node, name):
    for topic in TOPICS:
        node.publish(topic, f"{name} {topic}")
    return sorted(f"{name} {topic}" for topic in TOPICS)


def fingerprint(folder):
    """The names, contents and times of change of everything in a folder."""
    paths = [pathlib.Path(folder), *pathlib.Path(folder).rglob("*")]
    return {
        path: (path.stat().st_mtime_ns, path.is_file() and hashlib.sha256(path.read_bytes()).digest()) for path in paths
    }


def refuse(reason, *words):
    done = run(*words)
    assert (done.returncode, reason in done.stderr) == (1, True), done.stderr
    return done.stderr


def restore(target, *words):
    """Returns what the command says, and the data of the restored messages."""
    done = run("restore", "--replace", "--data", target, *words)
    assert done.returncode == 0, done.stderr
    with Node(data=str(target)) as node:
        return done.stderr, sorted(event["data"] for event in read(node, "orders/#"))


def flip_bit(data, text):
    """Damages the message with this text in a shard's log. Returns the shard's folder."""
    (segment,) = (path for path in pathlib.Path(data).glob("shards/*/*.log") if text.encode() in path.read_bytes())
    content = bytearray(segment.read_bytes())
    content[content.index(text.encode())] ^= 1
    segment.write_bytes(content)
    return segment.parent


def wait_until_stored(cluster, broker):
    """Waits until the broker's disk has all that is committed."""

    def has_everything():
        status = cluster.leader_of(0).status()
        return all(
            broker.committed_offset(shard["id"]) >= cluster.leader_of(shard["id"]).committed_offset(shard["id"])
            for shard in status["shards"]
        )

    until(has_everything, 30, f"{broker.name} to catch up")


def test_one_broker_of_three_becomes_a_new_cluster(tmp_path):
    with Cluster(edges=1, shards=2) as old:
        edge, (early, other, survivor) = old.edges[0], old.brokers
        publish_round(edge, "read")
        consume(edge, "billing")
        # From here on, nothing is acknowledged before the survivor has it.
        early.kill()
        old.wait_for_leaders()
        marks = durable_marks(survivor.data)
        unread = publish_round(edge, "unread")
        saved = by_topic(read(edge, "orders/#"), "data", "time", "position")
        refuse("stop that node first", "restore", "--replace", "--data", tmp_path / "data", survivor.data)
        cursor = edge.publish("state/kitchen", "the last value", method="PUT")["cursor"]
        survivor.kill()
        other.kill()
        # Now the last value is in the write-ahead log only, and no mark says that it was committed.
        assert cut_power(survivor.data, marks) > 0
        assert not any(
            b"the last value" in path.read_bytes() for path in pathlib.Path(survivor.data).glob("shards/*/*.log")
        )

        new = Cluster(edges=1, shards=2)
        first, edge = new.brokers[0], new.edges[0]
        before = fingerprint(survivor.data)
        done = run("restore", "--replace", "--data", first.data, survivor.data)
        assert done.returncode == 0, done.stderr
        assert "what only the lost brokers had stored is missing" in done.stderr
        assert fingerprint(survivor.data) == before

        # What needs a majority names the way out.
        survivor.start(wait=False)
        commands = [["backup", tmp_path / "backup", "--timeout", "1s"], ["leave", early.name]]
        for process in [
            subprocess.Popen([BINARY, *words, "--url", old.edges[0].url], stderr=subprocess.PIPE, text=True)
            for words in commands
        ]:
            assert "tidings restore --data NEW" in process.communicate(timeout=60)[1]
            assert process.returncode == 1
        survivor.kill()
        old.edges[0].kill()

        with new:
            until(
                lambda: is_balanced(edge, [broker.name for broker in new.brokers]),
                90,
                "the other brokers to copy all shards",
            )
            assert by_topic(read(edge, "orders/#"), "data", "time", "position") == saved
            assert edge.get("/v1/topics/state/kitchen")[2] == b"the last value"
            page = edge.json(f"/v1/events?topic=state/kitchen&cursor={cursor}")
            assert (page["gap"]["reason"], page["events"]) == ("restored", [])

            # An old broker returns, and finds the new cluster at the addresses that it knows.
            other.join = new.join
            other.start(wait=False)
            until(
                lambda: [line for event in ("join", "link") for line in other.events(event, naming="another cluster")],
                30,
                "the old broker to be turned away",
            )
            added = publish_round(edge, "new")
            assert consume(edge, "billing", has_gap=True) == added + unread
            assert len(edge.status()["nodes"]) == len(new.nodes)


class Remains:
    """The directories of three brokers. `behind` was stopped before the second round, and the other two after it."""

    def __init__(self, folder):
        with Cluster(edges=1, shards=2) as cluster:
            edge = cluster.edges[0]
            self.first = publish_round(edge, "first")
            wait_until_stored(cluster, cluster.brokers[0])
            cluster.brokers[0].terminate()
            cluster.wait_for_leaders()
            self.all = self.first + publish_round(edge, "second")
            # With both paused, neither begins a term of its own. A clean stop would.
            for broker in cluster.brokers[1:]:
                broker.pause()
            for broker, name in zip(cluster.brokers, ("behind", "current", "other")):
                broker.stop()
                shutil.copytree(broker.data, folder / name, ignore=shutil.ignore_patterns("reserve"))
        self.folder = folder

    def copy(self, name, folder):
        return shutil.copytree(self.folder / name, folder / name)


@pytest.fixture(scope="module")
def remains(tmp_path_factory):
    return Remains(tmp_path_factory.mktemp("remains"))


def test_each_shard_comes_from_its_newest_replica(remains, tmp_path):
    behind, current, other = (remains.copy(name, tmp_path) for name in ("behind", "current", "other"))
    assert restore(tmp_path / "a", behind)[1] == remains.first
    # As if there were more brokers than replicas.
    shutil.rmtree(current / "shards/0")
    shutil.rmtree(other / "shards/1")
    said, stored = restore(tmp_path / "b", behind, current, other)
    assert stored == remains.all
    assert f"{behind}: 0 of 2 shards" in said and f"{current}: 1 of 2 shards" in said

    said = refuse("--accept-loss", "restore", "--replace", "--data", tmp_path / "c", current)
    assert "shard 0: no directory has a replica" in said and "revocations" in said
    assert not (tmp_path / "c").exists()
    assert set() < set(restore(tmp_path / "c", "--accept-loss", current)[1]) < set(remains.all)


def test_a_damaged_write_ahead_log_is_reported_unless_another_broker_is_intact(remains, tmp_path):
    current, other = remains.copy("current", tmp_path), remains.copy("other", tmp_path)
    WriteAheadLog(current).path.unlink()
    assert f"{current}: group-0.log is damaged" in refuse(
        "--accept-loss", "restore", "--replace", "--data", tmp_path / "data", current
    )
    assert restore(tmp_path / "data", current, other)[1] == remains.all


def test_a_read_only_mount_is_enough(remains, tmp_path):
    script = 'mount --bind "$1" "$1" && mount -o remount,bind,ro "$1" && ! touch "$1/lock" && exec "$0" restore --replace --data "$2" "$1" --json'
    words = [
        "unshare",
        "--map-root-user",
        "--mount",
        "sh",
        "-c",
        script,
        BINARY,
        remains.folder / "current",
        tmp_path / "data",
    ]
    assert json.loads(subprocess.run(words, stdout=subprocess.PIPE, check=True, timeout=120).stdout)["messages"] == len(
        remains.all
    )


def test_damage_costs_only_what_it_has_hit(tmp_path):
    data = tmp_path / "old"
    with Node("--shards", "1", data=str(data)) as node:
        sent = publish_round(node, "first")
        consume(node, "billing")
        unread = publish_round(node, "second")
        node.terminate()
    intact = shutil.copytree(data, tmp_path / "intact", ignore=shutil.ignore_patterns("reserve"))
    flip_bit(data, "first orders/3")
    assert "shard 0: " in refuse("1 of the entries", "restore", "--replace", "--data", tmp_path / "a", data)
    assert restore(tmp_path / "a", "--accept-loss", data)[1] == [
        text for text in sent + unread if text != "first orders/3"
    ]
    with Node(data=str(tmp_path / "a")) as node:
        assert consume(node, "billing", has_gap=True) == unread
    assert restore(tmp_path / "b", data, intact)[1] == sent + unread

    # No file but the log is needed.
    for path in (data / "shards/0").iterdir():
        if path.suffix != ".log":
            path.write_bytes(b"damaged")
    assert len(restore(tmp_path / "c", "--accept-loss", data)[1]) == len(sent + unread) - 1


def test_wrong_directories_are_refused(remains, tmp_path):
    current, target = remains.copy("current", tmp_path), tmp_path / "data"
    with Node("--shards", "2", data=str(tmp_path / "stranger")) as stranger:
        succeed("backup", tmp_path / "backup", "--url", stranger.url)
    (tmp_path / "link").symlink_to(current)
    before = fingerprint(current)
    refuse("different clusters", "restore", "--replace", "--data", target, current, stranger.data)
    refuse(
        "either one backup, or only data directories",
        "restore",
        "--replace",
        "--data",
        target,
        current,
        tmp_path / "backup",
    )
    refuse("must stay as it is", "restore", "--replace", "--data", tmp_path / "link/new/data", current)
    refuse(
        f"tidings restore --data NEW --replace {current}",
        "restore",
        "--replace",
        "--data",
        current,
        tmp_path / "backup",
    )
    assert fingerprint(current) == before
    for name in ("state.a", "state.b"):
        (current / name).write_text("damaged")
    refuse("both missing or damaged", "restore", "--replace", "--data", target, current)
    assert not target.exists()


def test_a_write_that_was_cut_off_is_no_loss(tmp_path):
    """A power cut can leave a hole in a write that was never acknowledged, and intact entries after the hole"""
    data = tmp_path / "old"
    with Node("--shards", "1", data=str(data)) as node:
        sent = publish_round(node, "first")
        node.terminate()
        before = {path: path.read_bytes() for path in (data / "shards/0").iterdir()}
        node.start()
        batch = [{"topic": "orders/cut", "data": letter * 2000} for letter in "xy"]
        assert node.request("POST", "/v1/publish", json.dumps(batch), JSON)[0] == 200
        node.terminate()
    (segment,) = data.glob("shards/0/*.log")
    content, old = bytearray(segment.read_bytes()), before[segment]
    hole = content.index(b"x" * 1500) + 1000
    content[: hole - hole % 512] = old[: hole - hole % 512]
    # The footer of a write proves that the writes before it were durable, so only the entries may have arrived.
    end = content.index(b"y" * 2000) + 2008
    content[end:] = old[end:]
    shutil.rmtree(data / "shards/0")
    (data / "shards/0").mkdir()
    for path, saved in (before | {segment: content}).items():
        path.write_bytes(saved)
    assert restore(tmp_path / "data", data)[1] == sent


def test_a_shard_without_a_replica_is_taken_from_its_parent(tmp_path):
    early, late = tmp_path / "early", tmp_path / "late"
    with Node("--shards", "1", data=str(late)) as node:
        saved = publish_round(node, "saved")
        node.kill()
        shutil.copytree(late, early, ignore=shutil.ignore_patterns("reserve"))
        node.start()
        split(node, to=2)
        # Until then, the parent has all that the child had.
        until(lambda: list(late.glob("shards/0/*.snapshot")), 30, "the parent's snapshot after the split")
        node.kill()
    shutil.rmtree(max(late.glob("shards/*")))
    assert "split" in refuse("--accept-loss", "restore", "--replace", "--data", tmp_path / "refused", early, late)
    assert restore(tmp_path / "data", "--accept-loss", early, late)[1] == saved
