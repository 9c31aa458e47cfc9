"""Durable streams under crashes, retention and access rules."""

import json
import pathlib
import secrets
import shutil
import subprocess
import tempfile
import unittest

from harness.access import create_token
from harness.barrier import settle
from harness.cluster import Cluster
from harness.node import BINARY, Node, until
from harness.splitting import split
from harness.sse import HTTPStream, SSEStream

TEXT = {"Content-Type": "text/plain"}
JSON = {"Content-Type": "application/json"}
START = "0000000000000000_0000000000000000"


def call(node, method, name, body=None, headers=TEXT):
    return node.request(method, f"/v1/streams/{name}", body, headers, timeout=30)


def producer(sequence, name="p", epoch=0):
    return {"Producer-Id": name, "Producer-Epoch": str(epoch), "Producer-Seq": str(sequence)}


def read_to_end(stream):
    """Returns the number of bytes of a response that arrive until the connection ends, and the last of them."""
    count, last = len(stream.chunked_input), stream.chunked_input
    while data := stream.socket.recv(1 << 20):
        count, last = count + len(data), (last + data)[-200:]
    return count, last


class CrashTests(unittest.TestCase):
    MESSAGES = [f"message {number}" for number in range(50)]

    def cut_off(self, node, request):
        """Sends the request, and yields with the node restarted as if it had crashed at different bytes of its write."""
        node.terminate()
        before = tempfile.mkdtemp(prefix="tidings-before-")
        self.addCleanup(shutil.rmtree, before)
        shutil.copytree(node.data, before, dirs_exist_ok=True)
        node.start()
        self.assertLess(request()[0], 300)
        node.terminate()
        [segment] = pathlib.Path(node.data, "shards").glob("*/*.log")
        written = segment.read_bytes()
        for cut in (
            written.index(b'"message 0"') + 11,
            written.index(b'"message 25"'),
            written.index(b'"message 49"') + 11,
        ):
            shutil.rmtree(node.data)
            shutil.copytree(before, node.data)
            segment.write_bytes(written[:cut].ljust(len(written), b"\0"))
            node.start()
            yield
            node.terminate()
            exported = subprocess.run(
                [BINARY, "export", "--data", node.data], check=True, capture_output=True
            ).stdout.splitlines()
            self.assertEqual([json.loads(line)["data"] for line in exported if b'"message ' in line], self.MESSAGES)

    def events(self, node):
        return [event["data"] for event in node.json("/v1/events?topic=s/%23&since=earliest")["events"]]

    def test_append(self):
        """After a crash in the middle of an array, no protocol returns a part of it, and a retry stores all of it"""
        with Node("--shards", "1") as node:
            call(node, "PUT", "s/a", '"first"', JSON)

            def request():
                return call(node, "POST", "s/a", json.dumps(self.MESSAGES), JSON | producer(0))

            for _ in self.cut_off(node, request):
                self.assertEqual((json.loads(call(node, "GET", "s/a")[2]), self.events(node)), (["first"], ["first"]))
                self.assertEqual(call(node, "POST", "s/a", '"next"', JSON | producer(1))[0], 409)
                self.assertEqual([request()[0], request()[0]], [200, 204])
                self.assertEqual(json.loads(call(node, "GET", "s/a")[2]), ["first", *self.MESSAGES])
                self.assertEqual(self.events(node), ["first", *self.MESSAGES])
                self.assertEqual(len(node.json("/v1/history?topic=s/a&limit=100")["events"]), 51)

    def test_creation(self):
        """After a crash in the middle of a PUT, the stream does not exist, and a retry creates all of it"""
        with Node("--shards", "1") as node:
            node.publish("other", "x")

            def request():
                return call(node, "PUT", "s/a", json.dumps(self.MESSAGES), JSON)

            for _ in self.cut_off(node, request):
                self.assertEqual((call(node, "GET", "s/a")[0], self.events(node)), (404, []))
                self.assertEqual([request()[0], request()[0]], [201, 200])
                self.assertEqual(json.loads(call(node, "GET", "s/a")[2]), self.MESSAGES)

    def test_fork_of_expired_source(self):
        """A fork keeps its data when its source expires and the disk space is released, also after a restart"""
        with Node("--shards", "1") as node:
            data = "x" * 1_000_000
            call(node, "PUT", "source", data, TEXT | {"Stream-TTL": "5"})
            self.assertEqual(
                call(node, "PUT", "fork", None, {"Stream-Forked-From": "/v1/streams/source", "Stream-TTL": "3600"})[0],
                201,
            )
            until(lambda: not node.json("/v1/history?topic=source")["events"], 20, "the source to expire")
            node.terminate()
            exported = subprocess.run(
                [BINARY, "export", "--data", node.data], check=True, capture_output=True
            ).stdout.splitlines()
            self.assertTrue(
                [(event["topic"], event["data"]) for event in map(json.loads, exported)] == [("fork", data)]
            )
            node.start()
            self.assertTrue(call(node, "GET", "fork")[2].decode() == data)


class ClusterTests(unittest.TestCase):
    def test_largest_requests(self):
        """The largest array is stored and forked in a cluster, and a larger one is refused"""
        with Cluster(edges=1, broker_options=("--shards", "2")) as cluster:
            edge, name, numbers = cluster.edges[0], "n" * 1000, list(range(3700))
            self.assertEqual(call(edge, "PUT", name, json.dumps([0] * 10_000), JSON)[0], 413)
            self.assertEqual(call(edge, "PUT", name, json.dumps(numbers), JSON)[0], 201)
            self.assertEqual(
                call(edge, "PUT", "fork", "-1", JSON | {"Stream-Forked-From": f"/v1/streams/{name}"})[0], 201
            )
            self.assertEqual(json.loads(call(edge, "GET", "fork")[2]), [*numbers, -1])


class RetentionTests(unittest.TestCase):
    def test_gap(self):
        """Every mode of reading tells that retention has deleted data"""
        with Node("--shards", "1", "--retention", "1h,2MiB") as node:
            offset = call(node, "PUT", "s", "first")[1]["Stream-Next-Offset"]
            call(node, "POST", "s", "second")

            def is_trimmed():
                call(node, "POST", "s", "x" * 200_000)
                return call(node, "GET", f"s?offset={offset}")[0] == 410

            until(is_trimmed, 60, "retention to delete the first messages")
            for query in (
                f"offset={offset}&live=sse",
                f"offset={offset}&live=long-poll",
                f"offset={offset}&live=stream",
                f"offset={START}",
                "live=stream",
            ):
                stream = HTTPStream(node.port, f"/v1/streams/s?{query}")
                stream.close()
                self.assertEqual(stream.status, 410, query)
            for query in ("offset=-1", "offset=-1&live=long-poll"):
                status, headers, body = call(node, "GET", f"s?{query}")
                self.assertEqual((status, headers["Tidings-Gap"], body[:3]), (200, "expired", b"xxx"), query)
            stream = SSEStream(node.port, "/v1/streams/s?offset=-1&live=sse")
            self.assertEqual([stream.message()[1], stream.message()[1]], ["tidings.gap", "data"])
            stream.close()
            self.assertEqual(call(node, "PUT", "fork", None, {"Stream-Forked-From": "/v1/streams/s"})[0], 410)


class AccessTests(unittest.TestCase):
    RULES = "anyone status\nusers manage t/{user}/#, subscribe t/{user}/#, manage shared, subscribe shared, writes unlimited\nuser slow messages 10/s\n"

    def setUp(self):
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="tidings-access-"))
        self.addCleanup(shutil.rmtree, self.folder)
        self.secret = secrets.token_hex(32).encode()
        (self.folder / "secret").write_bytes(self.secret)
        self.set_rules(self.RULES + "user bob subscribe t/ann/#\n")
        self.node = self.enterContext(
            Node("--access", str(self.folder / "rules"), "--jwt-secret-file", str(self.folder / "secret"))
        )

    def set_rules(self, text):
        (self.folder / "new").write_text(text)
        (self.folder / "new").rename(self.folder / "rules")

    def user(self, name):
        return {"Authorization": f"Bearer {create_token(self.secret, name, 600)}"}

    def status(self, user, method, name, body=None, headers=TEXT):
        return call(self.node, method, name, body, headers | self.user(user))[0]

    def test_revoked_while_catching_up(self):
        """A response that is still sending old data ends when the client loses its permission"""
        self.status("ann", "PUT", "t/ann/s")
        for _ in range(16):
            self.status("ann", "POST", "t/ann/s", "x" * 1_000_000)
        stream = HTTPStream(
            self.node.port, "/v1/streams/t/ann/s?live=stream", self.user("bob"), timeout=10, receive_buffer=4096
        )
        self.addCleanup(stream.close)
        self.set_rules(self.RULES)
        settle(self.node, shows=lambda _: self.status("bob", "HEAD", "t/ann/s") == 403)
        count, last = read_to_end(stream)
        self.assertLess(count, 15_000_000)
        self.assertFalse(last.endswith(b"0\r\n\r\n"), "the response looks complete")

    def test_fork_of_reader(self):
        """The fork of a user who can only read a stream does not reserve its name"""
        self.status("ann", "PUT", "t/ann/s", "a")
        self.assertEqual(self.status("bob", "PUT", "t/bob/f", None, {"Stream-Forked-From": "/v1/streams/t/ann/s"}), 201)
        self.assertEqual(
            [self.status("ann", method, "t/ann/s") for method in ("DELETE", "GET", "PUT")], [204, 404, 201]
        )
        self.assertEqual(call(self.node, "GET", "t/bob/f", None, self.user("bob"))[2], b"a")

    def test_producers_of_users(self):
        """Two users with the same Producer-Id are two producers"""
        self.status("ann", "PUT", "shared")
        self.assertEqual(self.status("ann", "POST", "shared", "a", TEXT | producer(0)), 200)
        self.assertEqual(self.status("bob", "POST", "shared", "b", TEXT | producer(0, epoch=9)), 200)
        self.assertEqual(self.status("ann", "POST", "shared", "c", TEXT | producer(1)), 200)

    def test_rate(self):
        """Each element of an array counts for the limit of messages"""
        self.assertEqual(self.status("slow", "PUT", "t/slow/s", None, JSON), 201)
        self.assertEqual(self.status("slow", "POST", "t/slow/s", json.dumps([0] * 1000), JSON), 204)
        self.assertEqual(self.status("slow", "POST", "t/slow/s", "1", JSON), 429)


if __name__ == "__main__":
    unittest.main()


def test_offsets_and_forks_outlive_a_split():
    with Node("--shards", "1") as node:
        offset = node.request("PUT", "/v1/streams/moves/source", "[1]", JSON)[1]["Stream-Next-Offset"]
        fork = JSON | {"Stream-Forked-From": "/v1/streams/moves/source", "Stream-Fork-Offset": offset}
        assert node.request("POST", "/v1/streams/moves/source", "2", JSON)[0] == 204
        assert node.request("PUT", "/v1/streams/early", "8", fork)[0] == 201
        split(node, topics="moves/#")
        assert node.request("POST", "/v1/streams/moves/source", "3", JSON)[0] == 204
        assert node.request("PUT", "/v1/streams/late", "9", fork)[0] == 201
        assert [node.json(f"/v1/streams/{name}?offset={offset}") for name in ("moves/source", "early", "late")] == [
            [2, 3],
            [8],
            [9],
        ]
        assert node.json("/v1/streams/late") == [1, 9]
