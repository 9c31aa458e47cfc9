"""A wildcard at any level costs its part of the index, and not the log. The log is one day of harness/traffic.py.

Tests/Benchmarks/measure_returning.py checks the same bounds on a week.
"""

import pytest

from harness import mqtt_packets as wire
from harness import traffic
from harness.access import MQTTPackets
from harness.node import Node, free_port, until
from harness.returning import Crowd, Meter, allowed, allowed_with_wildcards, is_quiet

TIMEOUT = 60  # seconds
IN_FLIGHT = 32


class Day:
    def __init__(self, node, mqtt_port):
        self.node, self.mqtt_port, self.log = node, mqtt_port, traffic.Log()
        self.cursor = traffic.cursor_at_end(node)
        with self.connect_device() as device:
            assert device.answer(wire.subscribe(1, ("device/commands", 1))).codes == [1]
        traffic.publish(node, self.log.add(traffic.day(0, ["device/commands"] * IN_FLIGHT)))
        until(lambda: is_quiet(node), 120, "the node to stop reading")
        self.size = node.metric("tidings_journal_bytes")

    def connect_device(self):
        device = MQTTPackets(self.mqtt_port, wire.V5, TIMEOUT)
        assert device.answer(wire.connect("device", wire.V5, clean=False, session_expiry=3600)).code == 0
        return device

    def bytes_for(self, filters):
        meter = Meter(self.node)
        with Crowd([self.node], self.cursor, [(filters, self.log.matching(filters))]) as crowd:
            crowd.catch_up(lambda: meter.seconds > TIMEOUT)
        assert crowd.current == 1
        return meter.bytes


@pytest.fixture(scope="module")
def day():
    port = free_port()
    # With so little memory, a segment has at most 4 MiB. So most of the index is in files, whose bytes count.
    with Node("--memory", "128MiB", "--mqtt", f"127.0.0.1:{port}") as node:
        yield Day(node, port)


@pytest.mark.parametrize("name", traffic.WILDCARD_CLIENTS)
def test_rare_messages(day, name):
    filters = traffic.WILDCARD_CLIENTS[name]
    # The node can only deliver this one when it has passed the whole log.
    traffic.publish(day.node, day.log.add([filters[-1].replace("+", "9")]))
    assert day.bytes_for(filters) <= allowed_with_wildcards(day.size)


@pytest.mark.parametrize("filter", ["+/+", "users/+/badge", "+/1"])
def test_frequent_messages(day, filter):
    """No filter costs much more than a plain scan"""
    assert day.bytes_for([filter]) <= 1.5 * day.size


def test_mqtt_session_with_messages_in_flight(day):
    """A device that never acknowledges gets the same scattered messages at each connection"""
    missed = day.log.matching(["device/commands"])
    for _ in range(2):
        meter = Meter(day.node)
        with day.connect_device() as device:
            assert traffic.numbers_in(b"".join(device.packet().payload for _ in missed)) == missed
            assert meter.bytes <= allowed(len(missed))
