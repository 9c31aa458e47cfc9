#!/usr/bin/python3 -B
"""Attacks all brokers of a cluster with expensive reads and bursts, and measures how long the publishes of another client take meanwhile.
usage: Tests/Benchmarks/measure_elections.py

It fails if there is an election. It needs an idle machine: brokers that get no processor time cannot answer heartbeats.
"""

import concurrent.futures
import contextlib
import json
import pathlib
import socket
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness.cluster import Cluster

TOPICS = 40_000
# Nearly every topic follows each of these filters to its last level.
FILTERS = ["eve/" + "".join("+/" if bits >> level & 1 else "a/" for level in range(9)) + "7" for bits in range(512)]


def post(node, target, body):
    return node.request("POST", target, json.dumps(body), {"Content-Type": "application/json"}, timeout=60)[0]


def main():
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(Cluster(edges=1, options=("--shards", "1", "--event-loops", "1")))
        edge = cluster.edges[0]
        for first in range(0, TOPICS, 2000):
            events = [
                {"topic": f"eve/a/a/a/a/a/a/a/a/a/{number}", "data": 1, "retain": True}
                for number in range(first, first + 2000)
            ]
            assert post(edge, "/v1/publish", events) == 200
        for broker in cluster.brokers:
            for number in range(100):
                reader = stack.enter_context(socket.create_connection(("127.0.0.1", broker.port)))
                reader.sendall(
                    f"GET /v1/events?topic=all&topic={number} HTTP/1.1\r\nHost: localhost\r\nAccept: application/x-ndjson\r\n\r\n".encode()
                )
                reader.recv(4096)

        def term():
            return edge.status()["shards"][0]["term"]

        before = term()
        pool = stack.enter_context(concurrent.futures.ThreadPoolExecutor(12))
        attacks = []
        for broker in cluster.brokers:
            attacks.append(
                pool.submit(post, broker, "/v1/publish", [{"topic": "all", "data": 1, "stored": False}] * 10_000)
            )
            attacks += [pool.submit(post, broker, "/v1/events", {"topics": FILTERS, "last": 1}) for _ in range(3)]
        delays = []
        while not all(attack.done() for attack in attacks):
            began = time.monotonic()
            edge.publish("ann/1", "x")
            delays.append(time.monotonic() - began)
            time.sleep(0.02)
        elections = term() - before
        delays.sort()
        print(
            f"the attacks were answered with {sorted({attack.result() for attack in attacks})}; {elections} elections"
        )
        print(
            f"{len(delays)} publishes: median {delays[len(delays) // 2] * 1000:.0f} ms, longest {delays[-1] * 1000:.0f} ms"
        )
        assert elections == 0


if __name__ == "__main__":
    main()
