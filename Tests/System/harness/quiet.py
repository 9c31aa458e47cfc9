"""Subscribers that send nothing by themselves and never reconnect, so that they show what a proxy does to a connection."""

import contextlib
import json
import secrets
import socket
import ssl
import time

from . import frames, mqtt_packets as mqtt, resp
from .node import until

TOPIC = "@redis/quiet"  # All protocols can subscribe to it.
UPGRADE = "Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n"
MQTT_PING = b"\xc0\x00"


class QuietSubscriber:
    def __init__(self, proxy, protocol):
        self.proxy, self.protocol = proxy, protocol
        self.received, self.ended_at = b"", None
        self.socket = socket.create_connection(
            (proxy.host, {"MQTT": proxy.mqtt, "Redis": proxy.redis}.get(protocol, proxy.port)), 30
        )
        if proxy.is_encrypted:
            self.socket = ssl._create_unverified_context().wrap_socket(self.socket)
        device = mqtt.connect(secrets.token_hex(8), keep_alive=0) + mqtt.subscribe(1, (TOPIC, 0))
        if protocol == "SSE":
            self.request(f"/v1/events?topic={TOPIC}", "Accept: text/event-stream\r\nConnection: close\r\n")
            opening, self.ping = b"", b""
        elif protocol == "WebSocket":
            self.request("/v1/ws", f"{UPGRADE}Sec-WebSocket-Protocol: tidings.v1\r\n")
            message = json.dumps({"op": "subscribe", "id": "s", "topics": [TOPIC]}).encode()
            opening, self.ping = frames.frame(frames.TEXT, message), frames.frame(frames.PING)
        elif protocol == "MQTT over WebSocket":
            self.request("/mqtt", f"{UPGRADE}Sec-WebSocket-Protocol: mqtt\r\n")
            opening, self.ping = frames.frame(frames.BINARY, device), frames.frame(frames.BINARY, MQTT_PING)
        elif protocol == "MQTT":
            opening, self.ping = device, MQTT_PING
        else:
            opening, self.ping = resp.command("SUBSCRIBE", "quiet"), resp.command("PING")
        self.socket.sendall(opening)
        self.socket.setblocking(False)

    def __repr__(self):
        return f"{self.protocol} behind {type(self.proxy).__name__}"

    def request(self, target, fields):
        self.socket.sendall(f"GET {target} HTTP/1.1\r\nHost: {self.proxy.address}\r\n{fields}\r\n".encode())
        response = self.socket.recv(1 << 16)
        assert response.startswith((b"HTTP/1.1 200", b"HTTP/1.1 101")), f"{self}: {response}"

    def read(self):
        """Takes what has arrived, without waiting."""
        with contextlib.suppress(BlockingIOError, ssl.SSLWantReadError):
            with contextlib.suppress(ConnectionError, ssl.SSLEOFError):
                while data := self.socket.recv(1 << 16):
                    self.received += data
            self.ended_at = self.ended_at or time.monotonic()
        return self

    def send_ping(self):
        with contextlib.suppress(ConnectionError, ssl.SSLEOFError):  # `read` reports the end.
            self.socket.sendall(self.ping)

    def close(self):
        self.socket.close()


def subscribe_in_all_protocols(proxy):
    protocols = ["SSE", "WebSocket", "MQTT over WebSocket"]
    protocols += ["MQTT"] * proxy.has_mqtt_over_tcp + ["Redis"] * proxy.has_redis
    return [QuietSubscriber(proxy, protocol) for protocol in protocols]


def cut_off(subscribers, node):
    """Publishes until each subscriber has the message or has lost its connection, and returns the latter."""
    text = secrets.token_hex(8)

    def is_decided():
        assert node.request("POST", f"/v1/topics/{TOPIC}", text)[0] in (200, 202)
        return all(each.read().ended_at or text.encode() in each.received for each in subscribers)

    until(is_decided, 30, "a message for the quiet subscribers")
    return [each for each in subscribers if each.ended_at]


def fill(node, stack):
    """Opens idle connections until the node is at its --max-connections. They end with the `ExitStack`."""
    refusals = 0
    # A connection that has just ended may still count, so one refusal does not prove that the node stays full.
    for _ in range(1000):
        stack.enter_context(socket.create_connection((node.host, node.port)))
        refusals = refusals + 1 if node.get("/v1/events?topic=a")[0] == 503 else 0
        if refusals == 10:
            return
    raise AssertionError("the node does not become full")
