#!/usr/bin/python3 -B
"""Measures what TLS and HTTP/2 cost, beside nginx with its module Nchan.
usage: Tests/Benchmarks/measure_tls.py [SUBSCRIBERS]

The servers run on one core, this program on another. Each value is CPU time of the server in microseconds. Needs the packages nginx,
libnginx-mod-nchan and python3-h2. This is not a test.
"""

import atexit
import os

# Otherwise, the machine's settings of OpenSSL would decide which key exchange is measured.
os.environ["OPENSSL_CONF"] = "/dev/null"

import pathlib
import socket
import ssl
import subprocess
import sys
import tempfile

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness.http2 import Connection
from harness.node import BINARY, Node, free_port, until
from harness.threads import thread_files


MESSAGES = 60
REQUESTS = 10_000
HANDSHAKES = 500
STREAMS = 100  # on each HTTP/2 connection
BODY = b"x" * 100

NGINX = """
load_module /usr/lib/nginx/modules/ngx_nchan_module.so;
worker_processes 1;
daemon off;
pid {folder}/nginx.pid;
error_log {folder}/error.log;
events {{ worker_connections 4096; }}
http {{
  access_log off;
  keepalive_requests 1000000;
  client_body_temp_path {folder}/body; proxy_temp_path {folder}/proxy; fastcgi_temp_path {folder}/fastcgi;
  uwsgi_temp_path {folder}/uwsgi; scgi_temp_path {folder}/scgi;
  server {{
    listen 127.0.0.1:{plain};
    listen 127.0.0.1:{tls} ssl http2;
    http2_max_concurrent_streams 128;
    ssl_certificate {folder}/node.pem;
    ssl_certificate_key {folder}/node-key.pem;
    ssl_protocols TLSv1.2 TLSv1.3;
    ssl_session_cache shared:sessions:1m;
    location = /healthz {{ return 200 "alive"; }}
    location = /publish {{ nchan_publisher; nchan_channel_id topic; }}
    location = /subscribe {{ nchan_subscriber eventsource; nchan_channel_id topic; }}
  }}
}}
"""


class Server:
    """`publish` and `subscribe` are paths."""

    def __init__(self, name, process, plain, tls, publish, subscribe):
        self.name, self.process, self.plain, self.tls, self.publish, self.subscribe = (
            name,
            process,
            plain,
            tls,
            publish,
            subscribe,
        )

    def processor_time(self):
        """Returns the CPU time of the server and its workers in microseconds."""
        children = subprocess.run(["pgrep", "-P", str(self.process.pid)], capture_output=True, text=True).stdout.split()
        texts = [text for pid in [self.process.pid, *children] for text in thread_files(pid, "schedstat").values()]
        return sum(int(text.split()[0]) for text in texts) / 1000

    def measure(self, work, count):
        work(max(1, count // 10))  # The first ones cost more.
        before = self.processor_time()
        work(count)
        return (self.processor_time() - before) / count


def request(path, method="GET", body=b"", accept="*/*"):
    return (
        f"{method} {path} HTTP/1.1\r\nHost: localhost\r\nAccept: {accept}\r\nContent-Length: {len(body)}\r\n\r\n".encode()
        + body
    )


class Client:
    """A connection that is encrypted if it has a context."""

    def __init__(self, port, context=None, session=None):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=30)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if context:
            self.socket = context.wrap_socket(self.socket, server_hostname="localhost", session=session)
        self.data = b""

    def exchange(self, data, end):
        self.socket.sendall(data)
        self.wait_for(end)

    def wait_for(self, mark):
        while mark not in self.data:
            received = self.socket.recv(65536)
            assert received, self.data[-300:]
            self.data += received
        self.data = self.data.partition(mark)[2]


def fan_out(server, port, context, subscribers, is_http2):
    """One message at a time: the next is published when all subscribers have the previous one."""
    if is_http2:
        clients = [Connection(port, 1 << 30, context) for _ in range(subscribers // STREAMS)]
        for client in clients:
            client.state.increment_flow_control_window(1 << 30)
            streams = [client.request(server.subscribe, accept="text/event-stream") for _ in range(STREAMS)]
            client.until(lambda: len(client.statuses) == len(streams))
    else:
        clients = [Client(port, context) for _ in range(subscribers)]
        for client in clients:
            client.exchange(request(server.subscribe, accept="text/event-stream"), b"\r\n\r\n")
    publisher = Client(server.plain)

    def publish(count):
        for number in range(count):
            mark = b"<%d/%d>" % (count, number)
            publisher.exchange(request(server.publish, "POST", mark + BODY), b"\r\n\r\n")
            for client in clients:
                if is_http2:
                    client.until(lambda: sum(mark in body for body in client.bodies.values()) == STREAMS)
                    client.bodies.clear()
                else:
                    client.wait_for(mark)

    cost = server.measure(publish, MESSAGES) / subscribers
    for client in [publisher, *clients]:
        client.socket.close()
    return cost


def requests(server, port, context, path, method="GET", body=b""):
    client = Client(port, context)

    def send(count):
        for _ in range(count):
            client.exchange(request(path, method, body), b"\r\n\r\n")

    return server.measure(send, REQUESTS)


def handshakes(server, context, resumes):
    first = Client(server.tls, context)
    first.exchange(request("/healthz"), b"alive")
    session = first.socket.session if resumes else None

    def connect(count):
        for _ in range(count):
            client = Client(server.tls, context, session)
            client.exchange(request("/healthz"), b"alive")
            assert client.socket.session_reused == resumes
            client.socket.close()

    return server.measure(connect, HANDSHAKES)


def main(subscribers):
    os.sched_setaffinity(0, {0})
    folder = pathlib.Path(tempfile.mkdtemp(prefix="tidings-tls-"))
    folder.chmod(0o755)
    subprocess.run([BINARY, "certificate", "--out", folder, "localhost"], check=True, capture_output=True)
    encrypted, http2 = (ssl.create_default_context(cafile=folder / "ca.pem") for _ in range(2))
    http2.set_alpn_protocols(["h2"])
    ports = [free_port() for _ in range(3)]
    certificate = ("--certificate", f"{folder}/node.pem", "--key", f"{folder}/node-key.pem")
    node = Node("--https", f"127.0.0.1:{ports[0]}", *certificate, "--max-connections", "4000").start()
    atexit.register(node.stop)
    (folder / "nginx.conf").write_text(NGINX.format(folder=folder, plain=ports[1], tls=ports[2]))
    nginx = subprocess.Popen(["nginx", "-c", folder / "nginx.conf", "-p", folder])
    atexit.register(nginx.terminate)
    until(lambda: socket.socket().connect_ex(("127.0.0.1", ports[2])) == 0, 10, "nginx")
    servers = [
        Server("Tidings", node.process, node.port, ports[0], "/v1/topics/a", "/v1/events?topic=a"),
        Server("nginx", nginx, ports[1], ports[2], "/publish", "/subscribe"),
    ]
    os.sched_setaffinity(0, {1})
    rows = {
        "SSE, per delivery, without TLS": lambda server: fan_out(server, server.plain, None, subscribers, False),
        "SSE, per delivery, TLS": lambda server: fan_out(server, server.tls, encrypted, subscribers, False),
        "SSE, per delivery, HTTP/2 and TLS": lambda server: fan_out(server, server.tls, http2, subscribers, True),
        "small request, without TLS": lambda server: requests(server, server.plain, None, "/healthz"),
        "small request, TLS": lambda server: requests(server, server.tls, encrypted, "/healthz"),
        "publish, without TLS": lambda server: requests(server, server.plain, None, server.publish, "POST", BODY),
        "publish, TLS": lambda server: requests(server, server.tls, encrypted, server.publish, "POST", BODY),
        "new connection with one request, TLS": lambda server: handshakes(server, encrypted, False),
        "the same, with a resumed session": lambda server: handshakes(server, encrypted, True),
    }
    print(f"| | {' | '.join(server.name for server in servers)} |\n|---|---|---|")
    for name, measure in rows.items():
        print(f"| {name} | {' | '.join(f'{measure(server):.1f}' for server in servers)} |", flush=True)


main(int(sys.argv[1]) if len(sys.argv) > 1 else 500)
