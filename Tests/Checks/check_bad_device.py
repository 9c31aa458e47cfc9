#!/usr/bin/python3 -B
"""One device publishes bad readings on 10,000 topics. A webhook, a consumer and a group must go on for 200 other devices.

The receiver refuses the bad readings. The worker of one group gives them up, and that of another never answers them.
 TIDINGS_BINARY selects the program.
"""

import argparse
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
    good, end = set(), time.monotonic() + DELAY
    while len(good) < DEVICES:
        assert time.monotonic() < end, f"{query} has {len(good)} of {DEVICES} good readings after {DELAY} s"
        events = node.json(f"/v1/events?topic=devices/%23&{query}&wait={DELAY}", ADMIN)["events"]
        good |= {event["topic"] for event in events if event["data"] == "good"}
        handle(events)


def main():
    parser = argparse.ArgumentParser(
        prog="Tests/Checks/check_bad_device.py",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--topics", type=int, default=10_000, help="default: 10000")
    parser.add_argument("--memory", default="256MiB", help="default: 256MiB")
    arguments = parser.parse_args()
    count = arguments.topics

    def acknowledge(group, events):
        if positions := [event["position"] for event in events if event["data"] == "good"]:
            post(node, f"/v1/groups/{group}/ack?topic=devices/%23", ADMIN, {"positions": positions})

    def give_up(events):
        acknowledge("fleet", events)
        for event in events:
            if event["data"] == "bad":
                post(node, "/v1/groups/fleet/fail?topic=devices/%23", ADMIN, event)

    def report(what):
        print(f"{what} after {time.monotonic() - began:.1f} s", flush=True)

    with (
        tempfile.TemporaryDirectory() as folder,
        receiver(lambda event: 204 if event["data"] == "good" else 400) as (url, accepted),
        GuardedNode(
            folder, "--memory", arguments.memory, rules="users publish devices/#\nuser admin writes unlimited"
        ) as node,
    ):
        post(node, "/v1/webhooks/fleet", ADMIN, {"url": url, "topics": ["devices/#"]})
        for query in ("consumer=fleet", "group=fleet", "group=silent"):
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
        read(node, "group=fleet&limit=16&ackWait=600", give_up)
        report("the worker that gives up has had them")
        read(node, "group=silent&limit=256&ackWait=2", lambda events: acknowledge("silent", events))
        report("the worker that does not answer has had them")
        until(lambda: node.json("/v1/webhooks/fleet", ADMIN)["givenUp"] >= count, PATIENCE, "the failures")
        report("the webhook has given up the bad ones")


if __name__ == "__main__":
    main()
