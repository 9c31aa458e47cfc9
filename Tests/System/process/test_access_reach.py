"""A grant reaches no further than it says: not to the names of other topics, to similar names, or beyond its revocation."""

import json
import subprocess
import unittest

from harness.access import MQTTPackets
from harness.mqtt import wire
from harness.node import BINARY, Node, until
from harness.sse import HTTPStream
from harness.users import TestWithUsers, basic


class ReachTests(TestWithUsers):
    def test_status(self):
        """The status names only the topics that the client may subscribe to, and all of them for an administrator"""
        node = self.start("users status, publish #\nuser ann subscribe news/#\nuser eve admin\n")
        for topic in ("news/1", "private/bob", "news/2"):
            node.publish(topic, "x", basic("bob"))

        def names(status):
            return sorted(topic["name"] for shard in status["shards"] for topic in shard["newestTopics"])
        for user, expected in (("ann", ["news/1", "news/2"]), ("bob", []), ("eve", ["news/1", "news/2", "private/bob"])):
            self.assertEqual(names(node.json("/v1/cluster", basic(user))), expected)
            stream = HTTPStream(node.port, "/v1/cluster/events", basic(user))
            self.addCleanup(stream.close)
            while not (line := stream.read_line()).startswith(b"data: "):
                pass
            self.assertEqual(names(json.loads(line[6:])), expected)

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
        self.assertEqual([line.split(":")[0] for line in (self.folder / "similar").read_text().splitlines()], ["Kate", "\u212aate"])

    def test_delayed_will(self):
        """A delayed will is not published if its client has lost the rule, its password or its token during the delay"""
        rules = "anyone subscribe #\nuser bob publish #\nuser eve publish #\nuser dan publish #\nuser fay publish #\n"
        node = self.start(rules + "user ann publish #\n")
        # The will that remains allowed is the last one.
        clients = [("ann", "secret", 4), ("bob", "secret", 4), ("dan", self.token("dan"), 4), ("fay", self.token("fay"), 4), ("eve", "secret", 5)]
        for user, password, delay in clients:
            client = MQTTPackets(node.mqtt, wire.V5, 10)
            will = ("wills", user, 1, False, {"will_delay": delay})
            self.assertEqual(client.answer(wire.connect(user, user=user, password=password, will=will, session_expiry=60)).code, 0)
            client.socket.close()
        self.set_users("ann", "eve")
        self.replace("rules", rules + "revoke user dan\n")

        def wills():
            return sorted(event["data"] for event in node.json("/v1/history?topic=wills")["events"])
        until(lambda: {"eve", "fay"} <= set(wills()), 15, "the wills that remain allowed")
        self.assertEqual(wills(), ["eve", "fay"])


if __name__ == "__main__":
    unittest.main()
