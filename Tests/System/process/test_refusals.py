"""An administrator learns from any node why clients were refused and where they are, also if TLS has failed or a proxy is in between."""

import contextlib
import os
import pathlib
import shutil
import socket
import ssl
import subprocess
import tempfile
import unittest

from harness.cluster import Cluster
from harness.mqtt import wire
from harness.node import BINARY, free_port, until
from harness.users import HASH, basic

PROXY = "127.0.0.2"
RULES = "anyone status\nuser ann manage orders/#\nuser root admin, publish orders/#, subscribe orders/#\n"


class RefusalTests(unittest.TestCase):
    """Clients connect to the edge, and the administrator to the broker."""

    @classmethod
    def setUpClass(cls):
        cls.folder = folder = pathlib.Path(tempfile.mkdtemp(prefix="tidings-refusals-"))
        cls.addClassCleanup(shutil.rmtree, folder)
        for authority, more in (("own", ()), ("foreign", ()), ("foreign", ("--client", "stranger-7"))):
            subprocess.run([BINARY, "certificate", "--out", folder / authority, *more], check=True, capture_output=True)
        (folder / "rules").write_text(RULES)
        (folder / "users").write_text(f"ann:{HASH}\nroot:{HASH}\n")
        cls.mqtts = free_port()
        cluster = Cluster(
            brokers=1,
            edges=1,
            options=("--access", f"{folder}/rules", "--password-file", f"{folder}/users"),
            broker_options=("--replicas", "1"),
            edge_options=(
                "--mqtts",
                f"127.0.0.1:{cls.mqtts}",
                "--certificate",
                f"{folder}/own/node.pem",
                "--key",
                f"{folder}/own/node-key.pem",
                "--client-ca",
                f"{folder}/own/ca.pem",
                "--trusted-proxies",
                PROXY,
                "--proxy-protocol",
                "mqtts",
            ),
        )
        cls.mqtt = cluster.serve_mqtt()[0]
        cls.addClassCleanup(cluster.stop)
        cluster.start()
        cls.edge, cls.broker = cluster.edges[0], cluster.brokers[0]

    def refusal(self, query):
        """Waits for the only refusal that the query selects."""
        (item,) = until(
            lambda: self.broker.json(f"/v1/refusals?{query}", basic("root"))["items"], 10, f"a refusal with {query}"
        )
        return item

    def send_through_proxy(self, address, context, packet):
        """The header and the start of the handshake are in the node's socket together."""
        plain = socket.create_connection(("127.0.0.1", self.mqtts), 10, (PROXY, 0))
        plain.send(f"PROXY TCP4 {address} 10.0.0.11 51234 8883\r\n".encode(), socket.MSG_MORE)
        with (
            contextlib.suppress(ssl.SSLError, ConnectionError),
            context.wrap_socket(plain, server_hostname="localhost") as line,
        ):
            line.sendall(packet)
            line.recv(1)

    def test_tls_behind_a_proxy(self):
        """A foreign certificate, a client that distrusts the node, and a wrong password are recorded with the address that the proxy has sent"""
        trusting, foreign = (ssl.create_default_context(cafile=self.folder / "own" / "ca.pem") for _ in range(2))
        foreign.load_cert_chain(
            self.folder / "foreign" / "stranger-7.pem", self.folder / "foreign" / "stranger-7-key.pem"
        )
        self.send_through_proxy("192.0.2.1", foreign, wire.connect("a"))
        self.send_through_proxy("192.0.2.2", ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), wire.connect("b"))
        self.send_through_proxy("192.0.2.3", trusting, wire.connect("ann", user="ann", password="guess"))
        first, second, third = (self.refusal(f"search=192.0.2.{number}") for number in (1, 2, 3))
        self.assertEqual([(each["reason"], each["node"]) for each in (first, second)], [("tls", self.edge.name)] * 2)
        self.assertRegex(first["detail"], "certificate is not valid.*'stranger-7'")
        self.assertEqual(
            [third[name] for name in ("reason", "client", "user", "address")],
            ["credentials", "ann", "ann", "192.0.2.3:51234"],
        )
        self.assertIn("password is wrong", third["detail"])
        self.assertEqual(self.edge.metric('tidings_refusals_total{reason="tls"}'), 2)
        self.edge.wait_for_event("refused", naming="reason=tls")

    def test_refused_by_the_shard(self):
        """A message that only its shard can refuse is recorded with its topic, although MQTT 3.1.1 acknowledges it"""
        self.edge.publish("orders/7", "last", {**basic("ann"), "Tidings-Close": "true"})
        with wire.Client(self.mqtt, "till", wire.V311, 20, user="ann", password="secret") as till:
            for topic in ("orders/7", "orders/8", "orders/7"):
                till.publish(topic, "more", qos=1)
        item = self.refusal("reason=conflict")
        self.assertEqual([item[name] for name in ("client", "topic", "count")], ["till", "orders/7", 2])

    def test_password_in_the_wrong_place(self):
        """Invalid input is quoted only if its client has signed in, and an unknown name never. Nor is the identifier of a refused client"""
        for fields in ({"user": "ann", "password": "lamp"}, {"version": wire.V311, "will": ("a/#", b"x")}):
            with self.assertRaises(ConnectionError):
                wire.Client(self.mqtt, "hunter2", **fields)
        self.edge.get("/v1/access", basic("hunter2", "ann"))
        self.edge.get("/v1/events?hunter2")
        self.edge.get("/v1/access?hunter2")
        self.edge.get("/v1/access?misspelled", basic("ann"))
        self.refusal("search=misspelled")
        self.assertNotIn("hunter2", str(self.broker.json("/v1/refusals", basic("root"))) + self.edge.log())

    def test_deletion_is_recorded(self):
        """`tidings topics delete` of an administrator leaves an event for each topic"""
        self.edge.publish("orders/old", "x", basic("ann"))
        command = [BINARY, "topics", "delete", "orders/old", "--yes", "--url", self.edge.url, "--user", "root"]
        subprocess.run(command, check=True, capture_output=True, env=os.environ | {"TIDINGS_PASSWORD": "secret"})

        def commands():
            events = self.edge.json("/v1/events?topic=$tidings/access&since=earliest", basic("root"))["events"]
            return [(event["data"]["user"], event["data"]["detail"]) for event in events if event["type"] == "command"]

        self.assertEqual(until(commands, 10, "the event"), [("root", "delete topic orders/old")])
