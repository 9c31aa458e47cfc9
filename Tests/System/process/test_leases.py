"""A topic with a lease always ends: if its producer disappears, readers get `failed`. A producer that is only slow can continue."""

import json
import pathlib
import secrets
import subprocess
import sys
import tempfile
import time
import unittest

from harness.access import create_token
from harness.documents import PYTHON_CLIENT
from harness.node import BINARY, Node
from harness.python_client import PATIENCE, tidings
from harness.upload import Upload

SECONDS = 5  # long enough for a producer on a busy machine to renew it
LEASE = {"Tidings-Lease": f"{SECONDS}s"}

# A relay that publishes one piece and then waits for ever.
PRODUCER = f"""
import sys, threading, tidings
def pieces():
    yield "half"
    threading.Event().wait()
tidings.Client(sys.argv[1]).relay("frozen", pieces(), lease={SECONDS})
"""


class LeaseTestCase(unittest.TestCase):
    def follow(self, node, topic):
        return self.enterContext(tidings.Client(node.url)).subscribe(topic, since="earliest", timeout=PATIENCE)

    def read(self, node, topic):
        """Returns the data, or else the type, of each message. Only returns if the topic is closed."""
        return [message.data or message.type for message in self.follow(node, topic)]

    def outlast_lease(self, node, topic):
        """Returns when a lease that was not renewed has run out, and with it all older ones."""
        node.publish(topic, "", LEASE)
        self.assertEqual(self.read(node, topic), ["failed"])


class NodeTests(LeaseTestCase):
    def setUp(self):
        self.node = self.enterContext(Node("--shards", "1"))

    def test_producers(self):
        """Producers that think for longer than their lease continue, and the topics of those that have disappeared end in time"""
        node = self.node
        process = self.enterContext(
            subprocess.Popen([sys.executable, "-B", "-c", PRODUCER, node.url], cwd=PYTHON_CLIENT)
        )
        self.addCleanup(process.kill)
        next(message for message in self.follow(node, "frozen") if message.data == "half")
        process.kill()
        thinking = self.enterContext(Upload(node.port, "thinking", "chunks", LEASE.items()))
        Upload(node.port, "broken", "chunks", LEASE.items()).close()
        node.request("POST", "/v1/publish", json.dumps([{"topic": "silent", "data": "a", "lease": f"{SECONDS}s"}]))
        node.publish("deleted", "a", LEASE)
        node.request("DELETE", "/v1/streams/deleted")
        node.publish("complete", "a", LEASE)
        node.publish("complete", "b", {"Tidings-Close": "true"})

        def slowly():
            self.outlast_lease(node, "clock")
            yield "relayed"

        self.enterContext(tidings.Client(node.url)).relay("relay", slowly(), lease=SECONDS)
        thinking.piece("at last")
        self.assertEqual(thinking.end().status, 200)
        expected = {
            "thinking": ["at last"],
            "relay": ["started", "relayed"],
            "complete": ["a", "b"],
            "frozen": ["started", "half", "failed"],
            "broken": ["tidings.interrupted", "failed"],
            "silent": ["a", "failed"],
        }
        self.assertEqual({topic: self.read(node, topic) for topic in expected}, expected)
        first, last = self.follow(node, "silent")
        self.assertTrue(SECONDS <= (last.time - first.time).total_seconds() < SECONDS + 5, (first, last))
        self.assertEqual(node.json("/v1/history?topic=deleted")["events"], [])
        self.assertEqual(node.request("POST", "/v1/topics/silent", "", LEASE)[0], 409)

    def test_restart(self):
        """A lease survives a restart, from the snapshot and from the log, and a backup. The time without a node does not count"""
        folder = self.enterContext(tempfile.TemporaryDirectory())
        with Upload(self.node.port, "backup", "chunks", LEASE.items()) as upload:
            upload.piece("a")
            next(self.follow(self.node, "backup"))
            subprocess.run([BINARY, "backup", f"{folder}/backup", "--url", self.node.url], check=True)
        subprocess.run([BINARY, "restore", "--replace", f"{folder}/backup", "--data", f"{folder}/data"], check=True)
        self.node.publish("snapshot", "a", LEASE)
        self.node.terminate()
        self.node.start().publish("log", "a", LEASE)
        self.node.kill()
        restarted = time.time()
        restored = self.enterContext(Node(data=f"{folder}/data"))
        self.node.start()
        for node, topic in ((self.node, "snapshot"), (self.node, "log"), (restored, "backup")):
            *_, last = self.follow(node, topic)
            self.assertEqual(last.type, "failed")
            self.assertGreater(last.time.timestamp(), restarted + SECONDS - 0.1)

    def test_invalid(self):
        """A lease outside its bounds is refused with the bounds"""
        for text in ("0s", "999ms", "61m", "soon", "9" * 30 + "h"):
            status, _, body = self.node.request("POST", "/v1/topics/a", "", {"Tidings-Lease": text})
            self.assertEqual(
                (status, json.loads(body)["detail"]), (400, "Tidings-Lease must be a time from 1s to 1h, such as 20s.")
            )
        events = [{"topic": "a", "lease": lease} for lease in (20, "2h", None)]
        self.assertEqual(json.loads(self.node.request("POST", "/v1/publish", json.dumps(events))[2])["failed"], 3)


class LimitTests(LeaseTestCase):
    def test_renewals_count(self):
        """A silent request with a short lease makes the node write no more than its user may publish"""
        folder, secret = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory())), secrets.token_hex(32).encode()
        (folder / "secret").write_bytes(secret)
        (folder / "rules").write_text("anyone manage #, subscribe #, status\nusers messages 1/s\n")
        node = self.enterContext(
            Node("--access", f"{folder}/rules", "--jwt-secret-file", f"{folder}/secret", "--shards", "1")
        )
        headers = {"Authorization": f"Bearer {create_token(secret, 'ann', 600)}", "Tidings-Lease": "1s"}
        node.publish("clock", "a", LEASE)
        with Upload(node.port, "silent", "chunks", headers.items()):
            first, last = self.follow(node, "clock")
        entries = int(last.position.split(".")[1]) - int(first.position.split(".")[1])
        # Besides the renewals, there are the ends of both topics and a few entries of the node.
        self.assertLess(entries, (last.time - first.time).total_seconds() + 8)
