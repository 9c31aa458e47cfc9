#!/usr/bin/python3 -B
"""Measures what a cluster costs.
usage: Tests/Benchmarks/measure_cluster.py counts | wildcards | idle sse|websocket|mqtt|stored [OPTION OF THE EDGE…]

counts     system calls, wake-ups, syncs and packets of each node for one message. It needs strace.
wildcards  memory of a subscription to one user's topics, and the bytes of an event.
idle       processor time of an edge with idle subscribers, each on its own topic.

This is not a test.
"""

import collections
import json
import pathlib
import resource
import signal
import socket
import subprocess
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness.cluster import Cluster, ClusterNode
from harness.mqtt import wire
from harness.node import until
from harness.splitting import split
from harness.threads import thread_files

ClusterNode.heartbeat = ()
ONE_LOOP = ("--event-loops", "1")
UPGRADE = "Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n"


def threads(node, name):
    return thread_files(node.process.pid, name).values()


def exchange(client, request, mark):
    """Sends the request, and returns what has arrived up to the mark."""
    client.sendall(request)
    received = b""
    while mark not in received:
        received += client.recv(65536) or sys.exit(f"the node has closed the connection: {received}")
    return received


def subscribe(edge, topic, kind="sse"):
    client = socket.create_connection((edge.host, edge.port if kind in ("sse", "websocket") else edge.mqtt), 30)
    if kind == "sse":
        exchange(
            client,
            f"GET /v1/events?topic={topic} HTTP/1.1\r\nHost: localhost\r\nAccept: text/event-stream\r\n\r\n".encode(),
            b"id: ",
        )
    elif kind == "websocket":
        exchange(client, f"GET /v1/ws HTTP/1.1\r\nHost: localhost\r\n{UPGRADE}\r\n".encode(), b"welcome")
        frame = json.dumps({"op": "subscribe", "id": 1, "topic": topic}).encode()
        exchange(client, bytes([0x81, 0x80 | len(frame), 0, 0, 0, 0]) + frame, b"subscribed")
    else:
        qos = int(kind == "stored")
        exchange(
            client,
            wire.connect(topic, keep_alive=600, session_expiry=3600 * qos) + wire.subscribe(1, (topic, qos)),
            wire.suback(1, qos),
        )
    return client


def counts(messages=500, seconds=10):
    with Cluster(shards=1, options=ONE_LOOP) as cluster:
        leader = cluster.leader_of(0)
        follower = next(broker for broker in cluster.brokers if broker is not leader)
        nodes = {
            "publisher's edge": cluster.edges[0],
            "leader": leader,
            "each follower": follower,
            "subscriber's edge": cluster.edges[1],
        }
        publisher, subscriber = (
            socket.create_connection((leader.host, cluster.edges[0].port)),
            subscribe(cluster.edges[1], "t"),
        )

        def publish(count):
            start = time.monotonic()
            for number in range(1, messages + 1):
                if count:
                    exchange(
                        publisher,
                        b"POST /v1/topics/t HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\nx",
                        b"duplicate",
                    )
                    exchange(subscriber, b"", b"data: x")
                time.sleep(max(0, start + number * seconds / messages - time.monotonic()))

        def wake_ups(node):
            return sum(int(text.split("\nvoluntary_ctxt_switches:")[1].split()[0]) for text in threads(node, "status"))

        def measure(count):
            # A traced thread sleeps at each call, so the wake-ups need a run of their own.
            before = {role: wake_ups(node) for role, node in nodes.items()}
            publish(count)
            found = {
                role: collections.Counter({"wake-ups": wake_ups(node) - before[role]}) for role, node in nodes.items()
            }
            command = ["strace", "-qfc", "-U", "name,calls", "-p"]
            tracers = {
                role: subprocess.Popen([*command, str(node.process.pid)], stderr=subprocess.PIPE, text=True)
                for role, node in nodes.items()
            }
            until(
                lambda: all("TracerPid:\t0" not in text for node in nodes.values() for text in threads(node, "status"))
            )
            publish(count)
            for role, tracer in tracers.items():
                tracer.send_signal(signal.SIGINT)
                found[role].update(
                    {
                        words[0]: int(words[1])
                        for words in map(str.split, tracer.communicate()[1].splitlines())
                        if words[-1].isdigit()
                    }
                )
            return found

        quiet, busy = measure(0), measure(messages)
        for role in nodes:
            print(
                f"{role}:",
                ", ".join(
                    f"{count / messages:.1f} {name}"
                    for name, count in (busy[role] - quiet[role]).most_common()
                    if count > messages / 10
                ),
            )


def wildcards(users=4000):
    for shards, rest, together in [(16, "inbox", ()), (16, "%23", ()), (16, "%23", ("users/+",)), (256, "%23", ())]:
        with Cluster(brokers=1, edges=1, shards=1 if together else shards, options=ONE_LOOP) as cluster:
            edge = cluster.edges[0]
            split(edge, to=shards, together=together)
            # A cursor is only long if its shards have messages.
            batch = json.dumps([{"topic": f"other/{number}", "data": 1} for number in range(1000)])
            for _ in range(shards):
                assert edge.request("POST", "/v1/publish", batch, {"Content-Type": "application/json"})[0] == 200
            count = users * 16 // shards
            before = sum(node.memory() for node in cluster.nodes)
            clients = [subscribe(edge, f"users/{number}/{rest}") for number in range(count)]
            memory = sum(node.memory() for node in cluster.nodes) - before
            edge.publish("users/0/inbox", "x" * 20)
            event = exchange(clients[0], b"", b"x\n\n\r\n")
            print(
                f"users/N/{rest}, {shards} shards {' '.join(together)}: {memory / count:.0f} bytes for a subscription, {len(event)} for an event of 20"
            )
            for client in clients:
                client.close()


def idle(kind, *options, count=10_000, seconds=75):
    cluster = Cluster(brokers=1, edges=1, shards=1, options=(*ONE_LOOP, "--durability", "memory"), edge_options=options)
    edge = cluster.edges[0]
    (edge.mqtt,) = cluster.serve_mqtt()
    with cluster:

        def cores(seconds):
            before = sum(int(text.split()[0]) for text in threads(edge, "schedstat"))
            time.sleep(seconds)
            return (sum(int(text.split()[0]) for text in threads(edge, "schedstat")) - before) / 1e9 / seconds

        empty = cores(10)
        clients = [subscribe(edge, f"idle/{number}", kind) for number in range(count)]
        # The first heartbeats come after their interval.
        time.sleep(26)
        print(
            f"{kind} {' '.join(options)}: {empty:.4f} cores without clients, and {(cores(seconds) - empty) * 1e6 / len(clients):.2f} more for a million"
        )


if __name__ == "__main__":
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    {"counts": counts, "wildcards": wildcards, "idle": idle}.get("".join(sys.argv[1:2]), lambda *_: sys.exit(__doc__))(
        *sys.argv[2:]
    )
