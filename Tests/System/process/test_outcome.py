"""The response to a refused publish says whether the message may have been stored, and this is true."""

import json
import unittest

from harness.node import Node


class OutcomeTests(unittest.TestCase):
    def test_condition(self):
        """If a condition fails, the outcome is `refused`, in single publishes and in batches"""
        with Node() as node:
            node.publish("a", "one")
            status, headers, body = node.request("POST", "/v1/topics/a", body=b"two", headers={"If-Match": "77"})
            self.assertEqual(
                (status, headers["Tidings-Outcome"], json.loads(body)["outcome"]), (412, "refused", "refused")
            )
            events = json.dumps([{"topic": "a", "data": "three", "ifMatch": "77"}, {"topic": "a", "data": "four"}])
            results = json.loads(node.request("POST", "/v1/publish", body=events.encode())[2])["results"]
            self.assertEqual(results[0]["error"]["outcome"], "refused")


if __name__ == "__main__":
    unittest.main()
