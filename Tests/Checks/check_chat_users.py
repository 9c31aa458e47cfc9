#!/usr/bin/python3 -B
"""Lets 100,000 users write under the chat rule of docs/operate/retention.md, on a node with 256 MiB.

No user may be refused, and the node must stay within its memory, also when it starts again. TIDINGS_BINARY selects the program.
"""

import argparse
import json
import pathlib
import re
import sys
import tempfile

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness.guarded import GuardedNode, bearer
from harness.node import ROOT
from harness.wire import Wire, request

MiB = 1 << 20
MEMORY = 256
ROOMS = 10_000
AT_ONCE = 50


def chat(node, users, rooms):
    """Each user writes one message in each of its rooms. Returns how many of them were refused."""

    def messages(user):
        events = [{"topic": f"chat/{(user * 7 + room * 131) % ROOMS}", "data": "x" * 100} for room in range(rooms)]
        return request("POST", "/v1/publish", bearer(f"user-{user}"), json.dumps(events))

    refused = 0
    with Wire(node.port, 60) as wire:
        for first in range(0, len(users), AT_ONCE):
            part = users[first : first + AT_ONCE]
            wire.send(b"".join(map(messages, part)))
            refused += sum(wire.response().status != 200 for _ in part)
    return refused


def main():
    parser = argparse.ArgumentParser(
        prog="Tests/Checks/check_chat_users.py",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--users", type=int, default=100_000, help="default: 100000")
    parser.add_argument("--rooms", type=int, default=30, help="in how many rooms each user writes (default: 30)")
    arguments = parser.parse_args()
    rule = re.search(r'"(chat/#=[^"]*/user)"', (ROOT / "docs/operate/retention.md").read_text())[1]
    options = ("--memory", f"{MEMORY}MiB", "--topic-retention", rule)
    with tempfile.TemporaryDirectory() as folder, GuardedNode(folder, *options, rules="users publish chat/#") as node:
        refused = chat(node, range(arguments.users), arguments.rooms)
        peaks = [node.peak_memory() // MiB]
        for stop in (node.kill, node.terminate):
            stop()
            node.start()
            refused += chat(node, range(AT_ONCE), 1)
            peaks.append(node.peak_memory() // MiB)
    print(f"{refused} of {arguments.users} users refused; peaks while writing and in two starts: {peaks} MiB")
    return refused > 0 or max(peaks) >= MEMORY


if __name__ == "__main__":
    sys.exit(int(main()))
