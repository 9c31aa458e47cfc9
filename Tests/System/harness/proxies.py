"""Runs the proxies that Tidings ships or prints, with their own files. Only addresses and paths are replaced."""

import http.client
import os
import pathlib
import re
import shutil
import signal
import ssl
import subprocess
import tempfile

from .certificates import write_self_signed
from .documents import blocks
from .node import ROOT, Node, free_port, until

FILES = ROOT / "docs" / "proxies"


class Proxy:
    """A proxy on its own loopback ports, in front of two nodes. It has the same methods for requests as a node."""

    host = "127.0.0.1"
    request, get, json, publish = Node.request, Node.get, Node.json, Node.publish
    file = ""
    has_mqtt_over_tcp = True  # Whether the proxy forwards MQTT over TCP.
    has_redis = False
    is_encrypted = False  # Whether `port` and `mqtt` need TLS.
    ready_path = "/readyz"  # Path that returns 200 when the proxy is ready.

    def __init__(self, nodes):
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="tidings-proxy-"))
        self.port, self.tls, self.mqtt, self.mqtts, self.redis = (free_port() for _ in range(5))
        self.certificate = self.folder / "tidings.crt"
        self.key = self.folder / "tidings.key"
        pem = self.folder / "tidings.pem"
        write_self_signed(self.certificate, self.key)
        pem.write_bytes(self.certificate.read_bytes() + self.key.read_bytes())
        text = self.shipped_text()
        behind = {
            f"10.0.0.1{number}:{port}": f"{node.host}:{other}"
            for number, node in enumerate(nodes, 1)
            for port, other in ((8080, node.port), (1883, node.mqtt))
        }
        for shown, put in self.changes(nodes).items():
            assert shown in text, f"{self.file} does not contain '{shown}'"
            text = text.replace(shown, put)
        for shown, put in behind.items():
            text = text.replace(shown, put)
        self.path = self.folder / self.file
        self.path.write_text(text)
        self.log_path = self.folder / "log"
        self.process = None

    def shipped_text(self):
        return (FILES / self.file).read_text()

    def changes(self, nodes):
        return {}

    def shorten_timeouts(self, seconds):
        """Shortens the timeouts that must not end a pause in a request body, or a quiet MQTT connection. Call it before the start."""
        text = re.sub(r"(timeout (?:client|server|tunnel)) 75s", rf"\1 {seconds}s", self.path.read_text())
        self.path.write_text(text.replace("\nhttp {", f"\nhttp {{ client_body_timeout {seconds}s;"))
        return self

    def send_proxy_protocol(self):
        """Turns on the line that the file has for it. Call it before the start."""
        self.path.write_text(
            re.sub(r"# (proxy_protocol on;|default-server send-proxy-v2|proxyProtocol:)", r"\1", self.path.read_text())
        )
        return self

    @property
    def address(self):
        return f"{self.host}:{self.port}"

    @property
    def url(self):
        return f"{'https' if self.is_encrypted else 'http'}://{self.address}"

    def start(self, is_ready=lambda status: status == 200):
        environment = {
            **os.environ,
            "HOME": str(self.folder),
            "XDG_DATA_HOME": str(self.folder),
            "XDG_CONFIG_HOME": str(self.folder),
        }
        with open(self.log_path, "wb") as log:
            self.process = subprocess.Popen(
                self.command(),
                stdout=log,
                stderr=log,
                stdin=subprocess.DEVNULL,
                env=environment,
                start_new_session=True,
            )

        def ready():
            assert self.process.poll() is None, (
                f"{self.file}: exited with code {self.process.returncode}:\n{self.log()}"
            )
            try:
                return is_ready(self.get(self.ready_path, timeout=10)[0])
            except OSError:
                return False

        until(ready, 60, f"the proxy with {self.file}")
        return self

    def kill(self):
        if self.process and self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()

    def stop(self):
        self.kill()
        shutil.rmtree(self.folder, ignore_errors=True)

    def log(self):
        return self.log_path.read_text(errors="replace")[-3000:]


class Nginx(Proxy):
    file = "nginx.conf"

    def changes(self, nodes):
        # Without root, nginx cannot write to its own directories.
        places = "".join(
            f"{name}_temp_path {self.folder}/{name};" for name in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        )
        return {
            "listen 80 ": f"listen 127.0.0.1:{self.port} ",
            "listen 443 ": f"listen 127.0.0.1:{self.tls} ",
            "listen 1883 ": f"listen 127.0.0.1:{self.mqtt} ",
            "listen 8883 ": f"listen 127.0.0.1:{self.mqtts} ",
            "/etc/ssl/tidings.crt": str(self.certificate),
            "/etc/ssl/private/tidings.key": str(self.key),
            "error_log /var/log/nginx/error.log": "error_log stderr",
            "worker_rlimit_nofile 200000": "worker_rlimit_nofile 4096",
            "worker_connections 65536": "worker_connections 1024",
            "http {": f"http {{ {places}",
            "user www-data;": "",
        }

    def command(self):
        return ["/usr/sbin/nginx", "-c", self.path, "-g", f"daemon off; pid {self.folder}/pid;"]


class ReadOnlyNginx(Nginx):
    file = "nginx-read-only.conf"
    ready_path = "/tidings.js"

    def changes(self, nodes):
        # Without TLS, so that tests can send any bytes. The access rules do not depend on TLS.
        shown = {
            name: put
            for name, put in super().changes(nodes).items()
            if not name.startswith("listen") and "ssl" not in name
        }
        return {
            **shown,
            "listen 443 ssl;": f"listen 127.0.0.1:{self.port};",
            "ssl_certificate /etc/ssl/tidings.crt;": "",
            "ssl_certificate_key /etc/ssl/private/tidings.key;": "",
        }


class CachingNginx(Nginx):
    file = "nginx-cache.conf"

    def changes(self, nodes):
        shown = {name: put for name, put in super().changes(nodes).items() if not name.startswith("listen")}
        return {
            **shown,
            "listen 443 ssl ": f"listen 127.0.0.1:{self.port} ",
            "/var/lib/nginx/tidings": f"{self.folder}/cache",
        }

    def start(self):
        # If nginx is started by root, its workers are not, and must reach the cache.
        self.folder.chmod(0o755)
        return super().start()


class EagerNginx(CachingNginx):
    """Like some CDNs, it ignores credentials, and keeps every response unless its headers forbid that."""

    def changes(self, nodes):
        return {**super().changes(nodes), "proxy_cache off;": "proxy_cache tidings; proxy_cache_valid any 1m;"}


class HAProxy(Proxy):
    file = "haproxy.cfg"

    def changes(self, nodes):
        return {
            "bind :80\n": f"bind 127.0.0.1:{self.port}\n",
            "bind :443 ": f"bind 127.0.0.1:{self.tls} ",
            "bind :1883\n": f"bind 127.0.0.1:{self.mqtt}\n",
            "bind :8883 ": f"bind 127.0.0.1:{self.mqtts} ",
            "/etc/ssl/private/tidings.pem": str(self.folder / "tidings.pem"),
            "10.0.0.11:1883 port 8080": f"10.0.0.11:1883 port {nodes[0].port}",
            "10.0.0.12:1883 port 8080": f"10.0.0.12:1883 port {nodes[1].port}",
        }

    def command(self):
        return ["/usr/sbin/haproxy", "-db", "-f", self.path]


class HAProxyBelowPath(HAProxy):
    """With the lines of the manual that serve Tidings at /realtime."""

    ready_path = "/realtime/readyz"

    def shipped_text(self):
        [block] = [each for each in blocks(ROOT / "docs/operate/proxies.md") if "/realtime" in "".join(each.lines)]
        lines = "\n".join([*block.lines, "  use_backend mqtt_sockets"])
        website = "backend website\n  http-request return status 404\n"
        return super().shipped_text().replace("  use_backend mqtt_sockets", lines) + website


class ComposeBalancer(HAProxy):
    """The edges are listed in place of their name in Docker's DNS. They need `--proxy-protocol mqtt,redis`."""

    has_redis = True

    def shipped_text(self):
        return (ROOT / "docker/balancer/haproxy.cfg").read_text()

    def changes(self, nodes):
        def servers(port, options):
            return "\n  ".join(
                f"server {number} {node.host}:{getattr(node, port)} port {node.port} init-addr libc{options}"
                for number, node in enumerate(nodes, 1)
            )

        return {
            "/etc/haproxy": str(ROOT / "docker/balancer"),
            "fd-hard-limit 200000": "fd-hard-limit 4096",
            "127.0.0.1:9999": f"127.0.0.1:{free_port()}",
            "bind :8404": f"bind 127.0.0.1:{free_port()}",
            "bind :8080": f"bind 127.0.0.1:{self.port}",
            "dst_port 8080": f"dst_port {self.port}",
            "bind :1883": f"bind 127.0.0.1:{self.mqtt}",
            "bind :6379": f"bind 127.0.0.1:{self.redis}",
            "server-template edge- 64 edge:8080 weight 0": servers("port", " weight 0"),
            "server-template edge- 64 edge:8080": servers("port", ""),
            "server-template edge- 64 edge:1883 send-proxy-v2": servers("mqtt", " send-proxy-v2"),
            "server-template edge- 64 edge:6379 send-proxy-v2": servers("redis", " send-proxy-v2"),
        }


class ProductionBalancer(HAProxy):
    """That of docs/install/production.md. The nodes end TLS, and need `--proxy-protocol https,mqtts`. The third is down."""

    is_encrypted = True

    def shipped_text(self):
        [block] = [each for each in blocks(ROOT / "docs/install/production.md") if self.file in each.words]
        return "\n".join(block.lines) + "\n"

    def changes(self, nodes):
        changes = {
            "  user haproxy\n  group haproxy\n": "",
            "bind :443": f"bind 127.0.0.1:{self.port}",
            "bind :8883": f"bind 127.0.0.1:{self.mqtt}",
            "10.0.0.3:": "127.0.0.3:",
        }
        for number, node in enumerate(nodes, 1):
            changes[f"10.0.0.{number}:8443"] = f"{node.host}:{node.https} port {node.port}"
            changes[f"10.0.0.{number}:8884"] = f"{node.host}:{node.mqtts} port {node.port}"
        return changes

    def get(self, path, headers=None, timeout=10):
        connection = http.client.HTTPSConnection(
            self.address, timeout=timeout, context=ssl._create_unverified_context()
        )
        try:
            connection.request("GET", path, headers=headers or {})
            response = connection.getresponse()
            return response.status, response.headers, response.read()
        finally:
            connection.close()


class Caddy(Proxy):
    file = "Caddyfile"
    has_mqtt_over_tcp = False

    def changes(self, nodes):
        return {"events.example.com {": f"{{\n\tadmin off\n}}\nhttp://127.0.0.1:{self.port} {{"}

    def command(self):
        return ["/usr/bin/caddy", "run", "--config", self.path, "--adapter", "caddyfile"]


class Traefik(Proxy):
    """Debian lacks Traefik, so only Tests/Searches uses it."""

    file = "traefik.yaml"

    def command(self):
        # The file begins with the static configuration, as a comment.
        text = "\n".join(line[6:] for line in self.path.read_text().splitlines() if line.startswith("#     "))
        for shown, put in {
            ":80": self.address,
            ":1883": f"127.0.0.1:{self.mqtt}",
            "/etc/traefik/tidings.yaml": str(self.path),
        }.items():
            text = text.replace(shown, put)
        (self.folder / "static.yaml").write_text(text)
        return ["traefik", f"--configFile={self.folder}/static.yaml"]


ALL = [ComposeBalancer, ProductionBalancer, HAProxy, Nginx, Caddy, Traefik]


def serve_all_protocols(node, certificate, key):
    """Gives a node the listeners that the proxies need. Call it before the start."""
    node.mqtt, node.redis, node.https, node.mqtts = (free_port() for _ in range(4))
    for option, port in (
        ("--mqtt", node.mqtt),
        ("--redis", node.redis),
        ("--https", node.https),
        ("--mqtts", node.mqtts),
    ):
        node.options += (option, f"{node.host}:{port}")
    node.options += ("--certificate", str(certificate), "--key", str(key), "--proxy-protocol", "mqtt,redis,https,mqtts")
    # The proxies have an address in the node's own network.
    node.options += ("--trusted-proxies", node.host.rpartition(".")[0] + ".1")
