"""Subscribers and consumers after a backup was restored."""

import shutil
import subprocess
import tempfile
import unittest

from harness.node import BINARY, Node


class RestoreTests(unittest.TestCase):
    def test_lost_future(self):
        """A cursor from after the backup gets a gap, also when the log has grown past it. Consumers continue where the backup has them"""
        with Node("--shards", "1") as node, tempfile.TemporaryDirectory() as folder:
            def consume():
                page = node.json("/v1/events?topic=a&consumer=c&since=earliest")
                self.assertNotIn("gap", page)
                return [event["data"] for event in page["events"]]
            node.publish("a", "saved")
            self.assertEqual(consume(), ["saved"])
            node.terminate()
            shutil.copytree(node.data, f"{folder}/backup")
            node.start()
            cursor = node.publish("a", "lost")["cursor"]
            node.terminate()

            shutil.rmtree(node.data)
            shutil.move(f"{folder}/backup", node.data)
            subprocess.run([str(BINARY), "restore", "--data", node.data], check=True, capture_output=True)
            node.start()
            new = [f"new {number}" for number in range(5)]
            for text in new:
                node.publish("a", text)
            page = node.json(f"/v1/events?topic=a&cursor={cursor}")
            self.assertEqual((page["gap"]["reason"], [event["data"] for event in page["events"]]), ("foreign", ["saved", *new]))
            self.assertEqual(consume(), new)
            self.assertEqual(consume(), [])
