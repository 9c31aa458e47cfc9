"""The commands that manage clients, credentials, topics, consumers and webhooks. The routes behind them have their own tests."""

import http.server
import json
import re
import signal
import subprocess
import threading

from harness import mqtt_packets as wire
from harness.node import BINARY, free_port, until
from harness.terminal import VARIABLES, on_terminal
from harness.users import TestWithUsers
from harness.websocket import WebSocket


def run_with_answer(answer, *words):
    """Runs a command against a node that answers with this object."""

    class Answer(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + json.dumps(answer).encode())

    with http.server.HTTPServer(("127.0.0.1", free_port()), Answer) as server:
        threading.Thread(target=server.handle_request, daemon=True).start()
        return subprocess.run(
            [BINARY, *words, "--url", f"127.0.0.1:{server.server_port}"], capture_output=True, text=True, timeout=30
        )


def test_status_is_sorted():
    """The status lists brokers before edges and each by name, says what a replica lacks, and has the units of the dashboard"""
    names = ["edge-10", "store-2", "edge-9", "store-1"]
    nodes = [{"id": name.upper(), "name": name, "role": "edge" if "edge" in name else "broker"} for name in names]
    shard = {"id": 0, "bytes": 3 << 30, "replicas": [{"node": "STORE-2", "lag": 1085}, {"node": "STORE-1", "lag": 0}]}
    _, node_table, shard_table = run_with_answer(
        {"cluster": {}, "nodes": nodes, "shards": [shard]}, "status"
    ).stdout.split("\n\n")
    assert [line.split()[0] for line in node_table.splitlines()[1:]] == ["store-1", "store-2", "edge-9", "edge-10"]
    assert shard_table.endswith("3.00 GiB  store-1, store-2 (1085 entries behind)\n")


def test_status_does_not_mislead():
    """A dead broker is called dead and not behind, a broker without clients does not look idle, and no sums suggest a loss"""
    rates = {"published": 0.0, "delivered": 0.0}
    nodes = [
        {"id": "a", "name": "broker-1", "role": "broker", "state": "alive", "rates": rates},
        {"id": "b", "name": "broker-2", "role": "broker", "state": "dead"},
        {"id": "c", "name": "edge-1", "role": "edge", "state": "alive", "rates": rates},
    ]
    shard = {"id": 0, "leader": "a", "replicas": [{"node": "a", "lag": 0}, {"node": "b", "lag": 1369}]}
    totals = {"published": 411, "delivered": 296, "publishRate": 2, "deliverRate": 2}
    status = {"cluster": {}, "nodes": nodes, "shards": [shard], "totals": totals}
    summary, node_table, shard_table = run_with_answer(status, "status").stdout.split("\n\n")
    assert summary.endswith("2.0/s published, 2.0/s delivered") and "411" not in summary
    assert ["0/s" in line for line in node_table.splitlines()[1:]] == [False, False, True]
    assert shard_table.endswith("broker-1, broker-2 (dead)\n")


def test_show_is_for_people():
    """`show` has words for labels, units on its numbers, and the parts of an object below it"""
    device = {
        "name": "pump",
        "lastSeen": "2020-01-01T00:00:00.000Z",
        "keepAlive": 90,
        "clients": [],
        "sessions": [{"filters": ["a", "b"], "waiting": {"bytes": 2048, "more": False}}, {"expiry": 3600}],
    }
    assert re.sub(
        r"\d+d( \d+h)? ago", "long ago", run_with_answer(device, "devices", "show", "pump").stdout
    ).splitlines() == [
        "name        pump",
        "last seen   long ago (2020-01-01T00:00:00.000Z)",
        "keep-alive  1m 30s",
        "clients     none",
        "sessions (1 of 2)",
        "  filters   a, b",
        "  waiting",
        "    size    2.00 KiB",
        "    more    no",
        "sessions (2 of 2)",
        "  expiry    1h",
    ]


def test_incomplete_list():
    """If a node does not answer, a list has the rest, names the node, and fails"""
    done = run_with_answer(
        {"items": [{"clientId": "a", "behind": {"entries": 2, "bytes": 0}}], "missing": ["edge-2"]}, "clients"
    )
    assert (done.returncode, done.stdout) == (1, "CLIENT  BEHIND\na       up to 2 messages\n")
    assert "incomplete: no answer from edge-2" in done.stderr


def test_partial_presence():
    """While a new leader collects the members, `presence` prints those that it has, and fails"""
    done = run_with_answer({"topic": "a", "count": 1, "members": [{"id": "ann"}], "partial": True}, "presence", "a")
    assert (done.returncode, done.stdout) == (1, "MEMBER\nann\n")
    assert "may be incomplete" in done.stderr


class ManagementTests(TestWithUsers):
    def setUp(self):
        self.start("user root admin, publish #, subscribe #\nuser ann publish a/#, subscribe a/#\n")
        self.variables = VARIABLES | {"TIDINGS_URL": self.node.url, "TIDINGS_TOKEN": self.token("root")}

    def tidings(self, *words, code=0, **variables):
        """Returns standard output and standard error together."""
        done = subprocess.run(
            [BINARY, *words],
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=30,
            env=self.variables | variables,
        )
        self.assertEqual(done.returncode, code, done.stdout)
        return done.stdout

    def items(self, *words):
        return [json.loads(line) for line in self.tidings(*words, "--json").splitlines()]

    def test_clients(self):
        """An administrator finds a client, disconnects it, and sees what waits for it"""
        device = wire.Client(
            self.node.mqtt, "sensor\u202e", user="ann", password="secret", clean=False, session_expiry=100
        )
        self.addCleanup(device.socket.close)
        device.subscribe(("a/#", 1))
        self.assertRegex(
            self.tidings("clients", "--search", "sens", "--topic", "a/b"),
            r"^CLIENT +USER .*\nsensor\\u202e +ann +127\.0\.0\.1:\d+ +mqtt .* ago .* a/#\n$",
        )
        self.assertEqual(self.tidings("clients", "--of", "bob"), "no clients found\n")
        [client] = self.items("clients", "--transport", "mqtt")
        for name in (client["id"], client["clientId"], "ann"):
            self.assertRegex(self.tidings("clients", "show", name), r"\nuser +ann\n")
        self.tidings("disconnect", code=2)
        self.assertEqual(self.tidings("disconnect", "ann"), "1 client disconnected\n")
        self.assertEqual(device.packet().kind, wire.DISCONNECT)
        until(lambda: "ann" in self.tidings("devices", "--state", "offline", "--sort", "oldest"))
        self.assertRegex(
            self.tidings("devices"),
            r"^NAME +STATE +LAST SEEN .*\nsensor\\u202e +offline .* ago +ann +mqtt 5\.0 .* ends in .*\n$",
        )
        self.tidings("pub", "a/b", "waits")
        self.assertRegex(
            self.tidings("devices", "show", "ann"),
            r"(?s)\nlast seen +[^\n]+ ago .*\n  expiry +1m 40s\n.*\n    size +5 B\n",
        )
        self.assertEqual(self.items("devices", "show", client["clientId"])[0]["sessions"][0]["waiting"]["messages"], 1)
        for name in ("phone", "car"):
            wire.Client(self.node.mqtt, name, user="ann", password="secret", clean=False, session_expiry=100).close()
        self.assertIn("several sessions", self.tidings("devices", "delete-session", "ann", code=2))
        wire.Client(self.node.mqtt, "ann", user="ann", password="secret", clean=False, session_expiry=100).close()
        for name in ("ann", client["clientId"]):
            self.assertEqual(self.items("devices", "delete-session", name), [{"deleted": name}])
        self.assertEqual(
            sorted(session["clientId"] for session in self.items("devices", "show", "ann")[0]["sessions"]),
            ["car", "phone"],
        )
        self.assertIn("has this name", self.tidings("devices", "delete-session", client["clientId"], code=1))

    def test_refusals(self):
        """A refusal is listed and traced, and an interrupted trace is deleted"""
        with subprocess.Popen(
            [BINARY, "trace", "--of", "ann"],
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            env=self.variables,
        ) as trace:
            try:
                self.assertIn("tracing until", trace.stdout.readline())
                self.tidings("pub", "b", "no", code=1, TIDINGS_TOKEN=self.token("ann"))
                self.assertRegex(trace.stdout.readline(), r"Z refused .*user=ann .*topic=b ")
            finally:
                trace.send_signal(signal.SIGINT)
        self.assertEqual((trace.returncode, self.node.json("/v1/traces", self.bearer("root"))["items"]), (0, []))
        self.assertRegex(
            self.tidings("refusals", "--reason", "forbidden"), r"Z +1 +forbidden +ann +127\.0\.0\.1:\d+ +http +b "
        )

    def test_credentials(self):
        """A device gets a secret, permissions and a new secret, and is revoked"""
        secrets = dict(
            line.split()
            for line in self.tidings(
                "devices", "add", *(f"d{number}" for number in range(1001)), "--permissions", "publish x"
            ).splitlines()
        )
        self.assertEqual(sorted(secrets), [device["name"] for device in self.items("devices")])
        self.assertRegex(
            on_terminal("devices", "--search", "d10", "-n", "2", **self.variables)[1],
            r"\nd10 .*never-seen.*\nd100 .*\nthere may be more than these 2",
        )

        def publish(secret):
            words = [BINARY, "pub", "y", "1", "--user", "d7"]
            return (
                subprocess.run(words, capture_output=True, env=self.variables | {"TIDINGS_PASSWORD": secret}).returncode
                == 0
            )

        self.tidings("devices", "permissions", "d7", "publish y")
        secret = self.tidings("devices", "rotate", "d7", "--grace", "1h").split()[1]
        until(lambda: publish(secret) and publish(secrets["d7"]))
        self.tidings("revoke", "user", "d7", "--reason", "stolen")
        until(lambda: not publish(secret))
        self.assertRegex(self.tidings("revoke", "list"), r"\nd7 .* root +stolen\n$")
        self.tidings("revoke", "undo", "user", "d7")
        self.assertIn("not revoked", self.tidings("revoke", "undo", "user", "d7", code=1))
        self.assertEqual(self.items("devices", "delete", "d7"), [{"deleted": "d7"}])

    def test_presence(self):
        """`presence` lists the members of a topic, and counts those of a filter"""
        may_enter = {"subscribe": ["a/#"]}
        for topic, name in [("a/1", "x"), ("a/1", "y"), ("a/2", "z")]:
            socket = WebSocket(self.node.port, headers=[f"Authorization: Bearer {self.token(name, tidings=may_enter)}"])
            self.addCleanup(socket.close)
            socket.send({"op": "presence", "ref": 1, "topic": topic, "member": {"data": {"at": name}}})
            until(lambda: name in [member["id"] for member in self.items("presence", topic)])
        self.assertRegex(self.tidings("presence", "a/1"), r'DATA\nx +1 .* ago +{"at": "x"}\ny ')
        self.assertIn("there may be more than these 1", self.tidings("presence", "a/1", "-n", "1"))
        self.assertEqual(self.items("presence", "a/#"), [{"topic": "a/1", "count": 2}, {"topic": "a/2", "count": 1}])
        self.assertEqual(self.tidings("presence", "a/3"), "no members found\n")
        self.assertIn("may not", self.tidings("presence", "b/1", code=1, TIDINGS_TOKEN=self.token("ann")))

    def test_explain(self):
        """`access explain` says no only if no token could change the answer"""
        question = ["publish", "b/1"]
        for user in (["ann"], ["--claim", "plan=free", "ann"]):
            for rules in ([], ["--access", str(self.folder / "rules")]):
                answer = self.tidings("access", "explain", *rules, *user, *question, code=1)
                self.assertRegex(answer, "^unknown whether 'ann' may publish b/1: .* the user's token")
        self.assertIsNone(json.loads(self.tidings("access", "explain", "ann", *question, "--json", code=1))["allowed"])
        self.assertRegex(self.tidings("access", "explain", "-", *question, code=1), "^no, ")
        files = ["--access", str(self.folder / "rules"), "--jwt-secret-file", str(self.folder / "secret")]
        for claims, code, answer in [({}, 1, "^no, "), ({"tidings": {"publish": ["b/#"]}}, 0, "^yes, ")]:
            token = self.token("ann", **claims)
            self.assertRegex(self.tidings("access", "explain", *files, "--jwt", token, *question, code=code), answer)

    def test_topics(self):
        """Topics, consumers and groups are listed with the worst first"""
        for topic, body in [("a/1", "x"), ("a/2", "y"), ("a/2", "z\x1b")]:
            self.tidings("pub", topic, body, "--retain")
        self.assertEqual(
            [topic["name"] for topic in self.items("topics", "list", "a/#", "--sort", "messages")], ["a/2", "a/1"]
        )
        self.assertRegex(self.tidings("history", "a/2"), r"PAYLOAD\n.* z\\u001b\n.* y\n$")
        self.assertIn("name one topic", self.tidings("history", "a/#", code=2))
        self.assertEqual(self.tidings("topics", "value", "a/2"), "z\x1b")
        for query in ("consumer=c&topic=a/%23", "group=g&topic=a/%23"):
            self.assertIn(self.node.get(f"/v1/events?{query}&wait=0", self.bearer("ann"))[0], (200, 204))
        for kind, *name in (["consumers", "c"], ["groups", "g", "a/#"]):
            until(lambda: not self.items(kind)[0].get("members"))
            self.tidings(kind, "reset", *name, "--since", "earliest", "--owner", "user:ann")
            until(lambda: self.items(kind, "--sort", "lag")[0]["lag"]["messages"] == 3)
            self.assertRegex(self.tidings(kind), r"LAG +OLDEST +UPDATED\n. +user:ann +a/# .* 3 ")
            self.assertIn("add --owner", self.tidings(kind, "delete", *name, code=1))
            self.tidings(kind, "delete", *name, "--owner", "user:ann")
        self.tidings("topics", "close", "a/1")
        self.assertTrue(self.items("topics", "--search", "a/1")[0]["closed"])
        # A user who is no administrator is asked too.
        self.assertIn(
            "Delete 2 topics with all their messages?",
            on_terminal(
                "topics", "delete", "a/#", typed="n\n", **self.variables | {"TIDINGS_TOKEN": self.token("ann")}
            )[1],
        )
        self.assertIn(
            "Delete 2 topics with all",
            on_terminal("topics", "delete", *(f"a/{number}" for number in range(65)), typed="n\n", **self.variables)[1],
        )

    def test_webhooks(self):
        """A webhook is created and changed, and the list shows why it fails"""
        self.tidings("pub", "a/1", "x")
        self.assertRegex(
            self.tidings("webhooks", "add", "w", f"http://127.0.0.1:{free_port()}/", "a/#", "--since", "earliest"),
            r"^'w' was created\nwhsec_\S+\n$",
        )
        until(lambda: "failing" in self.tidings("webhooks"))
        self.assertRegex(self.tidings("webhooks"), r"LAST ERROR\nw +failing .* a/# +\S+ ago, a/1: \w")
        [changed] = self.items(
            "webhooks", "change", "w", "--topic", "b", "--topic", "c", "--to", "http://127.0.0.1:9/", "--new-secret"
        )
        self.assertEqual(
            (changed["topics"], changed["url"], changed["secret"][:6]), (["b", "c"], "http://127.0.0.1:9/", "whsec_")
        )
        self.tidings("webhooks", "delete", "w")
        self.assertIn("404", self.tidings("webhooks", "show", "w", code=1))
