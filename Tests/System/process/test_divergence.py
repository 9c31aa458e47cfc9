"""A broker whose shard has committed messages that the others have lost: it stops that shard, keeps its data, and reports it.

The clusters have several shards, because the others must go on.
"""

import base64
import json
import pathlib
import re
import shutil
import subprocess
import time
import unittest

from harness.advice import advice
from harness.cluster import Cluster
from harness.node import BINARY, Node, until

PERSISTENT = 40


def tidings(*arguments, input=None):
    return subprocess.run([str(BINARY), *map(str, arguments)], input=input, capture_output=True, text=True, timeout=90)


def contents(folder):
    """Returns all files below a folder, with their bytes."""
    return {str(path): path.read_bytes() for path in sorted(pathlib.Path(folder).rglob("*")) if path.is_file()}


def publish_until_acknowledged(edge, topic, text):
    """Publishes with an idempotency key until the message is acknowledged. Leaders may change in the meantime."""
    path = f"/v1/topics/{topic}"
    until(
        lambda: edge.request("POST", path, body=text.encode(), headers={"Idempotency-Key": text})[0] == 200,
        30,
        f"the acknowledgement of '{text}'",
    )


def make_diverged(cluster, count=PERSISTENT):
    """Makes broker-1 and broker-3 continue without messages that only broker-2 still has. Returns the topic, its shard and the lost messages."""
    first, second, third = cluster.brokers
    edge = cluster.edges[0]
    topic = "rescued/here"
    shard = cluster.shard_of(topic)
    publish_until_acknowledged(edge, topic, "before")
    third.kill()
    # Later, this shard's files are restored to the current state. That loses acknowledged messages.
    assert first.terminate() == 0
    folder = pathlib.Path(first.data, "shards", str(shard))
    old = pathlib.Path(cluster.folder, "old-copy")
    shutil.copytree(folder, old)
    first.start()
    until(
        lambda: first.committed_offset(shard) > 0 and cluster.leader_of(shard), 30, "the two brokers to serve the shard"
    )
    lost = [f"lost {number}" for number in range(count)]
    for text in lost:
        publish_until_acknowledged(edge, topic, text)
    # An idle journal stores how far it is committed.
    until(lambda: second.committed_offset(shard) > count, 10, "broker-2 to know that the messages are committed")
    time.sleep(0.5)
    # For this message, the disk does not store that it is committed.
    lost.append("the last")
    publish_until_acknowledged(edge, topic, lost[-1])
    second.kill()
    assert first.terminate() == 0
    shutil.rmtree(folder)
    shutil.copytree(old, folder)
    first.start(wait=False)
    third.start()
    first.wait_ready()
    until(lambda: cluster.leader_of(shard) in (first, third), 30, "a leader other than broker-2")
    for number in range(3):
        publish_until_acknowledged(edge, topic, f"after {number}")
    return topic, shard, lost


class DivergenceTests(unittest.TestCase):
    def test_one_shard_stops(self):
        """A replica that would have to delete committed messages stops only its shard, also after a restart, and keeps its data"""
        with Cluster(edges=1, shards=4) as cluster:
            topic, shard, _ = make_diverged(cluster)
            first, second, third = cluster.brokers
            edge = cluster.edges[0]
            second.start()

            def reported():
                why = " ".join(edge.status()["cluster"]["why"])
                # The other broker's name appears as soon as broker-2 knows it.
                return re.search(
                    rf"broker-2, shard {shard}: diverged at offset \d+: broker-[13] has another version", why
                )

            for _ in range(2):
                until(reported, 30, "the status to report the diverged shard")
                self.assertTrue(second.is_running, second.log())
                self.assertNotEqual(edge.status()["cluster"]["state"], "healthy")
                self.assertEqual(second.metric("tidings_shard_diverged"), 1)
                # Its other shards are intact and continue.
                until(lambda: second.metric("tidings_shard_healthy") == 3, 30, "the other 3 shards to be healthy")
                self.assertEqual(
                    [data for name, data in cluster.read_all(topic) if name == topic][2:],
                    ["after 0", "after 1", "after 2"],
                )
                publish_until_acknowledged(edge, "other/topic", "continues")
                second.kill()
                second.start()
            second.wait_for_event("diverged")
            self.assertNotIn("repairing", second.whole_log())

    def test_rescue(self):
        """Messages that only the diverged broker has can be exported, and published again after it accepted the others' version. None is duplicated"""
        with Cluster(edges=1, shards=4) as cluster:
            topic, shard, lost = make_diverged(cluster)
            second, edge = cluster.brokers[1], cluster.edges[0]
            self.assertIn("in use", tidings("export", "--data", cluster.brokers[0].data).stderr)
            refused = tidings("rebuild", "--data", second.data, "--shard", str(shard))
            self.assertEqual(refused.returncode, 1, "broker-2 has not compared its data with the others yet")
            self.assertIn("has not diverged", refused.stderr)
            second.start()
            why = rf"broker-2, shard {shard}: diverged at offset .*"
            text = until(
                lambda: re.search(why, " ".join(edge.status()["cluster"]["why"])),
                30,
                "the status to report the diverged shard",
            )[0]
            # Kill it, so that the newest messages may be in the write-ahead log only.
            second.kill()
            before = contents(second.data)
            exported = tidings(*advice(text, "export"))
            self.assertEqual(exported.returncode, 0, exported.stderr)
            self.assertEqual(contents(second.data), before, "`export` changed the data directory")
            events = [json.loads(line) for line in exported.stdout.splitlines()]
            self.assertEqual([event["data"] for event in events], lost)
            self.assertEqual([event["key"] for event in events], lost)
            accepted = tidings(*advice(text, "rebuild"))
            self.assertEqual(accepted.returncode, 0, accepted.stderr)
            second.start()
            cluster.wait_healthy(60)
            self.assertEqual(tidings("rebuild", "--data", cluster.folder, "--shard", str(shard)).returncode, 1)
            for _ in range(2):
                published = tidings(*advice(text, "pub"), "--url", edge.url, input=exported.stdout)
                self.assertEqual(published.returncode, 0, published.stderr)
            self.assertEqual(
                [data for _, data in cluster.read_all(topic)][2:], ["after 0", "after 1", "after 2", *lost]
            )

    def test_deleted(self):
        """`export` leaves out deleted messages, whether the node was stopped or killed"""
        with Node("--shards", "1") as node:
            for stop in (node.terminate, node.kill):
                node.publish("gone/a", "deleted", method="PUT")
                node.publish("gone/b", "deleted")
                self.assertEqual(
                    tidings("topics", "delete", "gone/#", "--yes", "--url", node.url).stderr, "2 topics deleted\n"
                )
                node.publish("gone/b", "new")
                stop()
                events = [json.loads(line) for line in tidings("export", "--data", node.data).stdout.splitlines()]
                self.assertEqual([(event["topic"], event["data"]) for event in events], [("gone/b", "new")])
                node.start()

    def test_damaged(self):
        """`export` returns all readable messages of a damaged log, in every format, and names the unreadable offsets"""
        with Node("--shards", "1") as node:
            node.publish("e/text", "plain", headers={"Idempotency-Key": "own", "Tidings-Event": "greeting"})
            node.publish("e/json", '{"a":[1,2]}', headers={"Content-Type": "application/json"})
            node.publish("e/bytes", bytes(range(256)), headers={"Content-Type": "application/octet-stream"})
            node.publish("e/value", "21.5", method="PUT")
            node.publish("e/short", "gone soon", headers={"Tidings-TTL": "1ms"})
            node.publish("e/long", "an hour", headers={"Tidings-TTL": "1h"})
            for number in range(20):
                node.publish("e/rest", f"rest {number}")
            node.terminate()
            whole = tidings("export", "--data", node.data)
            self.assertEqual(whole.returncode, 0, whole.stderr)
            events = [json.loads(line) for line in whole.stdout.splitlines()]
            self.assertEqual(len(events), 25)
            text, structured, binary, value, long = events[:5]
            self.assertEqual(
                (text["topic"], text["data"], text["key"], text["type"]), ("e/text", "plain", "own", "greeting")
            )
            self.assertEqual(structured["data"], {"a": [1, 2]})
            self.assertEqual(base64.b64decode(binary["data_base64"]), bytes(range(256)))
            self.assertTrue(value["retain"])
            self.assertIn("ttl", long)
            log = pathlib.Path(node.data, "shards", "0", "00000000000000000001.log")
            content = bytearray(log.read_bytes())
            content[content.index(b"rest 7")] ^= 1
            log.write_bytes(content)
            damaged = tidings("export", "--data", node.data, "e/rest")
            self.assertEqual(damaged.returncode, 1)
            self.assertRegex(damaged.stderr, r"shard 0: offsets (\d+) to \1 cannot be read")
            found = [json.loads(line)["data"] for line in damaged.stdout.splitlines()]
            self.assertEqual(found, [f"rest {number}" for number in range(20) if number != 7])
            with Node() as other:
                published = tidings("pub", "--events", "--url", other.url, input=whole.stdout)
                self.assertEqual(published.returncode, 0, published.stderr)
                self.assertEqual(other.get("/v1/topics/e/value")[2], b"21.5")
                self.assertEqual(other.get("/v1/topics/e/value")[0], 200)


if __name__ == "__main__":
    unittest.main()
