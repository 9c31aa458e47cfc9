"""The cluster knows its continuous backup, and nobody takes the place of a cluster that is running."""

import json
import re
import urllib.parse

import pytest

from harness.cluster import Cluster
from harness.continuous_backup import Backup
from harness.guarded import ADMIN, GuardedNode, bearer
from harness.node import Node, until
from harness.object_store import Store
from harness.stored import read, run, succeed

PLACE = "s3://bucket/live"


@pytest.fixture
def store():
    with Store() as server:
        yield server


def status(node, headers=None):
    return node.json("/v1/cluster", headers)["cluster"]["backup"]


def await_state(node, state, seconds=30):
    return until(lambda: (found := status(node))["state"] == state and found, seconds, f"the backup to be {state}")


def report(node, headers=None, **values):
    """Reports as the command does."""
    query = {"cluster": node.json("/v1/cluster", headers and ADMIN)["cluster"]["id"], "place": PLACE} | values
    code, _, body = node.request("PUT", f"/v1/cluster/backup?{urllib.parse.urlencode(query)}", None, headers)
    return code, json.loads(body)


def orders(place, folder, **variables):
    succeed("restore", "--copy", "check", "--data", folder, place, **variables)
    return [json.loads(line)["data"] for line in run("export", "--data", folder, "orders").stdout.splitlines()]


def test_every_node_knows_the_backup_after_a_restart_of_all():
    with Cluster(edges=1, shards=2) as cluster:
        [edge] = cluster.edges
        assert status(edge)["state"] == "none" and "backup: none" in run("status", "--url", edge.url).stdout
        version = edge.json("/v1/settings")["version"]
        code, behind = report(edge, lag=200_000, hole="true")
        assert code == 200 and behind["behindSince"] == behind["reaches"] < behind["lastHole"]
        assert edge.json("/v1/settings")["version"] == version
        succeed("settings", "set", "retention", "2d", "--url", edge.url)
        for node in cluster.nodes:
            node.kill()
        for node in cluster.nodes:
            node.start(wait=False)
        cluster.wait_healthy(60)
        for node in cluster.nodes:
            assert await_state(node, "behind") == behind and node.get("/readyz")[0] == 200
            assert node.metric('tidings_backup_state{state="behind"}') == 1
            assert node.metric("tidings_backup_age_seconds") >= 200
            assert node.metric("tidings_backup_last_hole_timestamp_seconds") > 0
        assert f"{PLACE} is behind since {behind['reaches']}" in run("status", "--url", edge.url).stdout

        report(cluster.brokers[0], lag=500)
        for node in cluster.nodes:
            await_state(node, "current")
        succeed("backup", "--end", "--url", edge.url)
        for node in cluster.nodes:
            await_state(node, "none")


def test_bad_reports_change_nothing(tmp_path):
    keeper = bearer("keeper", backup=True)
    with GuardedNode(tmp_path) as node:
        assert report(node, bearer("ann", status=True, server=True), lag=0)[0] == 403
        assert report(node, keeper, lag=0, cluster="0123456789ab")[0] == 409
        for values in (
            {"lag": -1},
            {"place": ""},
            {"place": "a\nb"},
            {"place": "s3://key:secret@bucket/a"},
            {"error": "a\nb"},
            {"error": "x" * 1025},
            {"cluster": "x"},
        ):
            assert report(node, keeper, **values)[0] == 400, values
        assert status(node, ADMIN)["state"] == "none"
        assert report(node, keeper, lag=0)[1]["state"] == "current"
        assert node.request("DELETE", "/v1/cluster/backup", None, keeper)[0] == 403


def test_a_place_of_1024_bytes_is_the_longest():
    longest = "/" + "ä" * 511 + "a"
    with Node() as node:
        code, problem = report(node, place=longest + "a", lag=0)
        assert code == 400 and "1024 bytes" in problem["detail"] and "shorter path" in problem["detail"]
        assert report(node, place=longest, lag=0)[0] == 200
        node.kill()
        assert await_state(node.start(), "current")["place"] == longest


def test_a_second_place_is_told_of_the_first_and_still_gets_its_backup(tmp_path):
    with Node() as node, Backup(tmp_path / "first", node):
        await_state(node, "current")
        with Backup(tmp_path / "second", node) as second:
            second.catch_up()
            until(
                lambda: f"already watches a continuous backup in {tmp_path}/first" in second.output(), 30, "the error"
            )
            assert status(node)["place"] == f"{tmp_path}/first"
            succeed("backup", "--verify", tmp_path / "second")


def test_a_backup_that_has_never_worked_shows_its_error_until_a_good_one_runs(store, tmp_path):
    with Node() as node, Backup(PLACE, node, **store.variables | {"AWS_ACCESS_KEY_ID": "mistyped"}):
        assert "InvalidAccessKeyId" in await_state(node, "behind")["error"]
        assert re.search("backup error: .*InvalidAccessKeyId", run("status", "--url", node.url).stdout)
        assert node.metric('tidings_backup_state{state="behind"}') == 1
        with Backup(tmp_path, node):
            assert await_state(node, "current").items() >= {"place": str(tmp_path), "error": None}.items()


def test_a_command_that_exits_at_once_leaves_its_error():
    with Node() as node:
        assert run("backup", "--continuous", "https://bucket/live", "--url", node.url).returncode == 2
        assert "not the address of a bucket" in await_state(node, "behind")["error"]


def test_a_refused_rehearsal_stays_refused_until_it_is_forced(store, tmp_path):
    def start(node):
        return run("backup", "--continuous", PLACE, "--url", node.url, **store.variables)

    with Node() as production, Backup(PLACE, production, **store.variables) as backup:
        await_state(production, "current")
        succeed("restore", "--replace", "--force", "--data", tmp_path / "data", PLACE, **store.variables)
        with Node(data=str(tmp_path / "data")) as rehearsal:
            assert start(rehearsal).returncode == 1
            backup.kill()
            owner = store.objects["/bucket/live/owner"]
            succeed("backup", "--end", "--url", rehearsal.url)
            rehearsal.kill()
            assert start(rehearsal.start()).returncode == 1 and store.objects["/bucket/live/owner"] == owner

            shown = run("status", "--url", rehearsal.url).stdout
            force = re.search(r"'tidings (backup --force .*)'", shown)[1].split()
            succeed(*force, "--url", rehearsal.url, **store.variables)
            with Backup(PLACE, rehearsal, **store.variables):
                assert await_state(rehearsal, "current")["error"] is None


def test_a_successor_is_current_with_its_own_backup_and_a_copy_has_none(tmp_path):
    place = tmp_path / "backup"
    with Node() as node, Backup(place, node):
        await_state(node, "current")
    succeed("restore", "--copy", "staging", "--data", tmp_path / "copy", place)
    with Node(data=str(tmp_path / "copy")) as copy:
        assert status(copy)["state"] == "none"
    succeed("restore", "--replace", "--force", "--data", tmp_path / "new", place)
    with Node(data=str(tmp_path / "new")) as node:
        assert status(node).items() >= {"state": "behind", "place": str(place), "reaches": None}.items()
        with Backup(place, node) as backup:
            await_state(node, "current", 60)
            assert "to make sure that" in backup.output()


def test_a_stopped_backup_has_its_own_exit_code(tmp_path):
    with Node() as node, Backup(tmp_path, node) as backup:
        backup.catch_up()
        node.kill()
        done = run("backup", "--verify", "--json", tmp_path)
        assert (done.returncode, json.loads(done.stdout)["running"]) == (3, False) and "has stopped" in done.stderr


def test_a_rehearsal_changes_nothing_beside_an_idle_production(store, tmp_path):
    with Node() as production, Backup(PLACE, production, **store.variables) as backup:
        await_state(production, "current")
        owner = store.objects["/bucket/live/owner"]
        done = run("restore", "--replace", "--data", tmp_path / "data", PLACE, **store.variables)
        assert done.returncode == 1 and "--copy" in done.stderr and not (tmp_path / "data").exists()
        succeed("restore", "--replace", "--force", "--data", tmp_path / "data", PLACE, **store.variables)
        with Node(data=str(tmp_path / "data")) as rehearsal:
            done = run("backup", "--continuous", PLACE, "--url", rehearsal.url, **store.variables)
            assert done.returncode == 1 and "still running" in done.stderr and "--copy" in done.stderr
        production.publish("orders", "after the rehearsal")
        backup.catch_up()
        assert store.objects["/bucket/live/owner"] == owner and backup.metric("holes_total") == 0
    assert orders(PLACE, tmp_path / "check", **store.variables) == ["after the rehearsal"]


def test_a_place_that_was_taken_by_mistake_is_given_back(store, tmp_path):
    with Node() as production:
        with Backup(PLACE, production, **store.variables) as first:
            production.publish("orders", "real")
            first.catch_up()
            succeed("restore", "--replace", "--force", "--data", tmp_path / "data", PLACE, **store.variables)
            with (
                Node(data=str(tmp_path / "data")) as rehearsal,
                Backup(PLACE, rehearsal, "--force", **store.variables) as second,
            ):
                rehearsal.publish("orders", "rehearsed")
                assert first.process.wait(30) == 1
                await_state(rehearsal, "current")
                before = set(store.objects)
                wrong = run("backup", "--give-back", "0123456789ab", PLACE, **store.variables)
                assert wrong.returncode == 1 and "has bases of" in wrong.stderr
                succeed(*re.search(r"'tidings (backup --give-back .*)'", first.output())[1].split(), **store.variables)
                assert second.process.wait(30) == 1 and before <= set(store.objects)
        assert orders(PLACE, tmp_path / "at once", **store.variables) == ["real"]
        production.publish("orders", "later")
        with Backup(PLACE, production, **store.variables) as again:
            until(lambda: "a base of" in again.output(), 30, "a new base")
            until(lambda: status(production)["lastHole"], 30, "the status to name the hole")
    assert orders(PLACE, tmp_path / "afterwards", **store.variables) == ["real", "later"]


@pytest.mark.slow
def test_a_killed_backup_is_behind_within_two_minutes_and_a_deletion_meanwhile_makes_no_hole(tmp_path):
    place = tmp_path / "backup"
    with Node("--shards", "1") as node:
        with Backup(place, node) as backup:
            await_state(node, "current")
            backup.kill()
        for _ in range(40):
            node.publish("orders", "a secret" + "x" * 1_000_000)
        moment = read(node, "orders")[-1]["time"]
        node.publish("other", "x")
        succeed("topics", "delete", "orders", "--yes", "--url", node.url)
        await_state(node, "behind", 120)
        with Backup(place, node) as backup:
            assert await_state(node, "current")["lastHole"] is None and backup.metric("holes_total") == 0
            until(lambda: node.metric("tidings_journal_bytes") < 1_000_000, 60, "the erasure")
    succeed("restore", "--copy", "check", "--data", tmp_path / "data", "--at", moment, place)
    assert run("export", "--data", tmp_path / "data", "orders").stdout.count("a secret") == 40
