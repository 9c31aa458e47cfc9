"""`tidings backup --continuous` with real nodes, and what a restore makes of its files."""

import contextlib
import datetime
import json
import re
import secrets
import shutil
import signal
import socket
import subprocess
import tempfile

import pytest

from harness import releases
from harness.access import create_token
from harness.cluster import Cluster
from harness.continuous_backup import Backup
from harness.node import Node, free_port, until
from harness.object_store import Store
from harness.splitting import split
from harness.stored import by_topic, consume, read, run, succeed

# Without --force, each restore would watch the place for 10 s. test_backup_status.py covers that.
RESTORE = ("restore", "--replace", "--force")
TOPICS = [f"orders/{number}" for number in range(12)]


def publish_round(node, name):
    for topic in TOPICS:
        node.publish(topic, f"{name} {topic}")
    return sorted(f"{name} {topic}" for topic in TOPICS)


def stored(node):
    return by_topic(read(node, "#"), "data", "position", "time")


def now():
    return datetime.datetime.now(datetime.UTC).isoformat()


@contextlib.contextmanager
def restored(place, *options, **variables):
    with tempfile.TemporaryDirectory() as folder:
        succeed(*RESTORE, "--data", folder, *options, place, **variables)
        with Node(data=folder) as node:
            yield node


def refusal(*words, **variables):
    done = run(*words, **variables)
    assert done.returncode == 1, done.stderr
    return done.stderr


def periods(place, **variables):
    return json.loads(run("backup", "--verify", "--json", place, **variables).stdout)["periods"]


@pytest.fixture
def store():
    with Store() as server:
        yield server


class History:
    """One base, and a log with a kill of the command, three splits, and a deletion."""

    def __init__(self, folder):
        self.place = folder / "backup"
        with Node("--shards", "1") as node:
            publish_round(node, "in the base")
            with Backup(self.place, node) as backup:
                backup.catch_up()
                consume(node, "billing")
                self.unread = publish_round(node, "in the log")
                node.publish("state/kitchen", "21", method="PUT")
                node.publish("private/ann", "a secret of ann")
                backup.catch_up()
                backup.kill()
            self.early = (now(), stored(node))
            self.unread += publish_round(node, "while it was down")
            (self.place / "log-000000000099.1.new").write_text("left by the kill")
            with Backup(self.place, node) as backup:
                backup.catch_up()
                split(node, to=4)
                self.unread += publish_round(node, "after the splits")
                self.before_deletion = (now(), stored(node))
                succeed("topics", "delete", "private/#", "--yes", "--url", node.url)
                backup.catch_up()
                self.unread += publish_round(node, "just before the signal")
            self.newest = stored(node)


@pytest.fixture(scope="module")
def history(tmp_path_factory):
    return History(tmp_path_factory.mktemp("history"))


def test_one_base_and_the_log_restore_messages_and_state(history):
    assert len(list(history.place.glob("manifest-*"))) == 1 and not list(history.place.glob("*.new"))
    with restored(history.place) as node:
        assert len(node.json("/v1/cluster")["shards"]) == 4
        assert stored(node) == history.newest and "private/ann" not in history.newest
        assert node.get("/v1/topics/state/kitchen")[2] == b"21"
        page = node.json("/v1/events?consumer=billing")
        assert {event["data"] for event in page["events"]} <= set(history.unread) and page["events"]


@pytest.mark.parametrize("moment", ["early", "before_deletion"])
def test_an_earlier_moment_has_the_deleted_topic_and_nothing_later(history, tmp_path, moment):
    time, events = getattr(history, moment)
    done = run(*RESTORE, "--data", tmp_path, "--at", time, history.place)
    assert "revocations after" in done.stderr and "the backup reaches from" in done.stderr, done.stderr
    with Node(data=str(tmp_path)) as node:
        assert stored(node) == events and "private/ann" in events


def test_a_time_outside_the_backup_is_refused(history, tmp_path):
    (period,) = periods(history.place)
    restore = (*RESTORE, "--data", tmp_path / "data", history.place, "--at")
    assert f"begins at {period['from']}" in refusal(*restore, "2020-01-01T00:00:00Z")
    assert f"possible up to {period['to']}" in refusal(*restore, "2999-01-01T00:00:00Z")
    assert run(*restore, "yesterday").returncode == 2
    assert list(tmp_path.iterdir()) == []


def test_a_bad_file_is_named_with_the_last_moment_that_can_be_restored(history, tmp_path):
    *_, other, victim, _ = sorted(path.name for path in history.place.glob("log-*"))
    copy = tmp_path / "copy"
    for damage in [
        lambda path: path.unlink(),
        lambda path: path.write_bytes(path.read_bytes()[:-1]),
        lambda path: shutil.copy(copy / other, path),
    ]:
        shutil.copytree(history.place, copy, dirs_exist_ok=True)
        damage(copy / victim)
        assert victim in refusal("backup", "--verify", copy)
        (period,) = periods(copy)
        error = refusal(*RESTORE, "--data", tmp_path / "data", copy)
        assert victim in error and f"--at {period['to']}" in error
        assert not (tmp_path / "data").exists()
    succeed(*RESTORE, "--data", tmp_path / "data", "--at", period["to"], copy)

    part = max(copy.glob("base-*-messages-*"))
    part.write_bytes(part.read_bytes()[1:])
    assert part.name in refusal("backup", "--verify", copy) and periods(copy) == []
    assert part.name in refusal(*RESTORE, "--data", tmp_path / "other", "--at", period["to"], copy)


def test_a_backup_of_a_newer_release_is_refused_with_that_release(history, tmp_path):
    place = shutil.copytree(history.place, tmp_path / "backup")
    (manifest,) = place.glob("manifest-*")
    manifest.write_text("tidings backup 99\nrelease 7.1.0\nanything\n")
    before = {path: path.read_bytes() for path in place.iterdir()}
    assert "needs release 7.1.0 or newer" in refusal(*RESTORE, "--data", tmp_path / "data", place)
    assert "needs release 7.1.0 or newer" in refusal("backup", "--verify", place)
    assert list(tmp_path.iterdir()) == [place]
    assert {path: path.read_bytes() for path in place.iterdir()} == before


def test_only_a_cluster_that_was_restored_from_the_place_continues_it(history, tmp_path):
    place = shutil.copytree(history.place, tmp_path / "backup")
    before = sorted(place.iterdir())
    with Node() as stranger:
        assert "does not replace it" in refusal("backup", "--continuous", place, "--url", stranger.url)
        assert "has a continuous backup" in refusal("backup", place, "--url", stranger.url)
    succeed("restore", "--copy", "staging", "--data", tmp_path / "staging", place)
    options = ("--cluster-name", "staging", "--cluster", f"127.0.0.1:{free_port()}")
    with Node(*options, data=str(tmp_path / "staging")) as staging:
        assert "does not replace it" in refusal("backup", "--continuous", place, "--url", staging.url)
    assert sorted(place.iterdir()) == before

    with restored(place, "--at", history.early[0]) as successor, Backup(place, successor, "--force") as backup:
        publish_round(successor, "after the disaster")
        backup.catch_up()
        with Backup(place, successor) as second:
            second.await_spare()
        expected = stored(successor)
        assert len(periods(place)) == 2
    with restored(place) as node:
        assert stored(node) == expected
    with restored(place, "--at", history.before_deletion[0]) as node:
        assert stored(node) == history.before_deletion[1]


def test_a_log_that_has_expired_unread_is_a_reported_hole(tmp_path):
    place = tmp_path / "backup"
    with Node("--shards", "1", "--retention", "1h,2MiB") as node:
        with Backup(place, node) as backup:
            backup.catch_up()
        within = now()

        def is_trimmed():
            node.publish("bulk", "x" * 300_000)
            return node.metric("tidings_journal_first_offset") > 20

        until(is_trimmed, 60, "retention to delete the beginning of the log")
        # The newest entries would still be in memory.
        node.terminate()
        node.start()
        node.publish("bulk", "newest")
        with Backup(place, node) as backup:
            backup.catch_up()
            assert backup.metric("holes_total") == 1 and "the backup has a hole" in backup.output()
            until(lambda: node.metric("tidings_backup_last_hole_timestamp_seconds"), 30, "the node to know of the hole")
            assert len(periods(place)) == 2
    assert "has a hole at" in refusal(*RESTORE, "--data", tmp_path / "data", "--at", within, place)
    with restored(place) as node:
        assert read(node, "bulk")[-1]["data"] == "newest"


def test_erased_data_and_leftovers_go_after_the_period(tmp_path):
    place = tmp_path / "backup"

    def has(text):
        with contextlib.suppress(FileNotFoundError):
            return any(text in path.read_bytes() for path in place.iterdir())
        return True

    with Node() as node, Backup(place, node, "--keep", "5s") as backup:
        node.publish("stays", "a message that stays")
        node.publish("private/ann", "a secret of ann")
        backup.catch_up()
        assert has(b"a secret of ann")
        (place / "base-000000000001-0badf00d-0-state-0").write_text("left by a kill")
        (place / "notes.txt").write_text("not ours")
        succeed("topics", "delete", "private/#", "--yes", "--url", node.url)
        until(lambda: not has(b"a secret of ann") and not has(b"left by a kill"), 60, "the old files to go")
    assert (place / "notes.txt").exists()
    assert json.loads(run("backup", "--verify", "--json", place).stdout)["problems"] == []
    with restored(place) as node:
        assert [event["data"] for event in read(node, "#")] == ["a message that stays"]


def test_the_permission_backup_reads_everything_and_changes_nothing(tmp_path):
    secret = secrets.token_hex(32).encode()
    (tmp_path / "secret").write_bytes(secret)
    (tmp_path / "rules").write_text("user ann status, publish #, subscribe #\nuser keeper backup\nuser boss admin\n")
    ann, keeper, boss = (create_token(secret, user, 600) for user in ("ann", "keeper", "boss"))
    with Node("--access", f"{tmp_path}/rules", "--jwt-secret-file", f"{tmp_path}/secret") as node:
        assert "403" in refusal("backup", "--continuous", tmp_path / "refused", "--url", node.url, "--token", ann)
        succeed("backup", tmp_path / "plain", "--url", node.url, "--token", keeper)
        succeed("backup", "--verify", tmp_path / "plain")
        with Backup(tmp_path / "backup", node, "--token", keeper) as backup:
            backup.catch_up()
            backup.catch_up()
        audit = node.request("GET", "/v1/history?topic=$tidings/access", None, {"Authorization": f"Bearer {boss}"})[2]
        commands = [event["data"] for event in json.loads(audit)["events"]]
        assert [each["user"] for each in commands if "continuous" in each["detail"]] == ["keeper"]
        for method, path in [("POST", "/v1/topics/a"), ("DELETE", "/v1/topics/a"), ("POST", "/v1/settings")]:
            assert node.request(method, path, "{}", {"Authorization": f"Bearer {keeper}"})[0] == 403


def test_s3_with_lost_answers_and_a_full_store(store):
    place = "s3://bucket/some/path"
    with Node("--shards", "2") as node, Backup(place, node, **store.variables) as backup:
        backup.catch_up()
        answered = set()
        store.after = lambda method, path: method == "PUT" and path not in answered and not answered.add(path)
        publish_round(node, "without answers")
        backup.catch_up()
        store.after = lambda method, path: False

        store.is_full = True
        publish_round(node, "while it is full")
        until(lambda: backup.metric("lag_seconds") > 3 and "QuotaExceeded" in backup.output(), 30, "the lag to grow")
        store.is_full = False
        backup.catch_up()
        assert backup.metric("holes_total") == 0
        expected = stored(node)
        assert len(periods(place, **store.variables)) == 1
    with restored(place, **store.variables) as node:
        assert stored(node) == expected


def names(store, prefix):
    return sorted(path for path in list(store.objects) if path.startswith(f"/bucket/{prefix}"))


def test_a_spare_continues_after_a_pause_of_the_writer_and_hands_back_when_it_is_killed(store):
    with Node() as node, Backup("s3://bucket", node, **store.variables) as first:
        first.catch_up()
        until(lambda: "/bucket/alive" in store.objects, 30, "a sign of life")
        with Backup("s3://bucket", node, **store.variables) as second:
            second.await_spare()
            assert second.metric("writes_total") == 0 and "warning" not in first.output() + second.output()
            first.process.send_signal(signal.SIGSTOP)
            try:
                publish_round(node, "during the pause")
                second.catch_up()
                newest = names(store, "log-")[-1]
                content = store.objects[newest]
            finally:
                first.process.send_signal(signal.SIGCONT)
            first.await_spare()
            second.kill()
        publish_round(node, "after the kill")
        first.catch_up()
        assert store.objects[newest] == content
        assert node.json("/v1/cluster")["cluster"]["backup"]["lastHole"] is None
        expected = stored(node)
        assert len(periods("s3://bucket", **store.variables)) == 1
    with restored("s3://bucket", **store.variables) as node:
        assert stored(node) == expected


def test_no_spare_waits_in_a_store_that_ignores_if_none_match(store):
    store.ignores_conditions = True
    with Node() as node, Backup("s3://bucket", node, **store.variables) as first:
        until(lambda: node.metric('tidings_backup_state{state="current"}'), 30, "the backup")
        until(lambda: "/bucket/alive" in store.objects, 30, "a sign of life")
        assert "If-None-Match" in refusal("backup", "--continuous", "s3://bucket", "--url", node.url, **store.variables)
        first.catch_up()
        assert node.json("/v1/cluster")["cluster"]["backup"].items() >= {"state": "current", "error": None}.items()


def test_a_successor_takes_over_from_a_running_backup_by_force(store):
    with Node() as old, Backup("s3://bucket", old, **store.variables) as first:
        first.catch_up()
        with restored("s3://bucket", **store.variables) as abandoned, restored("s3://bucket", **store.variables) as new:
            with Backup("s3://bucket", new, "--force", **store.variables) as second:
                publish_round(new, "after the disaster")
                second.catch_up()
                assert first.process.wait(30) == 1 and "has been taken over" in first.output()
            before = dict(store.objects)
            for node in (old, abandoned):
                error = refusal("backup", "--continuous", "s3://bucket", "--url", node.url, **store.variables)
                assert "has been taken over" in error
            assert store.objects == before
            expected = stored(new)
    with restored("s3://bucket", **store.variables) as node:
        assert stored(node) == expected


def test_no_damage_lets_a_copy_in_and_a_damaged_record_stops_everybody(history, tmp_path):
    place = shutil.copytree(history.place, tmp_path / "backup")
    succeed("restore", "--copy", "staging", "--data", tmp_path / "staging", place)
    with restored(place) as successor, Node(data=str(tmp_path / "staging")) as staging:
        max(place.glob("log-*")).write_text("damaged")
        (place / "owner").write_text("damaged")
        before = {path: path.read_bytes() for path in place.iterdir()}
        for node in (staging, successor):
            assert "Delete that file" in refusal("backup", "--continuous", place, "--url", node.url)
        (place / "owner").unlink()
        del before[place / "owner"]
        assert "does not replace it" in refusal("backup", "--continuous", place, "--url", staging.url)
        assert {path: path.read_bytes() for path in place.iterdir()} == before
        with Backup(place, successor, "--force") as backup:
            backup.catch_up()


def test_a_place_that_is_unmounted_is_not_written_and_continues_when_it_is_back(tmp_path):
    place = tmp_path / "backup"
    with Node() as node, Backup(place, node) as backup:
        backup.catch_up()
        place.rename(tmp_path / "away")
        publish_round(node, "while it is away")
        until(lambda: "has vanished" in backup.output(), 30, "the error")
        assert not place.exists()
        # An unmounted file system leaves an empty folder.
        place.mkdir()
        lag = backup.metric("lag_seconds")
        until(lambda: backup.metric("lag_seconds") > lag + 2, 30, "the lag to grow")
        place.rmdir()
        (tmp_path / "away").rename(place)
        backup.catch_up()
        assert backup.metric("holes_total") == 0
        expected = stored(node)
    with restored(place) as node:
        assert stored(node) == expected


def test_an_unanswered_write_and_silent_connections_to_the_metrics_delay_nothing_for_long(store):
    with Node() as node, Backup("s3://bucket", node, "--timeout", "10m", **store.variables) as backup:
        backup.catch_up()
        ignored = []
        store.before = lambda method, path: (
            method == "PUT" and "/log-" in path and not ignored and not ignored.append(path)
        )
        with contextlib.ExitStack() as silent:
            for _ in range(200):
                silent.enter_context(socket.create_connection(("127.0.0.1", backup.port)))
            node.publish("a", "x")
            until(lambda: ignored and ignored[0] in store.objects, 20, "the write to be repeated")
            with socket.create_connection(("127.0.0.1", backup.port), timeout=20) as scraper:
                scraper.sendall(b"GET /metrics HTTP/1.1\r\n\r\n")
                assert scraper.recv(12) == b"HTTP/1.1 200"


def test_a_store_without_if_none_match_gets_a_backup_and_a_warning(store):
    store.has_conditions = False
    with Node() as node, Backup("s3://bucket", node, **store.variables) as backup:
        backup.catch_up()
        assert "does not support If-None-Match" in backup.output()
        succeed("backup", "--verify", "s3://bucket", **store.variables)


def unpack(release, folder):
    """Returns the options with which a node of that release's sample lets everybody in."""
    subprocess.run(
        ["tar", "-xf", releases.FOLDER / f"{release}{releases.SUFFIX}", "--no-same-owner"], cwd=folder, check=True
    )
    (folder / "rules").write_text("anyone admin\n")
    return "--access", f"{folder}/rules"


def test_a_place_of_0_6_0_is_continued_with_a_new_base(tmp_path):
    options, place = unpack("0.6.0", tmp_path), tmp_path / "continuous"

    def levels():
        return [path.read_text().split()[2] for path in sorted(place.glob("manifest-*[0-9a-f]"))]

    assert levels() == ["4"]
    succeed("restore", "--copy", "staging", "--data", tmp_path / "copy", place)
    succeed(*RESTORE, "--data", tmp_path / "successor", place)
    with Node(*options, data=str(tmp_path / "copy")) as copy:
        assert "does not replace it" in refusal("backup", "--continuous", place, "--url", copy.url)
    with (
        Node(*options, data=str(tmp_path / "successor")) as node,
        Backup(place, node, "--keep", "3650d", "--force") as backup,
    ):
        backup.catch_up()
        assert len(periods(place)) == 2 and levels() == ["4", "5"]


def test_a_base_that_leaves_no_room_for_the_log_is_given_up(store):
    def fill_with_the_last_part(method, path):
        store.is_full |= method == "PUT" and "-expiry-" in path

    store.after = fill_with_the_last_part
    with Node("--shards", "1") as node, Backup("s3://bucket", node, "--timeout", "2s", **store.variables) as backup:
        until(lambda: store.is_full and not names(store, "base-"), 30, "the base to be removed")
        store.after, store.is_full = lambda method, path: False, False
        backup.catch_up()


def test_old_bases_leave_a_full_store_after_a_hole(store):
    def fill_with_the_first_file(method, path):
        store.is_full |= method == "PUT" and "/log-" in path

    with Node("--shards", "1") as node:
        with Backup("s3://bucket", node, "--keep", "5s", **store.variables):
            until(lambda: len(names(store, "manifest-")) >= 3, 60, "three bases")
        newest_two = names(store, "manifest-")[-2:]
        store.objects[names(store, "log-")[-1]] = b"damaged"
        store.after = fill_with_the_first_file
        with Backup("s3://bucket", node, "--keep", "5s", **store.variables) as backup:
            until(lambda: names(store, "manifest-") == newest_two, 60, "the older bases to go")
            assert backup.metric("holes_total") == 1


def test_the_lag_grows_while_the_store_of_an_idle_node_cannot_be_read(tmp_path):
    place = tmp_path / "backup"
    with Node() as node, Backup(place, node) as backup:
        backup.catch_up()
        place.rename(tmp_path / "away")
        place.touch()
        until(lambda: backup.metric("lag_seconds") > 5, 30, "the lag to grow")
        assert "works again" not in backup.output()


def test_a_log_file_that_a_listing_has_missed_is_read(history, store, tmp_path):
    """That happens when the file and the next one are written during the listing."""
    store.objects.update({f"/bucket/{path.name}": path.read_bytes() for path in history.place.iterdir()})
    missed = names(store, "log-")[-2]
    content = store.objects[missed]

    def hide_from_listings(method, path):
        if "?" in path:
            store.objects.pop(missed, None)
        else:
            store.objects[missed] = content

    store.before = hide_from_listings
    succeed(*RESTORE, "--data", tmp_path, "s3://bucket", **store.variables)


def test_an_idle_node_causes_no_log_files_and_no_lag(tmp_path):
    """In a young cluster, leaders still move, and each new leader writes an entry."""
    with Node("--shards", "2") as node, Backup(tmp_path, node) as backup:
        until(lambda: node.metric('tidings_backup_state{state="current"}'), 30, "the report, which is an entry too")
        publish_round(node, "last")
        backup.catch_up()
        files = set(tmp_path.glob("log-*"))
        for _ in range(3):
            backup.catch_up()
        assert set(tmp_path.glob("log-*")) == files


def test_the_log_goes_on_during_a_base(store):
    with Node() as node:
        publish_round(node, "first")
        with Backup("s3://bucket", node, **store.variables) as backup:
            backup.catch_up()
        store.before = lambda method, path: method == "PUT" and "-messages-" in path
        with Backup("s3://bucket", node, "--keep", "5s", **store.variables) as backup:
            until(lambda: sum(path.endswith("-state-0") for path in list(store.objects)) == 2, 60, "the second base")
            publish_round(node, "second")
            backup.catch_up()
            backup.kill()
        expected = stored(node)
    with restored("s3://bucket", **store.variables) as node:
        assert stored(node) == expected


def test_a_cluster_is_followed_through_an_election(tmp_path):
    place = tmp_path / "backup"
    with Cluster(edges=1, broker_options=("--shards", "3")) as cluster, Backup(place, cluster.edges[0]) as backup:
        edge = cluster.edges[0]
        backup.catch_up()
        publish_round(edge, "before")
        backup.catch_up()
        cluster.leader_of(1).kill()
        for topic in TOPICS:
            until(
                lambda topic=topic: (
                    edge.request("POST", f"/v1/topics/{topic}", "after", {"Idempotency-Key": "k"}, 30)[0] == 200
                ),
                60,
                "a new leader",
            )
        backup.catch_up()
        assert backup.metric("holes_total") == 0
        backup.kill()
        expected = stored(edge)
    with restored(place) as node:
        assert stored(node) == expected


def test_restoring_again_names_the_cluster_from_before(tmp_path):
    def restore(name):
        return run(*RESTORE, "--data", tmp_path / name, place).stderr

    place = tmp_path / "backup"
    with Node("--cluster-name", "production") as node, Backup(place, node) as backup:
        backup.catch_up()
        node.publish("orders", "saved")
        backup.catch_up()
        expected = stored(node)
    assert "--at" not in restore("first")
    with Node(data=str(tmp_path / "first")) as node, Backup(place, node, "--force") as backup:
        succeed("topics", "delete", "orders", "--yes", "--url", node.url)
        backup.catch_up()

    said = restore("second")
    assert "replaces the cluster 'production'" in said
    with restored(place, "--at", re.search(r"add --at (\S+)", said)[1]) as node:
        assert stored(node) == expected
