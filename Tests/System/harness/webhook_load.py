"""A steady load for a webhook whose receiver needs some time for each message."""

import asyncio
import collections
import contextlib
import http.server
import json
import re
import threading
import time

from .clients import running
from .node import until


class SlowReceiver:
    """Accepts each message after `delay` seconds. The data of a message is its number in its topic, and the time when it was published."""

    def __init__(self, delay, refuses=lambda event: False):
        self.delay = delay
        self.refuses = refuses
        self.accepted = collections.Counter()  # by topic, without repetitions
        self.too_early = []  # messages that came before the previous one of their topic was accepted
        self.lags = []  # in seconds, for each accepted message
        self.requests = 0
        self.running = 0
        self.most_running = 0

    def __enter__(self):
        started = threading.Event()
        self.thread = threading.Thread(target=lambda: asyncio.run(self.serve(started)))
        self.thread.start()
        started.wait()
        return self

    def __exit__(self, *_):
        self.loop.call_soon_threadsafe(self.stopped.set)
        self.thread.join()

    async def serve(self, started):
        self.loop = asyncio.get_running_loop()
        self.stopped = asyncio.Event()
        async with await asyncio.start_server(self.answer, "127.0.0.1", 0) as server:
            self.url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/"
            started.set()
            await self.stopped.wait()

    async def answer(self, reader, writer):
        # The node may be killed, or the test may end.
        with (
            contextlib.closing(writer),
            contextlib.suppress(asyncio.IncompleteReadError, ConnectionError, asyncio.CancelledError),
        ):
            while True:
                length = re.search(rb"(?i)content-length: (\d+)", await reader.readuntil(b"\r\n\r\n"))[1]
                event = json.loads(await reader.readexactly(int(length)))
                if self.refuses(event):
                    writer.write(b"HTTP/1.1 500 Internal Server Error\r\nContent-Length: 0\r\n\r\n")
                    continue
                await self.process(event)
                writer.write(b"HTTP/1.1 204 No Content\r\n\r\n")

    async def process(self, event):
        topic = event["topic"]
        number, published = event["data"]
        if number > self.accepted[topic]:
            self.too_early.append(event)
        self.requests += 1
        self.running += 1
        self.most_running = max(self.most_running, self.running)
        await asyncio.sleep(self.delay)
        self.running -= 1
        if number == self.accepted[topic]:
            self.accepted[topic] += 1
            self.lags.append(time.monotonic() - published)


def publish_steadily(node, topics, rate, count):
    """Publishes `count` messages, `rate` in a second, to the topics in turn. After an election it catches up.

    Returns how many seconds too late it has ended.
    """
    began = time.monotonic()
    size = min(topics, rate // 10)
    for first in range(0, count, size):
        due = began + first / rate
        time.sleep(max(0, due - time.monotonic()))
        batch = json.dumps(
            [
                {"topic": f"load/{index % topics}", "data": [index // topics, due], "key": str(index)}
                for index in range(first, min(count, first + size))
            ]
        )
        until(
            lambda: json.loads(node.request("POST", "/v1/publish", batch, timeout=60)[2]).get("failed") == 0,
            60,
            "a batch to be stored",
        )
    return time.monotonic() - due


@contextlib.contextmanager
def receiver(status=lambda event: 204, is_raw=False):
    """Yields a URL, and the identifiers and events that were accepted there. It keeps connections open.

    `status` can also return a status and a text. With `is_raw`, it gets the headers and the body instead of the event.
    """
    accepted = []

    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self):
            body = self.rfile.read(int(self.headers["Content-Length"]))
            arguments = (self.headers, body) if is_raw else (json.loads(body),)
            answer = status(*arguments) if self.path == "/hook?key=1" else 404
            code, text = answer if isinstance(answer, tuple) else (answer, "")
            if code == 204:
                accepted.append((self.headers["webhook-id"], arguments[-1]))
            with contextlib.suppress(ConnectionError):  # The node may have been killed.
                self.send_response(code)
                self.send_header("Content-Length", str(len(text)))
                self.end_headers()
                self.wfile.write(text.encode())

        def log_message(self, *_):
            pass

    with running(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)) as server:
        yield f"{server.url}/hook?key=1", accepted
