#!/usr/bin/python3
"""Backs up a node to MinIO and restores it: Tests/Nightly/backup_to_minio.py [MEGABYTES]

Unlike the store in the system tests, MinIO checks the signatures. It is taken from PATH, or installed from conda-forge with micromamba. A publisher
runs during the backup, and its longest wait is printed.
"""

import os
import pathlib
import shutil
import socket
import subprocess
import sys
import tempfile
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))
from harness.node import BINARY, ROOT, Node, free_port, until

KEY, SECRET = "tidings", "a/secret+with:signs"
PLACE = "s3://backups/tidings/2026-01-31T12:00 a+b"


def find_minio():
    prefix = ROOT / ".build" / "minio"
    if not (found := shutil.which("minio", path=f"{os.environ['PATH']}:{prefix}/bin")):
        subprocess.run(
            ["micromamba", "create", "-y", "-q", "-p", prefix, "-c", "conda-forge", "minio-server"], check=True
        )
    return found or prefix / "bin" / "minio"


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def check(folder, variables, megabytes):
    def start(*words, **more):
        return subprocess.Popen([BINARY, *words], env=variables | more, stderr=subprocess.PIPE, text=True)

    def finish(process, expected=""):
        errors = process.communicate()[1]
        assert (process.returncode != 0) == bool(expected) and expected in errors, errors

    def messages(node):
        words = [BINARY, "sub", "bulk/#", "--since", "earliest", "-n", str(10 * megabytes), "--url", node.url]
        return sorted(subprocess.run(words, check=True, capture_output=True, timeout=600).stdout.splitlines())

    with Node("--shards", "2") as node:
        for number in range(10 * megabytes):
            node.publish(f"bulk/{number % 7}", os.urandom(50_000).hex())
        finish(start("backup", PLACE, "--url", node.url, AWS_SECRET_ACCESS_KEY="wrong"), "SignatureDoesNotMatch")
        finish(start("backup", "s3://missing/a", "--url", node.url), "NoSuchBucket")
        began, longest, backup = time.monotonic(), 0, start("backup", PLACE, "--url", node.url)
        while backup.poll() is None:
            sent = time.monotonic()
            node.publish("live", "during the backup")
            longest = max(longest, time.monotonic() - sent)
            time.sleep(0.01)
        finish(backup)
        print(f"backup: {time.monotonic() - began:.1f} s; longest publish meanwhile: {1000 * longest:.0f} ms")
        finish(start("backup", PLACE, "--url", node.url), "has a backup already")
        saved = messages(node)

        continuous = ("backup", "--continuous", PLACE + "/live", "--url", node.url)
        first = start(*continuous)
        try:
            assert "a base of" in first.stderr.readline()
            finish(start(*continuous), "is writing to")
            node.publish("live", "the last message")
        finally:
            first.terminate()
        finish(first)
    finish(start("backup", "--verify", PLACE + "/live"))
    finish(start("restore", "--data", folder / "continued", PLACE + "/live"))
    with Node(data=str(folder / "continued")) as node:
        assert messages(node) == saved, "the messages of the continuous backup differ"
        assert node.json("/v1/history?topic=live")["events"][0]["data"] == "the last message"
    began = time.monotonic()
    finish(start("restore", "--data", folder / "restored", "--shards", "5", PLACE))
    print(f"restore: {time.monotonic() - began:.1f} s")
    with Node(data=str(folder / "restored")) as node:
        assert messages(node) == saved, "the restored messages differ"


def main():
    with tempfile.TemporaryDirectory() as name:
        folder, port = pathlib.Path(name), free_port()
        (folder / "store" / "backups").mkdir(parents=True)
        subprocess.run([BINARY, "certificate", "--out", folder], check=True, capture_output=True)
        shutil.copy(folder / "node.pem", folder / "public.crt")
        shutil.copy(folder / "node-key.pem", folder / "private.key")
        variables = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")} | {
            "MINIO_ROOT_USER": KEY,
            "MINIO_ROOT_PASSWORD": SECRET,
            "MINIO_BROWSER": "off",
            "MINIO_UPDATE": "off",
            "AWS_ACCESS_KEY_ID": KEY,
            "AWS_SECRET_ACCESS_KEY": SECRET,
            "AWS_ENDPOINT_URL": f"https://localhost:{port}",
            "AWS_CA_BUNDLE": f"{folder}/ca.pem",
        }
        minio = subprocess.Popen(
            [
                find_minio(),
                "server",
                "--quiet",
                "--certs-dir",
                folder,
                "--address",
                f"127.0.0.1:{port}",
                folder / "store",
            ],
            env=variables,
        )
        try:
            until(lambda: is_listening(port), 60, "MinIO to start")
            check(folder, variables, int(sys.argv[1]) if len(sys.argv) > 1 else 40)
        finally:
            minio.kill()
            minio.wait()
    print("passed")


if __name__ == "__main__":
    main()
