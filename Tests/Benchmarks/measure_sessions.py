#!/usr/bin/python3 -B
"""Measures the cost of persistent sessions whose clients are disconnected: memory, and slower publishing.
usage: Tests/Benchmarks/measure_sessions.py [SESSIONS [RETURNING]]

Creates SESSIONS (100,000) persistent MQTT sessions with three filters each, and measures publishing with and without them. Then reconnects
RETURNING (10,000) of the clients and checks that each receives every missed message once. This is not a test.
"""

import asyncio
import json
import subprocess
import pathlib
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness.mqtt import wire
from harness.node import LAB, Node, free_port


CONCURRENT = 500
ALARMS = 20
COMPARISONS = 6  # measurements with the sessions, alternating with as many without


def log(*words):
    print(*words, flush=True)


class Client:
    """A minimal MQTT 3.1.1 client without a thread."""

    @classmethod
    async def open(cls, port, name):
        self = cls()
        self.reader, self.writer = await asyncio.open_connection("127.0.0.1", port)
        self.writer.write(wire.connect(name, wire.V311, clean=False))
        head, body = await self.packet()
        assert head == 0x20 and body[1] == 0, (head, body)
        self.present = body[0]
        return self

    async def packet(self):
        head = (await self.reader.readexactly(1))[0]
        length, shift = 0, 0
        while True:
            byte = (await self.reader.readexactly(1))[0]
            length |= (byte & 0x7F) << shift
            shift += 7
            if byte < 0x80:
                return head, await self.reader.readexactly(length)

    async def close(self):
        self.writer.write(wire.disconnect())
        await self.writer.drain()
        self.writer.close()
        await self.writer.wait_closed()


async def run_concurrently(numbers, work):
    """Runs `work` for all numbers, up to CONCURRENT at a time."""
    numbers = iter(numbers)

    async def worker():
        for number in numbers:
            await work(number)

    await asyncio.gather(*(worker() for _ in range(CONCURRENT)))


def filters(number):
    return [(f"fleet/{number}/#", 1), (f"sites/{number % 100}/+/alarm", 1), (f"fleet/{number}/set", 1)]


async def create_sessions(port, count):
    async def one(number):
        client = await Client.open(port, f"device-{number}")
        client.writer.write(wire.subscribe(1, *filters(number), version=wire.V311))
        head, _ = await client.packet()
        assert head == 0x90, head
        await client.close()

    await run_concurrently(range(count), one)


async def reconnect_sessions(port, count):
    failures = []

    async def one(number):
        client = await Client.open(port, f"device-{number}")
        got = []
        while len(got) < ALARMS // 10 + 1:
            head, body = await asyncio.wait_for(client.packet(), 60)
            length = int.from_bytes(body[:2], "big")
            client.writer.write(wire.ack(wire.PUBACK, int.from_bytes(body[2 + length : 4 + length], "big")))
            got.append(body[4 + length :])
        client.writer.write(wire.PING)
        head, body = await asyncio.wait_for(client.packet(), 60)
        expected = [b"own"] + [f"alarm {each}".encode() for each in range(ALARMS // 10)]
        if not client.present or head != 0xD0 or sorted(got) != sorted(expected):
            failures.append((number, client.present, head, got))
        await client.close()

    await run_concurrently(range(count), one)
    return failures


def restart(node):
    node.terminate()
    node.start()


def publish_cost(node):
    """Returns the node's CPU time in µs for a message that is published over HTTP and has no subscribers, measured with `tidings-lab bench`."""
    report = subprocess.run(
        [
            LAB,
            "bench",
            "publish",
            "--url",
            node.url,
            "--server-pid",
            str(node.process.pid),
            "--window",
            "16",
            "--topics",
            "64",
            "--json",
        ],
        capture_output=True,
        text=True,
    )
    if report.returncode:
        sys.exit(report.stderr)
    return json.loads(report.stdout)["serverMicrosecondsPerPublish"]


def main():
    count = int(sys.argv[1]) if len(sys.argv) > 1 else 100_000
    returning = min(count, int(sys.argv[2]) if len(sys.argv) > 2 else 10_000)
    mqtt = free_port()
    with Node("--mqtt", f"127.0.0.1:{mqtt}") as node:
        publish_cost(node)
        # Restart the node before each measurement, so that the result does not depend on how the sessions were created.
        restart(node)
        before = node.memory()
        began, used = time.monotonic(), node.processor_time()
        asyncio.run(create_sessions(mqtt, count))
        took, used = time.monotonic() - began, node.processor_time() - used
        log(f"{count} sessions created in {took:.0f} s, {used / count * 1e6:.0f} µs of CPU time each")
        restart(node)
        log(f"{(node.memory() - before) / count:.0f} bytes of memory each")
        with Node() as empty:
            pairs = [(publish_cost(empty), publish_cost(node)) for _ in range(COMPARISONS)]
        for name, values in zip(("without sessions", "with the sessions"), zip(*pairs)):
            log(
                f"publishing, µs of CPU time per message, {name}: {sum(values) / COMPARISONS:.2f} ({min(values):.2f} to {max(values):.2f})"
            )
        for number in range(returning):
            node.publish(f"fleet/{number}/set", "own")
        for site in range(100):
            for each in range(ALARMS // 10):
                node.publish(f"sites/{site}/gate/alarm", f"alarm {each}")
        began, used = time.monotonic(), node.processor_time()
        failures = asyncio.run(reconnect_sessions(mqtt, returning))
        took, used = time.monotonic() - began, node.processor_time() - used
        log(
            f"{returning} clients reconnected in {took:.0f} s, {used / returning * 1e6:.0f} µs of CPU time each; {len(failures)} did not receive each message once"
        )
        for each in failures[:5]:
            log("  ", each)


if __name__ == "__main__":
    main()
