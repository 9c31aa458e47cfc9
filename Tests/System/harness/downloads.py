"""What a client downloads when it catches up, compared with gzip of the same events."""

import contextlib
import gzip
import json
import random

from . import frames
from .wire import fetch

PAGES = "tidings.v1.pages"
# A client may download this many times what `gzip -1` makes of its events. This says what users need: do not raise it.
ALLOWED_FACTOR = 1.6
ALLOWED_FOR_ANSWER = 60_000  # bytes for an answer of 17 kB in 3,000 messages. The same holds for this number.


def words(count, seed):
    """Returns words whose frequencies resemble those of a language."""
    generator = random.Random(seed)
    vocabulary = [
        "".join(generator.choices("etaoinshrdlucmfwyp", range(18, 0, -1), k=generator.randint(2, 7)))
        for _ in range(3000)
    ]
    return generator.choices(vocabulary, [1 / rank for rank in range(1, 3001)], k=count)


def answer(topic, count=3087):
    """The answer of a language model, with one message for each word."""
    return [{"topic": topic, "data": f" {word}"} for word in words(count, "answer")]


def chat(topic, count=913):
    text = words(7 * count, "chat")
    return [
        {"topic": topic, "data": {"from": f"user-{line * line % 11}", "text": " ".join(text[7 * line : 7 * line + 7])}}
        for line in range(count)
    ]


STORIES = {"answer": answer, "chat": chat}


def publish(node, messages, at_once=10):
    """Small batches give the messages different times, as they have in use."""
    for start in range(0, len(messages), at_once):
        status, _, body = node.request("POST", "/v1/publish", json.dumps(messages[start : start + at_once]))
        assert status == 200, body


def size_with_gzip(events):
    return len(gzip.compress(json.dumps(events, separators=(",", ":")).encode(), 1))


def by_polls(node, topic, headers=()):
    """Returns all events of a topic, and the bytes of the bodies."""
    events, size, start = [], 0, "since=earliest"
    while True:
        response = fetch(node.port, "GET", f"/v1/events?topic={topic}&{start}", headers, timeout=30)
        assert response.status == 200, response
        size += len(response.body)
        page = json.loads(gzip.decompress(response.body) if response["Content-Encoding"] else response.body)
        if not page["events"]:
            return events, size
        events += page["events"]
        start = f"cursor={page['cursor']}"


class CountingSocket(frames.Socket):
    """Offers compression as browsers do, and counts the bytes of the frames that it receives."""

    def __init__(self, node, protocol, offer="permessage-deflate", path="/v1/ws", **more):
        super().__init__(node.port, path, offer=offer, protocol=protocol, timeout=30, **more)
        self.size = self.pages = 0

    def raw_frame(self):
        frame = super().raw_frame()
        self.size += 2 + len(frame[3])
        return frame

    def subscribe(self, topic, **start):
        self.send(frames.frame(frames.TEXT, json.dumps({"op": "subscribe", "id": 1, "topic": topic, **start}).encode()))

    def messages(self):
        """Returns the messages of the next frame. A binary frame has its payload in `data`."""
        opcode, payload = self.message()
        if opcode == frames.BINARY:
            head, _, data = payload.partition(b"\n")
            return [json.loads(head) | {"data": data}]
        content = json.loads(payload) if opcode == frames.TEXT else []
        self.pages += isinstance(content, list) and opcode == frames.TEXT
        return content if isinstance(content, list) else [content]

    def events(self, count):
        found = []
        while len(found) < count:
            found += [message for message in self.messages() if message.pop("op") == "event"]
        return found


def by_websocket(node, topic, count, protocol):
    """Returns the first events of a topic, and the bytes of the frames."""
    with contextlib.closing(CountingSocket(node, protocol)) as socket:
        socket.subscribe(topic, since="earliest")
        return socket.events(count), socket.size
