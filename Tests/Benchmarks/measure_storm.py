#!/usr/bin/python3 -B
"""Measures a storm of reconnects with TLS and tokens on one event loop, and what a subscriber that stays connected feels of it.
usage: Tests/Benchmarks/measure_storm.py [CLIENTS]

This is not a test.
"""

import os

# Otherwise, the machine's settings of OpenSSL would decide which key exchange is measured.
os.environ["OPENSSL_CONF"] = "/dev/null"

import contextlib
import multiprocessing
import pathlib
import resource
import select
import socket
import ssl
import subprocess
import sys
import tempfile
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness.access import create_token
from harness.bursts import connect, receive, subscribe
from harness.node import BINARY, Node, free_port, until
from harness.sse import SSE
from harness.wire import request


SECRET = b"the secret for the tokens of the storm"


def stay(node, stopped, results):
    """Publishes to itself every 5 ms. Sends the sorted milliseconds until each delivery."""
    token = create_token(SECRET, "stayer", 3600)
    subscriber, publisher, times = subscribe(node, "users/stayer", token), connect(node.port), []
    while not stopped.wait(0.005):
        began = time.monotonic()
        publisher.sendall(request("POST", "/v1/topics/users/stayer", {"Authorization": f"Bearer {token}"}, "ping"))
        receive(subscriber, b"ping")
        times.append((time.monotonic() - began) * 1000)
        receive(publisher, b"position")
    results.put(sorted(times))


def arrive(port, context, sessions):
    """All clients connect at once, and subscribe. Returns their connections."""

    def steps(number, connection):
        while True:
            with contextlib.suppress(ssl.SSLWantReadError):
                connection.do_handshake()
                break
            yield
        token = create_token(SECRET, f"u{number}", 3600)
        connection.sendall(
            request("GET", f"/v1/events?topic=users/u{number}", SSE | {"Authorization": f"Bearer {token}"})
        )
        received = b""
        while b"id: " not in received:
            try:
                part = connection.recv(4096)
                assert part, received
                received += part
            except ssl.SSLWantReadError:
                yield

    connections, waiting = [], {}
    with select.epoll() as poller:

        def advance(descriptor):
            if next(waiting[descriptor], "done"):
                poller.unregister(descriptor)
                del waiting[descriptor]

        for number, session in enumerate(sessions):
            plain = socket.create_connection(("127.0.0.1", port))
            plain.setblocking(False)
            connections.append(
                context.wrap_socket(plain, server_hostname="localhost", session=session, do_handshake_on_connect=False)
            )
            waiting[connections[-1].fileno()] = steps(number, connections[-1])
            poller.register(connections[-1], select.EPOLLIN)
            advance(connections[-1].fileno())
        while waiting:
            for descriptor, _ in poller.poll():
                advance(descriptor)
    assert all(connection.session_reused == (session is not None) for connection, session in zip(connections, sessions))
    return connections


def main(count=5000):
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with tempfile.TemporaryDirectory() as name:
        folder, port = pathlib.Path(name), free_port()
        subprocess.run([BINARY, "certificate", "--out", folder, "localhost"], check=True, capture_output=True)
        (folder / "rules").write_text("anyone status\nusers subscribe users/{user}, publish users/{user}\n")
        (folder / "secret").write_bytes(SECRET)
        context = ssl.create_default_context(cafile=folder / "ca.pem")
        options = (
            "--event-loops",
            "1",
            "--https",
            f"127.0.0.1:{port}",
            "--certificate",
            folder / "node.pem",
            "--key",
            folder / "node-key.pem",
            "--access",
            folder / "rules",
            "--jwt-secret-file",
            folder / "secret",
        )
        with Node(*options) as node:
            sessions = [None] * count
            for kind in ("full handshakes", "resumed handshakes"):
                stopped, results = multiprocessing.Event(), multiprocessing.SimpleQueue()
                stayer = multiprocessing.Process(target=stay, args=(node, stopped, results))
                stayer.start()
                began, used = time.monotonic(), node.processor_time()
                connections = arrive(port, context, sessions)
                seconds, used = time.monotonic() - began, node.processor_time() - used
                stopped.set()
                times = results.get()
                stayer.join()
                print(
                    f"{kind}: {count} clients in {seconds:.1f} s, {used / count * 1000:.2f} ms of CPU time each; a subscriber that stays waits",
                    f"{times[len(times) // 2]:.1f} ms (p50), {times[len(times) * 99 // 100]:.1f} ms (p99), {times[-1]:.1f} ms (max)",
                    flush=True,
                )
                sessions = [connection.session for connection in connections]
                for connection in connections:
                    connection.close()
                # Otherwise the resumed handshakes would be charged for closing the full ones.
                until(lambda: node.metric('tidings_connections{transport="sse"}') == 0, 60, "the connections to end")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
