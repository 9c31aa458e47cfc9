"""Short failures in clusters of real processes. Tests/Searches/failures has longer ones.

With several shards, every broker leads some and follows others.
"""

import pathlib
import socket
import unittest

import pytest

from harness.cluster import Cluster
from harness.node import until
from harness.workload import Workload


class ShortFailureTests(unittest.TestCase):
    def check(self, report):
        self.assertTrue(report.is_good, f"{report}\n" + "\n".join(report.problems[:10]))

    def test_clients_before_joining(self):
        """Clients that connected before a node joined its cluster are disconnected when it joins, so that they can reconnect"""
        with Cluster(brokers=1, edges=0) as cluster:
            late = cluster.add("late", "edge")
            waiting = cluster.add("waits", "edge", [late.cluster_address])
            waiting.start(wait=False)
            waiting.wait_for_event("started")
            early = [socket.create_connection(("127.0.0.1", waiting.port), timeout=15) for _ in range(8)]
            for each in early[::2]:
                each.sendall(b"GET /readyz HTTP/1.1\r\nHost: x\r\n\r\n")
                self.assertIn(b" 503 ", each.recv(4096))
            # Another node connects it to the cluster.
            late.start()
            waiting.wait_for_event("started", count=2)
            for each in early:
                with each:
                    try:
                        self.assertEqual(each.recv(4096), b"")
                    except ConnectionResetError:
                        pass  # Also a valid end of the connection.

    @pytest.mark.slow
    def test_reconnect_storm(self):
        """When hundreds of clients resume on a restarted edge, it reads each shard about once, and nobody misses a message"""
        with Cluster(shards=16) as cluster:
            a, b = cluster.edges
            topics = [name for names in cluster.topics_by_shard("storm").values() for name in names]
            with Workload(
                cluster, topics, rate=4, subscribers=0, edges=[b], pools=[(200, 100)], connection_seconds=(1e6, 1e6)
            ) as workload:
                pool = workload.pools[0]
                pool.move_to([a])
                b.kill()
                until(
                    lambda: pool.state()["edges"].get(a.address) == 300, 15, "all clients to connect to the other edge"
                )
                a.kill()
                b.start()  # The publishers need it.
                workload.wait_for_publishes()
                a.start()
                until(lambda: pool.state()["connected"] == 300, 15, "all clients to reconnect")
                workload.wait_for_publishes()
                self.check(workload.finish())
            # One read per event loop, plus some where a page was full or too early.
            self.assertLessEqual(a.metric("tidings_shard_reads_total"), 16 * 2 * 4)
            self.assertGreater(a.metric("tidings_shared_reads_total"), 1000)

    def test_paused(self):
        """When a broker hangs for some seconds and resumes, other brokers take over its shards, and no message is lost or duplicated"""
        with Cluster(shards=4) as cluster:
            with Workload(
                cluster, [f"pause/{number}" for number in range(16)], rate=10, separate_process=True, subscribers=3
            ) as workload:
                workload.wait_for_publishes()
                broker = max(cluster.brokers, key=lambda each: len(cluster.shards_of(each)))
                broker.pause()
                workload.wait_for_publishes()
                broker.resume()
                cluster.wait_healthy()
                workload.wait_for_publishes()
                self.check(workload.finish())

    def test_corrupt_bit_while_running(self):
        """A running leader detects a corrupt bit when it reads the data, and repairs it without a restart"""
        with Cluster(shards=4) as cluster:
            shard = cluster.shard_of("rot")
            for number in range(100):
                cluster.edges[0].publish("rot", f"message {number}")
            # Restart all nodes, so that reads cannot be answered from memory.
            for node in cluster.nodes:
                node.terminate()
            for node in cluster.nodes:
                node.start(wait=False)
            cluster.wait_healthy()
            broker = cluster.leader_of(shard)
            path = min(pathlib.Path(broker.data, "shards", str(shard)).glob("*.log"))
            with open(path, "r+b") as segment:
                segment.seek(700)
                byte = segment.read(1)[0]
                segment.seek(700)
                segment.write(bytes([byte ^ 1]))
            expected = [f"message {number}" for number in range(100)]
            # The reader waits until another broker leads the shard, and notices nothing else.
            self.assertEqual([data for _, data in cluster.read_all("rot")][1:], expected)
            broker.wait_for_event("repaired")
            cluster.wait_healthy()
            self.assertEqual([data for _, data in cluster.read_all("rot")][1:], expected)


if __name__ == "__main__":
    unittest.main()
