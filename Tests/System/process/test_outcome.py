"""The response to a refused publish says whether the message may have been stored, and this is true."""

import json
import unittest

from harness.cluster import Cluster
from harness.node import Node, until


class OutcomeTests(unittest.TestCase):
    def test_condition(self):
        """If a condition fails, the outcome is `refused`, in single publishes and in batches"""
        with Node() as node:
            node.publish("a", "one")
            status, headers, body = node.request("POST", "/v1/topics/a", body=b"two", headers={"If-Match": "77"})
            self.assertEqual((status, headers["Tidings-Outcome"], json.loads(body)["outcome"]), (412, "refused", "refused"))
            events = json.dumps([{"topic": "a", "data": "three", "ifMatch": "77"}, {"topic": "a", "data": "four"}])
            results = json.loads(node.request("POST", "/v1/publish", body=events.encode())[2])["results"]
            self.assertEqual(results[0]["error"]["outcome"], "refused")

    def test_no_majority(self):
        """Without a majority, every 503 has the outcome `refused` or `unknown`. `refused` messages are never stored"""
        with Cluster(edges=1) as cluster:
            edge = cluster.edges[0]
            kept = {edge.publish("outcome", "before")["position"]: "before"}
            for broker in cluster.brokers[:2]:
                broker.kill()
            outcomes = {}
            for number in range(12):
                text = f"message {number}"
                status, headers, body = edge.request("POST", "/v1/topics/outcome", body=text.encode(), timeout=30)
                if status == 200:
                    kept[json.loads(body)["position"]] = text
                    continue
                self.assertEqual(status, 503, body)
                outcomes[text] = headers["Tidings-Outcome"]
                self.assertEqual(json.loads(body)["outcome"], outcomes[text])
            self.assertIn("refused", outcomes.values())
            self.assertLessEqual(set(outcomes.values()), {"refused", "unknown"})
            for broker in cluster.brokers[:2]:
                broker.start(wait=False)
            cluster.wait_healthy(60)
            until(lambda: edge.request("POST", "/v1/topics/outcome", body=b"after")[0] == 200, 30, "publishing to work again")
            found = [data for _, data in cluster.read_all("outcome")]
            for text in kept.values():
                self.assertEqual(found.count(text), 1, text)
            for text, outcome in outcomes.items():
                if outcome == "refused":
                    self.assertNotIn(text, found)


if __name__ == "__main__":
    unittest.main()
