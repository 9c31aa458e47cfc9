#!/usr/bin/python3 -B
"""Measures what the links between brokers and edges cost with many event loops.

rooms     CPU time of each thread of a broker for a message to a room that has a member on every event loop of every edge.
          The busiest thread is what limits a broker on a large machine.
idle      link messages of an edge whose clients watch presence and are silent, with eight event loops and with one.
unwanted  link messages that an edge receives while 100 messages a second go to topics that none of its clients reads.

It compares the programs in one run. This is not a test, but it fails if a message is missing.
"""

import argparse
import collections
import contextlib
import os
import pathlib
import re
import socket
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from comparison import print_table
from harness.bursts import connect, receive
from harness.cluster import Cluster, ClusterNode
from harness.node import BINARY
from harness.sse import SSE
from harness.threads import thread_times
from harness.wire import request

ClusterNode.heartbeat = ()
ROOMS = [f"rooms/{number}" for number in range(64)]
# The last byte of each payload. Nothing else that a subscriber receives contains it.
END = b"^"


def make_cluster(program, options, edges, edge_loops, shards):
    cluster = Cluster(
        brokers=options.brokers,
        edges=edges,
        shards=shards,
        broker_options=("--event-loops", str(options.broker_loops)),
        edge_options=("--event-loops", str(edge_loops)),
    )
    for node in cluster.nodes:
        node.program = program
    return cluster


def loops_by_client_port(node):
    """The epoll descriptor that watches each connection of a client. Each event loop has its own."""
    process, loops = pathlib.Path(f"/proc/{node.process.pid}"), {}
    for descriptor in (process / "fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            if "eventpoll" in os.readlink(descriptor):
                for inode in re.findall(r" ino:(\w+)", (process / "fdinfo" / descriptor.name).read_text()):
                    loops[int(inode, 16)] = descriptor.name
    sockets = [line.split() for line in (process / "net/tcp").read_text().splitlines()[1:]]
    return {
        int(fields[2][-4:], 16): loops[int(fields[9])]
        for fields in sockets
        if int(fields[1][-4:], 16) == node.port and int(fields[9]) in loops
    }


def connect_to_each_loop(node, loops):
    """The kernel chooses the event loop of a connection at random, so this connects until it has one for each."""
    chosen = {}
    for _ in range(20):
        clients = [connect(node.port) for _ in range(2 * loops)]
        for client in clients:
            client.sendall(request("GET", "/healthz"))
            receive(client, b"alive")
        found = loops_by_client_port(node)
        for client in clients:
            if chosen.setdefault(found[client.getsockname()[1]], client) is not client:
                client.close()
        if len(chosen) == loops:
            return list(chosen.values())
    sys.exit(f"{node.name} has accepted connections on {len(chosen)} of {loops} event loops")


def subscribe_on_each_loop(edge, loops, parameters):
    """Each client subscribes to all rooms, with each of these query parameters."""
    clients = connect_to_each_loop(edge, loops)
    query = "&".join(f"{parameter}={room}" for room in ROOMS for parameter in parameters)
    for client in clients:
        client.sendall(request("GET", f"/v1/events?{query}", SSE))
    for client in clients:
        receive(client, b"id: ")
    return clients


class Load:
    """Publishes at a steady rate, and counts what the subscribers receive."""

    def __init__(self, nodes, topics, subscribers, size):
        self.publishers = [connect(node.port) for node in nodes]
        for publisher in self.publishers:
            publisher.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.requests = [request("POST", f"/v1/topics/{topic}", {}, END.rjust(size, b"x")) for topic in topics]
        self.received = dict.fromkeys(subscribers, 0)
        self.published = 0

    def run(self, rate, seconds):
        """Returns the number of messages, when each is acknowledged and has reached every subscriber."""
        count, began, unanswered = int(rate * seconds), time.monotonic(), collections.Counter()
        for number in range(count):
            time.sleep(max(0, began + number / rate - time.monotonic()))
            publisher = self.publishers[number % len(self.publishers)]
            publisher.sendall(self.requests[number % len(self.requests)])
            unanswered[publisher] += 1
            self.published += 1
            # Reading rarely leaves the processors to the nodes.
            if number % 64 == 63:
                for subscriber in self.received:
                    subscriber.setblocking(False)
                    with contextlib.suppress(BlockingIOError):
                        self.read(subscriber)
        for publisher, answers in unanswered.items():
            receive(publisher, b'"duplicate":false}', answers)
        for subscriber in self.received:
            subscriber.settimeout(30)
            with contextlib.suppress(TimeoutError):
                while self.received[subscriber] < self.published:
                    self.read(subscriber)
            if self.received[subscriber] != self.published:
                sys.exit(f"a subscriber has received {self.received[subscriber]} of {self.published} messages")
        return count

    def read(self, subscriber):
        part = subscriber.recv(1 << 18) or sys.exit("an edge has closed a subscriber's connection")
        self.received[subscriber] += part.count(END)


def times_during(nodes, action):
    """Returns the CPU time of the threads of each node, by node, and the seconds that the action has taken."""
    began, before = time.monotonic(), {node: thread_times(node.process.pid) for node in nodes}
    action()
    return {node: thread_times(node.process.pid) - before[node] for node in nodes}, time.monotonic() - began


def rooms(program, options):
    with make_cluster(program, options, options.edges, options.edge_loops, options.shards or 8) as cluster:
        members = [
            client for edge in cluster.edges for client in subscribe_on_each_loop(edge, options.edge_loops, ["topic"])
        ]
        load, count = Load(cluster.edges, ROOMS, members, options.size), int(options.rate * options.seconds)
        for broker in cluster.brokers:
            broker.wait_for_write_ahead_log()
        load.run(options.rate, 1)
        quiet, quiet_seconds = times_during(cluster.nodes, lambda: time.sleep(options.seconds / 3))
        print("  process IDs of the brokers:", *(broker.process.pid for broker in cluster.brokers), flush=True)
        busy, seconds = times_during(cluster.nodes, lambda: load.run(options.rate, options.seconds))

    # Timers cost the same at any rate. What a thread needs beyond them decides how many messages it can carry.
    def cost(node, thread):
        return (busy[node][thread] - quiet[node][thread] * seconds / quiet_seconds) / count

    threads = [(broker, thread) for broker in cluster.brokers for thread in sorted(busy[broker])]
    for broker, thread in threads:
        with_timers = busy[broker][thread] / count
        print(
            f"  {broker.name} {thread:16}{cost(broker, thread):8.1f} µs for a message, {with_timers:8.1f} with idle work"
        )
    # At a low rate, the journal's thread syncs for each message. Under load, many messages share a sync.
    loops = [(broker, thread) for broker, thread in threads if thread.startswith("loop")]
    return {
        "µs of the brokers' busiest event loop": max(cost(*each) for each in loops),
        "the same, with idle work": max(busy[broker][thread] for broker, thread in loops) / count,
        "µs of the brokers' busiest thread": max(cost(*each) for each in threads),
        "µs of the brokers": sum(cost(*each) for each in threads),
        "µs of the edges": sum(cost(edge, thread) for edge in cluster.edges for thread in busy[edge]),
    }


def link_rates(edge, action):
    """Returns how many link messages a second the edge receives and sends during the action."""

    def counts():
        return [edge.metric(f'tidings_link_messages_total{{direction="{each}"}}') for each in ("in", "out")]

    began, before = time.monotonic(), counts()
    action()
    return [(after - earlier) / (time.monotonic() - began) for after, earlier in zip(counts(), before)]


def idle(program, options):
    results = {}
    for loops in (1, 8):
        with make_cluster(program, options, 1, loops, options.shards or 16) as cluster:
            edge = cluster.edges[0]
            watchers = subscribe_on_each_loop(edge, loops, ["topic", "presence"])
            time.sleep(2)
            received, sent = link_rates(edge, lambda: time.sleep(options.seconds))
            print(f"  --event-loops {loops}: {received:.1f} link messages a second received, {sent:.1f} sent")
            results[f"link messages a second, --event-loops {loops}"] = received + sent
            for watcher in watchers:
                watcher.close()
    one, eight = results.values()
    return results | {"eight event loops ÷ one": eight / one}


def unwanted(program, options):
    results = {}
    for loops in (1, options.edge_loops):
        with make_cluster(program, options, 2, loops, options.shards or 16) as cluster:
            edge, other = cluster.edges
            subscribers = subscribe_on_each_loop(edge, loops, ["topic"])
            load = Load([other], [f"others/{number}" for number in range(100)], [], options.size)
            load.run(100, 1)
            received, _ = link_rates(edge, lambda: load.run(100, options.seconds))
            results[f"link messages received a second, --event-loops {loops}"] = received
            for subscriber in subscribers:
                subscriber.close()
    return results


def main():
    scenarios = {scenario.__name__: scenario for scenario in (rooms, idle, unwanted)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", nargs="*", default=[BINARY], metavar="PROGRAM", help="default: the release build")
    parser.add_argument("--scenario", action="append", choices=scenarios, help="repeatable; default: all")
    for name, default in (("brokers", 1), ("broker-loops", 8), ("edges", 8), ("edge-loops", 16)):
        parser.add_argument(f"--{name}", type=int, default=default, help=f"default: {default}")
    parser.add_argument("--shards", type=int, help="default: 8 for rooms, otherwise 16")
    parser.add_argument("--rate", type=int, default=200, help="messages a second in rooms; default: 200")
    parser.add_argument("--size", type=int, default=300, help="bytes of a payload; default: 300")
    parser.add_argument("--seconds", type=float, default=10, help="of each measurement; default: 10")
    options = parser.parse_args()
    for name in options.scenario or scenarios:
        columns = []
        for program in options.programs:
            print(f"{name}: {program}", flush=True)
            columns.append(scenarios[name](program, options))
        print_table(name, options.programs, columns)


if __name__ == "__main__":
    main()
