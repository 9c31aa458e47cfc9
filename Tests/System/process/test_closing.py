"""Topics that end, on a cluster: every subscriber gets everything and learns of the end, whatever fails meanwhile."""

import http.client
import json
import subprocess
import threading
import unittest

from harness.cluster import Cluster
from harness.node import BINARY, Node, until

TOKENS = 400


class Reader(threading.Thread):
    """Follows a topic like EventSource: it reconnects with the last ID until the answer is 204."""

    def __init__(self, edges, topic):
        super().__init__(daemon=True)
        self.edges, self.topic, self.received, self.last, self.failure = edges, topic, [], "", None
        self.start()

    def run(self):
        attempt = 0
        while True:
            attempt += 1
            edge = self.edges[attempt % len(self.edges)]
            connection = http.client.HTTPConnection(edge.host, edge.port, timeout=20)
            try:
                headers = {"Accept": "text/event-stream"} | ({"Last-Event-ID": self.last} if self.last else {})
                connection.request("GET", f"/v1/events?topic={self.topic}&since=earliest", headers=headers)
                response = connection.getresponse()
                if response.status == 204:
                    return
                if response.status == 200:
                    self.read(response)
            except (OSError, http.client.HTTPException):
                pass  # An edge or a broker was killed.
            finally:
                connection.close()

    def read(self, response):
        event = {}
        for line in response:
            name, _, value = line.decode().rstrip("\n").partition(": ")
            if name:
                event[name] = value
                continue
            self.last = event.get("id", self.last)
            if "data" in event:
                self.received.append((event.get("event", ""), event["data"]))
            event = {}


class ClosingTests(unittest.TestCase):
    def test_failures(self):
        """A topic of 400 messages is closed while its leader and an edge are killed. Two subscribers get all of it once, and then the end"""
        with Cluster(brokers=3, edges=2) as cluster:
            readers = [Reader(cluster.edges, "runs/1") for _ in range(2)]
            for number in range(TOKENS):
                self.publish(cluster.edges[0], number, {"Tidings-Close": "true"} if number == TOKENS - 1 else {})
                if number == TOKENS // 4:
                    cluster.edges[1].kill()
                    cluster.edges[1].start()
                if number in (TOKENS // 2, TOKENS - 2):
                    leader = self.leader(cluster)
                    leader.kill()
                    leader.start(wait=False)
            for reader in readers:
                reader.join(30)
                self.assertFalse(reader.is_alive(), f"the reader was not told of the end after {reader.received[-3:]}")
                expected = [("", str(number)) for number in range(TOKENS)] + [("tidings.closed", "runs/1")]
                self.assertEqual(reader.received, expected)
            status, _, body = cluster.edges[1].request("POST", "/v1/topics/runs/1", b"too late")
            self.assertEqual((status, json.loads(body)["outcome"]), (409, "refused"))

    def publish(self, edge, number, headers):
        """Repeats the message until it is stored."""
        def attempt():
            try:
                return edge.request("POST", "/v1/topics/runs/1", str(number).encode(), {"Idempotency-Key": f"k{number}"} | headers)[0] == 200
            except OSError:
                return False
        until(attempt, 30, f"message {number}")

    def leader(self, cluster):
        position = cluster.edges[0].json("/v1/history?topic=runs/1&limit=1")["events"][0]["position"]
        return cluster.leader_of(int(position.split(".")[0]))

    def test_command_line(self):
        """`tidings pub --close` closes a topic after the last line, and `tidings sub` ends with its topics, also after a restart of the node"""
        with Node() as node:
            def tidings(*words, **options):
                return subprocess.run([BINARY, *words, "--url", node.url], capture_output=True, text=True, timeout=20, **options)

            follower = subprocess.Popen([BINARY, "sub", "builds/1", "--since", "earliest", "--url", node.url], stdout=subprocess.PIPE, text=True)
            self.addCleanup(follower.stdout.close)
            self.assertEqual(tidings("pub", "builds/1", "-", "--close", input="compiling\nlinking\n").returncode, 0)
            self.assertEqual(follower.communicate(timeout=20)[0], "compiling\nlinking\n")
            self.assertEqual(follower.returncode, 0)
            node.kill()
            node.start()
            late = tidings("pub", "builds/1", "late")
            self.assertEqual(late.returncode, 1)
            self.assertIn("This topic is closed", late.stderr)
            again = tidings("sub", "builds/1", "--since", "earliest", "--json")
            self.assertEqual([json.loads(line).get("data", "closed") for line in again.stdout.splitlines()], ["compiling", "linking", "closed"])
            self.assertEqual(tidings("sub", "builds/1").returncode, 0)
            self.assertEqual(tidings("pub", "builds/2", "--close", input="").returncode, 0)
            self.assertEqual(tidings("sub", "builds/2", "--since", "earliest").stdout, "")

    def test_text_without_lines(self):
        """`tidings pub --close` publishes text while a program writes it, without waiting for the end of a line"""
        with Node() as node:
            follower = subprocess.Popen([BINARY, "sub", "runs/1", "--json", "--since", "earliest", "--url", node.url], stdout=subprocess.PIPE, text=True)
            self.addCleanup(follower.stdout.close)
            producer = subprocess.Popen([BINARY, "pub", "runs/1", "--close", "--url", node.url], stdin=subprocess.PIPE)
            for text in ("The answer", " is 4", "2é."):
                data = text.encode()
                # A character that arrives in two pieces stays whole.
                for piece in (data[:-2], data[-2:]) if "é" in text else (data,):
                    producer.stdin.write(piece)
                    producer.stdin.flush()
                received = ""
                while received != text:
                    received += json.loads(follower.stdout.readline())["data"]
                    self.assertTrue(text.startswith(received), received)
            producer.stdin.close()
            self.assertEqual(producer.wait(20), 0)
            self.assertEqual(json.loads(follower.stdout.readline())["type"], "tidings.closed")
            self.assertEqual(follower.wait(20), 0)


if __name__ == "__main__":
    unittest.main()
