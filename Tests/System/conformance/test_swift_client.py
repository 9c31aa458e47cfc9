"""What only the Swift library has. test_clients.py has the cases that all libraries share."""

import threading

import pytest

from harness import adapters, javascript
from harness.adapters.swift import build_product
from harness.clients import PATIENCE, Balancer, Failure, Library, running, website
from harness.node import Node, free_port, until

OUTPUT = "orders/42 2\nlots/7 15\n"


def test_cancellation():
    """Cancelling a task at any moment loses no message, subscriptions do not block each other, and releasing them disconnects"""
    command = adapters.build("swift")["swift"]
    with Node() as node, running(Balancer([node.port])) as balancer, Library("swift", command) as swift:
        client = swift.connect(balancer.url)
        subscription, *others = [client.subscribe("news", since=None) for _ in range(10)]
        for number in range(15):
            for _ in range(3):
                assert subscription.call("cancelTake", count=number * 200)
            client.publish("news", str(number))
            assert subscription.texts(1) == [str(number)]
        for each in (subscription, *others):
            each.call("unsubscribe")
        until(lambda: not balancer.reading, PATIENCE, "the streams to end")


def test_remove():
    """`remove` drops the room's messages that wait, and an `add` that finds no node fails in time"""
    with Node(shards=8) as node, Library("swift", adapters.build("swift")["swift"]) as swift:
        client = swift.connect(node.url)
        for room in ("left", "kept"):
            client.publish(room, room, retain=True)
        subscription = client.subscribe("left", retained=True)
        subscription.call("add", filter="kept", retained=True)
        subscription.call("remove", filter="left")
        assert subscription.texts(1) == ["kept"]

        offline = swift.connect(f"http://127.0.0.1:{free_port()}", retry_for=0).subscribe(since=None)
        with pytest.raises(Failure, match="UnavailableError"):
            offline.call("add", filter="kept")


def test_waiting_for_room():
    """`publish` waits while the queue is full, where `enqueue` fails"""

    def answer(request):
        if '"first"' in request:
            is_sent.set()
            may_answer.wait(PATIENCE)
        return 200, {}, '{"results":[{"position":"0.1","cursor":"v1"}]}'

    is_sent, may_answer = threading.Event(), threading.Event()
    with website(answer) as node, Library("swift", adapters.build("swift")["swift"]) as swift:
        client = swift.connect(node.url)
        client.enqueue([{"topic": "a", "text": "first"}])
        assert is_sent.wait(PATIENCE)
        filling = client.enqueue([{"topic": "a", "size": 32_000_000}])
        waiting = swift.send("publish", client=client.name, topic="b", size=2_000_000)
        assert client.enqueue([{"topic": "b", "size": 2_000_000}]).summary() == ["QueueFullError refused"]
        filling.cancel(0)
        assert waiting.result(PATIENCE)["position"] == "0.1"
        may_answer.set()


def test_manual():
    """The program of the manual works"""
    with Node() as node, adapters.build_folder("swift") as folder:
        assert javascript.run("timeout", str(PATIENCE), build_product(folder, "Shop", node.port)) == OUTPUT
        (event,) = node.json("/v1/history?topic=orders/42")["events"]
        assert (event["type"], event["data"]) == ("created", {"cups": 2})
