"""An administrator sees topics, consumers and groups of the whole cluster from an edge, and resets and deletes them."""

import json
import pathlib
import secrets
import shutil
import tempfile
import unittest

from harness.access import create_token
from harness.cluster import Cluster
from harness.node import until

# The harness reads the status of all nodes without signing in. The administrator may read no messages.
RULES = "anyone status\nuser ann manage #, subscribe #\nuser bob subscribe #\nuser root admin\n"
DEVICES = 9000  # Each of the two shards needs more than one step.


class InspectionTests(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        folder = pathlib.Path(tempfile.mkdtemp(prefix="tidings-inspection-"))
        cls.addClassCleanup(shutil.rmtree, folder)
        cls.secret = secrets.token_hex(32).encode()
        (folder / "secret").write_bytes(cls.secret)
        (folder / "rules").write_text(RULES)
        options = ("--access", f"{folder}/rules", "--jwt-secret-file", f"{folder}/secret")
        cluster = Cluster(brokers=1, edges=1, options=options, broker_options=("--replicas", "1"), shards=2)
        cls.addClassCleanup(cluster.stop)
        cls.node = cluster.start().edges[0]

    def call(self, user, method, path, body=None, **headers):
        """Returns the status and the JSON of the response."""
        status, _, data = self.node.request(
            method,
            path,
            body,
            {"Authorization": f"Bearer {create_token(self.secret, user, 600)}", **headers},
            timeout=30,
        )
        return status, data and json.loads(data)

    def send(self, topics, size=1):
        batch = [{"topic": topic, "data": "x" * size} for topic in topics]
        self.assertEqual(self.call("ann", "POST", "/v1/publish", json.dumps(batch))[0], 200)

    def page(self, path):
        status, page = self.call("root", "GET", path)
        self.assertEqual((status, page.get("missing")), (200, None), page)
        return page

    def names(self, path):
        """Returns the names in all pages."""
        names, after = [], ""
        while after is not None:
            page = self.page(f"{path}&after={after}")
            names, after = names + [item["name"] for item in page["items"]], page.get("next")
        return names

    def lags(self, path):
        return [(item["name"], item["lag"]["messages"]) for item in self.page(path)["items"]]

    def test_topics(self):
        """Among many topics, the busiest come first, and pages, searches, totals and the tree miss none"""
        devices = [f"fleet/{number % 3}/{number}" for number in range(DEVICES)]
        self.send(devices)
        self.send(["fleet/0/0"] * 300 + ["fleet/1"] * 200 + ["/fleet"])
        self.call("ann", "PUT", "/v1/topics/fleet/1", "last", **{"Tidings-Close": "true"})

        busiest = self.page("/v1/cluster/topics?topic=fleet/%23&sort=rate&limit=2")
        self.assertEqual(
            [(each["name"], each["messages"], each["hasValue"], each["closed"]) for each in busiest["items"]],
            [("fleet/0/0", 301, False, False), ("fleet/1", 201, True, True)],
        )
        self.assertEqual(
            (busiest["total"]["topics"], busiest["total"]["messages"], busiest.get("next")),
            (DEVICES + 1, DEVICES + 501, None),
        )
        self.assertEqual(self.names("/v1/cluster/topics?search=/2/&limit=1000"), sorted(devices[2::3]))
        self.assertEqual(self.names("/v1/cluster/topics?topic=fleet/1&topic=fleet/none"), ["fleet/1"])

        self.assertEqual(self.names("/v1/cluster/tree?search=fleet&limit=1"), ["", "fleet"])
        self.assertEqual(
            [
                (each["name"], each["topics"], each["isTopic"])
                for each in self.page("/v1/cluster/tree?prefix=fleet/")["items"]
            ],
            [("fleet/0", 3000, False), ("fleet/1", 3001, True), ("fleet/2", 3000, False)],
        )
        self.assertEqual(self.call("ann", "DELETE", "/v1/streams/fleet/0/0")[0], 204)
        self.assertEqual(self.page("/v1/cluster/topics?topic=fleet/0/%2B&limit=1")["total"]["messages"], 2999)

    def test_consumers(self):
        """The lag of a consumer counts only its own messages, the slowest comes first, and a reset moves it in both directions"""
        for name, topic in (("all", "bills/%23"), ("idle", "bills/none"), ("one", "bills/1")):
            self.call("ann", "GET", f"/v1/events?consumer={name}&topic={topic}&ack=explicit")
        self.send([f"bills/{number % 4}" for number in range(20)] + ["other"] * 7)
        self.assertEqual(self.lags("/v1/consumers?sort=lag&owner=user:ann"), [("all", 20), ("one", 5), ("idle", 0)])
        self.assertEqual(self.names("/v1/consumers?search=l&owner=user:ann&limit=1"), ["all", "idle"])
        for since, waiting in (("latest", 0), ("1h", 20)):
            self.assertEqual(self.call("root", "POST", f"/v1/consumers/all/reset?since={since}&owner=user:ann")[0], 200)
            self.assertEqual(self.lags("/v1/consumers?name=all"), [("all", waiting)])
        self.assertEqual(self.call("bob", "POST", "/v1/consumers/all/reset?since=latest&owner=user:ann")[0], 403)

    def test_estimate(self):
        """A lag that is too large to count is estimated"""
        self.call("bob", "GET", "/v1/events?consumer=far&topic=large&ack=explicit")
        self.send(["large"] * 800, size=1000)
        lag = self.page("/v1/consumers?name=far")["items"][0]["lag"]
        self.assertFalse(lag["exact"])
        self.assertTrue(400 < lag["messages"] < 12_000, lag)

    def test_groups(self):
        """The lag of a group leaves out what is acknowledged, and an administrator resets and deletes it when its members have left"""
        work, group = "/v1/events?group=printers&topic=jobs/%23", "topic=jobs/%23&owner=user:ann"
        self.call("ann", "GET", work)
        self.send(["jobs/a"] * 3)
        jobs = self.call("ann", "GET", f"{work}&limit=3&wait=20&ackWait=1")[1]["events"]
        self.call(
            "ann", "POST", "/v1/groups/printers/ack?topic=jobs/%23", json.dumps({"positions": [jobs[-1]["position"]]})
        )
        self.assertEqual(self.lags("/v1/groups?sort=lag"), [("printers", 2)])

        def reset(user, since):
            return self.call(user, "POST", f"/v1/groups/printers/reset?{group}&since={since}")[0]

        self.assertEqual(reset("bob", "latest"), 403)
        for since, waiting in (("latest", 0), ("earliest", 3)):
            until(lambda: reset("root", since) == 204, 10, "the reset")
            self.assertEqual(self.lags("/v1/groups"), [("printers", waiting)])
        until(lambda: self.call("root", "DELETE", f"/v1/groups/printers?{group}")[0] == 204, 10, "the deletion")
        self.assertEqual(self.page("/v1/groups")["items"], [])
