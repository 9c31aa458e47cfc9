"""An HTTP/2 client, with the h2 library of Python."""

import socket

import h2.config
import h2.connection
import h2.events
import h2.settings


class Connection:
    """An HTTP/2 connection, encrypted if it has a context. `window` is how many bytes each stream accepts before the client has to allow more."""

    def __init__(self, port, window=65_535, context=None):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=10)
        if context:
            self.socket = context.wrap_socket(self.socket, server_hostname="localhost")
        self.state = h2.connection.H2Connection(h2.config.H2Configuration(header_encoding="utf-8"))
        self.state.initiate_connection()
        self.state.update_settings({h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: window})
        self.bodies, self.statuses, self.ended = {}, {}, set()
        self.goaway = None
        self.is_closed = False
        self.socket.sendall(self.state.data_to_send())

    def request(self, path, method="GET", body=None, **fields):
        stream = self.state.get_next_available_stream_id()
        head = [(":method", method), (":scheme", "http"), (":authority", "localhost"), (":path", path), *fields.items()]
        self.state.send_headers(stream, head, end_stream=body is None)
        if body is not None:
            self.state.send_data(stream, body, end_stream=True)
        self.socket.sendall(self.state.data_to_send())
        return stream

    def receive(self):
        data = self.socket.recv(65_536)
        if not data:
            self.is_closed = True
            return
        for event in self.state.receive_data(data):
            if isinstance(event, h2.events.ResponseReceived):
                self.statuses[event.stream_id] = int(dict(event.headers)[":status"])
            elif isinstance(event, h2.events.DataReceived):
                self.bodies[event.stream_id] = self.bodies.get(event.stream_id, b"") + event.data
            elif isinstance(event, (h2.events.StreamEnded, h2.events.StreamReset)):
                self.ended.add(event.stream_id)
            elif isinstance(event, h2.events.ConnectionTerminated):
                self.goaway = event.error_code
        self.socket.sendall(self.state.data_to_send())

    def until(self, condition):
        while not condition():
            self.receive()

    def body(self, stream):
        self.until(lambda: stream in self.ended)
        return self.bodies.get(stream, b"").decode()
