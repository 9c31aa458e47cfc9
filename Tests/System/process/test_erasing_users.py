"""The steps of the manual remove a user from every file, apart from what the manual lists."""

import contextlib
import datetime
import itertools
import json
import pathlib
import re

from harness import mqtt_packets
from harness.access import create_token
from harness.clock import SkippingClock
from harness.node import Node, free_port, until
from harness.resp import RedisConnection
from harness.stored import succeed
from harness.websocket import WebSocket

SECRET = b"the secret that signs the tokens of these tests"
USER = "ann-smith"
HOME = f"users/{USER}"
RULES = """anyone status
users manage users/{user}/#, subscribe users/{user}/#, publish rooms/#, subscribe rooms/#
user root admin, subscribe #
"""
ROOT = create_token(SECRET, "root", None)
TOKEN = create_token(SECRET, USER, None)


def call(node, method, path, body=None, token=TOKEN, **headers):
    headers = {name.replace("_", "-"): value for name, value in headers.items()}
    status, _, answer = node.request(method, path, body, {"Authorization": f"Bearer {token}", **headers})
    assert status < 300, (method, path, status, answer)
    return answer


def use_every_feature(node, mqtt, redis):
    """Returns the position of a message that the user has sent to a shared room."""
    # These come first, so that their commands are in a log file without any message of the user.
    call(node, "GET", f"/v1/events?topic={HOME}/%23&consumer=phone&since=earliest&ack=explicit")
    call(node, "GET", f"/v1/events?topic={HOME}/jobs/%23&group=workers")
    will = (f"{HOME}/status", b"offline", 1, False, {})
    session = {"clean": False, "session_expiry": 86_400, "will": will}
    device = mqtt_packets.Client(mqtt, f"{USER}-watch", user="", password=TOKEN, timeout=20, **session)
    device.subscribe((f"{HOME}/commands/#", 1))
    for _ in range(4):
        call(node, "POST", "/v1/topics/rooms/busy", "x" * 500_000, create_token(SECRET, "bob", None))

    device.publish(f"{HOME}/pulse", b"60", qos=2, retain=True)
    device.send(mqtt_packets.disconnect())
    device.read_to_end()
    call(node, "POST", f"/v1/topics/{HOME}/inbox", "hello", Idempotency_Key=f"{USER}-1")
    call(node, "PUT", f"/v1/topics/{HOME}/profile", USER)
    call(node, "POST", f"/v1/topics/{HOME}/typing", USER, Tidings_TTL="1ms")
    call(node, "PUT", f"/v1/streams/{HOME}/document", USER, Content_Type="text/plain")
    producer = {"Producer_Id": USER, "Producer_Epoch": "0", "Producer_Seq": "0"}
    call(node, "POST", f"/v1/streams/{HOME}/document", "more", Content_Type="text/plain", **producer)
    with contextlib.closing(RedisConnection(redis)) as client:
        assert client.call("AUTH", TOKEN) == b"+OK" and client.call("PUBLISH", f"{HOME}/cache", USER) == 0
    with contextlib.closing(WebSocket(node.port, headers=[f"Authorization: Bearer {TOKEN}"])) as socket:
        socket.send({"op": "presence", "ref": 1, "topic": "rooms/7", "member": {"data": USER}})
        socket.message("entered")
    return json.loads(call(node, "POST", "/v1/topics/rooms/7", f"I am {USER}"))["position"]


def test_no_file_has_the_name_of_an_erased_user(tmp_path):
    (tmp_path / "secret").write_bytes(SECRET)
    (tmp_path / "rules").write_text(RULES)
    mqtt, redis, clock = free_port(), free_port(), SkippingClock(tmp_path)
    node = Node(
        *("--access", str(tmp_path / "rules"), "--jwt-secret-file", str(tmp_path / "secret")),
        *("--mqtt", f"127.0.0.1:{mqtt}", "--redis", f"127.0.0.1:{redis}", "--redis-prefix", "none"),
        # With this size, a log file ends after 1 MiB.
        *("--retention", "30d,8MiB"),
    )
    command = node.command
    node.command = lambda: [*clock.prefix, *command()]
    with node:
        position = use_every_feature(node, mqtt, redis)
        as_root = ("--url", node.url, "--token", ROOT)
        for kind in "consumers", "sessions", "groups", "keys":
            succeed("owned", kind, "--owner", f"user:{USER}", "--remove", *as_root)
        call(node, "DELETE", f"/v1/history?topic=rooms/7&position={position}", token=ROOT)
        succeed("topics", "delete", f"{HOME}/#", "--yes", *as_root)

        def erasure():
            return node.json("/v1/cluster")["cluster"]["erasure"]

        assert erasure()["finished"] is False and len(erasure()["waitingFor"]) == 1
        deleted = datetime.datetime.now(datetime.UTC)
        assert datetime.datetime.fromisoformat(erasure()["erasedBefore"]) < deleted

        # So small an erasure begins after an hour.
        skipped = itertools.count(3600, 5)

        def is_finished():
            clock.set(next(skipped))
            return erasure()["finished"]

        until(is_finished, 60, "the erasure to finish")
        assert datetime.datetime.fromisoformat(erasure()["erasedBefore"]) > deleted

        # The audit events say who has removed what, so they stay.
        audit = json.loads(call(node, "GET", "/v1/events?topic=$tidings/access&since=earliest", token=ROOT))["events"]
        remaining = sum(json.dumps(event).count(USER) for event in audit)
        files = {path: path.read_bytes() for path in pathlib.Path(node.data).rglob("*") if path.is_file()}
        # With the bytes around the name, a failure shows which table has kept it.
        found = [
            (path.name, content[max(0, match.start() - 24) : match.end() + 24])
            for path, content in files.items()
            for match in re.finditer(USER.encode(), content)
        ]
        assert remaining > 0 and len(found) == remaining, "\n".join(map(str, found))
        assert b"xxx" in call(node, "GET", "/v1/events?topic=rooms/busy&since=earliest", token=ROOT)
