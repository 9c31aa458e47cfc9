"""The command line and the node send their requests through the proxy that the environment names."""

import os
import select
import socket
import socketserver
import subprocess
import threading

import pytest

from harness.node import BINARY, Node, free_port


class Proxy(socketserver.ThreadingTCPServer):
    """Forwards every request to loopback, whatever host it names, and records its first line."""

    daemon_threads = True

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Forwarder)
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        self.requests = []


class Forwarder(socketserver.BaseRequestHandler):
    def handle(self):
        head = b""
        while b"\r\n\r\n" not in head and (part := self.request.recv(65536)):
            head += part
        method, target = head.decode().split()[:2]
        self.server.requests.append(f"{method} {target}")
        with socket.create_connection(("127.0.0.1", int(target.split("//")[-1].split("/")[0].split(":")[1]))) as server:
            if method == "CONNECT":
                self.request.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
            else:
                server.sendall(head)
            other = {server: self.request, self.request: server}
            while part := (ready := select.select(list(other), [], [])[0][0]).recv(65536):
                other[ready].sendall(part)


@pytest.fixture
def proxy():
    with Proxy() as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


def run(*words, **variables):
    environment = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
    return subprocess.run(
        [BINARY, *words], env={**environment, **variables}, capture_output=True, text=True, timeout=60
    )


def test_encrypted_requests_and_streams_pass_a_proxy(proxy, tmp_path):
    subprocess.run([BINARY, "certificate", "--out", tmp_path, "node.example"], check=True, capture_output=True)
    (tmp_path / "rules").write_text("anyone publish #, subscribe #\n")
    port = free_port()
    with Node(
        "--https",
        f"127.0.0.1:{port}",
        "--certificate",
        f"{tmp_path}/node.pem",
        "--key",
        f"{tmp_path}/node-key.pem",
        "--access",
        f"{tmp_path}/rules",
    ):
        variables = {
            "TIDINGS_URL": f"https://node.example:{port}",
            "https_proxy": proxy.url,
            "TIDINGS_CA": f"{tmp_path}/ca.pem",
        }
        assert run("pub", "a", "through the proxy", **variables).stderr == ""
        assert run("sub", "a", "--since", "earliest", "-n", "1", **variables).stdout == "through the proxy\n"
        assert proxy.requests == [f"CONNECT node.example:{port}"] * 2

        assert (
            run("pub", "a", "b", **{**variables, "TIDINGS_CA": "", "SSL_CERT_FILE": f"{tmp_path}/ca.pem"}).returncode
            == 0
        )
        assert (
            "certificate is not valid"
            in run("pub", "a", "b", **{**variables, "TIDINGS_URL": f"https://other.example:{port}"}).stderr
        )
        assert (
            "the proxy fails"
            in run("pub", "a", "b", **{**variables, "https_proxy": f"http://127.0.0.1:{free_port()}"}).stderr
        )


@pytest.mark.parametrize(
    "path",
    [
        "/etc/ssl/certs/ca-certificates.crt",
        "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
        "/etc/ssl/ca-bundle.pem",
    ],
)
def test_the_authorities_of_other_systems_are_found(path, tmp_path):
    subprocess.run([BINARY, "certificate", "--out", tmp_path, "127.0.0.1"], check=True, capture_output=True)
    address = f"127.0.0.1:{free_port()}"
    with Node("--https", address, "--certificate", f"{tmp_path}/node.pem", "--key", f"{tmp_path}/node-key.pem"):
        script = (
            f'mount -t tmpfs none /etc && install -D ca.pem {path} && exec env -i "$0" pub a b --url https://{address}'
        )
        subprocess.run(["unshare", "--map-root-user", "--mount", "sh", "-c", script, BINARY], cwd=tmp_path, check=True)


def test_loopback_needs_no_proxy(proxy):
    with Node() as node:
        assert run("pub", "a", "b", "--url", f"http://127.0.0.1:{node.port}", http_proxy=proxy.url).returncode == 0
    assert proxy.requests == []


def test_key_sets_are_requested_through_the_proxy(proxy, tmp_path):
    (tmp_path / "rules").write_text("anyone status\n")
    with Node() as provider:
        url = f"http://provider.example:{provider.port}/keys"
        done = run(
            "check-config",
            "--data",
            f"{tmp_path}/data",
            "--access",
            f"{tmp_path}/rules",
            "--jwt-keys",
            url,
            http_proxy=proxy.url,
        )
    assert proxy.requests == [f"GET {url}"], done.stderr
    assert "the server answered with status" in done.stdout + done.stderr
