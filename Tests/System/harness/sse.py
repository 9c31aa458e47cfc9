"""A strict client for Server-Sent Events, and streaming HTTP responses."""

import socket
import urllib.parse


class HTTPStream:
    """A GET request whose response body is read as it arrives."""

    def __init__(self, port, path, headers=None, timeout=30.0, receive_buffer=None, host="127.0.0.1"):
        self.socket = socket.socket()
        if receive_buffer:
            self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_buffer)
        self.socket.settimeout(timeout)
        self.socket.connect((host, port))
        lines = [f"GET {path} HTTP/1.1", f"Host: {host}:{port}"] + [f"{name}: {value}" for name, value in (headers or {}).items()]
        self.socket.sendall(("\r\n".join(lines) + "\r\n\r\n").encode())
        self.file = self.socket.makefile("rb")
        self.status = int(self.read_line().split()[1])
        self.headers = {}
        while True:
            line = self.read_line().rstrip(b"\r\n")
            if not line:
                break
            name, value = line.split(b":", 1)
            self.headers[name.decode().lower()] = value.strip().decode()
        if self.headers.get("transfer-encoding") == "chunked":
            self.file = ChunkedReader(self.file)

    def read_line(self):
        line = self.file.readline()
        if not line:
            raise ConnectionError("the stream ended")
        return line

    def close(self):
        # shutdown() wakes a thread that is reading; close() alone does not.
        try:
            self.socket.shutdown(socket.SHUT_RDWR)
        except OSError:
            pass
        self.socket.close()


class ChunkedReader:
    """Decodes a chunked response body."""

    def __init__(self, file):
        self.file = file
        self.buffer = b""

    def readline(self):
        while b"\n" not in self.buffer:
            size = self.file.readline()
            if not size or int(size.split(b";")[0], 16) == 0:
                return b""
            self.buffer += self.file.read(int(size.split(b";")[0], 16))
            self.file.readline()
        line, _, self.buffer = self.buffer.partition(b"\n")
        return line + b"\n"


class SSEStream(HTTPStream):
    """Returns events as (id, type, data). An id without data is returned as (id, None, None)."""

    def __init__(self, port, query, headers=None, **options):
        path = query if isinstance(query, str) else urllib.parse.urlencode(query, doseq=True)
        if not path.startswith("/"):
            path = "/v1/events?" + path
        super().__init__(port, path, {"Accept": "text/event-stream", **(headers or {})}, **options)
        self.id = None
        self.comments = 0
        self.retry = None

    def event(self):
        kind, data, has_id = None, [], False
        while True:
            line = self.read_line().decode().rstrip("\r\n")
            if line == "":
                if data:
                    return self.id, kind, "\n".join(data)
                if has_id:
                    return self.id, None, None
                kind = None
                continue
            if line.startswith(":"):
                self.comments += 1
                continue
            field, _, value = line.partition(":")
            value = value[1:] if value.startswith(" ") else value
            if field == "id":
                self.id, has_id = value, True
            elif field == "event":
                kind = value
            elif field == "data":
                data.append(value)
            elif field == "retry":
                self.retry = int(value)

    def message(self):
        """Returns the next event that has data."""
        while True:
            event = self.event()
            if event[2] is not None:
                return event

    def wait_for_start(self):
        """Waits for the first id. Messages that are published afterwards are delivered."""
        while self.id is None:
            self.event()
        return self
