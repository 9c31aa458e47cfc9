#!/usr/bin/python3 -B
"""Fills a node with each kind of state in the table of docs/operate/sizing.md, and compares what it holds with what the page says.

Each row gets a new node, which must also stay within its memory. TIDINGS_BINARY selects the program.
"""

import argparse
import contextlib
import itertools
import json
import pathlib
import re
import resource
import sys
import tempfile

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness import mqtt_packets as mqtt, pusher_members
from harness.guarded import TEXT, GuardedNode, bearer, token
from harness.node import ROOT, until
from harness.pusher_clients import SHOP, Page
from harness.sse import SSE
from harness.wire import Wire, request

MiB = 1 << 20
PERMISSIONS = {"server": True, "manage": ["#"], "subscribe": ["#"]}
SERVER = bearer("application", **PERMISSIONS)
# The rooms or channels of one user.
ROOMS = 20
# One address would run out of ports.
SOURCES = itertools.cycle(f"127.1.0.{number}" for number in range(1, 251))


def fill(add, size, most):
    """Calls `add` with ranges of this size until it has added fewer than that. Returns how many it has added."""
    count = 0
    while count < most:
        count += (added := add(range(count, count + size)))
        if added < size:
            break
    return count


def publish(node, events, headers=SERVER):
    status, _, body = node.request("POST", "/v1/publish", json.dumps(events), headers, timeout=60)
    assert status in (200, 207), body
    return [result for result in json.loads(body)["results"] if "error" not in result]


def successes(node, requests):
    with Wire(node.port, 60) as wire:
        wire.send(b"".join(requests))
        return sum(wire.response().status < 300 for _ in requests)


# -- The rows. Each function returns how many the node holds, and stops at about `most`.


def topics(node, stack, most):
    return fill(
        lambda numbers: len(publish(node, [{"topic": f"sensors/{number:022}", "data": 1} for number in numbers])),
        1000,
        most,
    )


def values(node, stack, most):
    return fill(
        lambda numbers: len(
            publish(node, [{"topic": f"pages/{number}", "data": "x" * 10_000, "retain": True} for number in numbers])
        ),
        50,
        most,
    )


def sessions(node, stack, most):
    def add(numbers):
        with contextlib.ExitStack() as batch:
            devices = [
                batch.enter_context(mqtt.RawConnection(node.ports["mqtt"], timeout=60, source=next(SOURCES)))
                for _ in numbers
            ]
            for name, device in zip((f"device-{number}" for number in numbers), devices):
                device.send(
                    mqtt.connect(name, clean=False, session_expiry=86_400, user="", password=token(name))
                    + mqtt.subscribe(1, (f"commands/{name}", 1))
                )
            return sum(device.packet().code == 0 and device.packet().codes == [1] for device in devices)

    return fill(add, 100, most)


def keys(node, stack, most):
    """Counts the newest keys that are still known."""

    def duplicates(first):
        events = [{"topic": "orders", "data": 1, "key": f"{number:036}"} for number in range(first, first + 500)]
        return sum(
            result["duplicate"]
            for result in publish(node, events, bearer(f"service-{first // 500 % 20}", **PERMISSIONS))
        )

    batches = range(0, most, 500)
    assert sum(map(duplicates, batches)) == 0
    return sum(itertools.takewhile(lambda count: count == 500, map(duplicates, reversed(batches))))


def members(node, stack, most):
    def enter(first):
        socket = stack.enter_context(contextlib.closing(node.websocket(bearer(f"user-{first}"))))
        socket.message("welcome")
        for number in range(first, first + ROOMS):
            socket.send({"op": "presence", "topic": f"rooms/{number % (most // 20)}", "member": {}})
        return socket

    def add(numbers):
        """Many users enter at once, because a confirmation takes a moment."""
        return sum(
            socket.message()["op"] == "entered" for socket in list(map(enter, numbers[::ROOMS])) for _ in range(ROOMS)
        )

    return fill(add, 25 * ROOMS, most)


def consumers(node, stack, most):
    return fill(
        lambda numbers: successes(
            node, [request("GET", f"/v1/events?topic=orders&consumer=service-{number}", SERVER) for number in numbers]
        ),
        100,
        most,
    )


def producers(node, stack, most):
    def add(numbers):
        path = f"/v1/streams/runs/{numbers[0]}"
        first = {"Producer-Epoch": "0", "Producer-Seq": "0"} | SERVER | TEXT
        return successes(node, [request("PUT", path, SERVER | TEXT, "")]) and successes(
            node, [request("POST", path, first | {"Producer-Id": f"worker-{number}"}, "x") for number in numbers]
        )

    return fill(add, 50, most)


def connections(node, stack, most):
    def add(numbers):
        wire = stack.enter_context(Wire(node.port, 60, source=next(SOURCES)))
        return (
            wire.send(request("GET", "/v1/events?topic=rooms/1", bearer(f"user-{numbers[0]}") | SSE)).head().status
            == 200
        )

    return fill(add, 1, most)


def pusher(node, stack, most, members_per_channel):
    """Counts the members up to the first whose channel or webhooks were left out."""
    joined = []

    def add(numbers):
        with contextlib.suppress(ConnectionError):
            page, user = stack.enter_context(contextlib.closing(Page(node))), numbers[0] // ROOMS
            channels = pusher_members.join(
                page, str(user), [f"presence-room-{user // members_per_channel}-{number}" for number in range(ROOMS)]
            )
            if not node.metric("tidings_presence_rows_dropped_total"):
                joined.extend((channel, str(user)) for channel in channels)
                return len(channels)
        return 0

    with pusher_members.webhook(node) as events:
        count = fill(add, ROOMS, most)
        until(lambda: len(events["member_added"]) >= count, 600, "the webhooks of all members")
        until(
            lambda: (
                events["member_added"] >= set(joined)
                and events["channel_occupied"] >= {(channel, None) for channel, _ in joined}
            ),
            600,
            "all webhooks",
        )
    return count


ROWS = {
    "topics": topics,
    "current values": values,
    "MQTT sessions": sessions,
    "idempotency keys": keys,
    "members of presence": members,
    "consumers": consumers,
    "producers": producers,
    "connections": connections,
    "members of Pusher": lambda *arguments: pusher(*arguments, 20),
    "channels of Pusher": lambda *arguments: pusher(*arguments, 1),
}


def promises():
    """Returns the number that the page gives for 1 GiB, for each row."""
    table = re.search(r"\| with 1 GiB.*\n.*\n((?:\|.*\n)+)", (ROOT / "docs/operate/sizing.md").read_text())[1]
    found = {}
    for state, number in re.findall(r"(?m)^\| (.*?) \|.*\| (.*?) \|$", table):
        [name] = [name for name in ROWS if state.startswith(name)]
        found[name] = int(number.replace(",", ""))
    assert found.keys() == ROWS.keys(), "the table of sizing.md has lost a row"
    return found


def main():
    parser = argparse.ArgumentParser(
        prog="Tests/Checks/check_sizing.py", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--memory",
        type=int,
        default=1024,
        metavar="MIB",
        help="measure a smaller node, and scale the results (default: 1024)",
    )
    parser.add_argument("rows", nargs="*", metavar="ROW", help=f"measure only these of: {', '.join(ROWS)}")
    arguments = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    promised, scale, failures = promises(), 1024 / arguments.memory, 0
    for name in arguments.rows or ROWS:
        with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
            node = stack.enter_context(
                GuardedNode(
                    folder,
                    "--memory",
                    f"{arguments.memory}MiB",
                    rules="users subscribe rooms/#, subscribe commands/{user}",
                    applications={"shop": SHOP},
                )
            )
            held = int(scale * ROWS[name](node, stack, int(1.25 * promised[name] / scale)))
            peak = node.peak_memory() // MiB
        has_passed = held >= promised[name] and peak < arguments.memory
        failures += not has_passed
        print(
            f"{name:20} {held:9,} of {promised[name]:9,} in 1 GiB; peak {peak} of {arguments.memory} MiB  {'passed' if has_passed else 'FAILED'}",
            flush=True,
        )
    return failures > 0


if __name__ == "__main__":
    sys.exit(int(main()))
