"""HTTP/1.1 on a plain socket. Sends any bytes, and accepts only responses that the grammar allows."""

import contextlib
import json
import re
import socket
import time

STATUS_LINE = re.compile(rb"HTTP/1\.1 ([1-5][0-9][0-9]) ([\t\x20-\x7e]*)")
FIELD_LINE = re.compile(
    rb"([!#$%&'*+.^_`|~0-9A-Za-z-]+):[ \t]*([\x21-\x7e\x80-\xff](?:[\t\x20-\x7e\x80-\xff]*[\x21-\x7e\x80-\xff])?)?"
)
HTTP_DATE = re.compile(
    r"(Mon|Tue|Wed|Thu|Fri|Sat|Sun), \d\d (Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec) \d{4} \d\d:\d\d:\d\d GMT"
)


class ConnectionEnded(ConnectionError):
    """The server closed the connection, but more data was expected."""


class Malformed(AssertionError):
    """The server sent something that no server may send."""


class Response:
    def __init__(self, status, reason, fields):
        self.status = status
        self.reason = reason
        self.fields = fields
        self.body = b""

    def __getitem__(self, name):
        """Returns the value of a field that may occur once, or None."""
        found = [value for key, value in self.fields if key.lower() == name.lower()]
        if len(found) > 1:
            raise Malformed(f"{name} occurs {len(found)} times: {found}")
        return found[0] if found else None

    def __contains__(self, name):
        return self[name] is not None

    def names(self):
        return sorted(key.lower() for key, _ in self.fields)

    @property
    def announces_close(self):
        return "close" in (self["Connection"] or "").lower()

    def json(self):
        return json.loads(self.body)

    def __repr__(self):
        return f"{self.status} {self.fields} {self.body[:300]!r}"


class Wire:
    """A TCP connection."""

    def __init__(self, port, timeout=5.0, receive_buffer=None, host="127.0.0.1", source=None):
        self.socket = socket.socket()
        if source:
            self.socket.bind((source, 0))
        if receive_buffer:
            self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_buffer)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.settimeout(timeout)
        self.socket.connect((host, port))
        self.buffer = b""
        self.ended = False

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        self.socket.close()

    def interrupt(self):
        """Closes the connection, and wakes a thread that is reading from it."""
        with contextlib.suppress(OSError):
            self.socket.shutdown(socket.SHUT_RDWR)
        self.socket.close()

    # -- Sending

    def send(self, data):
        """Sends data. If the server has already refused and closed, its response says why, so this is not an error."""
        try:
            self.socket.sendall(data if isinstance(data, bytes) else data.encode())
        except (BrokenPipeError, ConnectionResetError):
            pass
        return self

    def send_in_pieces(self, data, size=1):
        for start in range(0, len(data), size):
            self.send(data[start : start + size])
        return self

    def finish_sending(self):
        self.socket.shutdown(socket.SHUT_WR)
        return self

    # -- Receiving

    def receive_more(self):
        if self.ended:
            return False
        try:
            data = self.socket.recv(1 << 16)
        except ConnectionResetError:
            data = b""
        if not data:
            self.ended = True
            return False
        self.buffer += data
        return True

    def read_until(self, mark):
        while mark not in self.buffer:
            if not self.receive_more():
                raise ConnectionEnded(f"the connection ended after {self.buffer!r}")
        taken, _, self.buffer = self.buffer.partition(mark)
        return taken

    def read_exactly(self, count):
        # Appending megabytes to the buffer piece by piece would copy them again and again.
        pieces, missing = [], count
        while len(self.buffer) < missing:
            pieces.append(self.buffer)
            missing -= len(self.buffer)
            self.buffer = b""
            try:
                if not self.receive_more():
                    raise ConnectionEnded(f"received only {count - missing} of {count} bytes")
            except OSError:
                self.buffer = b"".join(pieces) + self.buffer
                raise
        pieces.append(self.buffer[:missing])
        self.buffer = self.buffer[missing:]
        return b"".join(pieces)

    def head(self):
        lines = self.read_until(b"\r\n\r\n").split(b"\r\n")
        match = STATUS_LINE.fullmatch(lines[0])
        if not match:
            raise Malformed(f"status line {lines[0]!r}")
        fields = []
        for line in lines[1:]:
            field = FIELD_LINE.fullmatch(line)
            if not field:
                raise Malformed(f"field line {line!r}")
            fields.append((field[1].decode(), (field[2] or b"").decode()))
        response = Response(int(match[1]), match[2].decode(), fields)
        # HTTP requires no date in a server error, and HAProxy sends none. A node always does.
        is_from_proxy = response.status in (502, 503, 504) and response["Content-Type"] in (None, "text/html")
        if response.status >= 200 and not is_from_proxy and not HTTP_DATE.fullmatch(response["Date"] or ""):
            raise Malformed(f"Date of {response!r}")
        return response

    def response(self, method="GET"):
        """Returns the next complete response. Interim responses are returned too."""
        response = self.head()
        length = response["Content-Length"]
        if response.status < 200 or response.status == 204:
            if length is not None or "Transfer-Encoding" in response:
                raise Malformed(f"unexpected length in {response!r}")
            return response
        if method == "HEAD" or response.status == 304:
            return response
        if response["Transfer-Encoding"] == "chunked":
            response.body = self.chunks()
        elif length is not None:
            if not length.isdigit():
                raise Malformed(f"Content-Length {length}")
            response.body = self.read_exactly(int(length))
        else:
            if not response.announces_close:
                raise Malformed(f"a body without a length on a persistent connection: {response!r}")
            response.body = self.read_all()
        return response

    def chunks(self):
        body = b""
        while size := int(self.read_until(b"\r\n"), 16):
            body += self.read_exactly(size)
            if self.read_exactly(2) != b"\r\n":
                raise Malformed("a chunk without a line end")
        self.read_until(b"\r\n")
        return body

    def read_all(self):
        while self.receive_more():
            pass
        taken, self.buffer = self.buffer, b""
        return taken

    def is_closed(self, seconds=5.0):
        """Returns whether the server closes the connection without sending anything."""
        self.socket.settimeout(seconds)
        try:
            while self.receive_more():
                pass
        except TimeoutError:
            return False
        return not self.buffer

    def read_line(self):
        return self.read_until(b"\n") + b"\n"


def request(method, path, headers=(), body=None, host="127.0.0.1", version="HTTP/1.1"):
    """Returns a valid request as bytes."""
    lines = [f"{method} {path} {version}", f"Host: {host}"]
    pairs = headers.items() if isinstance(headers, dict) else headers
    lines += [f"{name}: {value}" for name, value in pairs]
    if body is not None:
        body = body if isinstance(body, bytes) else body.encode()
        if not any(line.lower().startswith(("content-length", "transfer-encoding")) for line in lines):
            lines.append(f"Content-Length: {len(body)}")
    return ("\r\n".join(lines) + "\r\n\r\n").encode("utf-8", "surrogateescape") + (body or b"")


def fetch(port, method, path, headers=(), body=None, **more):
    """Sends one request on a new connection and returns the response."""
    with Wire(port, timeout=more.pop("timeout", 10.0)) as wire:
        wire.send(request(method, path, headers, body, **more))
        response = wire.response(method)
        while response.status < 200:
            response = wire.response(method)
        return response


def stays_silent(wire, seconds):
    """Returns whether the server sends nothing and keeps the connection open for this time."""
    wire.socket.settimeout(seconds)
    began = time.monotonic()
    try:
        return not wire.receive_more() and time.monotonic() - began >= seconds
    except TimeoutError:
        return not wire.buffer
