"""Backups of running nodes and clusters, and what clients see after a restore."""

import json
import secrets
import shutil

import pytest

from harness.access import create_token
from harness.cluster import Cluster, is_balanced
from harness.mqtt import wire
from harness.node import Node, free_port, until
from harness.object_store import Store
from harness.splitting import split
from harness.stored import JSON, by_topic, consume, read, run, succeed

PERSISTENT = {"clean": False, "session_expiry": 3600, "timeout": 30}
TOPICS = [f"orders/{number}" for number in range(12)]


def refuse(reason, *words, **variables):
    done = run(*words, **variables)
    assert (done.returncode, reason in done.stderr) == (1, True), done.stderr


def publish_round(node, name):
    for topic in TOPICS:
        node.publish(topic, f"{name} {topic}")
    return sorted(f"{name} {topic}" for topic in TOPICS)


def leave(client):
    client.send(wire.disconnect())
    client.read_to_end()


def receive_with_gaps(client, count):
    """Returns the number of gap notices that come before the last of `count` messages, and the payloads of those."""
    gaps, payloads = 0, []
    while len(payloads) < count:
        message = client.receive()
        if message.topic == "$tidings/gap":
            gaps += 1
        else:
            payloads.append(message.payload.decode())
    return gaps, payloads


def files(folder):
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


class Original:
    """A backup of a node with four shards that has some of everything, its data directory after a kill, and what its clients knew."""

    def __init__(self, folder, first_shards=4):
        self.backup, self.directory, port = folder / "backup", folder / "directory", free_port()
        with Node("--shards", str(first_shards), "--mqtt", f"127.0.0.1:{port}") as node:
            publish_round(node, "read")
            for name, filter in [("behind", "orders/%23"), ("single", "orders/3")]:
                consume(node, name, filter)
            for name, filter in [("device", "orders/#"), ("worker", "$share/workers/orders/#")]:
                with wire.Client(port, name, **PERSISTENT) as client:
                    client.subscribe((filter, 1))
                    leave(client)
            self.unread = publish_round(node, "unread")
            consume(node, "current")
            with wire.Client(port, "interrupted", **PERSISTENT) as client:
                client.subscribe(("alarm", 2))
                node.publish("alarm", "fire")
                self.unacknowledged = client.message()
                leave(client)
            for value in ("20", "21"):
                node.publish("state/kitchen", value, method="PUT")
            node.publish("state/hall", "old", method="PUT")
            node.publish("state/hall", "expires", {"Tidings-TTL": "1ms"}, method="PUT")
            node.publish("run", "last word", {"Tidings-Close": "true"})
            node.publish("payment", "once", {"Idempotency-Key": "k"})
            node.publish("private/ann", "a secret of ann")
            succeed("topics", "delete", "private/#", "--yes", "--url", node.url)
            self.producer = JSON | {"Producer-Id": "p", "Producer-Epoch": "0", "Producer-Seq": "0"}
            assert node.request("PUT", "/v1/streams/source", "[1,2]", JSON)[0] == 201
            assert node.request("POST", "/v1/streams/source", "[3,4]", self.producer)[0] == 200
            assert (
                node.request("PUT", "/v1/streams/fork", "5", JSON | {"Stream-Forked-From": "/v1/streams/source"})[0]
                == 201
            )
            assert node.request("PUT", "/v1/streams/empty", None, JSON)[0] == 201
            self.events = read(node, "#")
            if first_shards < 4:
                split(node, to=4)
            succeed("backup", self.backup, "--url", node.url)
            node.kill()
            shutil.copytree(node.data, self.directory, ignore=shutil.ignore_patterns("reserve"))
            node.start()
            self.cursor = node.publish("orders/3", "lost")["cursor"]


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    return Original(tmp_path_factory.mktemp("original"))


@pytest.fixture(scope="module")
def grown(tmp_path_factory):
    """Its cursors, sessions and messages are from before its splits."""
    return Original(tmp_path_factory.mktemp("grown"), first_shards=1)


@pytest.mark.parametrize("history", ["original", "grown"])
@pytest.mark.parametrize(
    ("source", "shards"), [("backup", 4), ("backup", 8), ("backup", 3), ("directory", 4), ("directory", 3)]
)
def test_everything_is_restored(request, tmp_path, history, source, shards):
    original = request.getfixturevalue(history)
    succeed("restore", "--replace", "--data", tmp_path, "--shards", shards, getattr(original, source))
    port = free_port()
    with Node("--mqtt", f"127.0.0.1:{port}", data=str(tmp_path)) as node:
        assert len(node.json("/v1/cluster")["shards"]) == shards
        fields = ["data", "time", *(["position"] if shards == 4 else [])]
        assert by_topic(read(node, "#"), *fields) == by_topic(original.events, *fields)
        assert [event["data"] for event in node.json("/v1/history?topic=orders/3")["events"]] == [
            "unread orders/3",
            "read orders/3",
        ]
        assert node.get("/v1/topics/state/kitchen")[2] == b"21"
        assert node.get("/v1/topics/state/hall")[0] == 404
        assert node.request("POST", "/v1/topics/run", "more")[0] == 409
        node.publish("payment", "once", {"Idempotency-Key": "k"})
        assert len(read(node, "payment")) == 1

        assert node.request("POST", "/v1/streams/source", "[3,4]", original.producer)[0] == 204
        assert node.request("POST", "/v1/streams/fork", "6", JSON)[0] == 204
        assert [node.json(f"/v1/streams/{name}") for name in ("source", "fork", "empty")] == [
            [1, 2, 3, 4],
            [1, 2, 3, 4, 5, 6],
            [],
        ]

        # A crash must not undo anything.
        node.kill()
        node.start()
        new = publish_round(node, "new")
        page = node.json(f"/v1/events?topic=orders/3&cursor={original.cursor}")
        assert (page["gap"]["reason"], len(page["events"])) == (("restored", 1) if shards == 4 else ("foreign", 3))
        assert consume(node, "current", has_gap=True) == new
        assert consume(node, "behind", has_gap=True) == new + original.unread
        assert consume(node, "single", "orders/3", has_gap=True) == ["new orders/3", "unread orders/3"]
        for name in ("device", "worker"):
            with wire.Client(port, name, **PERSISTENT) as client:
                assert client.connack.present
                gaps, payloads = receive_with_gaps(client, len(new + original.unread))
                assert (gaps > 0, sorted(payloads)) == (True, new + original.unread)
        with wire.Client(port, "interrupted", **PERSISTENT) as client:
            # The redelivery and the gap notice can come in either order.
            gap, again = sorted(
                (client.message(is_restored=True) for _ in range(2)), key=lambda each: each.topic != "$tidings/gap"
            )
            assert gap.topic == "$tidings/gap"
            assert (again.payload, again.mid, again.dup) == (b"fire", original.unacknowledged.mid, True)


def test_deleted_messages_are_not_in_a_backup(original):
    content = b"".join(files(original.backup).values())
    assert b"last word" in content and b"a secret of ann" not in content


def test_a_backup_has_no_empty_files(tmp_path):
    """Each file is a request to the store, so a shard whose messages are all deleted must not add one"""
    with Node("--shards", "4") as node:
        for topic in ("kept", *(f"gone/{number}" for number in range(20))):
            node.publish(topic, "text")
        succeed("topics", "delete", "gone/#", "--yes", "--url", node.url)
        succeed("backup", tmp_path / "backup", "--url", node.url)
    assert [path.name for path, content in files(tmp_path / "backup").items() if not content] == []


def test_what_retention_has_deleted_stays_deleted(tmp_path):
    """Old current values remain without their messages, and a consumer that was too slow is told. The state and the log need many pages."""
    with Node("--shards", "1", "--retention", "1h,2MiB", data=str(tmp_path / "directory")) as node:
        node.publish("bulk", "seen")
        consume(node, "slow", "bulk")
        node.publish("bulk", "missed")
        values = {
            f"values/{number}": secrets.token_hex(size) for number, size in enumerate([10, 450_000, 100_000, 100_000])
        }
        for topic, value in values.items():
            node.publish(topic, value, method="PUT")
        until(
            lambda: node.publish("bulk", "x" * 300_000) and not read(node, "values/#"),
            60,
            "retention to delete the values' messages",
        )
        node.publish("bulk", "newest")
        # A backup that was abandoned after its first page must not keep others out for long.
        assert [
            node.get(f"/v1/backup?{query}")[0] for query in ("state=0", "state=1", "shard=1", "offset=-1", "shards=2")
        ] == [200, 409, 400, 400, 503]
        succeed("backup", tmp_path / "backup", "--url", node.url)
    for source, shards in [("backup", 1), ("backup", 2), ("directory", 1)]:
        data = tmp_path / f"{source}-{shards}"
        succeed("restore", "--replace", "--data", data, "--shards", shards, "--yes", tmp_path / source)
        with Node(data=str(data)) as node:
            assert all(node.get(f"/v1/topics/{topic}")[2].decode() == value for topic, value in values.items())
            assert read(node, "values/#") == []
            assert read(node, "bulk")[-1]["data"] == "newest"
            assert node.json("/v1/events?consumer=slow")["gap"]["reason"] == "expired"


def test_leases_run_out_and_wills_are_published_after_a_restore(tmp_path):
    port = free_port()
    with (
        Node("--shards", "1", "--mqtt", f"127.0.0.1:{port}") as node,
        wire.Client(port, "sensor", will=("offline", b"sensor"), timeout=30),
    ):
        node.publish("run", "first word", {"Tidings-Lease": "5s"})
        succeed("backup", tmp_path / "backup", "--url", node.url)
    succeed("restore", "--replace", "--data", tmp_path / "data", "--shards", 2, tmp_path / "backup")
    with Node(data=str(tmp_path / "data")) as node:
        until(lambda: len(node.json("/v1/history?topic=run")["events"]) > 1, 60, "the topic to end")
        assert node.request("POST", "/v1/topics/run", "more")[0] == 409
        until(lambda: read(node, "offline"), 60, "the will")


def test_bad_backups_and_used_directories_change_nothing(original, tmp_path):
    def change(name, how):
        return lambda folder: (path := max(folder.glob(name))).write_bytes(how(path.read_bytes()))

    for reason, damage in [
        ("is damaged", change("*-messages-*", lambda data: data[:-1] + bytes([data[-1] ^ 1]))),
        ("is damaged", change("*-state-*", lambda data: data[:-1])),
        ("'manifest' is damaged", change("manifest", lambda data: data.replace(b"shard 0", b"shard 1"))),
        ("'manifest' is damaged", change("manifest", lambda data: data[: data.rindex(b"shard")])),
        ("incomplete", lambda folder: max(folder.glob("*-messages-*")).unlink()),
        ("not completed", lambda folder: (folder / "manifest").unlink()),
        (
            "needs release 7.1.0 or newer",
            change("manifest", lambda data: b"tidings backup 99\nrelease 7.1.0\nanything\n"),
        ),
        (
            "use it with release 0.6.0 first",
            change("manifest", lambda data: b"tidings backup 3\nrelease 0.5.0\n" + data.split(b"\n", 2)[2]),
        ),
    ]:
        shutil.copytree(original.backup, tmp_path / "copy", dirs_exist_ok=True)
        damage(tmp_path / "copy")
        refuse(reason, "restore", "--replace", "--data", tmp_path / "data", tmp_path / "copy")
        assert not (tmp_path / "data").exists()

    with Node(data=str(tmp_path / "used")) as node:
        node.publish("a", "stays")
        before = files(original.backup)
        refuse("has a backup already", "backup", original.backup, "--url", node.url)
        assert files(original.backup) == before
        refuse("is a data directory", "backup", node.data, "--url", node.url)
    before = files(tmp_path / "used")
    refuse("is not empty", "restore", "--replace", "--data", tmp_path / "used", original.backup)
    assert files(tmp_path / "used") == before


def test_only_administrators_take_backups(store, tmp_path):
    secret = secrets.token_hex(32).encode()
    (tmp_path / "secret").write_bytes(secret)
    (tmp_path / "rules").write_text("user ann status, publish #, subscribe #\nuser root admin\n")
    options = ["--shards", "2", "--access", f"{tmp_path}/rules", "--jwt-secret-file", f"{tmp_path}/secret"]
    ann, root = (create_token(secret, user, 600) for user in ("ann", "root"))
    signed_in = {"Authorization": f"Bearer {ann}"}
    with Node(*options) as node:
        node.publish("a", "read", signed_in)
        cursor = node.json("/v1/events?topic=a&consumer=own&since=earliest&ack=explicit", signed_in)["cursor"]
        assert node.request("POST", "/v1/consumers/own/ack", json.dumps({"cursor": cursor}), signed_in)[0] < 300
        node.publish("a", "unread", signed_in)
        refuse("401", "backup", tmp_path / "backup", "--url", node.url)
        refuse("403", "backup", tmp_path / "backup", "--url", node.url, "--token", ann)
        assert not (tmp_path / "backup").exists()
        succeed("backup", "s3://bucket/a", "--url", node.url, "--token", root, **store.variables)
    succeed("restore", "--replace", "--data", tmp_path / "data", "--shards", 5, "s3://bucket/a", **store.variables)
    with Node(*options[2:], data=str(tmp_path / "data")) as node:
        assert [event["data"] for event in node.json("/v1/events?consumer=own", signed_in)["events"]] == ["unread"]


@pytest.fixture
def store():
    with Store() as server:
        yield server


def test_a_store_that_stops_answering(store, tmp_path):
    with Node("--shards", "2") as node:
        publish_round(node, "saved")
        refuse(
            "InvalidAccessKeyId",
            "backup",
            "s3://bucket/a",
            "--url",
            node.url,
            **store.variables | {"AWS_ACCESS_KEY_ID": "other"},
        )
        store.before = lambda method, path: method == "PUT" and "messages" in path
        refuse("timed out", "backup", "s3://bucket/a", "--url", node.url, "--timeout", "2s", **store.variables)
        assert store.objects == {}
        store.before = lambda method, path: False
        succeed("backup", "s3://bucket/a", "--url", node.url, **store.variables)
    store.before = lambda method, path: "messages" in path
    refuse(
        "timed out", "restore", "--replace", "--data", tmp_path, "s3://bucket/a", "--timeout", "2s", **store.variables
    )
    assert list(tmp_path.iterdir()) == []


def test_a_consumer_that_is_ahead_of_the_backup_misses_nothing_new(store, tmp_path):
    """The consumer's shard is copied after it has read messages that the copies of the other shards lack"""
    with Node("--shards", "4") as node:
        saved = publish_round(node, "saved")
        names = [f"c{number}" for number in range(8)]

        def run_ahead(method, path):
            if path.endswith("-0-state-0"):
                for number in range(5):
                    publish_round(node, f"late {number}")
                for name in names:
                    consume(node, name)

        store.before = run_ahead
        succeed("backup", "s3://bucket/a", "--url", node.url, **store.variables)
    store.before = lambda method, path: False
    succeed("restore", "--replace", "--data", tmp_path, "s3://bucket/a", **store.variables)
    with Node(data=str(tmp_path)) as node:
        restored = [consumer["name"] for consumer in node.json("/v1/consumers")["items"]]
        assert restored and len(saved) < len(read(node, "#")) < 6 * len(saved)
        new = publish_round(node, "new")
        assert all(consume(node, name, has_gap=True) == new for name in restored)


def test_a_backup_starts_over_when_a_shard_splits_and_a_restore_merges_again(store, tmp_path):
    with Node("--shards", "1") as node:
        publish_round(node, "saved")
        saved = read(node, "#")

        def split_after_state(method, path):
            if path.endswith("-0-state-0"):
                split(node, to=2)

        store.before = split_after_state
        succeed("backup", "s3://bucket/a", "--url", node.url, **store.variables)
    store.before = lambda method, path: False
    for shards, options, fields in [(2, [], ["data", "position"]), (1, ["--shards", 1], ["data"])]:
        succeed("restore", "--replace", "--data", tmp_path / str(shards), *options, "s3://bucket/a", **store.variables)
        with Node(data=str(tmp_path / str(shards))) as node:
            assert len(node.json("/v1/cluster")["shards"]) == shards
            split(node, to=4)
            assert by_topic(read(node, "#"), *fields) == by_topic(saved, *fields)


def test_a_cluster_is_backed_up_while_a_broker_dies_and_restored_as_a_cluster(store):
    with Cluster(edges=1, broker_options=("--shards", "3")) as cluster:
        edge = cluster.edges[0]
        publish_round(edge, "read")
        consume(edge, "billing")
        unread = publish_round(edge, "unread")
        saved = by_topic(read(edge, "#"), "data", "position")
        victim = cluster.leader_of(1)
        store.before = lambda method, path: victim.kill() if path.endswith("-0-state-0") else False
        succeed("backup", "s3://bucket/cluster", "--url", edge.url, **store.variables)
        assert not victim.is_running
    store.before = lambda method, path: False

    cluster = Cluster(edges=1, broker_options=("--shards", "3"))
    first, edge = cluster.brokers[0], cluster.edges[0]
    succeed("restore", "--replace", "--data", first.data, "s3://bucket/cluster", **store.variables)
    with cluster:
        until(
            lambda: is_balanced(edge, [broker.name for broker in cluster.brokers]),
            90,
            "the other brokers to copy all shards",
        )
        first.kill()
        until(
            lambda: all(
                edge.request("POST", f"/v1/topics/{topic}", "new", {"Idempotency-Key": "k"}, 30)[0] == 200
                for topic in TOPICS
            ),
            60,
            "new leaders",
        )
        assert {topic: events[:-1] for topic, events in by_topic(read(edge, "#"), "data", "position").items()} == saved
        assert consume(edge, "billing", has_gap=True) == ["new"] * len(TOPICS) + unread


def test_a_restored_broker_serves_neither_beside_the_old_cluster_nor_alone(tmp_path):
    with Cluster(edges=0, broker_options=("--shards", "2")) as cluster:
        first, *others = cluster.brokers
        first.publish("a", "saved")
        succeed("backup", tmp_path / "backup", "--url", first.url)
        first.kill()
        shutil.rmtree(first.data)
        succeed("restore", "--replace", "--data", first.data, tmp_path / "backup")
        for _ in range(2):
            assert first.start(wait=False).process.wait(30) == 1
            assert "Stop all brokers of that cluster first" in first.log()

        for other in others:
            other.kill()
            shutil.rmtree(other.data)
        earlier = len(first.events("waiting"))
        first.start(wait=False)
        assert "waits until 3 brokers run" in first.wait_for_event("waiting", count=earlier + 1)
        assert [
            first.get("/readyz")[0],
            first.get("/readyz/cluster")[0],
            first.request("POST", "/v1/topics/a", "alone", timeout=20)[0],
        ] == [503] * 3
        for other in others:
            other.start(wait=False)
        succeed("status", "--wait", "90s", "--url", first.url)
        assert is_balanced(first, [broker.name for broker in cluster.brokers])
        first.publish("a", "new")
        assert [event["data"] for event in read(first, "a")] == ["saved", "new"]
