#!/usr/bin/python3 -B
"""Lists, searches and disconnects many MQTT clients, and measures how long that takes and how much it delays a publisher.
usage: Tests/Long/measure_client_list.py [CLIENTS [EVENT_LOOPS]]

Connects CLIENTS (15,000) to one node with EVENT_LOOPS (1). Fails unless each client is listed once, and each connect is an event or is counted as skipped.
"""

import concurrent.futures
import json
import pathlib
import resource
import socket
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness.mqtt import wire
from harness.node import Node, free_port
from harness.sse import SSEStream

CLIENTS = int(sys.argv[1]) if len(sys.argv) > 1 else 15_000
EVENT_LOOPS = sys.argv[2] if len(sys.argv) > 2 else "1"


def connect(port, number):
    # One address has too few ports for all clients.
    client = socket.create_connection(("127.0.0.1", port), 30, (f"127.0.1.{1 + number // 10_000}", 0))
    client.sendall(wire.connect(f"device-{number}", keep_alive=0))
    assert client.recv(200)[3] == 0
    return client


def count_connects(events):
    published = skipped = 0
    while published + skipped < CLIENTS:
        event = json.loads(events.message()[2])
        published += event.get("clientId", "").startswith("device-")
        skipped += event.get("count", 0)
    return published, skipped


def list_all(node):
    names, after = [], ""
    while after is not None:
        page = node.json(f"/v1/clients?transport=mqtt&after={after}")
        assert "missing" not in page, page["missing"]
        names += [client["clientId"] for client in page["items"]]
        after = page.get("next")
    return names


def measure(title, pool, node, action):
    """Runs the action while a publisher sends one message after the other."""
    began, slowest, result = time.monotonic(), 0, pool.submit(action)
    while not result.done():
        sent = time.monotonic()
        node.publish("probe", "x")
        slowest = max(slowest, time.monotonic() - sent)
    print(f"{title}: {(time.monotonic() - began) * 1000:.0f} ms; slowest publish meanwhile: {slowest * 1000:.1f} ms", flush=True)
    return result.result()


def main():
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    port = free_port()
    with concurrent.futures.ThreadPoolExecutor() as pool, Node("--mqtt", f"127.0.0.1:{port}", "--reactors", EVENT_LOOPS) as node:
        counted = pool.submit(count_connects, SSEStream(node.port, "topic=$tidings/clients").wait_for_start())
        clients = [connect(port, number) for number in range(CLIENTS)]
        published, skipped = counted.result()
        print(f"{len(clients)} clients: {published} events, {skipped} skipped")
        assert published + skipped == CLIENTS
        measure("nothing", pool, node, lambda: time.sleep(1))
        measure("the first page", pool, node, lambda: node.json("/v1/clients?limit=100"))
        last = f"device-{CLIENTS - 1}"
        assert len(measure("a search", pool, node, lambda: node.json(f"/v1/clients?search={last}"))["items"]) == 1
        assert sorted(measure("all pages", pool, node, lambda: list_all(node))) == sorted(f"device-{number}" for number in range(CLIENTS))
        assert measure("a disconnect", pool, node, lambda: node.request("DELETE", f"/v1/clients?clientId={last}"))[2] == b'{"disconnected":1}'


main()
