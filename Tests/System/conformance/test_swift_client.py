"""What only the Swift library has. test_clients.py has the cases that all libraries share."""

import contextlib
import http.server
import socket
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


def test_cancellation_while_connections_break():
    """Calls that are cancelled just when their reused connections close do not block the program"""
    waiting, count = [], 12

    class Server(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self):
            if b"unanswered" in self.rfile.read(int(self.headers["Content-Length"])):
                waiting.append(self.connection)
            else:
                self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}")

    def call_many(client, user):
        return [swift.send("removeFromRoom", client=client.name, user=user, topic="a") for _ in range(count)]

    def close(connections):
        for connection in connections:
            with contextlib.suppress(OSError):  # The client may have been faster.
                connection.shutdown(socket.SHUT_RDWR)

    with Library("swift", adapters.build("swift")["swift"]) as swift:
        for _ in range(10):
            with running(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Server)) as server:
                waiting.clear()
                client = swift.connect(server.url)
                for call in call_many(client, "answered"):
                    call.exception(PATIENCE)
                call_many(client, "unanswered")
                until(lambda: len(waiting) >= count, PATIENCE, "all requests to arrive")
                close(waiting[: count // 2])
                cancelled = swift.send("reset")
                close(waiting[count // 2 :])
                cancelled.result(PATIENCE)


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
