"""Each test provokes a piece of advice, takes the command from its text, and follows it."""

import contextlib
import pathlib
import re
import shlex
import shutil

import pytest

from harness.advice import advice, follow
from harness.cluster import Cluster, run_to_exit
from harness.node import BINARY, ROOT, Node, until
from harness.stored import read, succeed
from harness.terminal import on_terminal

SMALL = ("--event-loops", "1", "--drain-window", "0s")


def refusal(node):
    code, output = run_to_exit(node.command(), 30)
    assert code == 2, output
    return output


def state(node):
    return pathlib.Path(node.data, "state.a").read_bytes()


@pytest.fixture
def rules(tmp_path):
    (tmp_path / "rules").write_text("anyone status, publish #\n")
    return ("--access", str(tmp_path / "rules"))


def test_a_node_opens_only_after_the_command(rules):
    with Node() as node:
        node.publish("private", "secret", method="PUT")
        # The command counts only until the node is secured again.
        for forgetful in ((), ("--auth", "none")):
            node.kill()
            node.options = rules
            assert node.start().get("/v1/topics/private")[0] == 401
            code, output = run_to_exit([BINARY, "access", "open", "--data", node.data])
            assert code == 1 and "is in use" in output
            node.kill()
            node.options, before = forgetful, state(node)
            error = refusal(node)
            assert state(node) == before
            code, report = run_to_exit([BINARY, "check-config", *node.command()[2:]])
            assert code == 1 and advice(report, "access") == advice(error, "access")
            follow(error, "access")
            assert run_to_exit([BINARY, "check-config", *node.command()[2:]])[0] == 0
            assert node.start().get("/v1/topics/private")[2] == b"secret"


@pytest.mark.parametrize("source", ["backup", "directory"])
def test_a_restore_opens_only_after_the_command(tmp_path, source):
    (tmp_path / "rules").write_text("anyone admin, publish #\n")
    with Node("--access", str(tmp_path / "rules"), data=str(tmp_path / "directory")) as node:
        node.publish("private", "secret", method="PUT")
        succeed("backup", tmp_path / "backup", "--url", node.url)
    succeed("restore", "--replace", "--data", tmp_path / "new", tmp_path / source)
    restored = Node(data=str(tmp_path / "new"))
    follow(refusal(restored), "access")
    with restored:
        assert restored.get("/v1/topics/private")[2] == b"secret"


def test_a_package_does_not_open_when_its_file_of_options_is_replaced(rules):
    """`dpkg --force-confnew` brings back the shipped file, and so does a purge and a new installation"""
    shipped = re.findall(
        r"(?m)^(TIDINGS_\w+)=(.*)", (ROOT / "cluster/maintainers/packages/debian/tidings.env").read_text()
    )
    with Node(*rules) as node:
        node.kill()
        variables = [f"{name}={value.replace(':8080', ':0').replace(':1883', ':0')}" for name, value in shipped]
        code, error = run_to_exit(["env", *variables, f"TIDINGS_DATA={node.data}", BINARY, "serve"], 30)
        assert advice(error, "access") == ["access", "open", "--data", node.data]
        assert f"\nRestartPreventExitStatus={code}\n" in (ROOT / "docs/systemd/tidings.service").read_text()


def test_opening_needs_a_data_directory(tmp_path):
    (tmp_path / "photo").touch()
    for words, expected in ([], 2), (["--data", tmp_path], 1), (["--data", tmp_path / "missing"], 1):
        assert run_to_exit([BINARY, "access", "open", *words])[0] == expected
    assert [path.name for path in tmp_path.iterdir()] == ["photo"]


@contextlib.contextmanager
def secured_edge(rules, has_broker_rules):
    """A broker without rules is never ready here, so this waits only for the edge."""
    cluster = Cluster(brokers=1, edges=1, options=SMALL, edge_options=rules, broker_options=rules * has_broker_rules)
    try:
        cluster.brokers[0].start(wait=False)
        cluster.edges[0].start()
        yield cluster
    finally:
        cluster.stop()


@pytest.mark.parametrize("has_broker_rules", [True, False])
def test_a_cluster_admits_open_nodes_only_after_the_command(rules, has_broker_rules):
    with secured_edge(rules, has_broker_rules) as cluster:
        [broker], forgetful = cluster.brokers, cluster.add("forgetful", "edge", None, "--auth", "none")
        error = refusal(forgetful)
        assert broker.name in error
        if has_broker_rules:
            assert "has access control" in refusal(cluster.add("empty", "broker"))
        broker.kill()
        follow(error, "access", DIR=broker.data)
        broker.options = [word for word in broker.options if word not in rules]
        broker.start()
        forgetful.start().publish("public", "1")

        # The old edge has kept its rules all the time. Only new ones secure the cluster again.
        before = state(broker)
        cluster.add("secured", "edge", None, *rules).start()
        until(lambda: state(broker) != before, 30, "the broker to remember the rules")
        forgetful.kill()
        assert broker.name in refusal(forgetful)


def test_the_guard_returns_also_if_the_edge_with_new_rules_starts_before_the_broker(rules):
    with secured_edge(rules, has_broker_rules=False) as cluster:
        [broker], [edge], forgetful = cluster.brokers, cluster.edges, cluster.add("forgetful", "edge", None)
        error = refusal(forgetful)
        for node in edge, broker:
            node.kill()
        follow(error, "access", DIR=broker.data)
        broker.start().kill()

        failures = len(edge.events("link", "warning"))
        edge.start(wait=False)
        edge.wait_for_event("link", "warning", count=failures + 1)
        broker.start(wait=False)
        edge.wait_ready()
        assert broker.name in refusal(forgetful)


def test_a_directory_that_belongs_elsewhere(tmp_path):
    with Cluster(brokers=1, edges=1, options=(*SMALL, "--cluster-name", "production")) as cluster:
        [broker] = cluster.brokers
        cluster.edges[0].publish("kept", "1", method="PUT")
        broker.terminate()
        copy = cluster.add_copy_of(broker)
        broker.start()
        copy.options, before = (), state(copy)
        assert "with --cluster-name production" in refusal(copy)
        copy.options = ("--cluster-name", "staging", "--bootstrap-expect", "1")
        error = refusal(copy)
        assert "'production'" in error and "'staging'" in error and state(copy) == before

        alone = Node(data=copy.data)
        # Only a separate cluster runs beside production, and must not post to its receivers.
        *command, choice, directory = advice(refusal(alone), "restore")
        assert advice(error, "restore") == [*command, "--copy", "NAME", directory] and choice == "--replace"
        alone.stop()

        copy.data = str(tmp_path / "new")
        follow(error, "restore", NEW=copy.data, NAME="staging")
        assert copy.start().get("/v1/topics/kept")[2] == b"1"
        # Its --join still names production.
        copy.wait_for_event("join", "error", "'production'")
        assert copy.name not in broker.get("/v1/cluster")[2].decode()


def test_a_broker_that_was_lost_before_all_others_restarted():
    with Cluster(edges=1, shards=1, options=SMALL) as cluster:
        [edge], (*others, lost) = cluster.edges, cluster.brokers
        until(lambda: all(lost.name.encode() in state(each) for each in others), 30, "the brokers to store the name")
        for node in cluster.nodes:
            node.kill()
        shutil.rmtree(lost.data)
        for broker in others:
            broker.start(wait=False)
        edge.start()

        def status():
            text = run_to_exit([BINARY, "status", "--url", edge.url])[1]
            return advice(text, "leave") == ["leave", lost.name] and text

        text = until(status, 30, "the status to name the lost broker")
        assert {node["name"]: node["state"] for node in edge.status()["nodes"]}[lost.name] == "dead"
        code, output = run_to_exit([BINARY, *advice(text, "leave"), "--url", edge.url], 30)
        assert code == 1
        follow(text, "leave", "--url", edge.url, re.search(r"accept this with (\S+)", output)[1])
        until(lambda: any("add 1" in reason for reason in edge.status()["cluster"]["why"]), 30, "the next step")
        cluster.add("broker-4", "broker", None, *SMALL).start()
        cluster.wait_healthy(60)

        drained = run_to_exit([BINARY, "drain", edge.name, "--url", others[0].url], 60)[1]
        follow(drained, "drain", "--url", others[0].url)
        edge.wait_ready()


def test_an_option_that_comes_too_late():
    with Node("--shards", "1") as node:
        node.kill()
        node.options = ("--shards", "2")
        node.start()
        node.wait_for_event("shards", "warning")
        follow(node.whole_log(), "shards", "--url", node.url, "--yes")
        assert node.json("/v1/cluster")["cluster"]["shards"] == 2


def test_an_option_asks_before_it_deletes():
    with Node("--shards", "2", "--retention", "30d", "--topic-retention", "audit/#=1d") as node:
        for number in range(30):
            node.publish("audit/large", "x" * 100_000)
            node.publish(f"chat/{number}", "small")
        node.kill()
        node.options, before = ("--retention", "1d", "--topic-retention", "audit/#=1MiB"), state(node)
        code, report = run_to_exit([BINARY, "check-config", *node.command()[2:]])
        assert code == 0 and "can delete messages" in report
        error = refusal(node)
        announced = int(re.search(r"deletes (\d+) messages", error)[1])
        code, shown = on_terminal(*node.command()[1:], typed="n\n")
        assert code == 2 and "[y/N]" in shown and state(node) == before

        lower, node.options = node.options, shlex.split(re.search(r"start the node with (.*) as before", error)[1])
        assert len(read(node.start(), "audit/large")) == 30
        node.kill()
        node.options = (*lower, re.search(r"accept this with (--\w+)", error)[1])
        node.start()
        until(lambda: len(read(node, "audit/large")) == 30 - announced, 30, "the announced messages to go")
        node.kill()
        # Less retention that deletes nothing needs no consent.
        node.options = ("--retention", "1h", "--topic-retention", "audit/#=1MiB")
        assert len(read(node.start(), "chat/#")) == 30
        assert node.json("/v1/settings")["settings"]["retention"] == "1h"


def test_a_risky_durability():
    with Node("--durability", "memory") as node:
        node.wait_for_event("durability", "warning")
        follow(node.whole_log(), "settings", "--url", node.url)
        node.kill()
        assert node.start().json("/v1/settings")["settings"]["durability"] == "fsync"


def test_a_size_that_ends_the_history():
    with Node("--retention", "1d,1MiB") as node:
        node.publish("a/small", "1", method="PUT")

        # What goes when a new node first applies its rule counts as a change of the rules. So the writer goes on.
        def notices():
            node.publish("z/large", "x" * 100_000)
            text = " ".join(node.json("/v1/cluster")["cluster"]["notices"])
            return advice(text, "topics") and text

        largest = follow(until(notices, 30, "the notice"), "topics", "--url", node.url, "-n", "1")
        assert "z/large" in largest and "a/small" not in largest


def test_a_retention_without_a_size(tmp_path):
    report = run_to_exit([BINARY, "check-config", "--data", tmp_path, "--retention", "365d"])[1]
    with Node(*re.search(r"add a size: (.*)", report)[1].split()) as node:
        assert re.fullmatch(r"365d,\d+GiB", node.json("/v1/settings")["settings"]["retention"])
