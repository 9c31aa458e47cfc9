"""What `tidings export` prints has the same effect when it is published again."""

import json
import socket
import subprocess
import unittest

from harness.node import BINARY, Node, until


def events(node):
    found = node.json("/v1/events?topic=%23&since=earliest")["events"]
    return [{name: value for name, value in event.items() if name not in ("position", "time")} for event in found]


class ExportTests(unittest.TestCase):
    def fill(self, node):
        close = {"Tidings-Close": "true"}
        node.publish("with-message", "last", close)
        node.publish("without-message", "", close)
        for topic, headers in (("cleared", {}), ("cleared-and-closed", close)):
            node.publish(topic, "value", method="PUT")
            node.publish(topic, None, headers, "DELETE")
        with socket.create_connection(("127.0.0.1", node.port)) as publisher:
            publisher.sendall(
                b"POST /v1/topics/cut HTTP/1.1\r\nHost: localhost\r\nTidings-Split: lines\r\nContent-Length: 99\r\n\r\nline\n"
            )
        until(lambda: events(node)[-1].get("type") == "tidings.interrupted", 10, "the interruption")
        return events(node)

    def assert_same_effect(self, lines, expected):
        with Node("--shards", "1") as other:
            done = subprocess.run(
                [BINARY, "pub", "--events", "--url", other.url], input=lines, capture_output=True, text=True, timeout=30
            )
            self.assertEqual(done.returncode, 0, done.stderr)
            self.assertEqual(events(other), expected)
            self.assertEqual(other.get("/v1/topics/cleared")[0], 404)
            for topic in ("with-message", "without-message", "cleared-and-closed"):
                self.assertEqual(other.request("POST", f"/v1/topics/{topic}", "more")[0], 409, topic)

    def test_export(self):
        """Exported topics are closed, cleared and interrupted as they were"""
        with Node("--shards", "1") as node:
            expected = self.fill(node)
            node.terminate()
            self.assert_same_effect(
                subprocess.run(
                    [BINARY, "export", "--data", node.data], capture_output=True, text=True, check=True
                ).stdout,
                expected,
            )

    def test_received_events(self):
        """Received events of the types tidings.closed and tidings.cleared can be published again, but not with data"""
        with Node("--shards", "1") as node:
            expected = self.fill(node)
            self.assert_same_effect("".join(json.dumps(event) + "\n" for event in expected), expected)
            forged = [{"topic": "a", "type": "tidings.closed", "data": "x"}, {"topic": "a", "type": "tidings.gap"}]
            self.assertEqual(json.loads(node.request("POST", "/v1/publish", json.dumps(forged))[2])["failed"], 2)


if __name__ == "__main__":
    unittest.main()
