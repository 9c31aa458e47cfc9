"""What only the Swift library has. test_clients.py has the cases that all libraries share."""

import pytest

from harness import adapters, javascript
from harness.adapters.swift import build_product
from harness.clients import PATIENCE, Balancer, Failure, Library, running
from harness.node import Node, until


def test_cancellation():
    """Cancelling a task at any moment loses no message, subscriptions do not block each other, and releasing them disconnects"""
    command = adapters.build("swift")["swift"]
    with Node() as node, running(Balancer([node.port])) as balancer, Library("swift", command) as swift:
        client = swift.connect(balancer.url)
        subscription, *others = [client.subscribe("news", since=None) for _ in range(10)]
        for number in range(15):
            for _ in range(3):  # The first one ends the stream, and the others the attempts to open a new one.
                assert subscription.call("cancelTake", count=number * 200)
            client.publish("news", str(number))
            assert subscription.texts(1) == [str(number)]
        for each in (subscription, *others):
            each.call("unsubscribe")
        until(lambda: not balancer.reading, PATIENCE, "the streams to end")


def test_changing_filters():
    """A refused change keeps the earlier filters, and a change before the first item loses no retained message"""
    with Node(shards=8) as node, Library("swift", adapters.build("swift")["swift"]) as swift:
        client = swift.connect(node.url)
        rooms = [f"rooms/{number}" for number in range(8)]
        for room in rooms:
            client.publish(room, f"{room} old", retain=True)
        subscription = client.subscribe("rooms/0", retained=True)
        subscription.call("setFilters", filters=rooms)
        waiting = swift.send("take", name=subscription.name, count=3)
        with pytest.raises(Failure, match="InvalidRequestError"):
            subscription.call("setFilters", filters=["rooms/#/bad"])
        for text in ("first", "second"):
            client.publish("rooms/7", text)
        assert [item["text"] for item in waiting.result(PATIENCE)] == ["rooms/0 old", "first", "second"]


def test_manual():
    """The program of the manual works"""
    with Node() as node, adapters.build_folder("swift") as folder:
        assert javascript.run("timeout", str(PATIENCE), build_product(folder, "Shop", node.port)) == "orders/42 2\n"
        (event,) = node.json("/v1/history?topic=orders/42")["events"]
        assert (event["type"], event["data"]) == ("created", {"cups": 2})
