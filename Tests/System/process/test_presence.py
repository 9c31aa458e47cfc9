"""Presence on one node, and in a cluster whose edges and leaders fail."""

import json
import threading
import time
import unittest

from harness.cluster import Cluster
from harness.node import Node, until
from harness.sse import SSEStream
from harness.websocket import WebSocket

# Longest time in seconds until an edge that fails is detected.
DETECTION = 10.0


class PresenceSubscriber:
    """Receives the presence events of a topic over SSE and maintains the list of members. Reconnects when its node fails."""

    def __init__(self, nodes, topic, **query):
        self.nodes = nodes
        self.query = {"topic": "nothing/else", "presence": topic, **query}
        self.members = set()
        self.count = None
        self.left = []
        self.joined = []
        self.states = 0
        self.is_closed = False
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def run(self):
        turn = 0
        while not self.is_closed:
            try:
                self.stream = SSEStream(self.nodes[turn % len(self.nodes)].port, self.query)
                while True:
                    _, kind, data = self.stream.message()
                    if kind == "tidings.presence":
                        self.apply(json.loads(data))
            except OSError:
                turn += 1
                time.sleep(0.2)

    def apply(self, message):
        if "members" in message:
            self.states += 1
            self.members = {member["id"] for member in message["members"]}
        else:
            self.joined += [member["id"] for member in message["joined"]]
            self.left += [member["id"] for member in message["left"]]
            self.members |= {member["id"] for member in message["joined"]}
            self.members -= {member["id"] for member in message["left"]}
        self.count = message["count"]

    def close(self):
        self.is_closed = True
        self.stream.close()


class Socket(WebSocket):
    """A WebSocket that sends operations and waits for responses."""

    def send_operation(self, **operation):
        self.send(operation)

    def wait_for_operation(self, op):
        return self.message(op)


def ids(node, topic):
    return [member["id"] for member in node.json(f"/v1/presence?topic={topic}&limit=1000")["members"]]


class NodeTests(unittest.TestCase):
    def test_join_and_leave(self):
        """Members can join and leave over SSE and WebSocket. Subscribers are notified, and the list is correct at any time"""
        with Node() as node:
            subscriber = PresenceSubscriber([node], "room/1")
            until(lambda: subscriber.states == 1, what="the initial list")
            ann = SSEStream(node.port, {"topic": "x", "enter": ["room/1", "room/2"], "member": "ann", "memberData": '{"seat":4}'}).wait_for_start()
            bob = Socket(node.port)
            bob.send_operation(op="presence", ref=1, topic="room/1", member={"id": "bob"}, events=True)
            self.assertEqual(bob.wait_for_operation("entered"), {"op": "entered", "ref": 1, "topic": "room/1", "member": "bob"})
            self.assertEqual(ids(node, "room/1"), ["ann", "bob"])
            self.assertEqual(node.json("/v1/presence?topic=room/1&count=true"), {"topic": "room/1", "count": 2})
            self.assertEqual(node.json("/v1/presence?topic=room/%2B&count=true")["count"], 3)
            until(lambda: subscriber.members == {"ann", "bob"} and subscriber.count == 2, what="events for both members")
            ann.close()
            until(lambda: subscriber.members == {"bob"}, what="an event for the leave")
            bob.send_operation(op="presence", topic="room/1", leave=True)
            bob.wait_for_operation("left")
            until(lambda: ids(node, "room/1") == [], what="an empty list")
            subscriber.close()

    def test_restart(self):
        """A restarted node has an empty list, and clients that reconnect are listed again"""
        with Node() as node:
            socket = Socket(node.port)
            socket.send_operation(op="presence", topic="room", member={"id": "ann"})
            socket.wait_for_operation("entered")
            node.kill()
            node.start()
            self.assertEqual(node.json("/v1/presence?topic=room"), {"topic": "room", "count": 0, "members": []})
            socket = Socket(node.port)
            socket.send_operation(op="presence", topic="room", member={"id": "ann"})
            socket.wait_for_operation("entered")
            self.assertEqual(ids(node, "room"), ["ann"])

    def test_many(self):
        """A list of two thousand members can be read in pages or counted, and is empty after all disconnected"""
        with Node() as node:
            sockets = [Socket(node.port) for _ in range(100)]
            for number, socket in enumerate(sockets):
                for topic in range(20):
                    socket.send_operation(op="presence", topic=f"hall/{topic}", member={"id": f"member-{number:03}"})
            for socket in sockets:
                for _ in range(20):
                    socket.wait_for_operation("entered")
            self.assertEqual(node.json("/v1/presence?topic=hall/%2B&count=true")["count"], 2000)
            found, after = [], ""
            while True:
                response = node.json("/v1/presence?topic=hall/7&limit=30" + after)
                found += [member["id"] for member in response["members"]]
                if not response.get("truncated"):
                    break
                after = "&after=" + found[-1]
            self.assertEqual(found, [f"member-{number:03}" for number in range(100)])
            for socket in sockets:
                socket.close()
            until(lambda: node.json("/v1/presence?topic=hall/%2B&count=true")["count"] == 0, what="the members to leave")
            metrics = node.get("/metrics")[2].decode()
            self.assertNotRegex(metrics, r"tidings_presence_members\{[^}]*\} [1-9]")


class ClusterTests(unittest.TestCase):
    def test_any_node(self):
        """Members at different nodes are in one list, which every node returns and reports"""
        with Cluster() as cluster:
            edges, broker = cluster.edges, cluster.brokers[0]
            subscribers = [PresenceSubscriber([node], "room/1") for node in cluster.nodes]
            sockets = []
            for node, name in [(edges[0], "ann"), (edges[1], "bob"), (broker, "cid"), (edges[1], "ann")]:
                socket = Socket(node.port)
                socket.send_operation(op="presence", topic="room/1", member={"id": name, "data": name})
                socket.wait_for_operation("entered")
                sockets.append(socket)
            for node in cluster.nodes:
                response = until(lambda: self.complete_list(node, "room/1"), what="a complete list")
                self.assertEqual([(each["id"], each["data"], each["connections"]) for each in response["members"]],
                                 [("ann", "ann", 2), ("bob", "bob", 1), ("cid", "cid", 1)])
            until(lambda: all(each.members == {"ann", "bob", "cid"} for each in subscribers), what="events for all members at every node")
            sockets[0].close()
            sockets[1].close()
            until(lambda: all(each.members == {"ann", "cid"} for each in subscribers), what="an event for the leave at every node")
            for each in subscribers:
                self.assertEqual(each.left, ["bob"])
                each.close()

    def complete_list(self, node, topic):
        response = node.json(f"/v1/presence?topic={topic}")
        return None if response.get("partial") else response

    def test_edge_killed(self):
        """When an edge is killed, its members leave within the detection time. Members that reconnected elsewhere never leave"""
        with Cluster() as cluster:
            a, b = cluster.edges
            subscriber = PresenceSubscriber([b], "room/1")
            sockets = []
            for node, name in [(a, "lost"), (a, "back"), (b, "stays"), (a, "both"), (b, "both")]:
                socket = Socket(node.port)
                socket.send_operation(op="presence", topic="room/1", member={"id": name})
                socket.wait_for_operation("entered")
                sockets.append(socket)
            until(lambda: subscriber.members == {"lost", "back", "stays", "both"}, what="events for all members")
            until(lambda: self.complete_list(b, "room/1"), what="a complete list from the leader")
            a.kill()
            killed = time.monotonic()
            time.sleep(1)  # about the time that a client needs to reconnect
            socket = Socket(b.port)
            socket.send_operation(op="presence", topic="room/1", member={"id": "back"})
            socket.wait_for_operation("entered")
            until(lambda: "lost" not in subscriber.members, DETECTION, "the lost member to leave")
            print(f"  the lost member left {time.monotonic() - killed:.1f} s after its edge was killed", flush=True)
            for node in cluster.brokers + [b]:
                self.assertEqual(ids(node, "room/1"), ["back", "both", "stays"], node.name)
            time.sleep(DETECTION)
            self.assertEqual(subscriber.left, ["lost"])
            subscriber.close()

    def test_edge_paused(self):
        """When an edge hangs, its members leave within the detection time. They return when it resumes"""
        with Cluster() as cluster:
            a, b = cluster.edges
            subscriber = PresenceSubscriber([b], "room/1")
            socket = Socket(a.port)
            socket.send_operation(op="presence", topic="room/1", member={"id": "ann"})
            socket.wait_for_operation("entered")
            until(lambda: subscriber.members == {"ann"}, what="an event for the member")
            until(lambda: self.complete_list(b, "room/1"), what="a complete list from the leader")
            a.pause()
            began = time.monotonic()
            until(lambda: subscriber.members == set(), DETECTION + 2, "the member to leave")
            print(f"  left {time.monotonic() - began:.1f} s after its edge hung", flush=True)
            a.resume()
            until(lambda: subscriber.members == {"ann"}, 15, "the member to return")
            subscriber.close()

    def test_leader_killed(self):
        """After the shard's leader is killed, the list becomes complete again, and no false leave is reported"""
        with Cluster() as cluster:
            a, b = cluster.edges
            shard = cluster.shard_of("room/1")
            subscribers = [PresenceSubscriber([node], "room/1") for node in [a, b]]
            sockets = []
            names = {f"member-{number}" for number in range(40)}
            for number in range(40):
                socket = Socket([a, b][number % 2].port, timeout=60)
                socket.send_operation(op="presence", topic="room/1", member={"id": f"member-{number}"})
                socket.wait_for_operation("entered")
                sockets.append(socket)
            until(lambda: all(each.members == names for each in subscribers), what="events for all members")
            until(lambda: self.complete_list(b, "room/1"), what="a complete list from the leader")
            # In the first seconds, brokers still transfer leaderships.
            leader = cluster.leader_of(shard)
            leader.kill()
            killed = time.monotonic()
            others = [node for node in cluster.nodes if node is not leader]

            def is_whole():
                try:
                    return all(set(ids(node, "room/1")) == names for node in others)
                except (AssertionError, OSError):
                    return False  # no leader yet

            # The edges may announce their members before the new leader answers the first request. It marks its list as partial anyway.
            cluster.leader_of(shard)
            self.assertIsNone(self.complete_list(b, "room/1"))
            until(is_whole, 15, "a complete list")
            print(f"  complete {time.monotonic() - killed:.1f} s after the leader was killed", flush=True)
            # The new leader reports changes only when its list is complete.
            sockets[0].send_operation(op="presence", topic="room/1", leave=True)
            until(lambda: all(self.complete_list(node, "room/1") for node in others), 20, "a complete list from the new leader")
            until(lambda: all(each.members == names - {"member-0"} for each in subscribers), what="an event for the leave")
            for each in subscribers:
                self.assertEqual(each.left, ["member-0"])
                self.assertEqual(len(each.joined) - len(set(each.joined)), 0, "a join was reported twice")
                each.close()

    def test_rolling(self):
        """While brokers are killed and restarted one after another, a member that stays connected never leaves"""
        with Cluster() as cluster:
            a, b = cluster.edges
            topics = [f"room/{number}" for number in range(8)]
            socket = Socket(a.port, timeout=120)
            for topic in topics:
                socket.send_operation(op="presence", topic=topic, member={"id": "ann"})
                socket.wait_for_operation("entered")
            subscribers = [PresenceSubscriber([b], topic) for topic in topics]
            until(lambda: all(each.members == {"ann"} for each in subscribers), what="an event for the member")
            for broker in cluster.brokers:
                broker.kill()
                time.sleep(1)
                broker.start()
                cluster.wait_healthy()
            until(lambda: all(self.complete_list(b, topic) for topic in topics), 30, "complete lists from all leaders")
            self.assertEqual([ids(b, topic) for topic in topics], [["ann"]] * len(topics))
            for each in subscribers:
                self.assertEqual((each.members, each.left), ({"ann"}, []))
                each.close()


if __name__ == "__main__":
    unittest.main()
