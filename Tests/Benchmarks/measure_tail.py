#!/usr/bin/python3 -B
"""Measures the slowest messages of a cluster of three nodes, from publish to the last subscriber, beside a bare writer on the same disk.
usage: Tests/Benchmarks/measure_tail.py [SECONDS OF EACH LOAD]

Times count from the moment at which a message is due, so a stall counts for every message that it holds up.
This is not a test.
"""

import collections
import multiprocessing
import os
import pathlib
import resource
import select
import socket
import sys
import tempfile
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness import long_turns
from harness.bursts import connect, subscribe
from harness.cluster import ClusterNode
from harness.faults import FaultyCluster
from harness.wire import request

ClusterNode.heartbeat = ()

Load = collections.namedtuple("Load", "rate size subscribers added_sync_ms")
# Large messages fill segments and cause checkpoints, while the processors have room.
LOADS = [
    Load(300, 16384, 1, 0),
    Load(300, 16384, 1, 2),
    Load(300, 16384, 1, 5),
    Load(1000, 100, 1, 0),
    Load(25, 100, 1000, 0),
]
# The last byte of each payload. Nothing else that a subscriber receives contains it.
END = b"^"


def keep_schedule(schedule, act, finished):
    """Calls `act` with the number of messages that are due, and records when it has finished."""
    done = 0
    while done < len(schedule):
        time.sleep(max(0, schedule[done] - time.monotonic()))
        due = done + 1
        while due < len(schedule) and schedule[due] <= time.monotonic():
            due += 1
        act(due - done)
        finished[done:due] = [time.monotonic()] * (due - done)
        done = due


def read_all(subscribers, publisher, count):
    """Returns when each message has reached its last subscriber."""
    arrivals, received = [0] * count, {subscriber.fileno(): 0 for subscriber in subscribers}
    missing = count * len(subscribers)
    with select.epoll() as poller:
        for connection in (publisher, *subscribers):
            poller.register(connection, select.EPOLLIN)
        while missing:
            for descriptor, _ in poller.poll(30) or sys.exit(f"{missing} deliveries are missing"):
                part = os.read(descriptor, 1 << 16) or sys.exit("the node has closed a connection")
                for _ in range(part.count(END)):
                    arrivals[received[descriptor]] = time.monotonic()
                    received[descriptor] += 1
                    missing -= 1
    return arrivals


def measure(load, seconds, publisher, encode, subscribers):
    payload = END.rjust(load.size, b"x")
    message, start = encode(payload), time.monotonic() + 1
    schedule = [start + number / load.rate for number in range(seconds * load.rate)]
    # The bare writer is due between two messages, so that it takes neither the disk nor a core from them.
    between = [due + 0.75 / load.rate for due in schedule]
    sent, synced = (multiprocessing.RawArray("d", len(schedule)) for _ in range(2))
    publisher.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    with tempfile.TemporaryFile(buffering=0) as file:

        def append(count):
            file.write(payload * count)
            time.sleep(load.added_sync_ms / 1000)
            os.fdatasync(file.fileno())

        tasks = [(schedule, lambda count: publisher.sendall(message * count), sent), (between, append, synced)]
        processes = [
            multiprocessing.get_context("fork").Process(target=keep_schedule, args=task, daemon=True) for task in tasks
        ]
        for process in processes:
            process.start()
        arrivals = read_all(subscribers, publisher, len(schedule))
        for process in processes:
            process.join()
    print(load)
    # A late publisher shows how long this machine lets a process wait for a core.
    for name, ends, starts in (
        ("delivered", arrivals, schedule),
        ("bare writer", synced, between),
        ("sent", sent, schedule),
    ):
        times = sorted((end - due) * 1000 for end, due in zip(ends, starts))
        print(
            f"  {name:12}",
            *(f"p{share * 100:g} {times[int(share * (len(times) - 1))]:.1f}" for share in (0.5, 0.99, 0.999, 1)),
            "ms",
            sep="  ",
        )


def measure_cluster(load, seconds):
    with FaultyCluster(edges=0, shards=1, options=("--log-level", "debug")) as cluster:
        cluster.slow_down_syncs(load.added_sync_ms, reach_disk=True)
        for broker in cluster.brokers:
            broker.wait_for_write_ahead_log()
        # The nodes have started without real syncs.
        os.sync()
        leader = cluster.leader_of(0)
        first, second = (broker for broker in cluster.brokers if broker is not leader)
        subscribers = [subscribe(second, "tail") for _ in range(load.subscribers)]
        measure(
            load,
            seconds,
            connect(first.port),
            lambda payload: request("POST", "/v1/topics/tail", {}, payload),
            subscribers,
        )
        turns = [turn for node in cluster.nodes for turn in long_turns.find(node.whole_log())]
        print(f"  {len(turns)} turns of 10 ms or more:", *sorted(turns)[-3:], flush=True)


if __name__ == "__main__":
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    for each in LOADS:
        measure_cluster(each, int(sys.argv[1]) if len(sys.argv) > 1 else 120)
