"""Encrypted connections: HTTPS and MQTT with TLS, certificates that change, and sessions that continue on another node."""

import itertools
import json
import os
import pathlib
import shutil
import signal
import socket
import ssl
import subprocess
import tempfile
import time
import unittest

import pytest

from harness.certificates import write_self_signed
from harness.node import BINARY, Node, free_port, until


class SecureNode(Node):
    """A node that also listens for HTTPS and MQTT with TLS."""

    def __init__(self, certificates, *options, key=None):
        self.https, self.mqtts = free_port(), free_port()
        self.certificates = certificates
        super().__init__(
            "--https",
            f"127.0.0.1:{self.https}",
            "--mqtts",
            f"127.0.0.1:{self.mqtts}",
            "--certificate",
            f"{certificates}/node.pem",
            "--key",
            key or f"{certificates}/node-key.pem",
            *options,
        )

    def context(self):
        return ssl.create_default_context(cafile=f"{self.certificates}/ca.pem")

    def connect(self, context=None, session=None, port=None):
        stream = socket.create_connection(("127.0.0.1", port or self.https), timeout=10)
        return (context or self.context()).wrap_socket(stream, server_hostname="localhost", session=session)

    def ask(self, connection, path="/healthz"):
        connection.sendall(f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
        return connection.recv(65536)


def create_certificates(folder, *hosts):
    subprocess.run([BINARY, "certificate", "--out", folder, *hosts], check=True, capture_output=True)


class TLSTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.folder = tempfile.mkdtemp(prefix="tidings-certificates-")
        create_certificates(cls.folder)

    @classmethod
    def tearDownClass(cls):
        shutil.rmtree(cls.folder)

    def copy(self):
        folder = tempfile.mkdtemp(prefix="tidings-certificates-")
        self.addCleanup(shutil.rmtree, folder)
        shutil.copytree(self.folder, folder, dirs_exist_ok=True)
        return folder

    def run_command(self, node, *words, scheme="https", environment=None):
        return subprocess.run(
            [BINARY, *words, "--url", f"{scheme}://localhost:{node.https}"],
            capture_output=True,
            text=True,
            timeout=30,
            env={**os.environ, **(environment or {})},
        )

    def test_curl_and_the_command_line_publish_and_read_over_https(self):
        """Curl and the command line publish and read over HTTPS"""
        with SecureNode(self.folder) as node:
            curl = ["curl", "-sS", "--fail", "--cacert", f"{self.folder}/ca.pem"]
            url = f"https://localhost:{node.https}/v1"
            subprocess.run([*curl, "-d", "two coffees", f"{url}/topics/orders/42"], check=True, capture_output=True)
            read = subprocess.run(
                [*curl, f"{url}/events?topic=orders/42&since=earliest"], check=True, capture_output=True
            )
            self.assertIn(b"two coffees", read.stdout)
            trust = {"TIDINGS_CA": f"{self.folder}/ca.pem"}
            published = self.run_command(node, "pub", "orders/43", "one tea", environment=trust)
            self.assertEqual(published.returncode, 0, published.stderr)
            received = self.run_command(
                node, "sub", "orders/#", "--since", "earliest", "--count", "2", "--ca", f"{self.folder}/ca.pem"
            )
            self.assertEqual(sorted(received.stdout.splitlines()), ["one tea", "two coffees"], received.stderr)
            status = self.run_command(node, "status", environment=trust)
            self.assertEqual(status.returncode, 0, status.stderr)

    def test_a_client_that_does_not_trust_the_authority_is_told_what_to_do(self):
        """A client that does not trust the authority is told what to do"""
        with SecureNode(self.folder) as node:
            refused = self.run_command(node, "pub", "a", "b")
            self.assertEqual(refused.returncode, 1)
            self.assertIn("certificate is not valid", refused.stderr)
            self.assertIn("--ca FILE", refused.stderr)

    def test_plain_http_on_the_encrypted_port_is_refused_and_the_node_goes_on(self):
        """Plain HTTP on the encrypted port is refused and the node goes on"""
        with SecureNode(self.folder) as node:
            with socket.create_connection(("127.0.0.1", node.https), timeout=10) as plain:
                plain.sendall(b"GET /healthz HTTP/1.1\r\nHost: a\r\n\r\n")
                self.assertNotIn(b"200", plain.recv(1000))
            with node.connect() as connection:
                self.assertIn(b"200 OK", node.ask(connection))

    def test_mosquitto_publishes_and_subscribes_with_tls(self):
        """Mosquitto publishes and subscribes with TLS"""
        with SecureNode(self.folder) as node:
            options = [
                "-h",
                "localhost",
                "-p",
                str(node.mqtts),
                "--cafile",
                f"{self.folder}/ca.pem",
                "-t",
                "rooms/1",
                "-q",
                "1",
            ]
            subprocess.run(["mosquitto_pub", *options, "-m", "warm", "-r"], check=True, timeout=20)
            received = subprocess.run(
                ["mosquitto_sub", *options, "-C", "1", "-W", "10"], check=True, capture_output=True, timeout=20
            )
            self.assertEqual(received.stdout, b"warm\n")

    def test_a_slow_subscriber_gets_every_byte_over_tls(self):
        """A slow subscriber gets every byte over TLS"""
        with SecureNode(self.folder) as node:
            with node.connect() as connection:
                connection.sendall(
                    b"GET /v1/events?topic=big HTTP/1.1\r\nHost: localhost\r\nAccept: text/event-stream\r\n\r\n"
                )
                received = bytearray(connection.recv(65536))
                messages = [f"{number} " + "x" * 50_000 for number in range(200)]
                for message in messages:
                    node.publish("big", message)
                node.publish("big", "end")
                while b"\ndata: end" not in received[-70_000:]:
                    part = connection.recv(65536)
                    self.assertTrue(part, "the node closed the connection")
                    received += part
                found = [line[6:].strip() for line in received.decode().split("\n") if line.startswith("data: ")]
                self.assertTrue(
                    [text for text in found if text[:1].isdigit()] == messages,
                    "messages are missing, damaged or repeated",
                )

    def test_a_response_is_complete_when_the_node_closes_a_slow_connection(self):
        """A response is complete when the node closes a slow connection"""
        with SecureNode(self.folder) as node:
            # For some sizes, the last bytes fit into the node's memory for the connection, but not into the socket.
            sizes = range(50_000, 400_000, 10_000)
            # These come first, because they can be slow, and the node gives up on a closing connection that reads nothing for ten seconds.
            for size in sizes:
                node.publish(f"values/{size}", "x" * size, method="PUT")
            connections = {}
            for size in sizes:
                stream = socket.socket()
                self.addCleanup(stream.close)
                stream.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
                stream.settimeout(10)
                stream.connect(("127.0.0.1", node.https))
                connections[size] = node.context().wrap_socket(stream, server_hostname="localhost")
                connections[size].sendall(
                    f"GET /v1/topics/values/{size} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n".encode()
                )
            time.sleep(3)  # Longer than the node waits for a client after the end of a response.
            for size, connection in connections.items():
                received = b""
                with connection:
                    while part := connection.recv(1 << 20):
                        received += part
                head, body = received.split(b"\r\n\r\n", 1)
                self.assertIn(b"200 OK", head)
                self.assertEqual(len(body), size)

    def test_new_connections_use_a_new_certificate_and_existing_ones_stay(self):
        """New connections use a new certificate and existing ones stay"""
        folder = self.copy()
        with SecureNode(folder) as node, node.connect() as old:
            first = old.getpeercert()["serialNumber"]
            create_certificates(folder, "localhost")

            def serial():
                with node.connect() as connection:
                    return connection.getpeercert()["serialNumber"]

            until(lambda: serial() != first, 10, "the new certificate")
            self.assertIn(b"200 OK", node.ask(old))

    def test_damaged_files_change_nothing_and_are_reported(self):
        """Damaged files change nothing and are reported"""
        folder = self.copy()
        with SecureNode(folder) as node:
            pathlib.Path(folder, "node.pem").write_text("damaged")
            node.wait_for_event("certificate", "error")
            with node.connect() as connection:
                self.assertIn(b"200 OK", node.ask(connection))
            create_certificates(folder, "localhost")
            node.process.send_signal(signal.SIGHUP)
            node.wait_for_event("certificate", "info")

    def test_a_session_continues_on_another_node_with_the_same_secret(self):
        """A session of TLS 1.3 continues on another node with the same secret. TLS 1.2 gets no ticket, with which the secret would decrypt it"""
        secret = pathlib.Path(self.folder, "secret")
        secret.write_text("a secret for this test only\n")
        context = ssl.create_default_context(cafile=f"{self.folder}/ca.pem")
        for version in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3):
            context.minimum_version = context.maximum_version = version
            options = ["--cluster-secret-file", str(secret)]
            with (
                SecureNode(self.folder, *options) as first,
                SecureNode(self.folder, *options) as second,
                SecureNode(self.folder) as stranger,
            ):
                with first.connect(context) as connection:
                    self.assertFalse(connection.session_reused)
                    first.ask(connection)
                    session = connection.session
                with second.connect(context, session) as connection:
                    self.assertEqual(
                        (session.has_ticket, connection.session_reused), (version == ssl.TLSVersion.TLSv1_3,) * 2
                    )
                    self.assertIn(b"200 OK", second.ask(connection))
                    if version == ssl.TLSVersion.TLSv1_3:
                        # Each ticket is used only once, so the client needs a new one.
                        self.assertNotEqual(connection.session.id, session.id)
                with stranger.connect(context, session) as connection:
                    self.assertFalse(connection.session_reused)

    def test_a_client_for_another_protocol_is_refused_by_name(self):
        """A client for another protocol is refused by name"""
        with SecureNode(self.folder) as node:
            for port, right, wrong in [(node.https, "http/1.1", "mqtt"), (node.mqtts, "mqtt", "http/1.1")]:
                context = node.context()
                context.set_alpn_protocols([right])
                with node.connect(context, port=port) as connection:
                    self.assertEqual(connection.selected_alpn_protocol(), right)
                context.set_alpn_protocols([wrong])
                with self.assertRaises(ssl.SSLError):
                    node.connect(context, port=port)

    def test_the_named_protocol_counts(self):
        """The protocol that a client has named decides how its bytes are read, whatever they are"""
        with SecureNode(self.folder) as node:

            def answer(protocol, request):
                context = node.context()
                context.set_alpn_protocols([protocol])
                with node.connect(context) as connection:
                    connection.sendall(request)
                    return connection.recv(65536)

            self.assertNotIn(b"HTTP/1.1", answer("h2", b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n"))
            self.assertIn(b"HTTP/1.1", answer("http/1.1", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"))

    def test_old_versions_and_ciphers_are_refused(self):
        """Old versions and ciphers are refused"""
        with SecureNode(self.folder) as node:
            for options in (["-tls1"], ["-tls1_1"], ["-tls1_2", "-cipher", "AES128-SHA:@SECLEVEL=0"]):
                client = subprocess.run(
                    ["openssl", "s_client", *options, "-connect", f"127.0.0.1:{node.https}"],
                    input=b"",
                    capture_output=True,
                    timeout=20,
                )
                self.assertIn(b"Cipher is (NONE)", client.stdout, options)

    def test_end_with_the_request(self):
        """A client that ends its side together with its request gets the answer, and then the end of the connection"""
        with SecureNode(self.folder) as node:
            received, sent = ssl.MemoryBIO(), ssl.MemoryBIO()
            client = node.context().wrap_bio(received, sent, server_hostname="localhost")
            with socket.create_connection(("127.0.0.1", node.https), timeout=10) as stream:
                while True:
                    try:
                        client.do_handshake()
                        break
                    except ssl.SSLWantReadError:
                        stream.sendall(sent.read())
                        received.write(stream.recv(65536))
                client.write(b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n")
                with self.assertRaises(ssl.SSLWantReadError):
                    client.unwrap()
                stream.sendall(sent.read())
                while data := stream.recv(65536):
                    received.write(data)
                self.assertIn(b"200 OK", client.read(65536))

    @pytest.mark.slow
    def test_idle_memory(self):
        """An idle subscriber with TLS takes less than 24 KiB, so it keeps none of OpenSSL's buffers of 16 KiB"""
        with SecureNode(self.folder, "--event-loops", "1") as node:
            context = node.context()

            def subscribe(count):
                for _ in range(count):
                    connection = node.connect(context)
                    self.addCleanup(connection.close)
                    connection.sendall(
                        b"GET /v1/events?topic=news HTTP/1.1\r\nHost: localhost\r\nAccept: text/event-stream\r\n\r\n"
                    )
                    self.assertIn(b"200 OK", connection.recv(65536))
                return node.memory()

            # The first connections also load code and create tables.
            before = subscribe(100)
            self.assertLess((subscribe(800) - before) / 800, 24 * 1024)

    @pytest.mark.slow
    def test_rating(self):
        """testssl.sh finds no weak version or cipher, and no known vulnerability"""
        report = pathlib.Path(self.copy(), "report.json")
        with SecureNode(self.folder) as node:
            options = "--quiet --warnings off --nodns none --protocols --standard --vulnerable --jsonfile".split()
            # Without NO_ENGINE, the report warns that the local OpenSSL has no GOST engine, which says nothing about the node.
            command = ["env", "NO_ENGINE=true", "testssl", *options, report, f"127.0.0.1:{node.https}"]
            run = subprocess.run(command, capture_output=True, text=True, timeout=280)
        findings = {each["id"]: each for each in json.loads(report.read_text())}
        self.assertLessEqual({"TLS1_3", "heartbleed", "RC4"}, set(findings), run.stdout + run.stderr)
        self.assertEqual([each for each in findings.values() if each["severity"] not in ("OK", "INFO")], [])

    def test_gnutls(self):
        """A client with another TLS library can use every cipher, and change its keys"""
        with SecureNode(self.folder) as node:
            node.publish("large", "x" * 100_000, method="PUT")
            for version, cipher in itertools.product(
                ("1.2", "1.3"), ("AES-128-GCM", "AES-256-GCM", "CHACHA20-POLY1305")
            ):
                request = "GET /v1/topics/large HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
                client = subprocess.run(
                    [
                        "gnutls-cli",
                        "--x509cafile",
                        f"{self.folder}/ca.pem",
                        "--port",
                        str(node.https),
                        "--inline-commands",
                        "localhost",
                        "--priority",
                        f"NORMAL:-VERS-ALL:+VERS-TLS{version}:-CIPHER-ALL:+{cipher}",
                    ],
                    input=("^rekey^\n" if version == "1.3" else "") + request,
                    capture_output=True,
                    text=True,
                    timeout=20,
                )
                self.assertTrue(
                    "x" * 100_000 in client.stdout, f"{version} {cipher}: {client.stderr} {client.stdout[-500:]}"
                )
                self.assertEqual("Rekey was completed" in client.stdout, version == "1.3")

    def test_long_validity(self):
        """A certificate can be valid for centuries"""
        folder = self.copy()
        write_self_signed(f"{folder}/node.pem", f"{folder}/node-key.pem", days=200_000)
        with SecureNode(folder) as node:
            self.assertEqual(node.get("/healthz")[0], 200)

    def test_client_certificates(self):
        """A device signs in with its certificate over HTTP/1.1, HTTP/2 and MQTT, also when it resumes its session, until it is revoked"""
        folder = pathlib.Path(self.copy())
        for name in ("device-7", "device-8"):
            subprocess.run([BINARY, "certificate", "--out", folder, "--client", name], check=True, capture_output=True)
        rules = folder / "rules"
        rules.write_text("users publish devices/{user}/#, subscribe devices/{user}/#\n")
        with SecureNode(folder, "--client-ca", f"{folder}/ca.pem", "--access", str(rules)) as node:

            def publish(version, device, topic):
                command = [
                    "curl",
                    "-s",
                    version,
                    "-o",
                    "/dev/null",
                    "-w",
                    "%{http_version} %{http_code}",
                    "--cacert",
                    f"{folder}/ca.pem",
                    "-d",
                    "21.5",
                    *(["--cert", f"{folder}/{device}.pem", "--key", f"{folder}/{device}-key.pem"] if device else []),
                    f"https://localhost:{node.https}/v1/topics/{topic}",
                ]
                return subprocess.run(command, capture_output=True, text=True, timeout=20).stdout

            for version, shown in (("--http1.1", "1.1"), ("--http2", "2")):
                self.assertEqual(publish(version, "device-7", "devices/device-7/temperature"), f"{shown} 200")
                self.assertEqual(publish(version, "device-7", "devices/device-8/temperature"), f"{shown} 403")
                self.assertEqual(publish(version, None, "devices/device-7/temperature"), f"{shown} 401")

            def mosquitto(device):
                return subprocess.run(
                    [
                        "mosquitto_pub",
                        "-V",
                        "5",
                        "-q",
                        "1",
                        "-h",
                        "localhost",
                        "-p",
                        str(node.mqtts),
                        "--cafile",
                        f"{folder}/ca.pem",
                        "--cert",
                        f"{folder}/{device}.pem",
                        "--key",
                        f"{folder}/{device}-key.pem",
                        "-t",
                        f"devices/{device}/battery",
                        "-m",
                        "80",
                    ],
                    capture_output=True,
                    text=True,
                    timeout=20,
                )

            self.assertEqual(mosquitto("device-7").returncode, 0)

            context = node.context()
            context.load_cert_chain(f"{folder}/device-7.pem", f"{folder}/device-7-key.pem")
            session = None
            for is_resumed in (False, True):
                with node.connect(context, session) as connection:
                    self.assertIn(
                        b"200 OK", node.ask(connection, "/v1/events?topic=devices/device-7/battery&since=earliest")
                    )
                    self.assertEqual(connection.session_reused, is_resumed)
                    session = connection.session

            rules.write_text(rules.read_text() + "revoke user device-7\n")
            until(
                lambda: publish("--http2", "device-7", "devices/device-7/temperature") == "2 401", 10, "the revocation"
            )
            self.assertNotEqual(mosquitto("device-7").returncode, 0)
            self.assertEqual(mosquitto("device-8").returncode, 0)

    def test_status_and_metrics_contain_the_certificate(self):
        """Status and metrics contain the certificate"""
        with SecureNode(self.folder) as node:
            certificate = node.json("/v1/cluster")["nodes"][0]["certificates"][0]
            self.assertIn("localhost", certificate["names"])
            self.assertIn(certificate["daysLeft"], (396, 397))
            with node.connect() as connection:
                node.ask(connection)
            metrics = node.get("/metrics")[2].decode()
            self.assertIn('tidings_tls_handshakes_total{result="complete"} 1', metrics)
            self.assertRegex(metrics, r'tidings_certificate_expiry_timestamp_seconds\{names="localhost,[^"]*"\} \d{10}')

    def test_wrong_files_are_refused_before_the_start(self):
        """Wrong files are refused before the start"""
        other = self.copy()
        create_certificates(other)
        cases = [
            (["--https", "127.0.0.1:1"], "--https needs a certificate"),
            (["--https", "127.0.0.1:1", "--certificate", "missing.pem"], "missing.pem cannot be read"),
            (
                [
                    "--https",
                    "127.0.0.1:1",
                    "--certificate",
                    f"{self.folder}/node.pem",
                    "--key",
                    f"{other}/node-key.pem",
                ],
                "does not belong",
            ),
            (["--https", "127.0.0.1:1", "--certificate", f"{self.folder}/node.pem"], "no usable private key"),
        ]
        for options, message in cases:
            check = subprocess.run(
                [BINARY, "check-config", "--json", *options], capture_output=True, text=True, timeout=20
            )
            self.assertEqual(check.returncode, 1, options)
            self.assertIn(message, json.dumps(json.loads(check.stdout)["mistakes"]))
            data = tempfile.mkdtemp(prefix="tidings-test-")
            self.addCleanup(shutil.rmtree, data)
            start = subprocess.run(
                [BINARY, "serve", "--http", "127.0.0.1:0", "--data", data, *options],
                capture_output=True,
                text=True,
                timeout=20,
            )
            self.assertNotEqual(start.returncode, 0, options)
            self.assertIn(message, start.stdout + start.stderr)


if __name__ == "__main__":
    unittest.main()
