"""Shards whose state is too large to be handled in one turn."""

import json
import pathlib
import subprocess
import unittest

import pytest

from harness.node import BINARY, Node, until
from harness.terminal import VARIABLES


class ManyTopicsTests(unittest.TestCase):
    @pytest.mark.slow
    def test_snapshots(self):
        """All shards of an event loop get their turn for a large snapshot, while each of them always has a new one due"""
        with Node("--event-loops", "1", "--durability", "memory", "--retention", "1s,1GiB", shards=16) as node:
            values = [
                json.dumps(
                    [{"topic": f"device/{first + number}", "data": "x" * 1000, "retain": True} for number in range(500)]
                )
                for first in range(0, 16_000, 500)
            ]

            def have_snapshots():
                for batch in values:
                    self.assertEqual(node.request("POST", "/v1/publish", batch)[0], 200)
                return len({path.parent for path in pathlib.Path(node.data).rglob("*.snapshot")}) == 16

            until(have_snapshots, 30, "a snapshot of each shard")
            node.kill()
            node.start()
            # With --durability memory, the kill can take the last batches.
            self.assertEqual(node.get("/v1/topics/device/0")[2], b"x" * 1000)

    @pytest.mark.slow
    def test_split(self):
        """A state that is divided on another thread has all its topics in the two halves, also after a restart"""
        with Node("--shards", "1") as node:
            for first in range(0, 3000, 500):
                batch = json.dumps(
                    [{"topic": f"device/{first + number}", "data": "x", "retain": True} for number in range(500)]
                )
                self.assertEqual(node.request("POST", "/v1/publish", batch)[0], 200)
            split = [BINARY, "shards", "split", "--to", "2", "--yes", "--url", node.url]
            subprocess.run(split, env=VARIABLES, capture_output=True, timeout=60, check=True)
            for _ in range(2):
                self.assertEqual({node.get(f"/v1/topics/device/{number}")[2] for number in range(0, 3000, 30)}, {b"x"})
                node.kill()
                node.start()
