"""A device that is connected is never shown as offline because an edge has ended."""

import contextlib

from harness import mqtt_packets
from harness.cluster import Cluster
from harness.node import until

DEVICES = 120
# The wills of the others are not retained.
RETAINED = 100


def test_devices_without_identifiers_stay_online():
    """Their edges are restarted one after the other, killed and scaled away. The wills of those that stay away are published"""
    cluster = Cluster(brokers=1, edges=2, shards=2, options=("--drain-window", "0s", "--event-loops", "1"))
    ports = dict(zip(cluster.edges, cluster.serve_mqtt()))
    [broker], (first, second) = cluster.brokers, cluster.edges
    expected = {}
    with cluster, contextlib.ExitStack() as connections:

        def connect(edge, topic, is_retained=True, is_announced=True):
            device = mqtt_packets.Client(ports[edge], "", timeout=20, will=(topic, b"offline", 1, is_retained))
            connections.callback(device.close)
            if is_announced:
                device.publish(topic, b"online", qos=1, retain=is_retained)

        def move_to(edge, lost=None):
            for number in range(DEVICES):
                connect(edge, f"status/{number}", is_retained=number < RETAINED)
                expected[f"status/{number}"] = "online"
            for is_retained in (True, False) if lost else ():
                connect(edge, f"status/{lost}/{is_retained}", is_retained)
                expected[f"status/{lost}/{is_retained}"] = "offline"

        move_to(first, lost="in-the-first-restart")
        first.terminate()
        move_to(second, lost="in-the-second-restart")
        first.start()
        second.terminate()
        move_to(first, lost="in-the-kill")
        second.start()
        first.kill()
        move_to(second, lost="in-the-scale-down")
        for _ in range(20):
            connect(second, "shared", is_announced=False)
        first.start()
        second.terminate()
        move_to(first)

        until(lambda: broker.metric("tidings_mqtt_sessions") == DEVICES, 60, "the old sessions to end")
        until(lambda: len(cluster.read_all("shared")) == 20, 30, "each will of the shared topic")
        lost = {topic: status for topic, status in expected.items() if status == "offline"}
        until(lambda: lost.items() <= dict(cluster.read_all("status/#")).items(), 30, "the last wills")
        assert dict(cluster.read_all("status/#")) == expected
