"""A sample of the simulator's sweeps on real processes: files that are damaged, and calls that fail."""

import errno
import pathlib
import shutil

import pytest

from harness.cluster import Cluster
from harness.faults import FaultyCluster
from harness.node import Node, until
from harness.small_disk import SmallDisk
from harness.splitting import split
from harness.stored import read, succeed

TOPICS = [f"{number}/orders" for number in range(40)]


def publish_all(node, data):
    for topic in TOPICS:
        node.publish(topic, data)


def is_accepted(node, data="x"):
    return node.request("POST", "/v1/topics/tried", data, timeout=20)[0] == 200


def summary(node):
    return node.json("/v1/cluster")["cluster"]


def flip_bit(path):
    content = bytearray(path.read_bytes())
    if content:
        content[len(content.rstrip(b"\0")) // 2] ^= 2
    path.write_bytes(content)


def files(data, pattern):
    """Those of a data directory, without the large one that only takes space."""
    found = pathlib.Path(data).glob(pattern)
    return sorted(path.relative_to(data) for path in found if path.is_file() and path.name != "reserve")


@pytest.mark.parametrize("damage", [flip_bit, pathlib.Path.unlink])
def test_standalone_node_with_any_damaged_file(damage, tmp_path):
    """It has all messages, or it names the shard that has not, and leaves its log as it is"""
    with Node("--shards", "1") as node:
        publish_all(node, "before")
        split(node, to=2)
        publish_all(node, "after")
        node.terminate()
        pathlib.Path(node.data, "reserve").unlink()
        shutil.copytree(node.data, tmp_path / "intact")
        for name in files(node.data, "*") + files(node.data, "shards/1/*"):
            shutil.rmtree(node.data)
            shutil.copytree(tmp_path / "intact", node.data)
            damage(pathlib.Path(node.data, name))
            logs = {
                path: path.read_bytes()
                for path in pathlib.Path(node.data).glob("shards/1/*.log")
                if path.name == name.name
            }
            node.start()
            status, _, page = node.get("/v1/events?topic=%2B/orders&since=earliest&limit=1000")
            if status != 200 or page.count(b'"position"') != 2 * len(TOPICS):
                until(
                    lambda: any(why.startswith("shard 1: ") for why in summary(node)["why"]),
                    20,
                    f"the status to report {name}",
                )
                assert all(path.read_bytes() == content for path, content in logs.items()), name
            node.kill()


def test_broker_that_the_majority_needs_with_every_small_file_damaged():
    """Two brokers acknowledge messages without the third. One of them returns with a flipped bit in each file beside the logs but one"""
    with Cluster(edges=1, shards=1) as cluster:
        edge, (whole, damaged, lagging) = cluster.edges[0], cluster.brokers
        split(edge, to=4)
        cluster.wait_healthy()
        lagging.terminate()
        publish_all(edge, "acknowledged")
        for broker in (whole, damaged):
            broker.terminate()
        for name in files(damaged.data, "*")[:-1]:
            flip_bit(pathlib.Path(damaged.data, name))
        for broker in (damaged, lagging):
            broker.start(wait=False)
        until(lambda: summary(edge)["publishing"] == "ok", 60, "the two brokers to serve")
        assert len(read(edge, "+/orders")) == len(TOPICS)
        assert damaged.events("state", "warning")


@pytest.mark.parametrize("brokers", [1, 3])
def test_failing_syncs_pass(brokers):
    """While all syncs fail, the status says so. Afterwards publishing returns without a restart, and nothing is lost"""
    # Only writes to several shards go through the write-ahead log.
    with FaultyCluster(brokers=brokers, edges=1, shards=4) as cluster:
        edge = cluster.edges[0]
        for error in (errno.EIO, errno.ENOSPC):
            publish_all(edge, "acknowledged")
            cluster.fail_syncs(error)
            until(
                lambda: summary(edge)["publishing"] == "stopped", 20, "the status to notice, although nobody publishes"
            )
            cluster.fail_syncs(0)
            until(lambda: is_accepted(edge), 20, "publishing to return")
            cluster.wait_healthy()
        assert len(read(edge, "+/orders")) == 2 * len(TOPICS)


def test_a_frozen_disk_fails_the_liveness_probe():
    with FaultyCluster(brokers=1, edges=0, shards=1) as cluster:
        broker = cluster.brokers[0]
        cluster.freeze_disk(broker)
        # Each event loop notices it within its own second, so another request could still succeed.
        answer = until(lambda: (response := broker.get("/healthz"))[0] == 503 and response[2], 40, "the probe to fail")
        assert b"is stuck" in answer
        cluster.thaw_disk(broker)
        until(lambda: broker.get("/healthz")[0] == 200, 20, "the probe to succeed")


def test_a_deleted_folder_is_noticed(tmp_path):
    """A standalone node does not go on acknowledging into files without a name. A restore keeps the other shards"""
    with Node("--shards", "2") as node:
        publish_all(node, "acknowledged")
        shutil.rmtree(f"{node.data}/shards/1")
        until(lambda: summary(node)["publishing"] == "partial", 20, "the status to notice")
        until(lambda: any("shard 1: entries" in why for why in summary(node)["why"]), 20, "the status to name the loss")
        node.terminate()
        succeed("restore", "--replace", "--data", tmp_path / "new", "--accept-loss", node.data)
    with Node(data=str(tmp_path / "new")) as node:
        assert 0 < len(read(node, "+/orders")) < len(TOPICS)


def test_without_inodes_the_status_says_so():
    with SmallDisk(64, inodes=40) as disk, Node("--shards", "1", data=disk.data) as node:
        others = disk.use_all_inodes()
        until(lambda: not is_accepted(node, "x" * 500_000), 30, "the log to need a new file")
        until(
            lambda: summary(node)["publishing"] == "stopped" and "inodes" in str(summary(node)["why"]),
            20,
            "the status to name the cause",
        )
        status, _, body = node.request("POST", "/v1/topics/a", "x")
        assert (status, b"inodes" in body) == (507, True), body
        for file in others:
            file.unlink()
        until(lambda: is_accepted(node), 20, "publishing to return")
