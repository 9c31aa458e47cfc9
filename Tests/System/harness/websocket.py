"""A WebSocket client that speaks JSON."""

import json

from . import frames
from .frames import BINARY, CLOSE, PING, PONG, TEXT  # noqa: F401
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
