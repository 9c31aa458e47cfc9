"""Shared subscriptions under load while a node fails: QoS 2 delivers each message to one member once, QoS 1 at least once."""

import collections
import json
import threading
import time
import unittest

import paho.mqtt.client as paho

from harness.cluster import Cluster
from harness.mqtt import TIMEOUT, V311
from harness.node import until

TOPICS = 32
MESSAGES = 6000
# Seconds per message. Each worker must have some in flight when the node fails.
WORK = 0.002
# After this many seconds, all nodes have detected the failure, and its messages were sent to other members.
DETECTION = 9


class Worker:
    """A paho client in a group. If its edge is gone, it connects to another one, as behind a load balancer."""

    def __init__(self, ports, start, filter, qos, name, kept):
        self.ports, self.edge, self.received_at = ports, start, []
        self.subscribed = threading.Event()
        self.client = paho.Client(name, clean_session=not kept, protocol=V311)
        self.client.reconnect_delay_set(0.1, 0.5)
        self.client.on_connect = lambda client, *_: client.subscribe(filter, qos)
        self.client.on_subscribe = lambda *_: self.subscribed.set()
        self.client.on_message = self.work
        self.client.on_disconnect = self.connect_elsewhere
        self.client.connect_async("127.0.0.1", ports[start], keepalive=10)
        self.client.loop_start()
        assert self.subscribed.wait(3 * TIMEOUT)

    @property
    def received(self):
        return [payload for payload, _ in list(self.received_at)]

    def work(self, client, data, message):
        self.received_at.append((message.payload.decode(), self.edge))
        time.sleep(WORK)

    def connect_elsewhere(self, client, data, code):
        if code:
            self.edge = (self.edge + 1) % len(self.ports)
            client.connect_async("127.0.0.1", self.ports[self.edge], keepalive=10)

    def close(self):
        self.client.disconnect()
        self.client.loop_stop()


class FaultTests(unittest.TestCase):
    def setUp(self):
        self.cluster = Cluster(edges=3)
        self.addCleanup(self.cluster.stop)
        self.ports = self.cluster.serve_mqtt()
        self.cluster.start()

    def work(self, kept, kill, complete=(1, 2)):
        """Publishes to two groups, and calls `kill` while they work. Returns the QoS 2 messages that reached several members, with the
        members' edges.
        """
        groups = {
            qos: [
                Worker(self.ports, edge, f"$share/workers-{qos}/jobs/#", qos, f"worker-{qos}-{edge}-{number}", kept)
                for edge in range(3) for number in range(2)]
            for qos in (1, 2)}
        for worker in (worker for group in groups.values() for worker in group):
            self.addCleanup(worker.close)
        received = {qos: (lambda group=group: [payload for worker in group for payload in worker.received]) for qos, group in groups.items()}

        def kill_at_work():
            until(lambda: min(len(received[qos]()) for qos in (1, 2)) > MESSAGES // 4, 60, "a quarter of the messages")
            kill()

        killing = threading.Thread(target=kill_at_work)
        killing.start()
        expected = []
        publisher = self.cluster.edges[2]
        for start in range(0, MESSAGES, 500):
            payloads = [f"{number:05}" for number in range(start, start + 500)]
            lines = "\n".join(json.dumps({"topic": f"jobs/{int(payload) % TOPICS}", "data": payload, "key": payload}) for payload in payloads)

            def publish():
                code, _, body = publisher.request("POST", "/v1/publish", lines.encode(), {"Content-Type": "application/x-ndjson"}, timeout=30)[:3]
                return code == 200 and b'"status"' not in body

            until(publish, 30, "a successful publish")
            expected += payloads
        killing.join()
        for qos in complete:
            until(lambda: set(received[qos]()) >= set(expected), 60, f"every message of QoS {qos}")
        time.sleep(DETECTION)
        edges_by_payload = collections.defaultdict(list)
        for worker in groups[2]:
            for payload, edge in worker.received_at:
                edges_by_payload[payload].append(edge)
        return {payload: edges for payload, edges in edges_by_payload.items() if len(edges) > 1}

    def test_edge_killed_clean(self):
        """After an edge is killed, clients without sessions start again at other edges. Only QoS 2 messages in flight may be repeated; no QoS 1 message is lost"""
        # A client's acknowledgements of QoS 2 messages are lost with its session.
        twice = self.work(False, self.cluster.edges[0].kill, complete=(1,))
        self.assertTrue(all(0 in edges_by_payload for edges_by_payload in twice.values()), twice)

    def test_broker_hangs(self):
        """When a broker hangs for ten seconds and resumes, each QoS 2 message is delivered once"""
        broker = self.cluster.leader_of_topic("jobs/1")

        def hang():
            broker.pause()
            time.sleep(10)
            broker.resume()

        self.assertEqual(self.work(False, hang), {})


if __name__ == "__main__":
    unittest.main()
