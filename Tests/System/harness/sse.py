"""Strict parsers for streams of events: Server-Sent Events as in the HTML standard, and newline-delimited JSON."""

import string
import urllib.parse
import zlib

from .wire import ConnectionEnded, Malformed, Wire, request

SSE = {"Accept": "text/event-stream"}
LINES = {"Accept": "application/x-ndjson"}
CATCHING_UP = {"Accept": "text/event-stream; catch-up=gzip", "Accept-Encoding": "gzip"}


def offsets_of(cursor):
    """Returns the offset of each shard that the cursor lists."""
    digits = string.ascii_uppercase + string.ascii_lowercase + string.digits + "-_"
    offsets = {}
    for part in cursor.split("~")[2:]:
        if not part[0].isdigit():
            continue
        if "." in part:
            offsets.update([map(int, part.split("."))])
            continue
        first, packed = part.split("-", 1)
        width = int(packed[0])
        for shard, start in enumerate(range(1, len(packed), width), int(first)):
            if number := sum(
                digits.index(digit) << 6 * place for place, digit in enumerate(reversed(packed[start : start + width]))
            ):
                offsets[shard] = number - 1
    return offsets


def merge_cursors(cursor, *others):
    """Returns a cursor with the highest offset of each shard."""
    places = {}
    for each in (cursor, *others):
        version, cluster, *_ = each.split("~")
        for shard, offset in offsets_of(each).items():
            places[shard] = max(places.get(shard, 0), offset)
    return "~".join([version, cluster, *(f"{shard}.{places[shard]}" for shard in sorted(places))])


class HTTPStream(Wire):
    """A request whose response is read as it arrives. `target` is a path, or the query of /v1/events as text or as a dictionary."""

    chunked_input = None  # Received bytes that are not decoded yet.

    def __init__(
        self, port, target, headers=(), method="GET", body=None, timeout=30.0, receive_buffer=None, host="127.0.0.1"
    ):
        super().__init__(port, timeout, receive_buffer, host)
        target = target if isinstance(target, str) else urllib.parse.urlencode(target, doseq=True)
        self.send(
            request(
                method,
                target if target.startswith("/") else f"/v1/events?{target}",
                headers or (),
                body,
                f"{host}:{port}",
            )
        )
        self.response_head = self.head()
        self.status = self.response_head.status
        if self.response_head["Transfer-Encoding"] == "chunked":
            self.chunked_input, self.buffer = self.buffer, b""

    close = Wire.interrupt

    def lines(self):
        """The remaining lines of the response."""
        try:
            while True:
                yield self.read_line()
        except ConnectionEnded:
            return

    def receive_more(self):
        """Waits for a complete chunk. Returns False at the end of the body."""
        if self.chunked_input is None:
            return super().receive_more()
        while True:
            size, mark, rest = self.chunked_input.partition(b"\r\n")
            if mark and len(rest) >= (count := int(size, 16)) + 2:
                if rest[count : count + 2] != b"\r\n":
                    raise Malformed("a chunk without a line end")
                self.buffer += rest[:count]
                self.chunked_input = rest[count + 2 :]
                return count > 0
            body, self.buffer = self.buffer, self.chunked_input
            try:
                came = super().receive_more()
            finally:
                self.chunked_input, self.buffer = self.buffer, body
            if not came:
                return False


class SSEStream(HTTPStream):
    """Server-Sent Events as in the HTML standard, including line ends."""

    def __init__(self, port, target, headers=(), **more):
        super().__init__(port, target, {**SSE, **dict(headers or ())}, **more)
        self.id, self.retry, self.comments, self.ids = None, None, 0, []

    def dispatch(self):
        """Returns the next block as (type, data). Either is None if the block lacks it."""
        kind, data, fields = None, [], 0
        while True:
            line = self.read_until(b"\n").decode()
            assert "\r" not in line, "a carriage return ends a line"
            if line == "":
                if not fields:
                    continue
                return kind, "\n".join(data) if data else None
            if line.startswith(":"):
                self.comments += 1
                continue
            fields += 1
            name, _, value = line.partition(":")
            value = value.removeprefix(" ")
            if name == "id":
                assert "\0" not in value
                self.id = value
                self.ids.append(value)
            elif name == "event":
                kind = value
            elif name == "data":
                data.append(value)
            elif name == "retry":
                assert value.isdigit()
                self.retry = int(value)
            else:
                raise AssertionError(f"unknown field {line!r}")

    def event(self):
        """Returns the next block with data or an id, as (id, type, data)."""
        known = len(self.ids)
        while True:
            kind, data = self.dispatch()
            if data is not None or len(self.ids) > known:
                return self.id, None if data is None else kind, data

    def message(self):
        """Returns the next event that has data."""
        while (event := self.event())[2] is None:
            pass
        return event

    def kind_and_data(self):
        """Returns the next message as a browser reports it."""
        _, kind, data = self.message()
        return kind or "message", data

    def wait_for_start(self):
        """Waits for the first id. Messages that are published afterwards are delivered."""
        while not self.ids:
            self.dispatch()
        return self


class UnpackingStream(SSEStream):
    """Asks for compression while it catches up. `received` counts the bytes of a compressed body."""

    def __init__(self, port, target, headers=(), **more):
        self.unpacker, self.received = None, 0
        super().__init__(port, target, {**CATCHING_UP, **dict(headers)}, **more)
        if self.response_head["Content-Encoding"] == "gzip":
            self.unpacker = zlib.decompressobj(zlib.MAX_WBITS | 16)

    def receive_more(self):
        known = len(self.buffer)
        has_more = super().receive_more()
        if self.unpacker:
            self.received += len(self.buffer) - known
            self.buffer = self.buffer[:known] + self.unpacker.decompress(self.buffer[known:])
        return has_more

    def rest(self):
        """Returns the remaining events that have data. A compressed body must be complete, with a valid checksum."""
        events = []
        try:
            while True:
                events.append(self.message())
        except ConnectionEnded:
            assert not self.unpacker or self.unpacker.eof, "the compressed body has no end"
            return events
