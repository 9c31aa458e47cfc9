"""Clients that use up the open files do not stop a shard."""

import http.client
import re
import resource
import socket
import unittest

from harness.node import Node, until


def metric(node, name):
    return sum(
        float(value)
        for value in re.findall(rf"^{name}(?:{{.*}})? (\S+)$", node.get("/metrics")[2].decode(), re.MULTILINE)
    )


class NodeWithFewFiles(Node):
    limit = 300

    def command(self):
        return ["prlimit", f"--nofile={self.limit}", *super().command()]


class DescriptorTests(unittest.TestCase):
    def test_idle_clients(self):
        """Idle clients cannot take the descriptors that the files need. Further clients get 503, and the status can still be read"""
        with NodeWithFewFiles("--shards", "2", "--event-loops", "1", "--retention", "1h,2MiB") as node:
            publisher = http.client.HTTPConnection(node.host, node.port, timeout=30)
            self.addCleanup(publisher.close)

            def publish():
                publisher.request("POST", "/v1/topics/large", b"x" * 100_000)
                response = publisher.getresponse()
                return response.status, response.read()

            self.assertEqual(publish()[0], 200)
            for _ in range(node.limit + 20):
                idle = socket.create_connection((node.host, node.port), timeout=30)
                self.addCleanup(idle.close)
            self.assertRegex(idle.recv(100), rb"^HTTP/1.1 503")
            # With this retention, these need new segments and snapshots.
            for _ in range(30):
                status, body = publish()
                self.assertEqual(status, 200, body)
            until(lambda: node.get("/v1/cluster")[0] == 200, 30, "a free connection for the status")
            until(lambda: metric(node, "tidings_snapshots_total") > 0, 30, "a snapshot")
            self.assertEqual(node.json("/v1/cluster")["cluster"]["state"], "healthy")
            self.assertEqual(node.get("/v1/topics")[0], 503)
            self.assertEqual(metric(node, "tidings_open_files_limit"), node.limit)
            self.assertLess(metric(node, "tidings_connections_limit"), metric(node, "tidings_open_files"))
            self.assertLess(metric(node, "tidings_open_files"), node.limit)
            self.assertNotIn("too many open files", node.whole_log())

    def test_writes_wait_for_descriptors(self):
        """Writes that wait for a file descriptor are reported with that cause, and continue when there is one"""
        with Node("--shards", "1", "--event-loops", "1", "--retention", "1h,1MiB") as node:
            publisher = http.client.HTTPConnection(node.host, node.port, timeout=30)
            self.addCleanup(publisher.close)

            def publish():
                publisher.request("POST", "/v1/topics/large", b"x" * 100_000, {"Tidings-Ack": "none"})
                publisher.getresponse().read()

            publish()
            limits = resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE)
            resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (3, limits[1]))
            # With this retention, these need a new segment.
            for _ in range(15):
                publish()
            line = node.wait_for_event("disk-unfit", naming="hangs")
            resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, limits)
            node.publish("large", "afterwards")
            self.assertIn("too many open files", line)


if __name__ == "__main__":
    unittest.main()
