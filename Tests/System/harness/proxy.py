"""A proxy between a client and a node that misbehaves like some proxies on the Internet."""

import selectors
import socket
import threading
import time


class Proxy:
    """Forwards bytes in both directions.

    `refuses_upgrade`: responds to WebSocket handshakes with 403. `ignores_upgrade`: never responds to them. `buffers_streams`: holds back
    responses that stream. `cuts_after`: closes every connection after this many seconds, at any point.
    While `is_silent` is set, the client's network is gone: the connections to the node stay open, and all bytes are lost.
    """

    def __init__(self, node, refuses_upgrade=False, ignores_upgrade=False, buffers_streams=False, cuts_after=None):
        self.node = node
        self.refuses_upgrade = refuses_upgrade
        self.ignores_upgrade = ignores_upgrade
        self.buffers_streams = buffers_streams
        self.cuts_after = cuts_after
        self.is_silent = False
        self.refused = self.cut = self.connections = self.forgotten = 0
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        self.url = f"http://127.0.0.1:{self.port}"
        threading.Thread(target=self._accept, daemon=True).start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.listener.close()

    def forget_connections(self):
        """Like a NAT after a long silence: the bytes of the present connections are lost, and new ones work."""
        self.forgotten = self.connections

    def _accept(self):
        while True:
            try:
                client, _ = self.listener.accept()
            except OSError:
                return
            self.connections += 1
            threading.Thread(target=self._serve, args=(client, self.connections), daemon=True).start()

    def _serve(self, client, number):
        try:
            with client, socket.create_connection(("127.0.0.1", self.node.port), timeout=5) as server:
                self._forward(client, server, number)
        except OSError:
            pass

    def _forward(self, client, server, number):
        started = time.monotonic()
        watched = selectors.DefaultSelector()
        watched.register(client, selectors.EVENT_READ, server)
        watched.register(server, selectors.EVENT_READ, client)
        holds_back = False
        while True:
            left = None if self.cuts_after is None else started + self.cuts_after - time.monotonic()
            if left is not None and left <= 0:
                self.cut += 1
                return
            for key, _ in watched.select(left):
                data = key.fileobj.recv(65536)
                if not data:
                    return
                if self.is_silent or number <= self.forgotten:
                    continue
                if key.fileobj is client:
                    head = data.lower()
                    if b"upgrade: websocket" in head:
                        if self.refuses_upgrade:
                            self.refused += 1
                            client.sendall(b"HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
                            return
                        holds_back = holds_back or self.ignores_upgrade
                    holds_back = holds_back or (self.buffers_streams and b"text/event-stream" in head)
                elif holds_back:
                    self.refused += 1
                    continue
                key.data.sendall(data)
