"""With --client-events stored, the events tell afterwards why a client has or has not received a message."""

import contextlib

import pytest

from harness import mqtt_packets
from harness.node import Node, free_port, until
from harness.resp import RedisConnection
from harness.sse import SSEStream
from harness.stored import read
from harness.websocket import WebSocket


class EventSource:
    def __init__(self, node, topic, cursor=None):
        start = f"&cursor={cursor}" if cursor else ""
        self.stream = SSEStream(node.port, f"/v1/events?topic={topic}{start}")
        if not cursor:
            self.stream.wait_for_start()

    def receive(self):
        self.stream.message()

    def close(self):
        self.stream.close()


class Browser:
    def __init__(self, node, topic, cursor=None):
        self.socket = WebSocket(node.port)
        self.socket.subscribe(topic, **({"cursor": cursor} if cursor else {}))
        self.receive, self.close = self.socket.message, self.socket.close


class Device:
    def __init__(self, node, topic, **session):
        self.client = mqtt_packets.Client(node.mqtt, topic, timeout=20, **session)
        if not self.client.connack.bytes[2]:
            self.client.subscribe((topic, 1))
        self.receive = self.client.receive

    def close(self):
        self.client.send(mqtt_packets.disconnect())
        self.client.read_to_end()


class Backplane:
    def __init__(self, node, topic):
        self.client = RedisConnection(node.redis)
        self.client.call("SUBSCRIBE", topic)
        self.receive, self.close = self.client.reply, self.client.close


@pytest.fixture(scope="module")
def node():
    mqtt, redis = free_port(), free_port()
    listeners = ("--mqtt", f"127.0.0.1:{mqtt}", "--redis", f"127.0.0.1:{redis}", "--redis-prefix", "none")
    with Node("--client-events", "stored", "--topic-retention", "brief/#=1s", *listeners) as node:
        node.mqtt, node.redis = mqtt, redis
        yield node


def offset(position):
    return int(position.removeprefix("0."))


def publish(node, topic):
    answer = node.publish(topic, "hello")
    return offset(answer["position"]), answer["cursor"]


def connections(node, topic, count=1):
    """For each connection that has subscribed to the topic and has ended: its events, by their type."""

    def ended():
        found = {}
        for event in read(node, "$tidings/clients"):
            events = found.setdefault(event["data"]["id"], {})
            assert event["type"] not in events, (event, events)
            events[event["type"]] = event["data"]
        wanted = [each for each in found.values() if each.get("subscribed", {}).get("filters") == [topic]]
        return len(wanted) == count and all("disconnected" in each for each in wanted) and wanted

    return until(ended, 20, "the events")


def span(events):
    """The connection was sent the matching messages after the first offset, up to the second."""
    return offset(*events["subscribed"]["start"]), offset(*events["disconnected"]["sent"])


@pytest.mark.parametrize("kind", [EventSource, Browser, Device, Backplane])
def test_the_events_enclose_exactly_what_was_sent(node, kind):
    topic = f"live/{kind.__name__}"
    before, _ = publish(node, topic)
    with contextlib.closing(kind(node, topic)) as client:
        during, _ = publish(node, topic)
        client.receive()
    [events] = connections(node, topic)
    after, _ = publish(node, topic)
    start, sent = span(events)
    assert before <= start < during <= sent < after
    assert events["subscribed"]["resumed"] is False and events["disconnected"]["unsentBytes"] == 0


@pytest.mark.parametrize("kind", [EventSource, Browser])
def test_a_cursor_is_the_start(node, kind):
    topic = f"resumed/{kind.__name__}"
    (first, cursor), (second, _) = publish(node, topic), publish(node, topic)
    with contextlib.closing(kind(node, topic, cursor)) as client:
        client.receive()
    [events] = connections(node, topic)
    assert span(events)[0] == first and span(events)[1] >= second and events["subscribed"]["resumed"] is True


def test_a_session_is_the_start(node):
    session = {"clean": False, "session_expiry": 600}
    Device(node, "session", **session).close()
    missed, _ = publish(node, "session")
    with contextlib.closing(Device(node, "session", **session)) as device:
        device.receive()
    first, second = connections(node, "session", count=2)
    assert span(first)[1] < missed and span(second)[0] < missed <= span(second)[1]
    assert second["subscribed"]["resumed"] is True


@pytest.mark.parametrize("kind", [EventSource, Browser])
def test_an_expired_message_is_in_a_gap(node, kind):
    topic = f"brief/{kind.__name__}"
    (_, cursor), (expired, _) = publish(node, topic), publish(node, topic)
    until(lambda: not read(node, topic), 30, "the messages to expire")
    with contextlib.closing(kind(node, topic, cursor)) as client:
        client.receive()
    gap = connections(node, topic)[0]["gap"]
    assert (gap["reason"], gap["filters"]) == ("expired", [topic]) and offset(gap["from"]) < expired <= offset(
        gap["to"]
    )


def test_unsubscribing_says_how_far_the_filter_was_sent(node):
    with contextlib.closing(Device(node, "left")) as device:
        during, _ = publish(node, "left")
        device.receive()
        [listed] = node.json("/v1/clients?topic=left")["items"]
        assert offset(*listed["sent"]) >= during
        device.client.unsubscribe("left")
        after, _ = publish(node, "left")
    ended = connections(node, "left")[0]["unsubscribed"]
    assert ended["filters"] == ["left"] and during <= offset(*ended["sent"]) < after
