"""`tidings shards`, and the route behind it."""

import json
import os
import subprocess

from harness.node import BINARY, Node
from harness.stored import JSON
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


def test_bad_input():
    """A refused request changes nothing."""
    bodies = [
        [], {}, {"to": 0}, {"to": 1025}, {"to": "2"}, {"to": 2**64}, {"shard": 1}, {"shard": -1}, {"topics": "$SYS/#"}, {"topics": "a/#/b"},
        {"topics": "a/#", "to": 2}, {"to": 2, "together": ["a/#"]}, {"to": 2, "together": [str(number) for number in range(17)]}, {"to": 2, "by": "a"},
    ]
    with Node("--shards", "1") as node:
        before = node.json(PATH)
        for body in bodies:
            status, _, answer = node.request("POST", PATH, json.dumps(body), JSON)
            assert status == 400 and b"Nothing was changed" in answer, body
        assert node.request("POST", f"{PATH}?version={before['version'] + 1}", '{"to":2}', JSON)[0] == 409
        assert node.json(PATH) == before


def test_lost_rules():
    """A node that has lost its settings does not start without its rules."""
    with Node("--shards", "1", "--topic-retention", "audit/#=365d") as node:
        node.kill()
        os.remove(f"{node.data}/settings")
        done = subprocess.run([BINARY, "serve", "--data", node.data, "--http", node.address, "--mqtt", "off"], capture_output=True, text=True, timeout=30)
        assert done.returncode == 2 and "audit/# may have had a retention rule" in done.stderr
        node.start()
