#!/usr/bin/python3 -B
"""Measures whether a webhook keeps up with a receiver that needs 20 ms, while the broker that runs it is killed every 15 s.
usage: Tests/Benchmarks/measure_webhook.py [MESSAGES PER SECOND] [TOPICS] [SECONDS]

It fails if a message comes out of order or not at all, or if the webhook is more than 5 s behind at the end. docs/guides/webhooks.md contains the results.
"""

import concurrent.futures
import json
import pathlib
import statistics
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness.cluster import Cluster
from harness.node import until
from harness.webhook_load import SlowReceiver, publish_steadily

KILL_EVERY = 15  # seconds


def main(rate=1000, topics=500, seconds=60):
    count = rate * seconds
    with (
        SlowReceiver(0.02) as receiver,
        Cluster(edges=1, shards=1) as cluster,
        concurrent.futures.ThreadPoolExecutor() as pool,
    ):
        edge = cluster.edges[0]
        assert (
            edge.request("POST", "/v1/webhooks/load", json.dumps({"url": receiver.url, "topics": ["load/#"]}))[0] == 201
        )
        publishing = pool.submit(publish_steadily, edge, topics, rate, count)
        kills = range(rate * KILL_EVERY, count, rate * KILL_EVERY)
        for accepted in kills:
            until(lambda: len(receiver.lags) >= accepted, 10 * KILL_EVERY, f"{accepted} messages")
            leader = cluster.leader_of(0)
            leader.kill()
            leader.start()
        late = publishing.result()
        until(lambda: len(receiver.lags) == count, 60, "all messages")
        lags = receiver.lags
        print(
            f"{count:,} messages on {topics} topics, {len(kills)} brokers killed: {len(receiver.too_early)} out of order, {receiver.requests - count} repeated"
        )
        print(
            f"lag: median {statistics.median(lags):.2f} s, longest {max(lags):.1f} s, at the end {lags[-1]:.2f} s; up to {receiver.most_running} requests at once"
        )
        print(f"at the end, the publisher itself was {late:.2f} s late")
        assert not receiver.too_early and lags[-1] < 5


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
