"""Every command that can ask for consent follows one rule. The commands come from the program's own table."""

import contextlib
import pathlib
import re
import subprocess

import pytest

from harness.cluster import Cluster, run_to_exit
from harness.node import BINARY, Node
from harness.stored import read, succeed
from harness.terminal import on_terminal

NAME = ("--cluster-name", "production")
SMALL = ("--event-loops", "1", "--drain-window", "0s", *NAME)


def fill(node):
    for _ in range(20):
        node.publish("large", "x" * 100_000)


def of_running_node(*words):
    @contextlib.contextmanager
    def case(_):
        with Node(*SMALL) as node:
            fill(node)
            yield [*words, "--url", node.url], lambda: (node.json("/v1/settings"), len(read(node, "large")))

    return case


@contextlib.contextmanager
def leave(_):
    with Cluster(brokers=2, edges=0, options=SMALL) as cluster:
        first, second = cluster.brokers
        words = ["leave", second.name, "--no-wait", "--url", first.url]
        yield words, lambda: first.json("/v1/events?topic=$tidings/cluster&since=earliest")["events"]


@contextlib.contextmanager
def restore(folder):
    with Node(*SMALL) as node:
        fill(node)
        succeed("backup", folder / "backup", "--url", node.url)
    words = [
        "restore",
        "--replace",
        "--data",
        str(folder / "new"),
        "--topic-retention",
        "large=1MiB",
        str(folder / "backup"),
    ]
    yield words, (folder / "new").exists


@contextlib.contextmanager
def serve(_):
    with Node(*SMALL) as node:
        fill(node)
        node.kill()
        node.options = (*SMALL, "--retention", "1MiB")
        yield node.command()[1:], pathlib.Path(node.data, "state.a").read_bytes


# Each yields a command line that destroys something, and a function that shows whether it has.
CASES = {
    "leave": leave,
    "restore": restore,
    "serve": serve,
    "settings": of_running_node("settings", "set", "retention", "1MiB"),
    "shards": of_running_node("shards", "split", "--to", "2"),
    "topics": of_running_node("topics", "delete", "#"),
}


def commands_with_yes():
    script = subprocess.check_output([BINARY, "completion", "fish"], text=True)
    # check-config accepts the command line of serve, and changes nothing.
    return sorted(set(re.findall(r"_command ([\w-]+)[^']*' -l yes\b", script)) - {"check-config"})


def test_each_command_with_the_option_has_a_case():
    assert commands_with_yes() == sorted(CASES)


@pytest.mark.parametrize("command", CASES)
def test_only_yes_is_consent(command, tmp_path):
    # A node that does not start exits with 2, so that systemd does not try again. A restore creates a cluster, which has no name yet.
    refused = 2 if command == "serve" else 1
    cluster = "Cluster 'production'"
    with CASES[command](tmp_path) as (words, observe):
        before = observe()

        script = subprocess.run([BINARY, *words], input="yes\n", capture_output=True, text=True, timeout=60)
        assert script.returncode == refused and "--yes" in script.stderr and cluster in script.stderr, script.stderr
        for answer in "", "yes please":
            code, shown = on_terminal(*words, typed=answer + "\n")
            assert code == refused and re.search(rf"{cluster}.*\[y/N\]", shown) and f"'{answer}', not 'yes'" in shown
        assert observe() == before

        # test_remedies.py starts a node with --yes.
        if command != "serve":
            code, output = run_to_exit([BINARY, *words, "--yes"], 60)
            assert code == 0, output
            assert observe() != before


def test_the_name_tells_clusters_apart():
    with Node(*NAME) as node:
        cluster = node.json("/v1/cluster")["cluster"]
        assert cluster["name"] == "production"
        assert f"cluster 'production' ({cluster['id']}) is" in run_to_exit([BINARY, "status", "--url", node.url])[1]
        [labels] = re.findall(r"(?m)^tidings_cluster_info\{(.*)\} 1$", node.get("/metrics")[2].decode())
        assert sorted(labels.split(",")) == [f'id="{cluster["id"]}"', 'name="production"']
