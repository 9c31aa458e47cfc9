#!/usr/bin/python3 -B
"""Changes the retention rules of a cluster as fast as it can, while each sync takes 20 ms. Nothing may go that every version of the rules keeps."""

import argparse
import itertools
import json
import pathlib
import random
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness.faults import FaultyCluster
from harness.node import until
from harness.splitting import set_rules
from harness.stored import JSON, read

SYNC_MILLISECONDS = 20
MESSAGE_BYTES = 2000
BATCH = 250
TIMEOUT = 300


def fill(node, megabytes):
    """Returns the number of messages that must stay."""
    count = megabytes * 1_000_000 // MESSAGE_BYTES
    for first in range(0, count, BATCH):
        events = [{"topic": "audit/1", "data": f"{first + index:<{MESSAGE_BYTES}}"} for index in range(BATCH)]
        events.append({"topic": "typing/1", "data": "x"})
        status, _, body = node.request("POST", "/v1/publish", json.dumps(events), JSON, timeout=TIMEOUT)
        assert (status, json.loads(body)["failed"]) == (200, 0), body
    return count


def versions(choices):
    """Other filters make the leader count the log. Other orders need no preview, so they arrive during that count."""
    for level in itertools.cycle("#+"):
        rules = [f"typing/{level}=1s", f"audit/{level}=forever"]
        for _ in range(choices.randint(2, 6)):
            yield ",".join(rules)
            rules.reverse()
        yield "none"


def count_kept(node):
    count, start = 0, "since=earliest"
    while (page := node.json(f"/v1/events?topic=audit/1&{start}"))["events"]:
        for event in page["events"]:
            assert int(event["data"]) == count, f"message {count} is gone"
            count += 1
        start = "cursor=" + page["cursor"]
    return count


def check(seconds, megabytes, seed):
    print(f"seed {seed}", flush=True)
    with FaultyCluster(edges=1, shards=1, broker_options=("--retention", "30d,1TiB")) as cluster:
        edge = cluster.edges[0]
        stored = fill(edge, megabytes)
        cluster.slow_down_syncs(SYNC_MILLISECONDS)
        changes, rules, end = 0, versions(random.Random(seed)), time.monotonic() + seconds
        while time.monotonic() < end:
            set_rules(edge, next(rules))
            changes += 1
        # This message expires only when the last count has ended.
        edge.publish("typing/1", "x")
        set_rules(edge, "typing/1=1s,audit/1=forever")
        until(lambda: not read(edge, "typing/1"), TIMEOUT, "the last rules to apply")
        kept = count_kept(edge)
    print(f"{changes} changes in {seconds} s have kept {kept} of {stored} messages")
    return kept == stored


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seconds", type=int, help="for how long the rules change")
    parser.add_argument("megabytes", type=int, help="the size of the log")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    arguments = parser.parse_args()
    sys.exit(0 if check(arguments.seconds, arguments.megabytes, arguments.seed) else 1)
