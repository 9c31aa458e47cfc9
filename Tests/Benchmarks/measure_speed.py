#!/usr/bin/python3 -B
"""Measures what `tidings-lab bench` cannot measure alone.
usage: Tests/Benchmarks/measure_speed.py readme | latency | kilobytes | idle | access | subscribing | snapshots | silence | loops | replay

This is not a test; docs/operate/performance.md contains the results.
"""

import asyncio
import base64
import concurrent.futures
import contextlib
import hmac
import itertools
import json
import os
import pathlib
import resource
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness.bursts import PAYLOAD, connect, receive, subscribe
from harness.cluster import Cluster
from harness.node import LAB, Node, free_port, until


def bench(node, words):
    command = [LAB, "bench", *words.split(), "--json", "--url", node.url, "--server-pid", str(node.process.pid)]
    return json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)


def print_latency(name, node, seconds=10):
    times = bench(node, f"fanout --subs 1 --rate 1000 --duration {seconds}s")["deliveryMicroseconds"]
    print(
        f"{name}: " + ", ".join(f"{key} {times[key] / 1000:.2f} ms" for key in ("p50", "p99", "p999", "max")),
        flush=True,
    )


def terms(cluster):
    return sum(shard["term"] for shard in cluster.brokers[0].status()["shards"])


def wait_balanced(cluster):
    """A new cluster moves some leaders on purpose. It checks once a second whether that is necessary, and the status follows a little later."""
    first_seen = {}

    def is_quiet():
        return time.monotonic() - first_seen.setdefault(terms(cluster), time.monotonic()) > 3

    until(is_quiet, 60, "balanced leaders")


def readme():
    """Prints the rows of the table in README.md: the median of three runs, each with a new node."""
    delivery, publish, memory = (
        ("serverMicrosecondsPerDelivery", "µs"),
        ("serverMicrosecondsPerPublish", "µs"),
        ("bytesPerConnection", "bytes"),
    )
    for name, words, (field, unit) in (
        (
            "CPU time per delivery to 1,000 SSE subscribers, one message at a time",
            "fanout --pubs 1 --window 1",
            delivery,
        ),
        ("the same, with up to 1,024 messages in flight", "fanout --pubs 32 --pipeline 32 --window 1024", delivery),
        ("CPU time per publish, from 16 HTTP connections", "publish --pubs 16", publish),
        ("the same, with 16 pipelined requests each", "publish --pubs 16 --window 16", publish),
        (
            "memory of the process per idle SSE subscriber with its own topic, without TLS",
            "idle --subs 15000 --topics 15000",
            memory,
        ),
    ):
        command = [LAB, "bench", *words.split(), "--pin", "--duration", "3s", "--json"]
        median = statistics.median(
            json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)[field] for _ in range(3)
        )
        print(f"| {name} | {float(f'{median:.2g}'):,g} {unit} |", flush=True)


def latency():
    """From publish to delivery, at 1,000 messages per second."""
    times = []
    with tempfile.TemporaryFile(buffering=0) as file:
        file.write(bytes(1 << 20))
        os.fsync(file.fileno())
        for number in range(5000):
            time.sleep(0.001)
            began = time.monotonic()
            os.pwrite(file.fileno(), b"x" * 200, number * 200)
            os.fdatasync(file.fileno())
            times.append((time.monotonic() - began) * 1000)
    parts = statistics.quantiles(times, n=1000)
    print(f"one write and sync: p50 {parts[499]:.2f} ms, p99 {parts[989]:.2f} ms, p999 {parts[998]:.2f} ms")
    for durability in ("memory", "fsync"):
        with Node("--event-loops", "1", "--durability", durability) as node:
            print_latency(f"one node, {durability}", node)
        with Cluster(shards=1, options=("--event-loops", "1"), broker_options=("--durability", durability)) as cluster:
            wait_balanced(cluster)
            print_latency(f"3 brokers and 2 edges, {durability}", cluster.edges[0])


def kilobytes():
    """The bytes per second that three nodes store, with messages of 1 kB."""
    with Cluster(edges=0, shards=1) as cluster:
        wait_balanced(cluster)
        rate = bench(cluster.brokers[0], "publish --topics 1000 --pubs 16 --window 64 --size 1024 --duration 5s")[
            "publishesPerSecond"
        ]
        print(f"three nodes: {rate * 1024 / 1e6:.0f} MB per second")

    def write(megabytes):
        with tempfile.TemporaryFile(buffering=0) as file:
            block, began = os.urandom(1_000_000), time.monotonic()
            for _ in range(megabytes):
                file.write(block)
                os.fdatasync(file.fileno())
            return megabytes / (time.monotonic() - began)

    with concurrent.futures.ThreadPoolExecutor() as pool:
        print(f"three bare writers that sync each MB: {min(pool.map(write, [400] * 3)):.0f} MB per second each")


def connect_mqtt(port, number, persistent=False):
    connection = connect(port)
    connection.sendall(b"\x10\x11\x00\x04MQTT\x04%c\x00\x00\x00\x05%05d" % (0 if persistent else 2, number))
    return connection


def subscribe_mqtt(connection, filter):
    """Subscribes with QoS 1, and returns the connection."""
    connection.sendall(b"\x82%c\x00\x01\x00%c%s\x01" % (len(filter) + 5, len(filter), filter.encode()))
    receive(connection, b"\x90\x03\x00\x01\x01")
    return connection


def idle():
    """The latency of one subscriber among 18,000 idle clients, which need heartbeats, or whose sessions are saved once a minute."""
    for name, seconds in (("SSE subscribers", 20), ("persistent MQTT sessions", 65)):
        port = free_port()
        with Node(
            "--event-loops",
            "1",
            "--durability",
            "memory",
            "--mqtt",
            f"127.0.0.1:{port}",
            "--cluster",
            f"127.0.0.1:{free_port()}",
        ) as node:
            clients = [
                subscribe_mqtt(connect_mqtt(port, number, persistent=True), f"{number:05}")
                if "MQTT" in name
                else subscribe(node, f"idle/{number}")
                for number in range(18_000)
            ]
            print_latency(name, node, seconds)
            for client in clients:
                client.close()


def start_application(claims):
    """Starts an application for --access-url, and returns its address. It accepts each token for 20 s, with the result of `claims`."""

    async def answer(reader, writer):
        with contextlib.closing(writer), contextlib.suppress(asyncio.IncompleteReadError, ConnectionError):
            while True:
                await reader.readuntil(b'{"token":"')
                body = json.dumps(claims((await reader.readuntil(b'"}'))[:-2].decode())).encode()
                writer.write(
                    b"HTTP/1.1 200 OK\r\nCache-Control: max-age=20\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body)
                )

    loop, port = asyncio.new_event_loop(), free_port()
    loop.run_until_complete(asyncio.start_server(answer, "127.0.0.1", port))
    threading.Thread(target=loop.run_forever, daemon=True).start()
    return f"http://127.0.0.1:{port}/"


def access():
    """The latency of one subscriber among 18,000 idle users, whose tokens expire in an hour, or about whom the application is asked again."""

    def expiring(user):
        return {"sub": user, "exp": int(time.time()) + 3600}

    def signed(user):
        def encoded(data):
            return base64.urlsafe_b64encode(data).rstrip(b"=")

        text = encoded(b'{"alg":"HS256"}') + b"." + encoded(json.dumps(expiring(user)).encode())
        return (text + b"." + encoded(hmac.digest(secret.read_bytes(), text, "sha256"))).decode()

    with tempfile.TemporaryDirectory() as folder:
        rules, secret = pathlib.Path(folder, "rules"), pathlib.Path(folder, "secret")
        rules.write_text(
            "anyone status, publish bench/#, subscribe bench/#, writes unlimited\nusers subscribe idle/{user}\n"
        )
        secret.write_text(os.urandom(32).hex())
        secret.chmod(0o600)
        for name, token, option in (
            ("tokens", signed, ("--jwt-secret-file", secret)),
            (
                "the application repeats its answers",
                str,
                ("--access-url", start_application(lambda user: {"sub": user})),
            ),
            ("the application changes its answers", str, ("--access-url", start_application(expiring))),
        ):
            with Node("--event-loops", "1", "--durability", "memory", "--access", rules, *option) as node:
                clients = [subscribe(node, f"idle/u{number}", token(f"u{number}")) for number in range(18_000)]
                print_latency(name, node, 25)
                if token is signed:
                    threading.Timer(3, rules.write_text, [rules.read_text() + "users subscribe news/#\n"]).start()
                    print_latency("  while the rules change", node, 6)
                for client in clients:
                    client.close()


def subscribing():
    """The node's CPU time for one MQTT subscription, and for one message to a client with many subscriptions."""

    def measure(name, count, action):
        before = node.processor_time()
        results = [action(number) for number in range(count)]
        print(f"{name}: {(node.processor_time() - before) / count * 1000:.2f} ms")
        return results

    port = free_port()
    with Node("--event-loops", "1", "--durability", "memory", "--mqtt", f"127.0.0.1:{port}") as node:
        measure(
            "one of 4,000 members of a group",
            4000,
            lambda number: subscribe_mqtt(connect_mqtt(port, number), "$share/workers/jobs/#"),
        )
        gateway = connect_mqtt(port, 0)
        measure(
            "one of 2,000 subscriptions of a client", 2000, lambda number: subscribe_mqtt(gateway, f"sensor/{number}")
        )
        until(
            lambda: node.metric("tidings_audiences") < 100,
            60,
            "the node to remove the audiences of the earlier subscriptions",
        )
        measure("a message to this client", 1000, lambda number: node.publish(f"sensor/{number}", "x"))
        for first in range(0, 1_000_000, 1000):
            batch = json.dumps(
                [
                    {"topic": f"device/{number}/settings", "data": "on", "retain": True}
                    for number in range(first, first + 1000)
                ]
            )
            assert node.request("POST", "/v1/publish", batch)[0] == 200
        measure(
            "device/N/# among a million current values",
            200,
            lambda number: subscribe_mqtt(connect_mqtt(port, number), f"device/{number}/#"),
        )


def snapshots():
    """The latency while a node writes a snapshot of a million topics, and then removes these. The short retention makes both due after 20 s."""
    with Node("--event-loops", "1", "--retention", "20s,10GiB") as node:
        for first in range(0, 1_000_000, 1000):
            batch = json.dumps(
                [{"topic": f"device/{number}/state", "data": "on"} for number in range(first, first + 1000)]
            )
            assert node.request("POST", "/v1/publish", batch)[0] == 200
        print_latency("a million topics", node, 25)


def silence():
    """How long publishing stops when a leader hangs, and whether full load causes elections."""
    with Cluster(shards=1) as cluster:
        edge = cluster.edges[0]
        wait_balanced(cluster)
        before = terms(cluster)
        rate = bench(edge, "publish --topics 1000 --window 64 --duration 30s")["publishesPerSecond"]
        print(f"{terms(cluster) - before} elections in 30 s with {rate:,.0f} publishes per second")
        pauses = []
        for number in range(20):
            leader = cluster.leader_of_topic(f"silence/{number}")
            leader.pause()
            began = time.monotonic()
            edge.publish(f"silence/{number}", "x")
            pauses.append(time.monotonic() - began)
            leader.resume()
            cluster.wait_healthy()
        print("seconds until a publish is acknowledged: " + " ".join(f"{pause:.2f}" for pause in sorted(pauses)))


def loops():
    """One event loop and two. The clients only send prepared bytes and discard what they receive, so that the node has most of both cores."""
    for name, topics, subscribers, burst in (("publishing", 1000, 0, 2000), ("fan-out", 1, 1000, 1)):
        head = "POST /v1/topics/t{} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100\r\n\r\n"
        requests = b"".join(head.format(number % topics).encode() + PAYLOAD for number in range(burst))
        metric = "tidings_subscriber_writes_total" if subscribers else "tidings_journal_committed_offset"
        for count in "121212":
            with Node("--event-loops", count, "--durability", "memory") as node:
                publishers = {connect(node.port): b"" for _ in range(1 if subscribers else 32)}
                clients = [*publishers, *(subscribe(node, "t0") for _ in range(subscribers))]
                began, used, buffer, turn = (
                    time.monotonic(),
                    node.processor_time(),
                    bytearray(4 << 20),
                    itertools.cycle(clients),
                )
                own = time.process_time()
                for client in clients:
                    client.setblocking(False)
                while time.monotonic() < began + 3:
                    time.sleep(0.002)
                    for publisher, rest in publishers.items():
                        with contextlib.suppress(BlockingIOError):
                            rest = rest or memoryview(requests)
                            publishers[publisher] = rest[publisher.send(rest) :]
                    for client in itertools.islice(turn, 32):
                        with contextlib.suppress(BlockingIOError):
                            client.recv_into(buffer, 0, socket.MSG_TRUNC)
                total, unit = node.metric(metric), "writes to subscribers" if subscribers else "messages"
                seconds, used, own = time.monotonic() - began, node.processor_time() - used, time.process_time() - own
                print(
                    f"{name}, {count} event loops: {total / seconds:,.0f} {unit} per second, {used / total * 1e6:.2f} µs each; "
                    f"cores: node {used / seconds:.2f}, clients {own / seconds:.2f}"
                )
                for client in clients:
                    client.close()


def read_all(node):
    """Returns the bytes per second with which a subscriber receives all stored messages of one shard."""
    with socket.create_connection((node.host, node.port), timeout=60) as stream:
        began, total, end, buffer = time.monotonic(), 0, b"", bytearray(1 << 20)
        stream.sendall(
            b"GET /v1/events?topic=old&since=earliest HTTP/1.1\r\nHost: localhost\r\nAccept: text/event-stream\r\n\r\n"
        )
        while b"the last" not in end:
            count = stream.recv_into(buffer)
            assert count, "the node has closed the connection"
            total, end = total + count, end[-500:] + buffer[max(0, count - 500) : count]
        return total / (time.monotonic() - began)


def replay():
    """The start of a node with many messages, and a subscriber that reads old ones."""
    with Node("--retention", "1d,10GiB") as node:
        while (count := node.metric("tidings_journal_committed_offset")) < 10_000_000:
            bench(node, "publish --topics 10000 --window 64 --duration 3s")
        for name, stop in (("killed", node.kill), ("stopped", node.terminate)):
            stop()
            began = time.monotonic()
            node.start()
            print(f"{count:,.0f} messages, {name}: ready after {time.monotonic() - began:.2f} s")
    for size in (100, 1000, 16_000):
        with Node("--event-loops", "1", "--retention", "1d,10GiB") as node, Node("--event-loops", "1") as other:
            batch = json.dumps([{"topic": "old", "data": "x" * size}] * min(1000, 500_000 // size))
            for _ in range(1000):
                assert node.request("POST", "/v1/publish", batch)[0] == 200
            node.publish("old", "the last")
            print(
                f"messages of {size} bytes, MB per second: "
                + " ".join(f"{read_all(node) / 1e6:,.0f}" for _ in range(5))
            )
            print_latency("  live subscriber alone", node, 4)
            # The other node replays nothing. It shows the delay that comes from the busy machine.
            for name, target in (("this", node), ("another", other)):
                with concurrent.futures.ThreadPoolExecutor() as pool:
                    live, speeds = (
                        pool.submit(print_latency, f"  live subscriber of {name} node during the replay", target, 4),
                        [],
                    )
                    while not live.done():
                        speeds.append(read_all(node))
                    live.result()
                print(f"    replay meanwhile: {statistics.median(speeds) / 1e6:,.0f} MB per second")


if __name__ == "__main__":
    measurements = {
        each.__name__: each
        for each in (readme, latency, kilobytes, idle, access, subscribing, snapshots, silence, loops, replay)
    }
    if len(sys.argv) != 2 or sys.argv[1] not in measurements:
        sys.exit(__doc__)
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    measurements[sys.argv[1]]()
