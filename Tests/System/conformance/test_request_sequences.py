"""Random sequences of requests must do the same whether a client sends them one by one or all at once.

The test knows no expected status. It sends each sequence twice, to two sets of topics, and compares the statuses and what
was stored. TIDINGS_SEQUENCES sets the length of a run.
"""

import dataclasses
import json
import os
import pathlib
import random
import re
import socket
import threading
import time

import yaml

from harness import http2, search
from harness.users import TestWithUsers, basic
from harness.wire import ConnectionEnded, Wire, fetch, request

SEED = search.seed(2042025684)
SEQUENCES = int(os.environ.get("TIDINGS_SEQUENCES", 150))
OPENAPI = yaml.load((pathlib.Path(__file__).parents[3] / "docs/openapi.yaml").read_text(), yaml.CSafeLoader)
# Writes to these paths would change the node for all later sequences.
OF_WHOLE_NODE = ("/v1/cluster", "/v1/settings", "/v1/clients", "/v1/revocations", "/v1/owned", "/v1/traces")
ROUTES = [
    (method.upper(), path)
    for path, item in OPENAPI["paths"].items()
    for method in item
    if method in ("get", "head") or (method in ("post", "put", "delete") and not path.startswith(OF_WHOLE_NODE))
]
# HTTP/2 has no pipeline to fill, so long runs of equal requests would only cost time.
MOST_STREAMS = 16
RULES = "user root admin, publish #, subscribe #, manage #\nuser ann publish #, subscribe #\n"
JSON = {"Content-Type": "application/json"}


@dataclasses.dataclass
class Call:
    """One request. It touches only `topic` and the topics below it."""

    topic: str
    method: str
    path: str
    fields: dict
    body: str | None
    framing: str
    """How HTTP/1 sends it. The choices are in `FRAMINGS`."""

    def encoded(self):
        fields, body = dict(self.fields), self.body
        if self.framing == "chunked" and body is not None:
            fields["Transfer-Encoding"] = "chunked"
            pieces = [piece for piece in (body[:3], body[3:]) if piece]
            body = "".join(f"{len(piece):x}\r\n{piece}\r\n" for piece in pieces) + "0\r\n\r\n"
        fields |= FRAMINGS[self.framing][1]
        return request(
            self.method, self.path, fields, body, version="HTTP/1.0" if self.framing == "old" else "HTTP/1.1"
        )


# The weight of each framing, and its fields.
FRAMINGS = {
    "plain": (60, {}),
    "chunked": (20, {}),
    "asking": (8, {"Expect": "100-continue"}),
    "old": (5, {"Connection": "keep-alive"}),
    "closing": (2, {"Connection": "close"}),
    "malformed": (1, {"Bad Name": "x"}),
}


def draw_operation(draw, topic, text):
    """Returns a method, a path, fields and a body."""
    path = f"/v1/topics/{topic}"
    split = {"Tidings-Split": draw.choice(["lines", "events", "chunks", "words"])}
    split |= draw.choice([{}, {"Tidings-Close": "false"}])
    batch = [
        {"topic": draw.choice([topic, f"{topic}/x"]), "data": f"{text:.20}{n}"} for n in range(draw.choice([1, 3, 90]))
    ]
    method, documented = draw.choice(ROUTES)
    documented = re.sub(r"\{\w+\}", topic.replace("/", "-"), documented)
    # It takes four seconds. After ten without signing in, a connection gets GOAWAY, and h2 then reads no responses.
    documented = documented.replace("/readyz/cluster", "/readyz")
    weighted = [
        (12, ("POST", path, {}, text)),
        (3, ("PUT", path, {}, text)),
        (2, ("POST", path, {"Idempotency-Key": topic}, text)),
        (1, ("POST", path, {"Tidings-Close": "true"}, text)),
        (1, ("POST", path, {"Tidings-TTL": "soon"}, text)),
        (1, ("POST", f"{path}%ff", {}, text)),
        (2, ("DELETE", path, {}, None)),
        (4, ("POST", path, split, f"data: {text}\n\ndata: end\n\n")),
        (4, ("POST", "/v1/publish", JSON, json.dumps(batch))),
        (4, (draw.choice(["GET", "HEAD"]), path, {}, None)),
        (2, ("GET", f"/v1/events?topic={topic}&since=earliest", {}, None)),
        (1, ("GET", f"/v1/events?topic={topic}/quiet", {"Accept": "text/event-stream"}, None)),
        (2, (draw.choice(["PUT", "POST"]), f"/v1/streams/{topic}/stream", {"Content-Type": "text/plain"}, text)),
        (2, ("POST", "/v1/echo", {}, text)),
        (1, ("OPTIONS", path, {"Access-Control-Request-Method": "POST"}, None)),
        (6, (method, documented, JSON, "{}" if method in ("POST", "PUT") else None)),
    ]
    return draw.choices([operation for _, operation in weighted], [weight for weight, _ in weighted])[0]


def draw_sequence(seed, prefix, senders):
    """The same seed gives the same requests, except for the prefix of their topics."""
    draw, calls = random.Random(seed), []
    for number in range(draw.randint(2, 8)):
        topic = f"{prefix}/{draw.choice('abc')}"
        # A large body is refused before its end if its sender may not publish.
        text = f"[{number}]" + "x" * draw.choices([0, 300, 20_000], [8, 2, 1])[0]
        method, path, fields, body = draw_operation(draw, topic, text)
        fields = (
            fields | draw.choices(senders, [12, 3, 1, 1])[0] | draw.choice([{}, {}, {"Origin": "http://localhost"}])
        )
        framing = draw.choices(list(FRAMINGS), [weight for weight, _ in FRAMINGS.values()])[0]
        # Equal heads take a path of their own through the node, and more than 128 fill its pipeline.
        repeats = draw.choices([1, 3, 140], [40, 8, 1 if path.startswith("/v1/topics/") and len(text) < 10 else 0])[0]
        calls += [Call(topic, method, path, fields, body, framing)] * repeats
    return calls


def send_cut(send, data, draw):
    cuts = sorted(draw.randrange(len(data)) for _ in range(draw.choice([0, 1, 4, 12])))
    for start, end in zip([0, *cuts], [*cuts, len(data)]):
        send(data[start:end])
        # Without a pause, the node would usually read several pieces at once.
        time.sleep(draw.choice([0, 0.002]))


def read_statuses(wire, calls, before_each=lambda call: None):
    statuses = []
    for call in calls:
        before_each(call)
        try:
            while (head := wire.head()).status == 100:
                pass
        except ConnectionEnded:
            return [*statuses, "no response"]
        statuses.append(head.status)
        if head.announces_close:
            break
        if call.method != "HEAD":
            wire.read_exactly(int(head["Content-Length"] or 0))
    return statuses


def one_by_one(port, calls, _):
    with Wire(port, timeout=30) as wire:
        return read_statuses(wire, calls, lambda call: wire.send(call.encoded()))


def pipelined(port, calls, draw):
    with Wire(port, timeout=30) as wire:
        sender = threading.Thread(target=send_cut, args=(wire.send, b"".join(map(Call.encoded, calls)), draw))
        sender.start()
        statuses = read_statuses(wire, calls)
        sender.join()
        return statuses


def over_http2(port, groups, draw):
    """Sends the requests of each group at the same time, with their bodies interleaved."""
    connection, statuses = http2.Connection(port, window=1 << 24), []
    connection.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    state = connection.state
    state.increment_flow_control_window(1 << 30)
    with connection.socket:
        for group in groups:
            size = sum(len(call.body or "") for call in group)
            connection.until(lambda size=size: state.outbound_flow_control_window >= size)
            streams, rests = [], {}
            for call in group:
                streams.append(state.get_next_available_stream_id())
                head = {":method": call.method, ":scheme": "http", ":authority": "127.0.0.1", ":path": call.path}
                state.send_headers(streams[-1], list((head | call.fields).items()), end_stream=not call.body)
                if call.body:
                    rests[streams[-1]] = call.body.encode()
            while rests:
                stream = draw.choice(list(rests))
                rest, count = rests.pop(stream), draw.choice([2, 100, 16_000])
                state.send_data(stream, rest[:count], end_stream=count >= len(rest))
                if count < len(rest):
                    rests[stream] = rest[count:]
            if len(group) > 1:
                send_cut(connection.socket.sendall, state.data_to_send(), draw)
            else:
                connection.socket.sendall(state.data_to_send())
            connection.until(lambda streams=streams: all(stream in connection.statuses for stream in streams))
            statuses += [connection.statuses[stream] for stream in streams]
    return statuses


def streams_one_by_one(port, calls, draw):
    return over_http2(port, [[call] for call in calls[:MOST_STREAMS]], draw)


def streams_overlapping(port, calls, draw):
    """HTTP/2 promises no order, so requests overlap only if their topics differ."""
    groups = [[]]
    for call in calls[:MOST_STREAMS]:
        if any(call.topic == other.topic for other in groups[-1]):
            groups.append([])
        groups[-1].append(call)
    return over_http2(port, groups, draw)


class RequestSequences(TestWithUsers):
    def setUp(self):
        self.start(RULES, "--diagnostics")
        self.root = self.bearer("root")
        self.senders = [self.root, basic("ann"), {}, {"Authorization": "Bearer wrong"}]

    def stored(self, prefix):
        """Returns the text on each topic. A body in chunks is divided where it happens to arrive, so messages are joined."""
        texts, start = {}, "since=earliest"
        while True:
            page = fetch(self.node.port, "GET", f"/v1/events?topic={prefix}/%23&{start}", self.root).json()
            if not page["events"]:
                return texts
            for event in page["events"]:
                topic = event["topic"].removeprefix(prefix)
                texts[topic] = texts.get(topic, "") + str(event.get("data") or "")
            start = f"cursor={page['cursor']}"

    def compare(self, ways, count):
        print(f"seed {SEED}")
        seen = set()
        for number in range(count):
            outcomes = []
            for index, send in enumerate(ways):
                prefix = f"run{number}-{index}"
                calls = draw_sequence(f"{SEED} {number}", prefix, self.senders)
                statuses = send(self.node.port, calls, random.Random(f"{SEED} {number}"))
                outcomes.append((statuses, self.stored(prefix)))
            shown = "\n".join(dict.fromkeys(f"{call.framing}: {call.encoded()[:400]}" for call in calls))
            self.assertEqual(*outcomes, f"sequence {number}:\n{shown}")
            self.assertNotIn("no response", statuses, shown)
            seen.update(statuses)
        # The comparison would also pass if the node refused everything.
        self.assertLessEqual({200, 401, 404}, seen)

    def test_pipelining_changes_nothing(self):
        """Requests that are pipelined and cut at random bytes get the same statuses, and store the same, as single ones"""
        self.compare([one_by_one, pipelined], SEQUENCES)

    def test_overlapping_streams_change_nothing(self):
        """Independent requests that overlap on an HTTP/2 connection get the same statuses, and store the same, as single ones"""
        self.compare([streams_one_by_one, streams_overlapping], SEQUENCES // 2)

    def test_earlier_requests_do_not_decide_about_a_large_body(self):
        """A request's own credentials decide about its large body, also on a public route, because users share a proxy's connection"""
        for sender, status in (self.root, 200), ({}, 401):
            large = Call("a", "POST", "/v1/echo", sender, "x" * 20_000, "plain")
            for earlier in self.senders:
                first = Call("a", "POST", "/v1/topics/a", earlier, "x", "plain")
                self.assertEqual(one_by_one(self.node.port, [first, large], None)[-1], status, earlier)
