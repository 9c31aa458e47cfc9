#!/usr/bin/python3 -B
"""Measures how long the lists of topics and consumers take, and how long a publish waits meanwhile.
usage: Tests/Long/measure_topics.py [TOPICS [CONSUMERS]]

Creates TOPICS (1,000,000) topics and CONSUMERS (2,000) consumers on one node. This is not a test.
"""

import json
import pathlib
import sys
import threading
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness.node import Node

BATCH = 5000
LISTS = (
    "/v1/cluster/topics?limit=100", "/v1/cluster/topics?sort=rate&limit=10", "/v1/cluster/topics?search=777", "/v1/cluster/tree?prefix=fleet/&limit=100",
    "/v1/consumers?sort=lag&limit=100")


def slowest_publish(node, while_running):
    slowest = 0
    while while_running.is_alive():
        start = time.monotonic()
        node.publish("probe", "x")
        slowest = max(slowest, time.monotonic() - start)
    return slowest


def main(topics=1_000_000, consumers=2000):
    with Node("--durability", "memory") as node:
        for number in range(consumers):
            node.get(f"/v1/events?consumer=c{number}&topic=fleet/{number}/%23&ack=explicit")
        for first in range(0, topics, BATCH):
            batch = [{"topic": f"fleet/{number // 10}/{number % 10}", "data": "x"} for number in range(first, min(first + BATCH, topics))]
            assert node.request("POST", "/v1/publish", json.dumps(batch), timeout=60)[0] == 200
        for path in LISTS:
            answers, start = [], time.monotonic()
            listing = threading.Thread(target=lambda: answers.append(node.get(path, timeout=120)[0]))
            listing.start()
            slowest = slowest_publish(node, listing)
            assert answers == [200], answers
            print(f"{path:50} {(time.monotonic() - start) * 1000:7.0f} ms, slowest publish {slowest * 1000:5.1f} ms", flush=True)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
