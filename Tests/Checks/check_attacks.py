#!/usr/bin/python3 -B
"""Runs each attack on the limits on a node of its own, beside the users of the tutorials.

These are a public page with 100 viewers, a device, a gateway, an editor, a chat and a stream of answers. None may be refused
or wait for long, and process and sockets must stay within the memory. TIDINGS_BINARY selects the program.
"""

import argparse
import concurrent.futures
import contextlib
import itertools
import json
import pathlib
import resource
import sys
import tempfile
import threading
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))
sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System/process"))

import test_anonymous_clients as anonymous
from harness.guarded import ADMIN, TEXT, bearer, token
from harness.node import until
from harness.webhook_load import receiver
from harness.wire import Wire, request

MiB = 1 << 20
# The longest that a round of the honest users may take, in seconds.
PATIENCE = 5
# As in the tutorials, everybody has a limit. The gateway needs more than a person.
RULES = "anyone subscribe news/#\nusers writes 100MiB/day\nuser gateway writes 10GiB/day\n"
OWN = {"publish": ["own/#"], "subscribe": ["own/#"]}


def write_honestly(node, is_ready, is_over):
    """Each user writes and waits for the answer, ten times a second. Returns the longest round."""
    device, gateway = node.device(token("device", **OWN)), node.device(token("gateway", **OWN))
    editor, backend = node.websocket(bearer("editor", **OWN)), Wire(node.port, 30)
    longest = 0
    with device, gateway, backend, contextlib.closing(editor):
        for number in itertools.count():
            began = time.monotonic()
            assert device.publish("own/device", b"x" * 100, qos=1) == 0
            assert gateway.publish(f"own/sensors/{number % 100}", b"x" * 5000, qos=1) == 0
            editor.send({"op": "publish", "ref": number, "topic": "own/drawing", "data": "x" * 900})
            editor.message("published")
            for user, topic in (("member", "own/chat"), ("model", f"own/answers/{number // 100}")):
                backend.send(request("POST", f"/v1/topics/{topic}", bearer(user, **OWN) | TEXT, "Hello"))
                assert backend.response().status == 200
            longest = max(longest, time.monotonic() - began)
            is_ready.set()
            if is_over.wait(0.1):
                return longest


def expect_notice(node, text):
    until(lambda: text in " ".join(node.json("/v1/cluster", ADMIN)["cluster"]["notices"]), 20, f"a notice with {text}")


def publish(node, user, events):
    return node.request("POST", "/v1/publish", json.dumps(events), bearer(user, **OWN), timeout=60)


def bad_device(start):
    """check_bad_device.py has the same for a consumer and for groups."""
    node = start(0).node
    with receiver(lambda event: 400 if event["data"] == "bad" else 204) as (url, accepted):
        hook = json.dumps({"url": url, "topics": ["own/fleet/#"]})
        assert node.request("POST", "/v1/webhooks/fleet", hook, ADMIN)[0] < 300
        publish(node, "eve", [{"topic": f"own/fleet/eve/{n}", "data": "bad"} for n in range(10_000)])
        for device in range(200):
            publish(node, f"device-{device}", [{"topic": f"own/fleet/{device}", "data": "good"}])
        until(lambda: len(accepted) >= 200, 30, "the good readings")


def flood(start):
    node = start(0, "--retention", "24h,256MiB").node
    node.publish("own/kept", "first", bearer("ann", **OWN))
    assert 429 in (node.request("POST", "/v1/topics/own/eve", b"x" * MiB, bearer("eve", **OWN))[0] for _ in range(300))
    expect_notice(node, "has refused user:eve")
    assert node.history("own/kept")


def unstored(start):
    page = start(0)
    headers = bearer("eve", **OWN) | {"Tidings-Stored": "false"}
    with Wire(page.node.port, 60) as wire:
        for _ in range(300):
            wire.send(request("POST", "/v1/topics/own/noise", headers, b"x" * MiB)).response()
            page.measure()


def many_users(start):
    """check_chat_users.py has 100,000 of them, and restarts the node."""
    page = start(0, "--topic-retention", "own/rooms/#=365d:10GiB:100MiB/user")
    with Wire(page.node.port, 60) as wire:
        for first in range(0, 40_000, 50):
            for user in range(first, first + 50):
                wire.send(request("POST", f"/v1/topics/own/rooms/{user % 1000}", bearer(f"u{user}", **OWN), "Hello"))
            assert {wire.response().status for _ in range(50)} == {200}


ATTACKS = {
    "bad-device": bad_device,
    "flood": flood,
    "unstored": unstored,
    "many-users": many_users,
    "silent-sockets": anonymous.test_silent_sockets,
    "guests": anonymous.test_guests,
    "filters": lambda start: anonymous.test_filters(start, start.memory),
    "downloads": lambda start: anonymous.test_unread_downloads(start, start.memory, False),
} | {
    f"{kind}s": lambda start, kind=kind: anonymous.test_stored_state(start, kind)
    for kind in ("session", "consumer", "group", "value")
}


class Run(contextlib.ExitStack):
    """An attack calls it for its node. That gets the memory of the run, whichever the attack names."""

    def __init__(self, memory):
        super().__init__()
        self.memory, self.is_over = memory, threading.Event()

    def __call__(self, _, *options):
        self.page = anonymous.Page(
            self.enter_context(tempfile.TemporaryDirectory()), self, self.memory, *options, rules=RULES
        )
        pool, is_ready = self.enter_context(concurrent.futures.ThreadPoolExecutor(1)), threading.Event()
        self.callback(self.is_over.set)
        self.users = pool.submit(write_honestly, self.page.node, is_ready, self.is_over)
        until(lambda: is_ready.is_set() or self.users.done(), 30, "the honest users")
        return self.page

    def check(self):
        self.is_over.set()
        longest, page = self.users.result(), self.page
        page.measure()
        page.node.publish("news/today", "the end", bearer("editor", publish=["news/#"]) | TEXT)
        for viewer in page.viewers[:100]:
            viewer.read_until(b"the end")
        peak = max(page.peak, page.node.peak_memory())
        assert longest < PATIENCE and peak < page.memory, (longest, peak)
        return f"at most {peak // MiB} MiB, and {longest:.2f} s for a round of the honest users"


def main():
    parser = argparse.ArgumentParser(
        prog="Tests/Checks/check_attacks.py",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("attacks", nargs="*", help=f"default: {' '.join(ATTACKS)}")
    parser.add_argument("--memory", type=int, nargs="+", default=[256, 512], help="in MiB (default: 256 512)")
    arguments = parser.parse_args()
    if unknown := set(arguments.attacks) - set(ATTACKS):
        parser.error(f"there is no attack '{min(unknown)}'")
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    for memory, name in itertools.product(arguments.memory, arguments.attacks or ATTACKS):
        began = time.monotonic()
        with Run(memory) as run:
            ATTACKS[name](run)
            print(f"{name} with {memory} MiB: {run.check()} ({time.monotonic() - began:.0f} s)", flush=True)


if __name__ == "__main__":
    main()
