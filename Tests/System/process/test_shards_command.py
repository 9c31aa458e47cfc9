"""`tidings shards`, and the route behind it."""

import json
import os
import subprocess

from harness.node import BINARY, Node, until
from harness.splitting import applications
from harness.stored import JSON, read, run
from harness.terminal import VARIABLES

PATH = "/v1/cluster/shards"


def command(node, *words):
    return subprocess.run([BINARY, *words, "--url", node.url], input="", env=VARIABLES, capture_output=True, text=True, timeout=60)


def test_split():
    """The command asks first, says which order is given up, and can be repeated. A restart with the old options keeps its shards."""
    split = "shards", "split", "--to", "3", "--together", "users/+"
    with Node("--shards", "1") as node:
        unconfirmed = command(node, *split)
        assert unconfirmed.returncode == 1 and "unless they begin with the same users/+" in unconfirmed.stderr
        assert node.json(PATH)["planned"] == 1
        for _ in range(2):
            done = command(node, *split, "--yes")
            assert done.returncode == 0 and "the cluster has 3 shards" in done.stderr, done.stderr
        done = command(node, "settings", "set", "topic-retention", "users/ann/#=365d")
        assert done.returncode == 0 and "no longer have a common order" in done.stderr, done.stderr
        node.kill()
        node.start()
        assert [shard.get("rule") for shard in node.json(PATH)["shards"]] == [None, None, None, "users/ann/#"]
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


def test_a_rule_in_the_options_keeps_a_hub_whole_and_logs_the_lost_order(tmp_path):
    data, access, rule = str(tmp_path / "data"), applications(tmp_path), ("--topic-retention", "@hub/a/#=1d")
    refused = run("serve", "--data", data, "--http", "127.0.0.1:0", "--mqtt", "off", *access, *rule)
    assert refused.returncode == 2 and "needs one order" in refused.stderr
    with Node("--shards", "1", data=data) as node:
        assert node.json(PATH)["planned"] == 1
    with Node("--shards", "1", *rule, data=data) as node:
        until(lambda: "@hub/a/# no longer have a common order" in node.whole_log())
    # A hub that was added later does not stop the node.
    with Node("--shards", "1", *access, *rule, data=data) as node:
        assert node.json(PATH)["planned"] == 2


def test_bad_input():
    """A refused request changes nothing."""
    bodies = [
        [], {}, {"to": 0}, {"to": 1025}, {"to": "2"}, {"to": 2**64}, {"shard": 0}, {"shard": 1, "to": 2}, {"shard": -1, "to": 2}, {"topics": "$SYS/#"}, {"topics": "a/#/b"},
        {"topics": "a/#", "to": 2}, {"to": 2, "together": ["a/#"]}, {"to": 2, "together": [str(number) for number in range(17)]}, {"to": 2, "by": "a"},
    ]
    with Node("--shards", "1") as node:
        before = node.json(PATH)
        for body in bodies:
            status, _, answer = node.request("POST", PATH, json.dumps(body), JSON)
            assert status == 400 and b"Nothing was changed" in answer, body
        assert node.request("POST", f"{PATH}?version={before['version'] + 1}", '{"to":2}', JSON)[0] == 409
        assert node.json(PATH) == before
