#!/usr/bin/python3 -B
"""Keeps a little chat for ever beside a flood of telemetry that is kept for seconds, and prints what that costs the three brokers.
usage: Tests/Benchmarks/measure_retention.py [SECONDS [MEGABYTES_PER_SECOND]]
"""

import json
import pathlib
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness.cluster import Cluster
from harness.stored import JSON

KEPT_SECONDS = 5
BATCH = json.dumps([{"topic": f"telemetry/{device}", "data": "x" * 1000} for device in range(200)])


def measure(seconds=90, megabytes=20):
    rules = f"chat/#=forever,telemetry/#={KEPT_SECONDS}s"
    with Cluster(edges=0, shards=1, broker_options=("--topic-retention", rules)) as cluster:
        leader, waits, largest = cluster.leader_of(0), [], 0
        began, rounds = time.monotonic(), seconds * megabytes * 5
        for number in range(rounds):
            time.sleep(max(0, began + number / megabytes / 5 - time.monotonic()))
            assert leader.request("POST", "/v1/publish", BATCH, JSON)[0] == 200
            sent = time.monotonic()
            position = leader.publish(f"chat/{number % 10}", "x" * 100)["position"]
            waits.append(1000 * (time.monotonic() - sent))
            if number == 500:
                early = position
            if number % 50 == 0:
                largest = max(largest, leader.metric("tidings_journal_bytes"))
        published = rounds * 200 * 1000
        print(
            f"{published / 1e6:.0f} MB in {time.monotonic() - began:.0f} s; the log had at most {largest / 1e6:.0f} MB, for {KEPT_SECONDS * megabytes} MB that are kept"
        )
        waits.sort()
        print(
            f"a publish to the chat took {waits[len(waits) // 2]:.1f} ms, one in a hundred {waits[len(waits) * 99 // 100]:.0f} ms, and at most {waits[-1]:.0f} ms"
        )
        print(f"the leader has written {leader.written_bytes() / published:.2f} bytes for each byte of payload")
        sent = time.monotonic()
        page = leader.json(f"/v1/history?topic=chat/0&before={early}&limit=50")["events"]
        print(f"the oldest {len(page)} messages of a room took {1000 * (time.monotonic() - sent):.1f} ms")


if __name__ == "__main__":
    measure(*map(int, sys.argv[1:]))
