"""A restore begins with what a disaster has left, and says whether it replaces the cluster or makes a copy."""

import json
import os
import pathlib
import shutil

import pytest

from harness.advice import advice, follow
from harness.cluster import Cluster, run_to_exit
from harness.node import Node, free_port, until
from harness.stored import read, run, succeed

SMALL = ("--event-loops", "1", "--drain-window", "0s")
PRODUCTION = ("--cluster-name", "production")


def refusal(*words, code=1):
    done = run(*words)
    assert done.returncode == code, done.stderr
    return done.stderr


def restore(*words):
    """Returns what the command says beside its result."""
    done = run("restore", *words)
    assert done.returncode == 0, done.stderr
    return done.stderr


def orders(node):
    return [event["data"] for event in read(node, "orders")]


def why(node):
    try:
        return " ".join(node.status()["cluster"]["why"])
    except OSError:
        return ""


@pytest.fixture(scope="module")
def backup(tmp_path_factory):
    place = tmp_path_factory.mktemp("production") / "backup"
    with Node(*PRODUCTION) as node:
        node.publish("orders", "saved")
        succeed("backup", place, "--url", node.url)
    return place


@pytest.mark.parametrize("choice", [(), ("--replace", "--copy", "staging"), ("--copy", "")])
def test_there_is_no_default(backup, tmp_path, choice):
    assert "--copy" in refusal("restore", *choice, "--data", tmp_path / "data", backup, code=2)
    assert not (tmp_path / "data").exists()


def test_a_successor_has_the_name_of_the_backup_and_can_do_without(backup, tmp_path):
    done = run("restore", "--replace", "--data", tmp_path, backup, "--json")
    assert "replaces the cluster 'production'" in done.stderr
    assert json.loads(done.stdout).items() >= {"name": "production", "copy": False}.items()
    with Node(data=str(tmp_path)) as node:
        assert node.json("/v1/cluster")["cluster"]["name"] == "production"
    with Node("--cluster-name", "other", data=str(tmp_path)) as node:
        assert "'production'" in node.wait_for_event("cluster-name", "warning")
        assert orders(node) == ["saved"]


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
def test_root_restores_for_the_owner_of_the_directory(backup, tmp_path):
    os.chown(tmp_path, 1234, 5678)
    restore("--replace", "--data", tmp_path, backup)
    assert {(path.stat().st_uid, path.stat().st_gid) for path in tmp_path.rglob("*")} == {(1234, 5678)}


def test_a_copy_starts_only_under_its_own_name(backup, tmp_path):
    assert "another name" in refusal("restore", "--copy", "production", "--data", tmp_path, backup)
    restore("--copy", "staging", "--data", tmp_path, backup)
    for options in (PRODUCTION, ("--cluster", f"127.0.0.1:{free_port()}")):
        code, error = run_to_exit(Node(*options, data=str(tmp_path)).command(), 30)
        assert code == 2 and "with --cluster-name staging" in error
    with Node(data=str(tmp_path)) as node:
        assert (node.json("/v1/cluster")["cluster"]["name"], orders(node)) == ("staging", ["saved"])


def test_a_running_edge_does_not_follow_a_copy_that_has_its_name(tmp_path):
    """A copy of a copy can have the first name again"""
    with Cluster(brokers=1, edges=1, options=(*SMALL, *PRODUCTION)) as cluster:
        [broker], [edge] = cluster.brokers, cluster.edges
        own = edge.status()["cluster"]["id"]
        broker.kill()
        restore("--copy", "staging", "--data", tmp_path, broker.data)
        shutil.rmtree(broker.data)
        restore("--copy", "production", "--data", broker.data, tmp_path)
        copy = broker.start().status()["cluster"]["id"]
        until(lambda: copy in why(edge), 60, "the edge to find the copy")
        assert edge.status()["cluster"]["id"] == own


def test_the_advice_of_waiting_brokers_works_after_a_failed_attempt(backup, tmp_path):
    cluster = Cluster(edges=0, options=(*SMALL, *PRODUCTION), broker_options=("--bootstrap", "manual"))
    first = cluster.brokers[0]
    try:
        for broker in cluster.brokers:
            broker.start(wait=False)
        text = until(lambda: advice(why(first), "restore") and why(first), 30, "the brokers to wait")
        assert "stop that process first" in refusal(*advice(text, "restore", DIR=first.data, PLACE=backup))
        first.kill()
        # Neither the permission to create a cluster nor the files of an interrupted restore survive an attempt.
        succeed("init", "--data", first.data)
        pathlib.Path(first.data, "restoring/shards").mkdir(parents=True)
        refusal(*advice(text, "restore", DIR=first.data, PLACE=tmp_path / "mistyped"))
        assert not {"init", "restoring"} & {path.name for path in pathlib.Path(first.data).iterdir()}

        follow(text, "restore", DIR=first.data, PLACE=backup)
        first.start(wait=False)
        cluster.wait_healthy(60)
        assert orders(cluster.brokers[2]) == ["saved"]
    finally:
        for broker in cluster.brokers:
            broker.stop()


def test_a_survivor_is_restored_within_its_own_directory(tmp_path):
    with Cluster(edges=1, options=(*SMALL, *PRODUCTION), shards=1) as cluster:
        survivor, *lost = cluster.brokers
        # From here on, nothing is acknowledged before the survivor has it.
        lost[0].kill()
        cluster.wait_for_leaders()
        survivor.publish("orders", "saved")
        lost[1].kill()
        until(lambda: "If most brokers are lost" in why(survivor), 60, "the status to name the way out")
        survivor.kill()
        cluster.edges[0].kill()
        for broker in lost:
            shutil.rmtree(broker.data)

        kept = pathlib.Path(survivor.data, "before-restore")
        assert "'production'" in restore("--replace", "--data", survivor.data, survivor.data)
        assert str(kept) in refusal("restore", "--replace", "--data", survivor.data, survivor.data)
        for node in cluster.nodes:
            node.start(wait=False)
        cluster.wait_healthy(60)
        assert orders(lost[0]) == ["saved"]
        restore("--copy", "check", "--data", tmp_path, kept)
    with Node(data=str(tmp_path)) as node:
        assert orders(node) == ["saved"]


def test_a_restored_broker_stops_beside_an_earlier_attempt(backup):
    """The running brokers do not call the new one, so it must notice them by itself"""
    cluster = Cluster(brokers=2, edges=0, options=(*SMALL, *PRODUCTION))
    restore("--replace", "--data", cluster.brokers[0].data, backup)
    with cluster:
        late = cluster.add("broker-3", "broker")
        late.options = (*SMALL, *PRODUCTION, "--bootstrap-expect", "2")
        restore("--replace", "--data", late.data, backup)
        assert late.start(wait=False).process.wait(30) == 1
        assert "Stop all brokers of that cluster first" in late.log()
