"""Data directories as a release has written them, with what a node must find in them. Tests/System/releases keeps one file per release."""

import json
import pathlib
import re
import subprocess
import tarfile
import tempfile
import time

from . import mqtt_packets as mqtt

from .clock import Clock
from .node import BINARY, ROOT, Node, free_port, until

FOLDER = ROOT / "Tests" / "System" / "releases"
KINDS = ("alone", "cluster")  # A node of a cluster stores more files.
SESSION = {"client": "sensor", "clean": False, "session_expiry": 86_400}


def version():
    return subprocess.run([BINARY, "--version"], capture_output=True, text=True, check=True).stdout.split()[1]


def released_versions():
    """Returns the versions that have a date in the changelog."""
    return re.findall(r"^## (\d+\.\d+\.\d+), \d{4}-\d\d-\d\d$", (ROOT / "docs" / "changelog.md").read_text(), re.MULTILINE)


class KeptNode(Node):
    """A node whose clock shows the time at which its data was written, so that nothing has expired years later."""

    def __init__(self, folder, kind, moment):
        self.mqtt = free_port()
        self.clock = Clock(folder, ahead=round(moment - time.time()))
        cluster = ["--cluster", f"127.0.0.1:{free_port()}", "--replicas", "1"] if kind == "cluster" else []
        super().__init__("--node", "kept", "--shards", "2", "--mqtt", f"127.0.0.1:{self.mqtt}", *cluster, data=str(folder / kind))

    def command(self):
        return [*self.clock.prefix, *super().command()]

    def wait_ready(self, seconds=60.0):
        super().wait_ready(seconds)
        until(lambda: self.json("/v1/cluster")["cluster"]["state"] == "healthy", seconds, "all shards")

    def events(self, query):
        """Returns only the fields that every release has, so that later ones can add more."""
        return [[event.get(name) for name in ("topic", "position", "type", "data")] for event in self.json(f"/v1/events?{query}")["events"]]


def fill(node):
    """Stores one of everything, before and after a restart, and ends with a crash. Returns what a reader finds."""
    node.publish("orders/1", "read")
    cursor = node.json("/v1/events?consumer=billing&topic=orders/1&since=earliest")["cursor"]
    node.publish("lamp", "on", method="PUT")
    node.publish("answer", "the end", {"Tidings-Close": "true"})
    session = mqtt.Client(node.mqtt, timeout=30, **SESSION)
    session.subscribe(("orders/1", 1))
    session.send(mqtt.disconnect())
    session.read_to_end()
    assert node.terminate(60) == 0
    node.start()
    node.publish("orders/1", "unread", {"Idempotency-Key": "once", "Tidings-Event": "created"})
    events = node.events("topic=%23&since=earliest")
    node.kill()
    assert len(events) >= 4, events
    return {"cursor": cursor, "events": sorted(events, key=json.dumps)}


def verify(node, expected):
    assert sorted(node.events("topic=%23&since=earliest"), key=json.dumps) == expected["events"]
    assert node.get("/v1/topics/lamp")[2] == b"on", "the current value"
    assert node.request("POST", "/v1/topics/answer", b"more")[0] == 409, "the closed topic"
    node.publish("orders/1", "unread", {"Idempotency-Key": "once", "Tidings-Event": "created"})
    node.publish("orders/1", "new")
    for query in (f"topic=orders/1&cursor={expected['cursor']}", "consumer=billing"):
        assert [event[-1] for event in node.events(query)] == ["unread", "new"], query
    session = mqtt.Client(node.mqtt, timeout=30, **SESSION)
    assert [session.receive().payload for _ in range(2)] == [b"unread", b"new"], "the MQTT session"
    session.close()


def write(file):
    with tempfile.TemporaryDirectory(prefix="tidings-release-") as name:
        folder, expected = pathlib.Path(name), {}
        for kind in KINDS:
            with KeptNode(folder, kind, time.time()) as node:
                expected[kind] = fill(node) | {"time": time.time() + 1}
        (folder / "expected.json").write_text(json.dumps(expected, indent=2))
        with tarfile.open(file, "w:gz") as archive:
            for entry in (*KINDS, "expected.json"):
                archive.add(folder / entry, entry)


def check(file):
    """Starts the current build on the directories in the file."""
    with tempfile.TemporaryDirectory(prefix="tidings-release-") as name:
        folder = pathlib.Path(name)
        subprocess.run(["tar", "--no-same-owner", "-xzf", file, "-C", folder], check=True)
        for kind, expected in json.loads((folder / "expected.json").read_text()).items():
            with KeptNode(folder, kind, expected["time"]) as node:
                verify(node, expected)
