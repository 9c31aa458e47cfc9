"""Runs the proxies of docs/proxies with the files in that folder. Only addresses and paths are replaced."""

import os
import pathlib
import re
import shutil
import signal
import subprocess
import tempfile

from .certificates import write_self_signed
from .node import ROOT, Node, free_port, until

FILES = ROOT / "docs" / "proxies"


class Proxy:
    """A proxy on its own loopback ports, in front of two nodes. It has the same methods for requests as a node."""

    host = "127.0.0.1"
    request, get, json, publish = Node.request, Node.get, Node.json, Node.publish
    file = ""
    has_mqtt_over_tcp = True  # Whether the proxy forwards MQTT over TCP.
    ready_path = "/readyz"  # Path that returns 200 when the proxy is ready.

    def __init__(self, nodes):
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="tidings-proxy-"))
        self.port, self.tls, self.mqtt, self.mqtts = (free_port() for _ in range(4))
        self.certificate = self.folder / "tidings.crt"
        self.key = self.folder / "tidings.key"
        pem = self.folder / "tidings.pem"
        write_self_signed(self.certificate, self.key)
        pem.write_bytes(self.certificate.read_bytes() + self.key.read_bytes())
        text = (FILES / self.file).read_text()
        behind = {
            f"10.0.0.1{number}:{port}": f"127.0.0.1:{other}"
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

    def changes(self, nodes):
        return {}

    def shorten_timeouts(self, seconds):
        """Shortens the timeouts that would end a pause in a request body, also the default of nginx. Call it before the start."""
        text = re.sub(r"(timeout (?:client|server)) 75s", rf"\1 {seconds}s", self.path.read_text())
        self.path.write_text(text.replace("http {", f"http {{ client_body_timeout {seconds}s;"))
        return self

    def send_proxy_protocol(self):
        """Turns on the line that the file has for it. Call it before the start."""
        self.path.write_text(
            re.sub(r"# (proxy_protocol on;|default-server send-proxy-v2)", r"\1", self.path.read_text())
        )
        return self

    @property
    def address(self):
        return f"{self.host}:{self.port}"

    def start(self):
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
                return self.get(self.ready_path, timeout=2)[0] == 200
            except OSError:
                return False

        until(ready, 15, f"the proxy with {self.file}")
        return self

    def stop(self):
        if self.process and self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()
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


class Caddy(Proxy):
    file = "Caddyfile"
    has_mqtt_over_tcp = False

    def changes(self, nodes):
        return {"events.example.com {": f"{{\n\tadmin off\n}}\nhttp://127.0.0.1:{self.port} {{"}

    def command(self):
        return ["/usr/bin/caddy", "run", "--config", self.path, "--adapter", "caddyfile"]
