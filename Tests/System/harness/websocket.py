"""A WebSocket client that speaks JSON."""

import json
import struct
import zlib

from . import frames
from .frames import BINARY, CLOSE, PING, PONG, TEXT
from .wire import ConnectionEnded


class WebSocketClosed(ConnectionError):
    def __init__(self, code, reason=""):
        super().__init__(f"closed with {code} {reason}")
        self.code = code
        self.reason = reason


class WebSocket:
    def __init__(self, port, path="/v1/ws", protocol="tidings.v1", timeout=20.0, headers=()):
        self.frames = frames.Socket(port, path, protocol=protocol, headers=headers, timeout=timeout)
        self.socket = self.frames.socket

    @property
    def buffer(self):
        return self.frames.buffer

    def frame(self, opcode, payload=b"", **form):
        self.socket.sendall(frames.frame(opcode, payload, **form))

    def send(self, message):
        self.frame(TEXT, json.dumps(message).encode())

    def receive(self):
        """Returns the next message as (opcode, payload), and answers pings. Raises `WebSocketClosed` at the end of the connection."""
        while True:
            try:
                opcode, *rest = self.frames.message()
            except ConnectionEnded:
                raise WebSocketClosed(1006, "without a close frame") from None
            if opcode == CLOSE:
                raise WebSocketClosed(rest[0] or 1005, rest[1])
            if opcode != PING:
                return opcode, rest[0]
            self.frame(PONG, rest[0])

    def message(self, op=None):
        """Returns the next message, or the next one with this operation."""
        while True:
            message = json.loads(self.receive()[1])
            if op is None or message.get("op") == op:
                return message

    def subscribe(self, *topics, **start):
        self.send({"op": "subscribe", "id": "s1", "topics": list(topics), **start})
        return self.message("subscribed")

    def close(self):
        self.frames.interrupt()


class DeflatingSocket(WebSocket):
    """Compresses its messages, and counts what it has sent. The node does not compress for a window of 9 bits."""

    def __init__(self, port, *headers):
        super().__init__(
            port,
            headers=["Sec-WebSocket-Extensions: permessage-deflate; server_max_window_bits=9", *headers],
            timeout=60,
        )
        self.sent = 0

    def send(self, message, count=1, payload=None):
        deflater = zlib.compressobj(9, wbits=-15)
        plain = json.dumps(message).encode() + (b"" if payload is None else b"\n" + payload)
        data = (deflater.compress(plain) + deflater.flush(zlib.Z_SYNC_FLUSH))[:-4]
        length = bytes([0x80 | len(data)]) if len(data) < 126 else struct.pack("!BH", 0x80 | 126, len(data))
        frames = (bytes([0xC0 | (TEXT if payload is None else BINARY)]) + length + bytes(4) + data) * count
        self.sent += len(frames)
        self.socket.sendall(frames)

    def try_subscribing(self, name, filters):
        self.send({"op": "subscribe", "id": name, "topics": filters})
        while (answer := self.message())["op"] not in ("subscribed", "error"):
            pass
        return answer
