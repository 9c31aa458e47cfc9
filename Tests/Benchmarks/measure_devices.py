#!/usr/bin/python3 -B
"""Measures how long devices with generated secrets need to connect, all at the same moment, and how long their revocation takes.
usage: Tests/Benchmarks/measure_devices.py [DEVICES]

Creates DEVICES (10,000) devices, restarts the node so that it has seen none of them, and connects all with MQTT. Then revokes one. The exit code is 1
if connecting takes more than 10 s for 10,000 devices, or the revocation more than 2 s.
"""

import asyncio
import json
import pathlib
import resource
import secrets
import sys
import tempfile
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness.access import create_token
from harness.mqtt import wire
from harness.node import Node, free_port


PER_REQUEST = 1000


async def connect(port, name, secret):
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(wire.connect(name, wire.V311, keep_alive=600, user=name, password=secret))
    answer = await reader.readexactly(4)
    assert answer == b"\x20\x02\x00\x00", f"{name} is refused: {answer}"
    return reader, writer


async def measure(node, port, count, admin):
    def post(path, body):
        status, _, text = node.request("POST", path, json.dumps(body), admin)
        assert status < 300, text
        return json.loads(text)

    began, devices = time.monotonic(), []
    for start in range(0, count, PER_REQUEST):
        names = [f"sensor-{number}" for number in range(start, min(count, start + PER_REQUEST))]
        devices += post(
            "/v1/devices", {"names": names, "permissions": "publish devices/{user}/#, subscribe commands/{user}"}
        )["items"]
    print(f"created {count:,} devices in {time.monotonic() - began:.2f} s")

    node.terminate()
    began = time.monotonic()
    node.start()
    print(f"the node was ready {time.monotonic() - began:.2f} s after its restart, with {node.memory() >> 20} MiB")

    began, before = time.monotonic(), node.processor_time()
    connections = await asyncio.gather(*(connect(port, device["name"], device["secret"]) for device in devices))
    connecting = time.monotonic() - began
    print(f"all were connected after {connecting:.2f} s; the node used {node.processor_time() - before:.2f} s of CPU")

    began = time.monotonic()
    post("/v1/revocations", {"user": devices[-1]["name"]})
    await asyncio.wait_for(connections[-1][0].read(), 10)
    revoking = time.monotonic() - began
    print(f"a revoked device was disconnected after {revoking:.2f} s")
    assert not any(reader.at_eof() for reader, _ in connections[:-1]), "other devices were disconnected"
    return connecting <= max(10, count / 1000) and revoking <= 2


def main():
    count = int(sys.argv[1]) if len(sys.argv) > 1 else 10_000
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    secret, port = secrets.token_hex(32), free_port()
    admin = {"Authorization": "Bearer " + create_token(secret.encode(), "root", 3600, tidings={"admin": True})}
    with tempfile.NamedTemporaryFile("w") as file:
        print(secret, file=file, flush=True)
        with Node("--jwt-secret-file", file.name, "--mqtt", f"127.0.0.1:{port}") as node:
            return 0 if asyncio.run(measure(node, port, count, admin)) else 1


if __name__ == "__main__":
    sys.exit(main())
