"""`tidings shards`, and the route behind it."""

import json
import os
import re
import subprocess

from harness.node import BINARY, Node
from harness.splitting import split, wait_for_splits
from harness.stored import JSON, read
from harness.terminal import VARIABLES

PATH = "/v1/cluster/shards"


def command(node, *words):
    return subprocess.run(
        [BINARY, *words, "--url", node.url], input="", env=VARIABLES, capture_output=True, text=True, timeout=60
    )


def test_split():
    """The command asks first, says which order is given up, and can be repeated. A restart with the old options keeps its shards."""
    words = "shards", "split", "--to", "3", "--together", "users/+"
    with Node("--shards", "1") as node:
        unconfirmed = command(node, *words)
        assert unconfirmed.returncode == 1 and "unless they begin with the same users/+" in unconfirmed.stderr
        assert node.json(PATH)["planned"] == 1
        for _ in range(2):
            done = command(node, *words, "--yes")
            assert done.returncode == 0 and "the cluster has 3 shards" in done.stderr, done.stderr
        for others, reason in [
            (("--to", "2"), "only a restore can merge"),
            (("--to", "3", "--together", "rooms/+"), "can change only in a split"),
        ]:
            refused = command(node, "shards", "split", *others, "--yes")
            assert refused.returncode != 0 and reason in refused.stderr, refused.stderr
        node.kill()
        node.start()
        assert node.json(PATH)["count"] == 3
        assert "half of shard 0, by users/+" in command(node, "shards").stdout


def test_a_script_must_name_the_result():
    with Node("--shards", "2") as node:
        for words, count in (((), 4), (("--shard", "1"), 3)):
            assert f"--to {count} --yes" in command(node, "shards", "split", *words).stderr
            refused = command(node, "shards", "split", *words, "--yes")
            assert refused.returncode == 2 and f"add --to {count}" in refused.stderr
        for _ in range(2):
            assert command(node, "shards", "split", "--shard", "1", "--to", "3", "--yes").returncode == 0
            assert node.json(PATH)["planned"] == 3


def test_a_damaged_copy_of_the_state_loses_neither_the_map_nor_the_rules():
    with Node("--shards", "1", "--topic-retention", "audit/#=365d") as node:
        node.publish("a/1", "old")
        assert command(node, "shards", "split", "--topics", "a/#", "--yes").returncode == 0
        node.publish("a/1", "new")
        shards = node.json(PATH)
        node.kill()
        os.truncate(f"{node.data}/state.a", 7)
        with Node(data=node.data) as again:
            assert again.json(PATH)["version"] == shards["version"]
            assert [event["data"] for event in read(again, "#")] == ["old", "new"]
            assert "audit/#" in command(again, "settings").stdout


def test_the_rest_of_a_plan_can_be_cancelled():
    with Node("--shards", "1") as node:
        node.publish("a", "kept")
        assert node.request("POST", PATH, '{"to":128}', JSON)[0] == 200
        done = command(node, "shards", "cancel")
        assert done.returncode == 0 and "cancelled" in done.stderr, done.stderr
        planned = node.json(PATH)["planned"]
        wait_for_splits(node)
        node.kill()
        node.start()
        assert node.json(PATH)["count"] == node.json(PATH)["planned"] == planned < 128
        split(node, topics="a")
        assert [event["data"] for event in read(node, "#")] == ["kept"]


def test_a_plan_must_fit_the_open_files_and_the_memory():
    with Node("--shards", "1", "--memory", "512MiB") as node:
        status, _, answer = node.request("POST", PATH, '{"to":256}', JSON)
        assert (status, b"of memory" in answer) == (409, True), answer
    node = Node("--shards", "1")
    words = node.command()
    node.command = lambda: ["prlimit", "--nofile=256", *words]
    with node:
        status, _, answer = node.request("POST", PATH, '{"to":128}', JSON)
        assert (status, b"open files" in answer) == (409, True), answer
        split(node, to=int(re.search(rb"allows (\d+)", answer)[1]))
        node.publish("a", "x")
        assert len(read(node, "#")) == 1


def test_a_nearly_empty_node_with_many_shards_accepts_a_large_value():
    with Node("--shards", "128", "--memory", "512MiB") as node:
        node.publish("large", "x" * 1_000_000, method="PUT")


def test_bad_input():
    """A refused request changes nothing."""
    bodies = [
        [],
        {},
        {"to": 0},
        {"to": 1025},
        {"to": "2"},
        {"to": 2**64},
        {"shard": 0},
        {"shard": 1, "to": 2},
        {"shard": -1, "to": 2},
        {"topics": "$SYS/#"},
        {"topics": "a/#/b"},
        {"topics": "a/#", "to": 2},
        {"to": 2, "together": ["a/#"]},
        {"to": 2, "together": [str(number) for number in range(17)]},
        {"to": 2, "by": "a"},
    ]
    with Node("--shards", "1") as node:
        before = node.json(PATH)
        for body in bodies:
            status, _, answer = node.request("POST", PATH, json.dumps(body), JSON)
            assert status == 400 and b"Nothing was changed" in answer, body
        assert node.request("POST", f"{PATH}?version={before['version'] + 1}", '{"to":2}', JSON)[0] == 409
        assert node.json(PATH) == before
