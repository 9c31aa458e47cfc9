"""Revocations and devices that administrators store in the cluster. The simulator checks them under faults."""

import json
import secrets
import subprocess
import time

import pytest

from harness.access import create_token
from harness.barrier import settle
from harness.cluster import Cluster
from harness.mqtt import wire
from harness.node import BINARY, Node, free_port, until
from harness.resp import RedisConnection
from harness.search import time_limit
from harness.sse import HTTPStream
from harness.users import basic
from harness.websocket import WebSocket, WebSocketClosed

SECRET = secrets.token_hex(32)
ADMIN_TOKEN = create_token(SECRET.encode(), "root", 3600)
ADMIN = {"Authorization": f"Bearer {ADMIN_TOKEN}"}


@pytest.fixture
def access(tmp_path):
    (tmp_path / "rules").write_text(
        "anyone status\nuser root admin, subscribe #\nusers subscribe news, publish wills\n"
    )
    (tmp_path / "secret").write_text(SECRET)
    return "--access", str(tmp_path / "rules"), "--jwt-secret-file", str(tmp_path / "secret"), "--event-loops", "2"


def call(node, method, path, body=None, status=200, headers=ADMIN):
    found, _, text = node.request(method, path, None if body is None else json.dumps(body), headers)
    assert found == status, text
    return json.loads(text)


def create(node, *names, **more):
    return {
        item["name"]: item["secret"]
        for item in call(node, "POST", "/v1/devices", {"names": names, **more}, 201)["items"]
    }


def signs_in(node, user, password):
    status = node.get("/v1/events?topic=news", basic(user, password))[0]
    assert status in (200, 401)
    return status == 200


def test_all_protocols(access):
    """One request ends the connections of every protocol on another node within two seconds, also those without a subscription, until it is undone"""
    cluster = Cluster(brokers=1, edges=1, options=access, shards=2)
    (mqtt,), (redis,) = cluster.serve_mqtt(), cluster.serve_redis()
    with cluster:
        broker, edge = cluster.nodes
        ann, bob, other = (
            create_token(SECRET.encode(), user, 600, jti=name)
            for user, name in [("ann", "1"), ("bob", "2"), ("bob", "3")]
        )
        passwords = {"ann": ann, "bob": bob} | create(broker, "lost", "sold")
        until(lambda: signs_in(edge, "sold", passwords["sold"]), time_limit(2), "the new device")
        bystander = wire.Client(mqtt, "other", user="bob", password=other, will=("wills", b"other"))
        for user, request in [
            ("ann", ("POST", "/v1/revocations", {"user": "ann", "reason": "has left"})),
            ("bob", ("POST", "/v1/revocations", {"token": "2"})),
            ("lost", ("POST", "/v1/devices/lost/secret")),
            ("sold", ("DELETE", "/v1/devices/sold")),
        ]:
            headers = basic(user, passwords[user])
            device = wire.Client(mqtt, user, user=user, password=passwords[user], will=("wills", user.encode()))
            stream = HTTPStream(edge.port, "topic=news", headers | {"Accept": "text/event-stream"})
            socket = WebSocket(edge.port, headers=[f"Authorization: {headers['Authorization']}"])
            backplane = RedisConnection(redis)
            assert (stream.status, backplane.call("AUTH", user, passwords[user])) == (200, b"+OK")
            began = time.monotonic()
            call(broker, *request)
            assert (device.packet().code, backplane.reply()[:7], socket.message("error")["code"]) == (
                0x87,
                b"-NOPERM",
                "unauthorized",
            )
            for connection in (device, stream, backplane):
                connection.read_all()
            with pytest.raises(WebSocketClosed):
                socket.receive()
            assert time.monotonic() - began < time_limit(2)
            assert not signs_in(edge, user, passwords[user])
        bystander.expect_nothing()
        bystander.close()
        wills = until(lambda: call(edge, "GET", "/v1/history?topic=wills")["events"], 5, "the will of the bystander")
        assert [will["data"] for will in wills] == ["other"]

        items = call(edge, "GET", "/v1/revocations")["items"]
        assert [{name: value for name, value in item.items() if name != "time"} for item in items] == [
            {"token": "2", "by": "root"},
            {"user": "ann", "reason": "has left", "by": "root"},
        ]
        assert [call(edge, "DELETE", "/v1/revocations?user=ann")["removed"] for _ in range(2)] == [1, 0]
        until(lambda: signs_in(edge, "ann", ann), time_limit(2), "the end of the revocation")


def test_reconnecting_at_once(access):
    """A client that one event loop has disconnected is not admitted by another"""
    port = free_port()
    with Node(*access, "--shards", "2", "--redis", f"127.0.0.1:{port}") as node:
        for user in (f"user-{number}" for number in range(200)):
            token, connection = create_token(SECRET.encode(), user, 600), RedisConnection(port)
            assert connection.call("AUTH", user, token) == b"+OK"
            call(node, "POST", "/v1/revocations", {"user": user})
            assert (connection.reply()[:7], signs_in(node, user, token)) == (b"-NOPERM", False)
            connection.close()


def test_devices(access):
    """Devices have their own permissions, are listed without their secrets, and can use the old secret for a while"""
    port = free_port()
    with Node(*access, "--shards", "2", "--mqtt", f"127.0.0.1:{port}") as node:
        passwords = create(node, *(f"d{number:03}" for number in range(100)), permissions="publish devices/{user}")
        assert len(set(passwords.values())) == 100
        settle(node, shows=lambda node: signs_in(node, "d099", passwords["d099"]))
        assert not signs_in(node, "d001", passwords["d002"])

        first = call(node, "GET", "/v1/devices?search=d05&limit=6")
        rest = call(node, "GET", f"/v1/devices?search=d05&after={first['next']}")
        assert ([item["name"] for item in first["items"] + rest["items"]], "next" in rest) == (
            [f"d05{digit}" for digit in range(10)],
            False,
        )
        assert set(rest["items"][0]) == {"name", "state", "user", "owner", "permissions", "created"}

        device = wire.Client(port, "d", user="d001", password=passwords["d001"])
        assert [device.publish(f"devices/{name}", b"1", 1) for name in ("d001", "d002")] == [0, 0x87]
        call(node, "PUT", "/v1/devices/d001/permissions", {"permissions": "publish devices/d002"})
        until(lambda: device.publish("devices/d002", b"1", 1) == 0, time_limit(2), "the new permission")
        assert device.publish("devices/d001", b"1", 1) == 0x87
        new = call(node, "POST", "/v1/devices/d001/secret?grace=1s")["secret"]
        until(lambda: signs_in(node, "d001", new), time_limit(2), "the new secret")
        assert (device.packet().code, signs_in(node, "d001", passwords["d001"])) == (0x87, False)

        for status, *request in [
            (409, "POST", "/v1/devices", {"names": ["new", "d001"]}),
            (400, "POST", "/v1/devices", {"names": ["a/b"]}),
            (400, "POST", "/v1/devices", {"names": ["new", "new"]}),
            (400, "POST", "/v1/devices", {"names": ["new"], "permissions": "publish"}),
            (404, "POST", "/v1/devices/new/secret", None),
            (400, "POST", "/v1/devices/d001/secret?grace=366d", None),
            (409, "POST", "/v1/revocations", {"user": "root"}),
            (400, "POST", "/v1/revocations", {"token": ADMIN_TOKEN}),
            (400, "POST", "/v1/revocations", {"user": "ann", "before": "soon"}),
            (400, "DELETE", "/v1/revocations", None),
        ]:
            call(node, *request, status)
        for request in [
            "GET /v1/devices",
            "POST /v1/devices",
            "DELETE /v1/devices/d001",
            "POST /v1/devices/d001/secret",
            "PUT /v1/devices/d001/permissions",
            "GET /v1/revocations",
            "POST /v1/revocations",
            "DELETE /v1/revocations",
        ]:
            call(node, *request.split(), {}, 403, basic("d001", new))


def test_backup(access, tmp_path):
    """A backup has the revocations and the devices, but no secret. A data directory has them too"""
    with Node(*access, "--shards", "2", data=str(tmp_path / "directory")) as node:
        passwords = create(node, "kept", "stolen")
        call(node, "POST", "/v1/revocations", {"user": "stolen"})
        subprocess.run([BINARY, "backup", "--url", node.url, "--token", ADMIN_TOKEN, tmp_path / "backup"], check=True)
    assert not any(
        passwords["kept"][4:].encode() in path.read_bytes()
        for path in (tmp_path / "backup").rglob("*")
        if path.is_file()
    )
    for source in ("backup", "directory"):
        subprocess.run(
            [BINARY, "restore", "--replace", "--data", tmp_path / f"from-{source}", "--shards", "3", tmp_path / source],
            check=True,
        )
        with Node(*access, data=str(tmp_path / f"from-{source}")) as node:
            assert {name: signs_in(node, name, secret) for name, secret in passwords.items()} == {
                "kept": True,
                "stolen": False,
            }
