"""Strict parsers for streams of events: Server-Sent Events as in the HTML standard, and newline-delimited JSON."""

from .wire import Malformed, Wire, request

SSE = {"Accept": "text/event-stream"}
LINES = {"Accept": "application/x-ndjson"}


def merge_cursors(cursor, *others):
    """Returns a cursor with the highest offset of each shard."""
    places = {}
    for each in (cursor, *others):
        version, cluster, *rest = each.split("~")
        for place in rest:
            shard, offset = map(int, place.split("."))
            places[shard] = max(places.get(shard, 0), offset)
    return "~".join([version, cluster, *(f"{shard}.{places[shard]}" for shard in sorted(places))])


class Stream(Wire):
    """A GET request with a chunked response that does not end."""

    chunked_input = None  # Received bytes that are not decoded yet.

    def __init__(self, port, query, headers, method="GET", body=None, timeout=5.0):
        super().__init__(port, timeout)
        self.send(request(method, f"/v1/events?{query}", headers, body))
        self.response_head = self.head()
        if self.response_head["Transfer-Encoding"] == "chunked":
            self.chunked_input, self.buffer = self.buffer, b""

    def receive_more(self):
        """Waits for a complete chunk. Returns False at the end of the body."""
        if self.chunked_input is None:
            return super().receive_more()
        while True:
            size, mark, rest = self.chunked_input.partition(b"\r\n")
            if mark and len(rest) >= (count := int(size, 16)) + 2:
                if rest[count:count + 2] != b"\r\n":
                    raise Malformed("a chunk without a line end")
                self.buffer += rest[:count]
                self.chunked_input = rest[count + 2:]
                return count > 0
            body, self.buffer = self.buffer, self.chunked_input
            try:
                came = super().receive_more()
            finally:
                self.chunked_input, self.buffer = self.buffer, body
            if not came:
                return False


class SSEClient(Stream):
    """Server-Sent Events as in the HTML standard, including line ends."""

    def __init__(self, port, query, headers=(), **more):
        super().__init__(port, query, {**SSE, **dict(headers)}, **more)
        self.last_id, self.retry, self.comments, self.ids = "", None, 0, []

    def dispatch(self):
        """Returns the next block as (type, data). Without data, data is None."""
        kind, data, fields = "", [], 0
        while True:
            line = self.read_until(b"\n").decode()
            assert "\r" not in line, "a carriage return ends a line"
            if line == "":
                if not fields:
                    continue
                return kind or "message", "\n".join(data) if data else None
            if line.startswith(":"):
                self.comments += 1
                continue
            fields += 1
            name, _, value = line.partition(":")
            value = value.removeprefix(" ")
            if name == "id":
                assert "\0" not in value
                self.last_id = value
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
        while True:
            kind, data = self.dispatch()
            if data is not None:
                return kind, data

    def wait_for_start(self):
        while not self.ids:
            self.dispatch()
        return self
