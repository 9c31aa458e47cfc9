"""Imports the Python library from its sources, and has what its tests share."""

import itertools
import logging
import select
import socket
import socketserver
import sys
import threading

from .documents import PYTHON_CLIENT

sys.path.insert(0, str(PYTHON_CLIENT))
import tidings  # noqa: F401 The tests import it from here.

PATIENCE = 30  # seconds after which a test stops waiting for something that must happen


class Retries(logging.Handler):
    """Collects what the library logs during a test: every retry, and the warnings about runs."""

    def __init__(self, test):
        super().__init__()
        self.records = []
        log = logging.getLogger("tidings")
        log.addHandler(self)
        test.addCleanup(log.removeHandler, self)
        test.addCleanup(log.setLevel, log.level)
        log.setLevel(logging.DEBUG)

    def emit(self, record):
        self.records.append(record)

    @property
    def delays(self):
        return [record.args[1] for record in self.records]

    @property
    def warnings(self):
        return [record.getMessage() for record in self.records if record.levelno >= logging.WARNING]


def take(subscription, count):
    return list(itertools.islice(subscription, count))


def data(items):
    return [item.data for item in items]


def serve(test, server):
    """Runs a `socketserver` until the end of the test. Returns its address."""
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
    test.addCleanup(server.server_close)
    test.addCleanup(server.shutdown)
    return f"http://127.0.0.1:{server.server_address[1]}"


def lossy_proxy(test, node, loses):
    """Returns the address of a proxy that closes the connection in place of each response for which `loses(response)` is true."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            with socket.create_connection((node.host, node.port)) as server:
                try:
                    while True:
                        source = select.select([self.request, server], [], [])[0][0]
                        received = source.recv(65_536)
                        if not received or (source is server and loses(received)):
                            return
                        (self.request if source is server else server).sendall(received)
                except ConnectionError:
                    pass

    return serve(test, socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler))
