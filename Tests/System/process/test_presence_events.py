"""The joins and leaves that a backend reads on `$tidings/presence/#`. Failures of nodes are in `PresenceScenarios`."""

import json
import secrets
import subprocess

import pytest
from harness.access import create_token
from harness.node import BINARY, Node, until
from harness.sse import SSE, SSEStream
from harness.stored import run, succeed
from harness.websocket import WebSocket

EVENTS = "/v1/events?topic=$tidings/presence/rooms/%2B"
RULES = """
user root admin
user backend subscribe $tidings/presence/rooms/+
user ann subscribe #, publish #, publish $tidings/#
"""


def presence(socket, topic, reply, **fields):
    socket.send({"op": "presence", "topic": topic, **fields})
    assert (message := socket.message())["op"] == reply, message


def test_permissions(tmp_path):
    """Only the chosen topics have events, only those with a permission read them, and nobody can write them"""
    (tmp_path / "rules").write_text(RULES)
    (tmp_path / "secret").write_text(secrets.token_hex(32))

    def signed(user):
        command = [BINARY, "token", "--secret-file", tmp_path / "secret", "--user", user]
        return {"Authorization": f"Bearer {subprocess.check_output(command, text=True).strip()}"}

    ann, backend, root = signed("ann"), signed("backend"), signed("root")
    access = ("--access", str(tmp_path / "rules"), "--jwt-secret-file", str(tmp_path / "secret"))
    # The room and its events are then in different shards.
    with Node(*access, "--presence-events", "rooms/+", shards=8) as node:
        page = WebSocket(node.port, headers=[f"Authorization: {ann['Authorization']}"])
        page.message("welcome")
        presence(page, "lobby", "entered", member={})
        presence(page, "rooms/7", "entered", member={"data": {"seat": 3}})
        presence(page, "rooms/" + "x" * 1001, "error", member={})
        first = node.json(f"{EVENTS}&since=earliest&wait=20s", backend)
        presence(page, "rooms/7", "left", leave=True)
        second = node.json(f"{EVENTS}&cursor={first['cursor']}&wait=20s", backend)
        events = first["events"] + second["events"]
        assert [(each["topic"], each["type"]) for each in events] == [
            ("$tidings/presence/rooms/7", "joined"),
            ("$tidings/presence/rooms/7", "left"),
        ]
        assert events[1]["data"] | {"since": 0} == {
            "event": "left",
            "topic": "rooms/7",
            "id": "ann",
            "data": {"seat": 3},
            "since": 0,
        }
        assert len(node.json("/v1/events?topic=$tidings/presence/%23&since=earliest", root)["events"]) == 2
        job = node.json(f"{EVENTS}&group=offline&since=earliest&wait=20s", backend)["events"][0]
        assert job["type"] == "joined"

        assert node.get(EVENTS, ann)[0] == 403
        assert node.json("/v1/events?topic=%23&since=earliest", ann)["events"] == []
        for headers in (ann, root):
            assert node.request("POST", "/v1/topics/$tidings/presence/rooms/7", "{}", headers)[0] == 403


def test_limit():
    """At their limit, events are dropped with a gap for their subscribers, and other messages stay"""
    with Node("--presence-events", "rooms/+", "--retention", "1h,1MiB") as node:
        node.publish("chat", "kept")
        start = node.json(EVENTS)["cursor"]
        stream = SSEStream(node.port, "/v1/events?topic=$tidings/presence/%23", {"Accept": "text/event-stream"})
        # 1,024 events with 1 kB of data are more than the limit of 1 MiB.
        pages = [WebSocket(node.port) for _ in range(4)]
        for number, page in enumerate(pages):
            for room in range(256):
                page.send(
                    {"op": "presence", "topic": f"rooms/{room}", "member": {"id": str(number), "data": "x" * 1000}}
                )
        assert any(b"tidings.gap" in line for line in stream.lines())
        until(lambda: node.metric("tidings_presence_rows_dropped_total") > 0, 30, "the dropped events to be counted")
        assert "gap" in node.json(f"{EVENTS}&cursor={start}")
        notices = until(lambda: node.json("/v1/cluster")["cluster"].get("notices"), 30, "a notice")
        assert ["'users writes 10MiB/day'" in notice for notice in notices] == [True]
        chat = node.json(f"/v1/events?topic=%23&cursor={start.rsplit('.', 1)[0]}.0")
        assert ([each["data"] for each in chat["events"]], chat.get("gap")) == (["kept"], None)


def test_the_status_warns_of_a_member_without_a_limit(tmp_path):
    """A token that only allows reading can still fill the space for presence events"""
    secret = secrets.token_hex(32).encode()
    (tmp_path / "secret").write_bytes(secret)
    (tmp_path / "rules").write_text("anyone status\n")
    access = ("--jwt-secret-file", str(tmp_path / "secret"), "--access", str(tmp_path / "rules"))
    reader = {"Authorization": f"Bearer {create_token(secret, 'ann', 600, tidings={'subscribe': ['rooms/+']})}"}
    with Node("--presence-events", "rooms/+", *access) as node, SSEStream(node.port, "enter=rooms/1", SSE | reader):
        (notice,) = until(lambda: node.json("/v1/cluster")["cluster"].get("notices"), 30, "a notice")
        assert "user:ann has entered rooms/1 without a limit" in notice


@pytest.mark.parametrize("setting, status", [("none", 409), ("rooms/+", 201)])
def test_webhook_needs_the_setting(setting, status):
    """A webhook that could never get an event is refused"""
    with Node("--presence-events", setting) as node:
        webhook = json.dumps({"url": "http://127.0.0.1:1/", "topics": ["$tidings/presence/#"]})
        assert node.request("POST", "/v1/webhooks/offline", webhook, {"Content-Type": "application/json"})[0] == status


def test_the_setting_takes_1024_bytes():
    """The longest setting is stored beside the longest place of a backup, and a longer one names the limit"""
    longest = ",".join(f"{number:02}/{'a' * 12}" for number in range(64)) + "a"
    with Node() as node:
        done = run("settings", "set", "presence-events", longest + "a", "--url", node.url)
        assert done.returncode != 0 and "up to 1024 bytes" in done.stderr
        cluster = node.json("/v1/cluster")["cluster"]["id"]
        assert node.request("PUT", f"/v1/cluster/backup?cluster={cluster}&place=/{'a' * 1023}&lag=0")[0] == 200
        succeed("settings", "set", "presence-events", longest, "--url", node.url)
        node.kill()
        assert node.start().json("/v1/settings")["settings"]["presence-events"] == longest
