"""HTTP connections: pipelining, keep-alive, Expect, half-closed connections, slow clients and connection limits."""

import threading
import time

import pytest

from harness.node import until
from harness.node_test import NodeTest
from harness.users import TestWithUsers
from harness.wire import ConnectionEnded, Wire, fetch, request, stays_silent


class Connections(NodeTest):
    def test_pipelining(self):
        """A thousand pipelined requests, reads and writes, are answered in order"""
        with Wire(self.port, timeout=10) as wire:
            data = []
            for index in range(250):
                data.append(request("POST", "/v1/topics/pipe", body=f"{index}"))
                data.append(request("POST", "/v1/echo", body=f"echo {index}"))
                data.append(
                    request("GET", "/v1/topics/pipe" if index % 50 else "/v1/events?topic=pipe&since=earliest&limit=1")
                )
                data.append(request("HEAD", "/healthz"))
            threading.Thread(target=wire.send, args=(b"".join(data),), daemon=True).start()
            for index in range(250):
                published = wire.response("POST")
                self.assertEqual(published.status, 200, published)
                self.assertEqual(wire.response("POST").body, f"echo {index}".encode())
                read = wire.response()
                self.assertEqual(read.status, 404 if index % 50 else 200, read)
                self.assertEqual(wire.response("HEAD").status, 200)
        events = self.fetch("GET", "/v1/events?topic=pipe&since=earliest").json()["events"]
        self.assertEqual([event["data"] for event in events], [str(index) for index in range(250)])

    def test_read_after_publish(self):
        """A read that is pipelined after a publish returns the new message"""
        with Wire(self.port) as wire:
            wire.send(
                request("PUT", "/v1/topics/own/write", body="mine")
                + request("GET", "/v1/topics/own/write")
                + request("DELETE", "/v1/topics/own/write")
                + request("GET", "/v1/topics/own/write")
            )
            self.assertEqual(
                [wire.response(method).status for method in ("PUT", "GET", "DELETE", "GET")], [200, 200, 200, 404]
            )

    def test_keep_alive(self):
        """HTTP/1.1 connections stay open by default, HTTP/1.0 connections close. Clients can choose the opposite"""
        for version, fields, stays in (
            ("HTTP/1.1", {}, True),
            ("HTTP/1.1", {"Connection": "keep-alive"}, True),
            ("HTTP/1.1", {"Connection": "close"}, False),
            ("HTTP/1.1", {"Connection": "keep-alive, Close"}, False),
            ("HTTP/1.0", {}, False),
            ("HTTP/1.0", {"Connection": "close"}, False),
            ("HTTP/1.0", {"Connection": "Keep-Alive"}, True),
        ):
            with self.subTest(f"{version} {fields}"), Wire(self.port) as wire:
                data = request("GET", "/healthz", fields, version=version)
                response = wire.send(data).response()
                self.assertEqual(response.status, 200)
                self.assertEqual(response.announces_close, not stays)
                if stays:
                    if version == "HTTP/1.0":
                        self.assertEqual(response["Connection"].lower(), "keep-alive")
                    self.assertEqual(wire.send(data).response().status, 200)
                else:
                    self.assertTrue(wire.is_closed())
        with Wire(self.port) as wire:
            response = wire.send(b"GET /healthz HTTP/1.0\r\n\r\n").response()
            self.assertEqual(response.status, 200, "HTTP/1.0 requests need no Host header")

    def test_nothing_behind_a_close(self):
        """A request after one with `Connection: close` is not processed"""
        for first in (
            request("GET", "/healthz", {"Connection": "close"}),
            request("POST", "/v1/topics/closing", {"Connection": "close"}, "x"),
            b"GET /healthz HTTP/1.0\r\n\r\n",
        ):
            with self.subTest(first), Wire(self.port) as wire:
                wire.send(first + request("POST", "/v1/topics/after/close", body="never"))
                self.assertEqual(wire.response().status, 200)
                self.assertTrue(wire.is_closed())
        self.assertEqual(self.fetch("GET", "/v1/history?topic=after/close").json()["events"], [])

    def test_nothing_behind_a_split_body(self):
        """The body of a request that follows one with `Tidings-Split` is stored on neither topic"""
        for closes in "true", "false":
            first, second = f"split/{closes}/first", f"split/{closes}/second"
            fields = {"Tidings-Split": "lines", "Tidings-Close": closes}
            with self.subTest(closes), Wire(self.port) as wire:
                wire.send(b"".join(request("POST", f"/v1/topics/{to}", fields, f"{to}\n") for to in (first, second)))
                self.assertEqual(wire.response().status, 200)
                self.assertTrue(wire.is_closed())
                events = self.fetch("GET", f"/v1/events?topic=split/{closes}/%2B&since=earliest").json()["events"]
                stored = [(event["topic"], event["data"]) for event in events if event.get("data")]
                self.assertEqual(stored, [(first, first)])

    def test_streams_close_too(self):
        """A request after one for a stream is not processed"""
        with Wire(self.port) as wire:
            wire.send(
                request("GET", "/v1/events?topic=x", {"Accept": "text/event-stream"})
                + request("POST", "/v1/topics/after/stream", body="never")
            )
            self.assertEqual(wire.head().status, 200)
            wire.read_until(b"id: ")
        self.assertEqual(self.fetch("GET", "/v1/history?topic=after/stream").json()["events"], [])

    def test_expect(self):
        """100 Continue is sent to clients that wait for it, but not if the request is refused anyway"""
        ask_first = {"Expect": "100-continue", "Content-Length": "5"}
        with self.subTest("the client waits"), Wire(self.port) as wire:
            wire.send(request("POST", "/v1/echo", ask_first))
            self.assertEqual(wire.response().status, 100)
            self.assertEqual(wire.send(b"hello").response().body, b"hello")
            wire.send(request("POST", "/v1/echo", {"expect": "100-Continue", "Transfer-Encoding": "chunked"}))
            self.assertEqual(wire.response().status, 100)
            self.assertEqual(wire.send(b"5\r\nagain\r\n0\r\n\r\n").response().body, b"again")
        with self.subTest("the client does not wait"), Wire(self.port) as wire:
            wire.send(request("POST", "/v1/echo", ask_first, "hello"))
            response = wire.response()
            if response.status == 100:
                response = wire.response()
            self.assertEqual(response.body, b"hello")
        with self.subTest("too large"), Wire(self.port) as wire:
            wire.send(request("POST", "/v1/echo", {"Expect": "100-continue", "Content-Length": "99999999"}))
            response = wire.response()
            self.assert_problem(response, 413)
            self.assertTrue(wire.is_closed())
        with self.subTest("HTTP/1.0"), Wire(self.port) as wire:
            wire.send(request("POST", "/v1/echo", ask_first, version="HTTP/1.0"))
            self.assertTrue(stays_silent(wire, 0.3))
            wire.socket.settimeout(5)
            self.assertEqual(wire.send(b"hello").response().body, b"hello")
        with self.subTest("behind a publish"), Wire(self.port) as wire:
            wire.send(request("POST", "/v1/topics/expect", body="x") + request("POST", "/v1/echo", ask_first))
            self.assertEqual(wire.response().status, 200)
            self.assertEqual(wire.response().status, 100)
            self.assertEqual(wire.send(b"hello").response().body, b"hello")
        with self.subTest("behind a long-poll"), Wire(self.port) as wire:
            wire.send(request("GET", "/v1/events?topic=silent&wait=1") + request("POST", "/v1/echo", ask_first))
            self.assertEqual(wire.response().status, 204)
            self.assertEqual(wire.response().status, 100)
            self.assertEqual(wire.send(b"hello").response().body, b"hello")

    def test_head(self):
        """HEAD returns the same headers as GET, and no body"""
        self.publish("head/value", '{"a":1}', {"Content-Type": "application/json", "Tidings-Event": "t"}, method="PUT")
        self.fetch("GET", "/v1/events?topic=head/value&consumer=head-consumer")
        for path in (
            "/",
            "/tidings.js",
            "/healthz",
            "/readyz",
            "/metrics",
            "/v1/cluster",
            "/v1/topics/head/value",
            "/v1/topics/head/none",
            "/v1/history?topic=head/value",
            "/v1/events?topic=head/value&since=earliest",
            "/v1/events",
            "/v1/consumers",
            "/v1/consumers/head-consumer",
            "/v1/consumers/none",
            "/nothing",
            "/v1/echo",
        ):
            with self.subTest(path), Wire(self.port) as wire:
                wire.send(
                    request("GET", path) + request("HEAD", path) + request("GET", "/healthz", {"Connection": "close"})
                )
                get, head = wire.response(), wire.response("HEAD")
                self.assertEqual((get.status, get.names()), (head.status, head.names()))
                if path not in ("/metrics", "/v1/cluster"):
                    self.assertEqual(get["Content-Length"], head["Content-Length"])
                self.assertEqual(wire.response().body, b"alive\n")
        for path, accept in (
            ("/v1/events?topic=x", "text/event-stream"),
            ("/v1/events?topic=x", "application/x-ndjson"),
            ("/v1/cluster/events", "text/event-stream"),
        ):
            with self.subTest(f"{path} {accept}"), Wire(self.port) as wire:
                response = wire.send(request("HEAD", path, {"Accept": accept})).response("HEAD")
                self.assertEqual((response.status, response["Content-Type"]), (200, accept))
                self.assertTrue(wire.is_closed())

    def test_half_close(self):
        """A client that half-closes its connection after its requests still gets all responses"""
        self.publish("half/close", "x", method="PUT")
        cases = [
            (request("GET", "/healthz"), [200]),
            (request("GET", "/v1/topics/half/close"), [200]),
            (request("POST", "/v1/topics/half/more", body="x"), [200]),
            (request("GET", "/v1/history?topic=half/close"), [200]),
            (request("GET", "/metrics"), [200]),
            (request("GET", "/v1/cluster"), [200]),
            (request("GET", "/v1/consumers"), [200]),
            (request("GET", "/v1/events?topic=half/%23&since=earliest"), [200]),
            (request("GET", "/v1/events?topic=half/%23&wait=1"), [204]),
            (request("GET", "/v1/events?topic=half/%23&consumer=half-close"), [200]),
            (request("POST", "/v1/publish", body='[{"topic":"half/a"},{"topic":"half/b"}]'), [200]),
            (request("POST", "/v1/echo", body=b"x" * 500_000), [200]),
            (request("GET", "/healthz") * 300, [200] * 300),
            (request("POST", "/v1/topics/half/many", body="x") * 300, [200] * 300),
            (request("GET", "/v1/topics/half/close") * 40, [200] * 40),
            (
                request("POST", "/v1/topics/half/many", body="x") + request("GET", "/v1/events?topic=half/many&wait=1"),
                [200, 204],
            ),
            (b"GET /healthz HTTP/1.0\r\n\r\n", [200]),
        ]
        for data, statuses in cases:
            with self.subTest(data[:80]), Wire(self.port) as wire:
                wire.send(data).finish_sending()
                self.assertEqual([wire.response().status for _ in statuses], statuses)
                self.assertTrue(wire.is_closed(), "the connection is still open")

    def test_half_close_of_a_waiting_poll(self):
        """Each kind of long-poll is answered when its client closes the sending side, before or during the wait"""
        self.assertEqual(self.fetch("PUT", "/v1/streams/half/stream", {"Content-Type": "text/plain"}).status, 201)
        for path in (
            "/v1/events?topic=half/wait&wait=60",
            "/v1/events?topic=half/wait&wait=60&consumer=half-wait",
            "/v1/events?topic=half/wait&wait=60&group=half-wait",
            "/v1/streams/half/stream?offset=now&live=long-poll",
        ):
            for waits_first in False, True:
                with self.subTest(path, waits_first=waits_first), Wire(self.port) as wire:
                    wire.send(request("GET", path) * 2)
                    if waits_first:
                        self.assertTrue(stays_silent(wire, 0.3))
                    wire.finish_sending().socket.settimeout(10)
                    self.assertEqual([wire.response().status, wire.response().status], [204, 204])
                    self.assertTrue(wire.is_closed())

    @pytest.mark.alone
    def test_slow_reader_of_answers(self):
        """A client that does not read its responses is slowed down, and gets them when it reads again"""
        self.publish("slow/value", b"v" * 500_000, method="PUT")
        with Wire(self.port, receive_buffer=4096) as wire:
            data = request("GET", "/v1/topics/slow/value") * 60
            sender = threading.Thread(target=wire.send, args=(data,), daemon=True)
            sender.start()
            time.sleep(0.3)
            began = time.monotonic()
            self.assertEqual(self.fetch("GET", "/healthz").status, 200)
            self.assertLess(time.monotonic() - began, 0.3)
            for _ in range(60):
                self.assertEqual(len(wire.response().body), 500_000)


class AbandonedPolls(TestWithUsers):
    def test_closed_polls_stop_counting(self):
        """A user with `connections 20` can abandon a hundred long-polls, one after another"""
        self.start("user ann subscribe #, connections 20\n")
        ann = self.bearer("ann")
        for number in range(100):
            with Wire(self.node.port) as wire:
                # The node reads both requests at once, so the second one has started when the first is answered.
                poll = f"/v1/events?topic=room/{number}"
                wire.send(request("GET", poll, ann) + request("GET", poll + "&wait=60", ann))
                self.assertEqual(wire.response().status, 200, number)


class SlowClients(NodeTest):
    """The default timeouts of the node: 10 s for the head of a request, and 15 s for a pause in its body."""

    def response_after(self, sends, every, limit):
        """Sends the data, one piece every few seconds. Returns the status, the time of the response, and whether the connection was closed."""
        with Wire(self.port, timeout=every) as wire:
            began = time.monotonic()
            while time.monotonic() - began < limit:
                wire.send(next(sends, b""))
                try:
                    response = wire.response()
                    return response.status, time.monotonic() - began, response.announces_close and wire.is_closed()
                except TimeoutError:
                    continue
                except ConnectionEnded:
                    return None, time.monotonic() - began, True
        return "nothing", limit, False

    @pytest.mark.alone
    def test_slow_attacks(self):
        """Requests that arrive too slowly are ended in time. Slow but steady bodies are accepted, and other clients are not delayed"""

        def forever(first, each):
            yield first
            while True:
                yield each

        body = b"POST /v1/echo HTTP/1.1\r\nHost: a\r\nContent-Length: 100000\r\n\r\n"
        chunks = b"POST /v1/echo HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n"
        cases = {
            "a head that stops": (iter([b"GET / HTTP/1.1\r\nHo"]), 1, (408,), (9, 13)),
            "a head by the second": (forever(b"GET / HTTP/1.1\r\n", b"X: a\r\n"), 1, (408,), (9, 13)),
            "a head byte by byte": (forever(b"G", b"E"), 0.5, (408, 501, 400), (0, 21)),
            "a second head that stops": (iter([b"GET /healthz HTTP/1.1\r\nHost: a\r\nContent-Le"]), 1, (408,), (9, 13)),
            "a body that stops": (iter([body + b"abc"]), 1, (408,), (14, 18)),
            "a body that never begins": (iter([body]), 1, (408,), (14, 18)),
            "a chunked body that stops": (iter([chunks + b"5\r\nhe"]), 1, (408,), (14, 18)),
            "a chunk's size that stops": (iter([chunks + b"5"]), 1, (408,), (14, 18)),
            "a trailer that stops": (iter([chunks + b"0\r\nX: "]), 1, (408,), (14, 18)),
            "an empty line and nothing": (iter([b"\r\n"]), 1, (408, None), (9, 80)),
        }
        found = {}

        def run(name, sends, every, limit):
            try:
                found[name] = self.response_after(sends, every, limit)
            except Exception as error:
                found[name] = error

        threads = [
            threading.Thread(target=run, args=(name, case[0], case[1], 19), daemon=True) for name, case in cases.items()
        ]

        slow_clients = [Wire(self.port) for _ in range(300)]
        for slow_client in slow_clients:
            slow_client.send(b"POST /v1/topics/slow HTTP/1.1\r\nHost: a\r\n")
        for thread in threads:
            thread.start()

        # A body that arrives slowly but steadily is accepted.
        steady = Wire(self.port, timeout=20)
        steady.send(b"POST /v1/echo HTTP/1.1\r\nHost: a\r\nContent-Length: 17\r\n\r\n")
        # A client that sent its first head in two pieces starts the second one just before the timeout of the first.
        twice = Wire(self.port, timeout=20)
        twice.send(b"GET /healthz HTTP/1.1\r\nHo")
        time.sleep(0.2)
        twice.send(b"st: a\r\n\r\n")
        self.assertEqual(twice.response().status, 200)
        begun = time.monotonic()
        worst = 0.0
        for second in range(17):
            asked = time.monotonic()
            self.publish("slow/others", "on time")
            worst = max(worst, time.monotonic() - asked)
            steady.send(b"%c" % (65 + second))
            if second == 9:
                twice.send(b"GET /healthz HTTP/1.1\r\n")
            if second == 13:
                twice.send(b"Host: a\r\n\r\n")
                self.assertEqual(twice.response().status, 200, "the second head must have its own timeout")
            time.sleep(max(0, begun + second + 1 - time.monotonic()))
        with self.subTest("others"):
            self.assertLess(worst, 0.5, "a publish was delayed by slow clients")
        with self.subTest("a steady body"):
            self.assertEqual(steady.response().body, b"ABCDEFGHIJKLMNOPQ")
        for thread in threads:
            thread.join(25)
        for name, (_, _, statuses, (least, most)) in cases.items():
            with self.subTest(name):
                if name == "an empty line and nothing" and found[name][0] == "nothing":
                    continue
                status, seconds, closed = found[name]
                self.assertIn(status, statuses)
                self.assertTrue(least <= seconds <= most, f"after {seconds:.1f} s")
                self.assertTrue(closed)
        with self.subTest("three hundred slow heads"):
            statuses = {slow_client.response("POST").status for slow_client in slow_clients}
            self.assertEqual(statuses, {408})
        for wire in [steady, twice, *slow_clients]:
            wire.close()


class Flood(NodeTest):
    # Use one event loop. Several would share the limit, and the kernel distributes connections unevenly.
    options = ("--max-connections", "60", "--event-loops", "1")

    def test_more_connections_than_allowed(self):
        """Beyond --max-connections, clients get 503 with Retry-After, except for health checks. Later, connections are accepted again"""

        def open_connections():
            text = self.fetch("GET", "/metrics").body.decode()
            return sum(int(line.split()[-1]) for line in text.splitlines() if line.startswith("tidings_connections{"))

        # The connection of the readiness check may still be closing.
        until(lambda: open_connections() == 1, 5, "all other connections to be closed")
        with Wire(self.port) as last:
            last.send(request("GET", "/healthz", {"Connection": "close"})).response()
            self.assertTrue(last.is_closed())
        time.sleep(0.2)
        wires = [Wire(self.port, timeout=10) for _ in range(60)]
        served = []
        for wire in wires:
            wire.send(request("GET", "/healthz"))
            served.append(wire.response().status)
        with self.subTest("within the limit"):
            self.assertEqual(served, [200] * 60)
        with self.subTest("past the limit"):
            for _ in range(100):
                with Wire(self.port) as wire:
                    response = wire.send(request("GET", "/healthz")).response()
                    self.assertEqual((response.status, response.announces_close), (200, True))
                with Wire(self.port) as wire:
                    response = wire.send(request("GET", "/v1/cluster")).response()
                    self.assertEqual((response.status, response.announces_close), (200, True))
                with Wire(self.port) as wire:
                    wire.send(request("GET", "/v1/events?topic=a"))
                    response = wire.head()
                    self.assertEqual(response.status, 503)
                    self.assertIn("Retry-After", response)
                    self.assertTrue(response.announces_close)
                    response.body = wire.read_exactly(int(response["Content-Length"]))
                    self.assert_problem(response, 503)
                    self.assertTrue(wire.is_closed())
        for wire in wires:
            wire.close()
        until(lambda: fetch(self.port, "GET", "/healthz").status == 200, 5, "the node to accept connections again")
