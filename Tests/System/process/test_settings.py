"""Settings live in the cluster, and change while it runs."""

import concurrent.futures
import contextlib
import json
import os
import pathlib
import re
import secrets
import subprocess
import threading

import pytest

from harness.advice import follow
from harness.barrier import settle
from harness.cluster import Cluster, replica_counts, run_to_exit
from harness.mqtt import wire
from harness.node import BINARY, ROOT, Node, free_port, until
from harness.resp import RedisConnection
from harness.stored import JSON, read, succeed
from harness.terminal import VARIABLES, on_terminal
from harness.users import HASH, basic
from harness.websocket import WebSocket, WebSocketClosed
from harness.wire import Wire, request

DEFAULTS = {
    "retention": "1d,16GiB",
    "topic-retention": "none",
    "unstored": "none",
    "max-message": "1MiB",
    "replicas": "3",
    "replace-after": "10m",
    "durability": "fsync",
    "presence-events": "none",
    "edge-timeout": "5s",
}
OTHERS = {
    "retention": "7d,2GiB",
    "topic-retention": "runs/#=1h",
    "unstored": "typing/#",
    "max-message": "2MiB",
    "replace-after": "1h",
    "durability": "memory",
    "presence-events": "rooms/+",
    "edge-timeout": "20s",
}


def command(node, *words, input=""):
    return subprocess.run(
        [BINARY, "settings", *words, "--url", node.url],
        input=input,
        env=VARIABLES,
        capture_output=True,
        text=True,
        timeout=60,
    )


def apply(node, values):
    """Returns when all running nodes have these settings, and the defaults of the others."""
    done = command(node, "apply", "-", "--yes", input=json.dumps(values))
    assert done.returncode == 0, done.stderr


def post(node, values, query="", headers=None):
    status, _, body = node.request(
        "POST",
        f"/v1/settings?{query}",
        values if isinstance(values, str) else json.dumps(values),
        JSON | (headers or {}),
        timeout=40,
    )
    return status, json.loads(body)


def settings(node):
    return node.json("/v1/settings")["settings"]


def differences(node):
    return node.json("/v1/cluster")["cluster"].get("differences", [])


def wait_for_difference(node, *words):
    return until(
        lambda: next((each for each in differences(node) if all(word in each for word in words)), None),
        30,
        f"a difference with {words}",
    )


def restart(node, *options):
    node.kill()
    node.options = options
    node.start()


def fill(node, topic, count=40):
    for _ in range(count):
        node.publish(topic, "x" * 100_000)


@contextlib.contextmanager
def publishing(node, topic):
    """Publishes during the block. No publish may fail or be lost."""
    ended, sent = threading.Event(), []

    def publish():
        while not ended.wait(0.02):
            sent.append(f"message {len(sent)}")
            node.publish(f"{topic}/{len(sent) % 8}", sent[-1])

    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        publisher = pool.submit(publish)
        try:
            yield
        finally:
            ended.set()
        publisher.result()
    assert sorted(event["data"] for event in read(node, f"{topic}/#")) == sorted(sent)


class TestRunningCluster:
    @pytest.fixture(scope="class")
    def cluster(self):
        cluster = Cluster(edges=1, shards=1, edge_options=("--event-loops", "2"))
        [cluster.edges[0].mqtt], [cluster.edges[0].redis] = cluster.serve_mqtt(), cluster.serve_redis()
        with cluster:
            assert cluster.edges[0].json("/v1/settings") == {"version": 1, "settings": DEFAULTS}
            yield cluster

    @pytest.fixture
    def edge(self, cluster):
        yield cluster.edges[0]
        apply(cluster.edges[0], {})

    def test_a_change_reaches_all_nodes(self, cluster, edge):
        version = edge.json("/v1/settings")["version"] + 1
        with publishing(edge, "changing"):
            apply(edge, OTHERS)
        for node in cluster.nodes:
            assert node.json("/v1/settings") == {"version": version, "settings": DEFAULTS | OTHERS}
            assert node.metric("tidings_settings_version") == version
        status = edge.status()
        assert ({node["settings"] for node in status["nodes"]}, status["cluster"]["durability"], differences(edge)) == (
            {version},
            "memory",
            [],
        )

    def test_set_changes_one_and_apply_all(self, edge, tmp_path):
        assert "max-message: 1MiB -> 2MiB\n" in command(edge, "set", "max-message", "2048KiB").stdout
        assert command(edge, "set", "replace-after", "1h").returncode == 0
        assert ["max-message", "2MiB"] in [line.split()[:2] for line in command(edge).stdout.splitlines()]
        before = json.loads(command(edge, "--json").stdout)
        file = tmp_path / "node.json5"
        file.write_text("{node: 'ignored', replace_after: '1h', unstored: ['a/#', 'b'], // a comment\n}")
        shown = command(edge, "apply", file, "--dry-run").stdout
        assert {line for line in shown.splitlines() if "->" in line} == {
            "unstored: none -> a/#,b",
            "max-message: 2MiB -> 1MiB",
        }
        assert edge.json("/v1/settings") == before
        for _ in range(2):
            assert command(edge, "apply", file).returncode == 0
            assert edge.json("/v1/settings") == {
                "version": before["version"] + 1,
                "settings": DEFAULTS | {"replace-after": "1h", "unstored": "a/#,b"},
            }
        assert post(edge, settings(edge))[1]["changes"] == []

    def test_bad_input_changes_nothing(self, edge):
        before = edge.json("/v1/settings")
        for name, value, expected in [
            ("retension", "1h", 400),
            ("http", "127.0.0.1:1", 400),
            ("shards", 2, 400),
            ("retention", "soon", 400),
            ("retention", "0s", 400),
            ("retention", {}, 400),
            ("max-message", "65MiB", 400),
            ("max-message", 1, 400),
            ("replicas", 0, 400),
            ("replicas", 1e30, 400),
            ("durability", "maybe", 400),
            ("unstored", "a/#/b", 400),
            ("topic-retention", "a/#=1h,a/b=1m", 400),
            ("replicas", 4, 409),
            ("topic-retention", "a/#=soon", 400),
        ]:
            status, problem = post(edge, {"replace-after": "1h", name: value}, "confirm=true")
            assert (status, name in problem.get("detail", "")) == (expected, True), (name, value, problem)
        assert [post(edge, body)[0] for body in ("", "[]", "{")] == [400] * 3
        assert [
            post(edge, OTHERS, query)[0] for query in ("dryrun=true", "dryRun=maybe", "version=x", "version=999")
        ] == [400, 400, 400, 409]
        for done in (
            command(edge, "set", "retension", "1h"),
            command(edge, "apply", "-", input="{retension: '1h', replace_after: '1h'}"),
        ):
            assert done.returncode != 0 and "retension" in done.stderr
        assert command(edge, "apply", "-").returncode != 0, "an empty file would reset all settings"
        assert edge.json("/v1/settings") == before

    def test_fewer_than_three_replicas_need_a_confirmation(self, edge):
        for count, risk in [(1, "lost for good"), (2, "publishing stops")]:
            status, problem = post(edge, {"replicas": count})
            assert (status, risk in problem["detail"]) == (412, True)
            refused = command(edge, "set", "replicas", str(count))
            assert (refused.returncode, risk in refused.stderr, "--yes" in refused.stderr) == (1, True, True)
        code, shown = on_terminal("settings", "set", "replicas", "1", "--url", edge.url, typed="\n")
        assert (code, "Keep fewer replicas?" in shown, settings(edge)["replicas"]) == (1, True, "3")

    def test_one_of_simultaneous_changes_wins(self, cluster, edge):
        version = edge.json("/v1/settings")["version"]
        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            statuses = list(
                pool.map(lambda node: post(node, {"unstored": node.name}, f"version={version}")[0], cluster.nodes)
            )
        assert sorted(statuses) == [200, 409, 409, 409]
        expected = {
            "version": version + 1,
            "settings": DEFAULTS | {"unstored": cluster.nodes[statuses.index(200)].name},
        }
        settle(*cluster.nodes)
        assert [node.json("/v1/settings") for node in cluster.nodes] == [expected] * len(cluster.nodes)

    def test_open_connections_get_the_new_largest_message(self, edge):
        with (
            Wire(edge.port, 20) as http,
            contextlib.closing(WebSocket(edge.port)) as socket,
            wire.Client(edge.mqtt, timeout=20) as device,
        ):

            def over_http(size):
                return http.send(request("POST", "/v1/topics/sized", (), "x" * size)).response().status

            def over_websocket(size):
                socket.send({"op": "publish", "ref": "p", "topic": "sized", "data": "x" * size})
                socket.message("published")

            assert over_http(1) == 200
            apply(edge, {"max-message": "2MiB"})
            large = (1 << 20) + 1000
            over_websocket(large)
            assert (over_http(large), device.publish("sized", "x" * large, 1)) == (200, 0)
            with wire.Client(edge.mqtt) as later:
                assert later.connack.properties["maximum_packet_size"] == (2 << 20) + (64 << 10)

            apply(edge, {"max-message": "1KiB"})
            assert over_http(2000) == 413
            assert device.publish("sized", "x" * 2000, 1) >= 0x80
            with pytest.raises(WebSocketClosed, match="1009"):
                over_websocket(2000)
        assert [len(event["data"]) for event in read(edge, "sized")] == [1, large, large, large]

    def test_a_small_largest_message_does_not_limit_the_settings(self, edge):
        apply(edge, {"max-message": "1KiB"})
        values = {"max-message": "1KiB", "unstored": ",".join(f"{number}/{'x' * 150}" for number in range(8))}
        apply(edge, values)
        assert settings(edge) == DEFAULTS | values

        def chunked(path, body):
            return f"POST {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nTransfer-Encoding: chunked\r\n\r\n{len(body):x}\r\n{body}\r\n0\r\n\r\n".encode()

        for path, body in [("/v1/topics/small", "x" * 1025), ("/v1/settings", "{}".ljust((64 << 10) + 1))]:
            with Wire(edge.port, 20) as http:
                assert http.send(chunked("/v1/settings", "{}".ljust(64 << 10))).response().status == 200
                assert http.send(chunked(path, body)).response().status == 413

    def test_an_older_mqtt_client_loses_no_message_within_a_raised_limit(self, edge):
        with wire.Client(edge.mqtt, "old", wire.V311, timeout=20) as device:
            apply(edge, {"max-message": "4MiB"})
            device.publish("raised", "x" * (2 << 20), 1)
        assert len(read(edge, "raised")) == 1

    def test_open_connections_stop_and_resume_storing(self, edge):
        with (
            Wire(edge.port, 20) as http,
            contextlib.closing(WebSocket(edge.port)) as socket,
            wire.Client(edge.mqtt, timeout=20) as device,
        ):
            with RedisConnection(edge.redis) as redis:
                for data, unstored in [("before", "none"), ("during", "ticks,@redis/ticks"), ("after", "none")]:
                    apply(edge, {"unstored": unstored})
                    assert http.send(request("POST", "/v1/topics/ticks", (), data)).response().status < 300
                    socket.send({"op": "publish", "ref": "p", "topic": "ticks", "data": data})
                    socket.message("published")
                    assert (device.publish("ticks", data, 1), redis.call("PUBLISH", "ticks", data)) == (0, 0)
        assert [event["data"] for event in read(edge, "ticks")] == ["before"] * 3 + ["after"] * 3
        assert len(read(edge, "@redis/ticks")) == 2

    def test_a_short_rule_asks_and_takes_effect(self, edge):
        edge.publish("runs/old", "x")
        until(
            lambda: post(edge, {"topic-retention": "runs/#=1s"}, "dryRun=true")[1]["deletes"] > 0,
            10,
            "the old message to count",
        )
        assert post(edge, {"topic-retention": "runs/#=1s"})[0] == 412
        apply(edge, {"topic-retention": "runs/#=1s"})
        edge.publish("runs/new", "x")
        until(lambda: not read(edge, "runs/new"), 10, "the message to expire")


def test_a_change_that_deletes_says_how_much_and_asks():
    with Cluster(brokers=1, edges=1, shards=1, broker_options=("--topic-retention", "chat/#=365d:1GiB")) as cluster:
        edge, words = cluster.edges[0], ("set", "retention", "1d,1MiB")
        fill(edge, "bulk")
        fill(edge, "chat/1", 20)
        assert post(edge, {"retention": "1h,1GiB"}, "dryRun=true")[1]["deletes"] == 0
        announced = post(edge, {"retention": "1d,1MiB"}, "dryRun=true")[1]["deletes"]
        assert post(edge, {"retention": "1d,1MiB"})[0] == 412
        refused = command(edge, *words)
        assert (refused.returncode, "--yes" in refused.stderr) == (1, True)
        assert on_terminal("settings", *words, "--url", edge.url, typed="\n")[0] == 1
        assert (edge.json("/v1/settings")["version"], len(read(edge, "bulk"))) == (1, 40)
        code, shown = on_terminal("settings", *words, "--url", edge.url, typed="y\n")
        assert (code, f"{announced} messages" in shown) == (0, True), shown
        until(lambda: len(read(edge, "bulk")) < 40, 30, "the new retention")
        assert 40 - len(read(edge, "bulk")) == announced and len(read(edge, "chat/1")) == 20

        assert command(edge, "set", "topic-retention", "chat/#=1s", "--yes").returncode == 0
        until(lambda: not read(edge, "chat/1"), 30, "the new limit of the rule")


def test_followers_of_an_idle_shard_delete_what_expires_after_a_change():
    def has_message(broker):
        try:
            return any(
                b"soon gone" in file.read_bytes() for file in pathlib.Path(broker.data).glob("*/**/*") if file.is_file()
            )
        except FileNotFoundError:
            return True

    with Cluster(edges=0, shards=1) as cluster:
        leader = cluster.leader_of(0)
        leader.publish("first", "x")
        assert post(leader, {"retention": "4s"}, "confirm=true")[0] == 200
        until(
            lambda: leader.publish("idle", "soon gone") and not read(leader, "first"), 30, "the first message to expire"
        )
        until(lambda: not read(leader, "idle"), 30, "all messages to expire")
        until(lambda: not any(map(has_message, cluster.brokers)), 30, "all replicas to delete them")


def test_redis_follows_a_largest_message_above_its_own():
    port = free_port()
    with Node("--redis", f"127.0.0.1:{port}", "--shards", "1") as node, RedisConnection(port) as client:
        assert client.call("PING") == b"+PONG"
        apply(node, {"max-message": "20MiB"})
        assert client.call("PUBLISH", "large", b"x" * (17 << 20)) == 0


def test_wrong_flags_are_reported_and_never_obeyed():
    """A follower runs with a small retention and then leads. It has all messages."""
    with Cluster(
        edges=1, shards=1, options=("--drain-window", "0s"), edge_options=("--unstored", "#", "--max-message", "1KiB")
    ) as cluster:
        edge, leader = cluster.edges[0], cluster.leader_of(0)
        wrong = next(broker for broker in cluster.brokers if broker is not leader)
        right = wrong.options
        restart(wrong, *right, "--retention", "1s,1MiB")
        fill(edge, "bulk", 60)
        for node, flag in [(wrong, "retention"), (edge, "unstored"), (edge, "max-message")]:
            assert leader.name not in wait_for_difference(leader, node.name, flag)
            assert (settings(node), f"--{flag}" in node.whole_log()) == (DEFAULTS, True)
        cluster.wait_healthy()
        assert (
            wait_for_difference(edge, wrong.name)
            in subprocess.run([BINARY, "status", "--url", edge.url], capture_output=True, text=True).stdout
        )
        until(lambda: edge.metric("tidings_cluster_differences") == len(differences(edge)))
        for other in cluster.brokers:
            if other is not wrong:
                succeed("drain", other.name, "--url", edge.url)
        until(lambda: cluster.leader_of(0) is wrong, 30, "the hand-over")
        assert len(read(wrong, "bulk")) == 60
        restart(wrong, *right)
        until(lambda: wrong.name not in str(differences(edge)), 30, "the difference to end")
        difference = wait_for_difference(edge, "max-message")
        name, value = re.search(r"started with --(\S+) (\S+),", difference).groups()
        follow(difference, "settings", "--url", edge.url, NAME=name, VALUE=value)
        until(lambda: name not in str(differences(edge)), 30, "the setting to agree with the option")


def test_brokers_with_different_first_values_form_no_cluster():
    cluster = Cluster(brokers=2, edges=0, shards=1)
    first, second = cluster.brokers
    second.options += ("--retention", "1h")
    try:
        for broker in cluster.brokers:
            broker.start(wait=False)
        until(
            lambda: any(broker.events("waiting", naming="must be the same") for broker in (first, second)),
            30,
            "the reason in the log",
        )
        assert first.status()["cluster"]["id"] is None
        assert post(first, OTHERS)[0] == 503
        restart(second, *first.options)
        assert settings(second)["retention"] == DEFAULTS["retention"]
    finally:
        cluster.stop()


def test_changes_need_a_majority_and_survive_restarts():
    with Cluster(edges=1, shards=1, options=("--retention", "1h")) as cluster:
        edge, (first, second, third) = cluster.edges[0], cluster.brokers
        third.terminate()
        apply(edge, OTHERS)
        second.kill()
        until(lambda: edge.status()["cluster"]["state"] == "unavailable", 30)
        variables = {
            "PATH": f"{BINARY.parent}:{os.defpath}",
            "STAGE": "before",
            "URLS": edge.url,
            "DIGEST": "",
            "CONFIRMED": "",
            "SETTINGS": '{"replicas":"3"}',
        }
        with concurrent.futures.ThreadPoolExecutor(2) as pool:
            unchanged = pool.submit(command, edge, "apply", "-", input=json.dumps(OTHERS))
            chart = pool.submit(
                subprocess.run,
                ["sh", ROOT / "cluster/chart/scripts/settings.sh"],
                env=variables,
                capture_output=True,
                text=True,
                timeout=60,
            )
            status, problem = post(edge, {"max-message": "3MiB"})
        assert (chart.result().returncode, "may repair" in chart.result().stdout) == (0, True), chart.result()
        assert (unchanged.result().returncode, "majority" in unchanged.result().stderr) == (1, True), (
            "the copy of a node may be old"
        )
        assert (status, "majority" in problem["detail"]) == (503, True), problem
        assert settings(edge) == settings(first) == DEFAULTS | OTHERS
        for node in (edge, first):
            node.kill()
        cluster.start()
        until(
            lambda: all(
                node.json("/v1/settings") == {"version": 2, "settings": DEFAULTS | OTHERS} for node in cluster.nodes
            )
        )


def test_the_number_of_replicas_changes_under_load():
    with (
        Cluster(brokers=5, edges=1, shards=2, options=("--event-loops", "1")) as cluster,
        publishing(cluster.edges[0], "load"),
    ):
        edge = cluster.edges[0]
        for count in (5, 3):
            apply(edge, {"replicas": count})
            until(lambda: sum(replica_counts(edge).values()) == 2 * count, 60, f"{count} replicas of each shard")
            cluster.wait_healthy()
            assert edge.status()["cluster"]["replicas"] == count


def test_files_of_nodes_are_compared_and_changes_are_recorded(tmp_path):
    rules, secret = "anyone status\nuser ann admin\n", secrets.token_hex(32)
    files = {
        "access": (rules, rules + "users publish #\n"),
        "password-file": (f"ann:{HASH}\n", f"bob:{HASH}\n"),
        "jwt-secret-file": (secret, secret[::-1]),
    }
    cluster = Cluster(brokers=1, edges=2, shards=1)
    edge, odd = cluster.edges
    for node in cluster.nodes:
        for option, texts in files.items():
            (tmp_path / f"{node.name}-{option}").write_text(texts[node is odd])
            node.options += (f"--{option}", str(tmp_path / f"{node.name}-{option}"))
    with cluster:
        for word in ("--access", "--password-file", "keys"):
            wait_for_difference(edge, odd.name, word)
        for option, texts in files.items():
            (tmp_path / "new").write_text(texts[0])
            (tmp_path / "new").rename(tmp_path / f"{odd.name}-{option}")
        until(lambda: not differences(edge), 30, "the differences to end")

        def commands():
            events = edge.json("/v1/events?topic=$tidings/access&since=earliest", basic("ann"))["events"]
            return [str(event) for event in events if "max-message" in str(event)]

        assert post(edge, {"max-message": "3MiB"}, "dryRun=true", basic("ann"))[0] == 200
        assert post(edge, {"max-message": "2MiB"}, "", basic("ann"))[0] == 200
        [event] = until(commands)
        assert "ann" in event and "2MiB" in event


def test_a_standalone_node_obeys_the_options_that_have_changed():
    with Node("--shards", "1", "--retention", "2d,1GiB", "--max-message", "2KiB") as node:
        alone = DEFAULTS | {"replicas": "1"}
        assert post(node, {"replicas": 2})[0] == 409
        assert post(node, {"max-message": "4KiB", "unstored": "a"})[0] == 200
        restart(node, *node.options)
        assert settings(node) == alone | {"retention": "2d,1GiB", "max-message": "4KiB", "unstored": "a"}
        restart(node, "--max-message", "8KiB", "--topic-retention", "b=1h")
        assert settings(node) == alone | {
            "retention": "2d,1GiB",
            "max-message": "8KiB",
            "unstored": "a",
            "topic-retention": "b=1h",
        }
        node.publish("large", "x" * 8000)
        apply(node, {})
        assert settings(node) == alone


def test_removing_an_option_brings_back_a_default_that_deletes_nothing():
    with Node("--shards", "1", "--retention", "1h,1GiB", "--max-message", "2KiB") as node:
        restart(node)
        assert settings(node) == DEFAULTS | {"replicas": "1"}


def test_removing_an_overruled_option_keeps_the_setting():
    with Node("--shards", "1", "--retention", "2d") as node:
        apply(node, {"retention": "365d"})
        restart(node)
        assert settings(node)["retention"] == "365d"


def test_a_lost_file_brings_no_older_settings_back(tmp_path):
    with Node("--shards", "1", data=str(tmp_path)) as node:
        apply(node, {"retention": "1h"})
        node.terminate()
        restart(node, "--retention", "365d", "--topic-retention", "brief=1s")
        node.publish("brief", "x")
        until(
            lambda: not node.json("/v1/topics?topic=brief")["topics"],
            30,
            "the shard's maintenance, which also logs the settings",
        )
        node.terminate()
        (tmp_path / "state.a").unlink()
        node.start()
        # Unlike GET, a dry run asks the log.
        assert post(node, {"retention": "365d"}, "dryRun=true")[1]["changes"] == []


@pytest.mark.parametrize("is_broker", [False, True])
def test_a_restore_keeps_the_settings(tmp_path, is_broker):
    def cluster_options():
        return ("--cluster", f"127.0.0.1:{free_port()}", "--replicas", "1") if is_broker else ()

    with Node(
        "--shards", "1", "--topic-retention", "chat/#=30d", *cluster_options(), data=str(tmp_path / "directory")
    ) as node:
        node.publish("chat/1", "x" * 5000)
        apply(node, OTHERS | {"topic-retention": "chat/#=365d", "max-message": "1KiB", "replicas": 1})
        expected = settings(node)
        succeed("backup", tmp_path / "backup", "--url", node.url)
    for source in ("backup", "directory"):
        succeed("restore", "--replace", "--data", tmp_path / f"from-{source}", tmp_path / source)
        with Node("--replace-after", "2h", *cluster_options(), data=str(tmp_path / f"from-{source}")) as node:
            assert settings(node) == expected | {"replace-after": "2h"}, source
            assert [len(event["data"]) for event in read(node, "chat/1")] == [5000]


@pytest.mark.parametrize(
    ("name", "first", "raised"), [("retention", "1h", "365d"), ("topic-retention", "a=1h", "a=365d")]
)
def test_outdated_options_do_not_delete_a_restored_history(tmp_path, name, first, raised):
    with Node(f"--{name}", first) as node:
        apply(node, {name: raised})
        expected = settings(node)
        succeed("backup", tmp_path / "backup", "--url", node.url)
    succeed("restore", "--replace", "--data", tmp_path / "data", tmp_path / "backup")
    node = Node(*node.options, data=str(tmp_path / "data"))
    code, error = run_to_exit(node.command(), 30)
    restored, given = re.findall(rf"--{name} '(.*?)'", error)
    assert (code, restored) == (2, expected[name]) and given.startswith(first)
    node.options = ()
    with node:
        assert settings(node) == expected
        # From now on, an option is a change.
        restart(node, f"--{name}", first)
        assert settings(node)[name] == given
