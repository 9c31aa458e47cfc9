"""TLS between nodes: the pre-shared key as OpenSSL's own client sees it, and clusters with certificates."""

import base64
import hmac
import shutil
import signal
import subprocess

from harness.cluster import Cluster
from harness.node import BINARY

SECRET = b"the secret of this test's cluster"


def derive(label):
    """HKDF-SHA256 without salt."""
    return hmac.digest(hmac.digest(b"", SECRET, "sha256"), label + b"\x01", "sha256")


def session_file(path, key):
    """Writes a pre-shared key for TLS_AES_256_GCM_SHA384 in the form that `openssl s_client` reads."""
    fields = b"\x02\x01\x01" + b"\x02\x02\x03\x04" + b"\x04\x02\x13\x02" + b"\x04\x00" + b"\x04\x20" + key
    text = base64.b64encode(b"\x30" + bytes([len(fields)]) + fields).decode()
    path.write_text(f"-----BEGIN SSL SESSION PARAMETERS-----\n{text}\n-----END SSL SESSION PARAMETERS-----\n")
    return path


def handshake(node, *options):
    client = subprocess.run(
        ["openssl", "s_client", "-connect", node.cluster_address, *options],
        input="",
        capture_output=True,
        text=True,
        timeout=30,
    )
    return client.stdout


def certificate_options(folder):
    return [
        "--cluster-certificate",
        f"{folder}/node.pem",
        "--cluster-key",
        f"{folder}/node-key.pem",
        "--cluster-ca",
        f"{folder}/ca.pem",
    ]


def create_certificate(folder):
    subprocess.run([BINARY, "certificate", "--out", folder, "node.example"], check=True, capture_output=True)


def test_pre_shared_key(tmp_path):
    """The cluster port speaks TLS 1.3 with a key from the secret and a key exchange, and refuses everything else"""
    (tmp_path / "secret").write_bytes(SECRET)
    with Cluster(brokers=1, edges=0, options=("--cluster-secret-file", str(tmp_path / "secret"))) as cluster:
        node = cluster.brokers[0]
        identity = ["-psk_identity", "tidings-link-" + derive(b"tidings gossip v1 id")[3::-1].hex()]
        right = ["-psk_session", session_file(tmp_path / "right", derive(b"tidings link v1"))]
        wrong = ["-psk_session", session_file(tmp_path / "wrong", bytes(32))]
        accepted = handshake(node, *identity, *right, "-allow_no_dhe_kex", "-groups", "X25519")
        assert "Reused, TLSv1.3, Cipher is TLS_AES_256_GCM_SHA384" in accepted
        assert "Temp Key: X25519" in accepted
        for options in (identity + wrong, ["-psk_identity", "another"] + right, [], ["-tls1_2"]):
            assert "Cipher is (NONE)" in handshake(node, *options), options
        assert "cluster secret" in node.wait_for_event("link", "warning")


def test_certificates(tmp_path):
    """Nodes link with certificates. A node with another authority is refused, and joins without a restart when it has the right files"""
    ours, theirs = tmp_path / "ours", tmp_path / "theirs"
    create_certificate(ours)
    create_certificate(theirs)
    with Cluster(brokers=1, edges=1, options=certificate_options(ours)) as cluster:
        broker = cluster.brokers[0]
        cluster.edges[0].publish("a", "1")
        assert (
            'tidings_certificate_expiry_timestamp_seconds{names="node.example"}' in broker.get("/metrics")[2].decode()
        )
        handshake(broker, "-quiet")
        broker.wait_for_event("link", "warning", "certificate")

        stranger = cluster.add("stranger", "edge", None, *certificate_options(theirs)).start(wait=False)
        stranger.wait_for_event("link", naming="--cluster-ca")
        assert stranger.get("/readyz")[0] == 503
        shutil.copytree(ours, theirs, dirs_exist_ok=True)
        stranger.process.send_signal(signal.SIGHUP)
        stranger.wait_ready(60)
        stranger.publish("a", "2")


def test_wrong_files(tmp_path):
    """Missing and wrong files are refused before the start"""
    create_certificate(tmp_path)
    options = certificate_options(tmp_path)
    for given, message in [
        (options[:4], "need both --cluster-certificate and --cluster-ca"),
        (options[:2] + options[4:], "no usable private key"),
        (options[:5] + [options[1]], "is not that of an authority"),
    ]:
        for command in ("check-config", "serve"):
            words = [BINARY, command, "--cluster", "127.0.0.1:7400", "--data", tmp_path / "data", *given]
            run = subprocess.run(words, capture_output=True, text=True, timeout=30)
            assert run.returncode != 0 and message in run.stdout + run.stderr, words
