"""A permission reaches no further than it says: not to the names of other topics, to similar names, or beyond its revocation."""

import json
import subprocess
import unittest

from harness.access import MQTTPackets
from harness.mqtt import wire
from harness.node import BINARY, Node, until
from harness.users import TestWithUsers, basic


class ReachTests(TestWithUsers):
    def test_status(self):
        """The permission `status` shows no names of topics"""
        node = self.start("users status, publish #\nuser eve admin\n")
        node.publish("private/bob", "x", basic("bob"))
        for path in ("/v1/cluster", "/v1/cluster/history", "/metrics", "/v1/cluster/topics", "/v1/cluster/tree"):
            self.assertNotIn(b"private", node.get(path, basic("ann"))[2], path)
        self.assertIn(b"private/bob", node.get("/v1/cluster/topics", basic("eve"))[2])

    def test_system_topic(self):
        """A combining mark after `$` does not hide a system topic"""
        with Node("--shards", "1") as node:
            answer = json.loads(node.request("POST", "/v1/publish", json.dumps({"topic": "$\u0301a", "data": "x"}))[2])
            self.assertEqual(answer["results"][0].get("error", {}).get("status"), 403)

    def test_system_name(self):
        """A user whose name begins with `$` and a combining mark gets nothing from {user}"""
        node = self.start("users subscribe {user}/#\n")
        self.assertEqual(node.get("/v1/events?topic=%24%CC%81a/b", self.bearer("$\u0301a"))[0], 403)

    def test_similar_names(self):
        """`tidings passwd` keeps two users apart whose names Unicode treats as the same"""
        self.start("users status\n")
        for name in ("Kate", "\u212aate"):
            subprocess.run([BINARY, "passwd", self.folder / "similar", name], input="x", text=True, check=True)
        self.assertEqual(
            [line.split(":")[0] for line in (self.folder / "similar").read_text().splitlines()], ["Kate", "\u212aate"]
        )

    def test_delayed_will(self):
        """A delayed will is not published if its client has lost the rule, its password or its token during the delay"""
        rules = "anyone subscribe #\nuser bob publish #\nuser eve publish #\nuser dan publish #\nuser fay publish #\n"
        node = self.start(rules + "user ann publish #\n")
        # The will that remains allowed is the last one.
        clients = [
            ("ann", "secret", 4),
            ("bob", "secret", 4),
            ("dan", self.token("dan"), 4),
            ("fay", self.token("fay"), 4),
            ("eve", "secret", 5),
        ]
        for user, password, delay in clients:
            client = MQTTPackets(node.mqtt, wire.V5, 10)
            will = ("wills", user, 1, False, {"will_delay": delay})
            self.assertEqual(
                client.answer(wire.connect(user, user=user, password=password, will=will, session_expiry=60)).code, 0
            )
            client.socket.close()
        self.set_users("ann", "eve")
        self.replace("rules", rules + "revoke user dan\n")

        def wills():
            return sorted(event["data"] for event in node.json("/v1/history?topic=wills")["events"])

        until(lambda: {"eve", "fay"} <= set(wills()), 15, "the wills that remain allowed")
        self.assertEqual(wills(), ["eve", "fay"])


if __name__ == "__main__":
    unittest.main()
