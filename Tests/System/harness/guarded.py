"""A node with access control that serves every protocol, and the credentials for it."""

import json
import pathlib
import subprocess

from . import mqtt_packets
from .access import create_token
from .node import BINARY, Node, free_port
from .websocket import WebSocket

SECRET = b"0123456789abcdef" * 2
TEXT = {"Content-Type": "text/plain"}


def token(user, **permissions):
    return create_token(SECRET, user, 86_400, **({"tidings": permissions} if permissions else {}))


def bearer(user, **permissions):
    return {"Authorization": f"Bearer {token(user, **permissions)}"}


ADMIN_TOKEN = token("admin", admin=True, subscribe=["#"])
ADMIN = {"Authorization": f"Bearer {ADMIN_TOKEN}"}


class GuardedNode(Node):
    """Without rules, only tokens give permissions. `ports` has the port of each listener, by the name of its option."""

    def __init__(self, folder, *options, rules=None, applications=None, has_tls=False, data=None):
        folder = pathlib.Path(folder)
        files = {
            "jwt-secret-file": SECRET.decode(),
            "access": rules,
            "applications": applications and json.dumps(applications),
        }
        for name, text in files.items():
            if text:
                (folder / name).write_text(text)
                options += (f"--{name}", str(folder / name))
        self.ports = {name: free_port() for name in ("mqtt", "redis", *("https", "mqtts", "redis-tls") * has_tls)}
        for name, port in self.ports.items():
            options += (f"--{name}", f"{self.host}:{port}")
        if has_tls:
            self.authority = f"{folder}/tls/ca.pem"
            if not (folder / "tls").exists():
                subprocess.run([BINARY, "certificate", "--out", folder / "tls"], check=True, capture_output=True)
            options += ("--certificate", f"{folder}/tls/node.pem", "--key", f"{folder}/tls/node-key.pem")
        super().__init__(*options, data=data)
        self.ports["http"] = self.port

    def websocket(self, headers):
        return WebSocket(self.port, headers=[f"{name}: {value}" for name, value in headers.items()])

    def device(self, password, name="", **more):
        return mqtt_packets.Client(self.ports["mqtt"], name, timeout=20, user="", password=password, **more)

    def history(self, topic, headers=ADMIN, limit=1000):
        """Returns all events of the topic, oldest first."""
        events, before = [], ""
        while True:
            page = self.json(f"/v1/history?topic={topic}&limit={limit}{before}", headers)
            events += page["events"]
            if "before" not in page:
                return events[::-1]
            before = f"&before={page['before']}"

    def metric(self, name):
        lines = self.get("/metrics", ADMIN)[2].decode().splitlines()
        return sum(float(line.rsplit(" ", 1)[1]) for line in lines if line.startswith((name + " ", name + "{")))

    def notices(self):
        return self.json("/v1/cluster", ADMIN)["cluster"]["notices"]
