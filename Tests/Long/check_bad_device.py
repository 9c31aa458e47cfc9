#!/usr/bin/python3 -B
"""One device publishes bad readings on 10,000 topics. A webhook, a consumer and a group must go on for 200 other devices.

The receiver refuses the bad readings, and the worker gives them up. TIDINGS_BINARY selects the program.
"""

import argparse
import concurrent.futures
import json
import pathlib
import sys
import tempfile
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness.guarded import ADMIN, GuardedNode, bearer
from harness.node import until
from harness.webhook_load import receiver

DEVICES = 200
# What a fleet can wait for its readings, and an operator for the failures. In seconds.
DELAY = 30
PATIENCE = 600


def post(node, path, headers, value):
    status, _, body = node.request("POST", path, json.dumps(value), headers, timeout=60)
    assert status < 300, body


def read(node, query, handle):
    """Polls until it has the readings of all devices."""
    good = set()
    while len(good) < DEVICES:
        events = node.json(f"/v1/events?topic=devices/%23&{query}&wait={DELAY}", ADMIN)["events"]
        good |= {event["topic"] for event in events if event["data"] == "good"}
        handle(events)


def main():
    parser = argparse.ArgumentParser(
        prog="Tests/Long/check_bad_device.py", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--topics", type=int, default=10_000, help="default: 10000")
    count = parser.parse_args().topics

    def finish(event):
        if event["data"] == "good":
            post(node, "/v1/groups/fleet/ack?topic=devices/%23", ADMIN, {"positions": [event["position"]]})
        else:
            post(node, "/v1/groups/fleet/fail?topic=devices/%23", ADMIN, event)

    def work(events):
        """Each answer waits for the next tick of the shard, so one request at a time would take 17 minutes."""
        with concurrent.futures.ThreadPoolExecutor(32) as pool:
            list(pool.map(finish, events))

    def report(what):
        print(f"{what} after {time.monotonic() - began:.1f} s", flush=True)

    with (
        tempfile.TemporaryDirectory() as folder,
        receiver(lambda event: 204 if event["data"] == "good" else 400) as (url, accepted),
        GuardedNode(folder, "--memory", "256MiB", rules="users publish devices/#\nuser admin writes unlimited") as node,
    ):
        post(node, "/v1/webhooks/fleet", ADMIN, {"url": url, "topics": ["devices/#"]})
        for query in ("consumer=fleet", "group=fleet"):
            assert node.get(f"/v1/events?topic=devices/%23&{query}", ADMIN)[0] < 300
        for first in range(0, count, 10_000):
            readings = [{"topic": f"devices/eve/{n}", "data": "bad"} for n in range(first, min(count, first + 10_000))]
            post(node, "/v1/publish", bearer("eve"), readings)
        began = time.monotonic()
        for device in range(DEVICES):
            post(node, "/v1/publish", bearer(f"device-{device}"), [{"topic": f"devices/{device}", "data": "good"}])
        until(lambda: len(accepted) >= DEVICES, DELAY, "the webhook to post the good readings")
        report("the webhook has posted the good readings")
        read(node, "consumer=fleet&limit=1000", lambda events: None)
        report("the consumer has read them")
        until(lambda: node.json("/v1/webhooks/fleet", ADMIN)["givenUp"] >= count, PATIENCE, "the failures")
        report("the webhook has given up the bad ones")
        read(node, "group=fleet&limit=256&ackWait=600", work)
        report("the group has finished all")


if __name__ == "__main__":
    main()
