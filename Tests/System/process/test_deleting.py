"""What has expired or was deleted is gone, and current values have a limit."""

import subprocess
import unittest

from harness.cluster import Cluster
from harness.node import BINARY, Node, until


def tidings(node, *words):
    return subprocess.run([str(BINARY), *words, "--url", node.url], capture_output=True, text=True, timeout=60)


class DeletionTests(unittest.TestCase):
    def test_every_file(self):
        """Deleted messages, values and topic names leave every file, also if they had expired or had keys"""
        with Node("--shards", "1") as node:
            # Small messages in quick succession go through the write-ahead log.
            for number in range(60):
                node.publish("users/secret-ann/orders", f"secret-order {number}", {"Idempotency-Key": str(number)})
            node.publish("users/secret-ann/name", "secret-name", method="PUT")
            node.publish("users/secret-ann/typing", "secret-expired", {"Tidings-TTL": "1ms"})
            node.publish("users/secret-ann/place", "secret-place", {"Tidings-TTL": "1ms"}, method="PUT")
            self.assertEqual(node.request("PUT", "/v1/streams/users/secret-ann/empty")[0], 201)
            for _ in range(2):
                node.publish("users/secret-ann/photo", "secret-photo" * 60_000)
            node.publish("kept", "visible")
            self.assertEqual(tidings(node, "topics", "delete", "users/#", "--yes").stderr, "6 topics deleted\n")
            until(lambda: not node.files_with(b"secret-"), 40, "no file to contain deleted data")
            node.kill()
            node.start()
            self.assertEqual(
                [event["data"] for event in node.json("/v1/events?topic=%23&since=earliest")["events"]], ["visible"]
            )

    def test_many_topics(self):
        """`tidings topics delete` finds all topics, also if they need several pages"""
        with Node("--shards", "2") as node:
            topics = sorted(f"many/{number}/" + "x" * 200 for number in range(3000))
            body = "".join(f'{{"topic":"{topic}","data":1}}\n' for topic in topics)
            self.assertEqual(
                node.request("POST", "/v1/publish", body, {"Content-Type": "application/x-ndjson"})[0], 200
            )
            self.assertEqual(tidings(node, "topics", "delete", "many/#", "--dry-run").stdout.split(), topics)

    def test_cut_off(self):
        """A broker without the others marks its answers as possibly behind, and `tidings topics delete` fails there"""
        with Cluster(brokers=3, edges=0, options=("--shards", "1")) as cluster:
            alone = cluster.brokers[0]
            alone.publish("lamp", "on", method="PUT")
            paths = (
                "/v1/topics/lamp",
                "/v1/topics/unknown",
                "/v1/events?topic=lamp&since=earliest",
                "/v1/history?topic=lamp",
            )
            self.assertEqual([alone.get(path)[1]["Tidings-Behind"] for path in paths], [None] * len(paths))
            for broker in cluster.brokers[1:]:
                broker.kill()
            for path in paths:
                until(lambda: alone.get(path)[1]["Tidings-Behind"] == "true", 10, f"the mark on {path}")
            self.assertEqual(tidings(alone, "topics", "delete", "unknown/#", "--yes").returncode, 1)


class CurrentValueTests(unittest.TestCase):
    def test_expiry(self):
        """An expired current value leaves the snapshots"""
        with Node("--shards", "1", "--retention", "1s") as node:
            node.publish("secret-topic", "secret-value", {"Tidings-TTL": "500ms"}, method="PUT")
            node.publish("kept", "visible", method="PUT")
            until(lambda: node.files_with(b"secret-"), 10, "the value to be stored")
            until(lambda: not node.files_with(b"secret-"), 30, "no file to contain the value")
            self.assertEqual(node.get("/v1/topics/kept")[2], b"visible")

    def test_limit(self):
        """At the limit, a new current value is refused. Values can still be replaced and cleared, and messages published"""
        with Node("--shards", "1", "--memory", "1MiB") as node:

            def put(topic):
                return node.request("PUT", f"/v1/topics/{topic}", b"x" * 100_000)

            self.assertEqual([put(topic)[0] for topic in "abac"], [200, 200, 200, 507])
            self.assertIn(b"quota for topics and current values", put("c")[2])
            node.publish("c", b"x" * 1500)
            self.assertEqual(node.request("DELETE", "/v1/topics/a")[0] // 100, 2)
            self.assertEqual(put("c")[0], 200)
