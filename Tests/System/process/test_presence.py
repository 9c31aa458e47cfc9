"""Presence on one node, and in a cluster."""

import json
import threading
import unittest

from harness.cluster import Cluster
from harness.node import Node, until
from harness.sse import SSEStream
from harness.websocket import WebSocket


class PresenceSubscriber:
    """Receives the presence events of a topic over SSE and maintains the list of members."""

    def __init__(self, node, topic):
        self.stream = SSEStream(node.port, {"topic": "nothing/else", "presence": topic}, timeout=60)
        self.members = set()
        self.count = None
        self.left = []
        self.states = 0
        self.is_partial = False
        self.is_closed = False
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def run(self):
        try:
            while True:
                _, kind, data = self.stream.message()
                if kind == "tidings.presence":
                    self.apply(json.loads(data))
        except OSError:
            if not self.is_closed:
                raise

    def apply(self, message):
        if "members" in message:
            self.states += 1
            self.is_partial = "partial" in message
            self.members = {member["id"] for member in message["members"]}
        else:
            self.left += [member["id"] for member in message["left"]]
            self.members |= {member["id"] for member in message["joined"]}
            self.members -= {member["id"] for member in message["left"]}
        self.count = message["count"]

    def close(self):
        self.is_closed = True
        self.stream.interrupt()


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
            subscriber = PresenceSubscriber(node, "room/1")
            until(lambda: subscriber.states == 1, what="the initial list")
            ann = SSEStream(
                node.port, {"topic": "x", "enter": ["room/1", "room/2"], "member": "ann", "memberData": '{"seat":4}'}
            ).wait_for_start()
            # Only a WebSocket is told when it has entered. The first member of an event loop waits for an entry in the shard's log.
            until(lambda: ids(node, "room/1") == ids(node, "room/2") == ["ann"], what="the member of the stream")
            bob = Socket(node.port)
            bob.send_operation(op="presence", ref=1, topic="room/1", member={"id": "bob"}, events=True)
            self.assertEqual(
                bob.wait_for_operation("entered"), {"op": "entered", "ref": 1, "topic": "room/1", "member": "bob"}
            )
            self.assertEqual(ids(node, "room/1"), ["ann", "bob"])
            self.assertEqual(node.json("/v1/presence?topic=room/1&count=true"), {"topic": "room/1", "count": 2})
            self.assertEqual(node.json("/v1/presence?topic=room/%2B&count=true")["count"], 3)
            until(
                lambda: subscriber.members == {"ann", "bob"} and subscriber.count == 2, what="events for both members"
            )
            bob.send_operation(op="presence", topic="room/1", leave=True)
            bob.wait_for_operation("left")
            until(
                lambda: subscriber.members == {"ann"} and ids(node, "room/1") == ["ann"], what="an event for the leave"
            )
            ann.close()
            subscriber.close()

    def test_restart(self):
        """A restarted node says that its list is partial, and clients that reconnect are listed again"""
        with Node() as node:
            # A new node that is killed before its first write takes its next start for the first.
            node.publish("room", "x")
            socket = Socket(node.port)
            socket.send_operation(op="presence", topic="room", member={"id": "ann"})
            socket.wait_for_operation("entered")
            node.kill()
            node.start()
            self.assertEqual(
                node.json("/v1/presence?topic=room"), {"topic": "room", "count": 0, "members": [], "partial": True}
            )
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
            until(lambda: node.json("/v1/presence?topic=hall/%2B&count=true")["count"] == 0, 30, "the members to leave")
            metrics = node.get("/metrics")[2].decode()
            self.assertNotRegex(metrics, r"tidings_presence_members\{[^}]*\} [1-9]")


class ClusterTests(unittest.TestCase):
    def test_any_node(self):
        """Members at different nodes are in one list, which every node returns and reports"""
        cluster = Cluster()
        for node in cluster.nodes:
            node.heartbeat = ()  # These sockets answer pings only while the test reads them.
        with cluster:
            edges, broker = cluster.edges, cluster.brokers[0]
            subscribers = [PresenceSubscriber(node, "room/1") for node in cluster.nodes]
            sockets = []
            for node, name in [(edges[0], "ann"), (edges[1], "bob"), (broker, "cid"), (edges[1], "ann")]:
                socket = Socket(node.port)
                socket.send_operation(op="presence", topic="room/1", member={"id": name, "data": name})
                socket.wait_for_operation("entered")
                sockets.append(socket)
            for node in cluster.nodes:
                response = until(lambda: self.complete_list(node, "room/1"), 30, "a complete list")
                self.assertEqual(
                    [(each["id"], each["data"], each["connections"]) for each in response["members"]],
                    [("ann", "ann", 2), ("bob", "bob", 1), ("cid", "cid", 1)],
                )
            until(
                lambda: all(each.members == {"ann", "bob", "cid"} and not each.is_partial for each in subscribers),
                30,
                "all members at every node",
            )
            for socket in sockets[:2]:
                socket.send_operation(op="presence", topic="room/1", leave=True)
            until(
                lambda: all(each.members == {"ann", "cid"} for each in subscribers),
                30,
                "an event for the leave at every node",
            )
            for each in subscribers:
                self.assertEqual(each.left, ["bob"])
                each.close()

    def complete_list(self, node, topic):
        response = node.json(f"/v1/presence?topic={topic}")
        return None if response.get("partial") else response


if __name__ == "__main__":
    unittest.main()
