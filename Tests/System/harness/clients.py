"""Gives all client libraries one interface, so that a case is written once. adapters/README.md has the protocol."""

import concurrent.futures
import contextlib
import http.server
import itertools
import json
import os
import pathlib
import select
import socket
import socketserver
import subprocess
import threading

DRIVERS = pathlib.Path(__file__).with_name("drivers")
PATIENCE = 60  # seconds after which a test stops waiting for something that must happen


class Failure(Exception):
    """A typed error of a library."""

    def __init__(self, kind, message, outcome=None, key=None):
        super().__init__(f"{kind}: {message}")
        self.kind, self.message, self.outcome, self.key = kind, message, outcome, key


class Library:
    """An adapter's process. Any error other than a typed one ends the process, and fails the commands that wait."""

    def __init__(self, name, command, ca_file=None):
        self.name = name
        self.numbers = itertools.count()
        self.waiting = {}
        self.lock = threading.Lock()
        environment = os.environ | ({"SSL_CERT_FILE": ca_file, "NODE_EXTRA_CA_CERTS": ca_file} if ca_file else {})
        self.process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment
        )
        self.reader = threading.Thread(target=self.read_replies)
        self.reader.start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        with self.process:
            self.process.kill()
            self.reader.join()

    def read_replies(self):
        for reply in map(json.loads, self.process.stdout):
            future = self.waiting.pop(reply["id"])
            future.set_exception(Failure(**reply["error"])) if "error" in reply else future.set_result(
                reply.get("value")
            )
        for future in list(self.waiting.values()):
            future.set_exception(AssertionError(f"the adapter has ended with code {self.process.wait()}"))

    def send(self, op, **arguments):
        """Returns a future for the reply."""
        with self.lock:
            number = next(self.numbers)
            future = self.waiting[number] = concurrent.futures.Future()
            print(json.dumps({"id": number, "op": op, **arguments}), file=self.process.stdin, flush=True)
        return future

    def call(self, op, **arguments):
        return self.send(op, **arguments).result(PATIENCE)

    def connect(self, *urls, token_url=None, grant_url=None, retry_for=PATIENCE, **more):
        name = f"client-{next(self.numbers)}"
        self.call("connect", name=name, urls=urls, retryFor=retry_for, tokenUrl=token_url, grantUrl=grant_url, **more)
        return Client(self, name)


class Client:
    def __init__(self, library, name):
        self.library, self.name = library, name

    def publish(self, topic, text=None, **options):
        """Publishes `text`, `json` or `hex`. Returns whether it was a duplicate."""
        return self.library.call("publish", client=self.name, topic=topic, text=text, **options)["duplicate"]

    def enqueue(self, messages, **options):
        """Makes a call for each message, and awaits none of them."""
        name = f"calls-{next(self.library.numbers)}"
        self.library.call("enqueue", name=name, client=self.name, messages=messages, **options)
        return Calls(self.library, name)

    def close(self):
        self.call("close")

    def call(self, op, **arguments):
        return self.library.call(op, client=self.name, **arguments)

    def state(self, filter, **options):
        """Returns when the state is first complete."""
        name = f"state-{next(self.library.numbers)}"
        self.call("state", name=name, filter=filter, **options)
        return Subscription(self.library, name)

    def history(self, topic, count, **start):
        return self.library.call("history", client=self.name, topic=topic, count=count, **start)

    def subscribe(self, *filters, **start):
        """Starts with the earliest message by default. `since=None` starts with new messages."""
        name = f"subscription-{next(self.library.numbers)}"
        self.library.call("subscribe", name=name, client=self.name, filters=filters, **(start or {"since": "earliest"}))
        return Subscription(self.library, name)


class Calls:
    """Publishes that nobody has awaited yet."""

    def __init__(self, library, name):
        self.library, self.name = library, name

    def cancel(self, index):
        self.library.call("cancel", name=self.name, index=index)

    def outcomes(self):
        return self.library.call("outcomes", name=self.name)

    def summary(self):
        """Waits for all calls. Returns `sent`, `dropped`, or the kind of the error and its outcome, for each."""

        def summarize(value=None, error=None):
            if error:
                return f"{error['kind']} {error.get('outcome') or ''}".strip()
            return "dropped" if value["dropped"] else "sent"

        return [summarize(**each) for each in self.outcomes()]


class Subscription:
    def __init__(self, library, name):
        self.library, self.name = library, name

    def call(self, op, **arguments):
        return self.library.call(op, name=self.name, **arguments)

    def add(self, filter, **start):
        """Returns a future for the cursor."""
        return self.library.send("add", name=self.name, filter=filter, **start)

    def take(self, count):
        """Returns the next items. There are fewer if the subscription has ended."""
        return self.call("take", count=count)

    def texts(self, count):
        return [f"gap: {item['gap']}" if "gap" in item else item["text"] for item in self.take(count)]


@contextlib.contextmanager
def running(server):
    server.daemon_threads = True
    server.socket.listen(1_000)
    server.url = f"http://127.0.0.1:{server.server_address[1]}"
    threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
    with server:
        try:
            yield server
        finally:
            server.shutdown()


def website(answer):
    """A web server. `answer(request)` gets the path and the body as one text, and returns the status, the headers and the body."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            status, headers, body = answer(
                self.path + self.rfile.read(int(self.headers["Content-Length"] or 0)).decode()
            )
            with contextlib.suppress(ConnectionError):  # The request may have been cancelled.
                self.send_response(status)
                for name, value in (headers | {"Content-Length": len(body), "Connection": "close"}).items():
                    self.send_header(name, value)
                self.end_headers()
                self.wfile.write(body.encode())

        do_POST = do_GET

        def log_message(self, *_):
            pass

    return running(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler))


class LastBytes(bytes):
    """If `Balancer.edit` returns these, the connection ends after them."""


class Balancer(socketserver.ThreadingTCPServer):
    """A load balancer that passes each connection to the first of `ports` that accepts it."""

    def __init__(self, ports):
        super().__init__(("127.0.0.1", 0), None)
        self.ports = ports
        self.loses = None  # The connection is closed in place of a response that contains these bytes.
        self.lost = 0  # how often that has happened
        self.accepted = 0  # connections
        self.reading = set()  # the connections that have a stream, or a request without a response
        self.connections = set()
        self.edit = lambda data: data  # sees each piece of a response, and returns what the client gets
        self.edit_request = lambda data: data
        self.abandoned = 0  # the connections that a client has closed while it was reading
        self.silent = set()

    def silence(self):
        """Loses everything on the present connections without closing them, like a network that has changed."""
        self.silent = set(self.connections)

    def cut(self):
        for connection in list(self.connections):
            with contextlib.suppress(OSError):  # It may have ended meanwhile.
                connection.shutdown(socket.SHUT_RDWR)

    def finish_request(self, client, _):
        self.accepted += 1
        self.connections.add(client)
        for port in self.ports:
            with socket.socket() as server:
                if server.connect_ex(("127.0.0.1", port)) == 0:
                    with contextlib.suppress(ConnectionError):
                        self.forward(client, server)
                    break
        self.connections.discard(client)
        self.reading.discard(client)

    def forward(self, client, server):
        is_stream = False
        for each in (client, server):
            each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        poll = select.poll()
        poll.register(client, select.POLLIN)
        poll.register(server, select.POLLIN)
        while True:
            source, target = (client, server) if poll.poll()[0][0] == client.fileno() else (server, client)
            data = source.recv(262_144)
            if not data and source is client and client in self.reading:
                self.abandoned += 1
            if not data:
                return
            if source is server and (loses := self.loses) and loses in data:
                self.lost += 1
                return
            if client in self.silent:
                continue
            if source is client:
                is_stream |= b"text/event-stream" in data or b"/v1/ws" in data
                self.reading.add(client)
            elif not is_stream:
                self.reading.discard(client)
            data = self.edit_request(data) if source is client else self.edit(data)
            target.sendall(data)
            if isinstance(data, LastBytes):
                return
