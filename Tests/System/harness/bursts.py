"""Clients that publish many messages at once, for counting what each of them costs a node."""

import json
import socket

PAYLOAD = b"x" * 100
# The number of messages that are sent together.
BURST = 64


def connect(port):
    return socket.create_connection(("127.0.0.1", port), timeout=60)


def receive(connection, mark, count=1):
    received = b""
    while received.count(mark) < count:
        part = connection.recv(1 << 16)
        assert part, f"the node has closed the connection after {received[-300:]}"
        received += part


def http(node, topics, subscribers=()):
    connection = connect(node.port)
    head = "POST /v1/topics/{} HTTP/1.1\r\nHost: localhost\r\nContent-Type: text/plain\r\nContent-Length: {}\r\n\r\n"
    requests = b"".join(head.format(topic, len(PAYLOAD)).encode() + PAYLOAD for topic in topics)

    def publish_burst():
        connection.sendall(requests)
        receive(connection, b'"duplicate":false}', BURST)
        for subscriber in subscribers:
            receive(subscriber, PAYLOAD)

    return publish_burst


def batch(node, topics):
    connection = connect(node.port)
    body = json.dumps([{"topic": topic, "data": PAYLOAD.decode()} for topic in topics]).encode()
    request = b"POST /v1/publish HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body)

    def publish_burst():
        connection.sendall(request)
        receive(connection, b'"failed":0}')

    return publish_burst


def mqtt(node):
    connection = connect(node.mqtt)
    connection.sendall(b"\x10\x0d\x00\x04MQTT\x04\x02\x00\x00\x00\x01c")
    receive(connection, b"\x20\x02\x00\x00")
    packets = b"".join(
        bytes([0x32, 7 + len(PAYLOAD)]) + b"\x00\x03one" + bytes([1, number]) + PAYLOAD for number in range(BURST)
    )

    def publish_burst():
        connection.sendall(packets)
        receive(connection, b"\x40\x02\x01", BURST)

    return publish_burst


def subscribe(node, topic, token=None):
    connection, credentials = connect(node.port), f"Authorization: Bearer {token}\r\n" if token else ""
    connection.sendall(
        f"GET /v1/events?topic={topic} HTTP/1.1\r\nHost: localhost\r\nAccept: text/event-stream\r\n{credentials}\r\n".encode()
    )
    receive(connection, b"id: ")
    return connection
