"""Grants for single topics on each transport, and signing out. The libraries are in test_clients.py, and the simulator adds faults."""

import concurrent.futures
import http.client
import json
import secrets
import subprocess
import time

import pytest

from harness.access import HTTPExchange, create_grant, create_token
from harness.cluster import Cluster
from harness.mqtt import wire
from harness.node import BINARY, until
from harness.resp import RedisConnection
from harness.sse import HTTPStream, SSEStream
from harness.websocket import WebSocket

SECRET = secrets.token_hex(32).encode()
# A WebSocket that waits for the wrong message gets pings, and so no timeout of its own.
pytestmark = pytest.mark.timeout(120)


def token(user):
    return create_token(SECRET, user, 600, iat=int(time.time()))


def grant(user, topic, **more):
    return create_grant(SECRET, user, topic, **more)


def headers(user, *grants):
    return {"Authorization": f"Bearer {token(user)}"} | ({"Tidings-Grant": ", ".join(grants)} if grants else {})


def connect(edge, user):
    return WebSocket(edge.port, headers=[f"Authorization: Bearer {token(user)}"])


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    folder = tmp_path_factory.mktemp("rooms")
    (folder / "rules").write_text("anyone status\nuser root admin, publish #, subscribe #\n")
    (folder / "secret").write_bytes(SECRET)
    cluster = Cluster(
        brokers=1,
        edges=1,
        shards=2,
        options=("--access", f"{folder}/rules", "--jwt-secret-file", f"{folder}/secret", "--event-loops", "2"),
    )
    (cluster.mqtt,), (cluster.redis,) = cluster.serve_mqtt(), cluster.serve_redis()
    with cluster:
        yield cluster


@pytest.fixture
def edge(cluster):
    return cluster.edges[0]


def publish(cluster, topic, text):
    cluster.brokers[0].publish(topic, text, headers("root") | {"Content-Type": "text/plain"})


def revoke(cluster, status=200, **body):
    """Asks the broker, so that the edge has to learn it."""
    found, _, text = cluster.brokers[0].request("POST", "/v1/revocations", json.dumps(body), headers("root"))
    assert found == status, text
    return json.loads(text)


def test_removal(cluster, edge):
    """One call takes one user out of one room on every transport. Its other room and the other users of the room continue"""
    lost, kept = "@redis/lost", "@redis/kept"
    grants = [grant("ann", lost), grant("ann", kept)]
    socket, bystander = connect(edge, "ann"), connect(edge, "bob")
    for each in grants:
        socket.send({"op": "grant", "token": each})
    assert [socket.message("granted")["topic"] for _ in grants] == [lost, kept]
    socket.subscribe(lost, kept)
    socket.send({"op": "presence", "topic": lost, "member": {}})
    socket.message("entered")
    bystander.subscribe(lost, grant=grant("bob", lost))
    stream = SSEStream(edge.port, {"topic": [lost, kept], "grant": grants}, headers("ann")).wait_for_start()
    cursor = edge.json(f"/v1/events?topic={lost}", headers("ann", grants[0]))["cursor"]
    old, new = (
        wire.Client(cluster.mqtt, f"v{version}", version, timeout=20, user="", password=token("ann"))
        for version in (wire.V311, wire.V5)
    )
    assert old.publish("$tidings/grant", ",".join(grants), 1) == 0
    assert old.subscribe((lost, 0), (kept, 0))[0] == [0, 0]
    assert new.subscribe((lost, 0), (kept, 0), user_property=[("tidings-grant", each) for each in grants])[0] == [0, 0]
    redis = RedisConnection(cluster.redis)
    assert [redis.call("AUTH", token("ann")), *(redis.call("GRANT", each) for each in grants)] == [b"+OK"] * 3
    assert [redis.call("SUBSCRIBE", name)[2] for name in ("lost", "kept")] == [1, 2]

    assert revoke(cluster, user="ann", topic=lost).items() >= {"user": "ann", "topic": lost}.items()
    notice = {"topics": [lost]}
    assert socket.message("revoked")["topics"] == [lost]
    assert stream.kind_and_data() == ("tidings.revoked", '{"topics":["@redis/lost"]}')
    assert [json.loads(client.message().payload) for client in (old, new)] == [notice] * 2
    assert redis.reply() == [b"unsubscribe", b"lost", 1]
    until(lambda: edge.json(f"/v1/presence?topic={lost}", headers("root"))["count"] == 0, 20, "the member to leave")

    publish(cluster, lost, "secret")
    publish(cluster, kept, "public")
    assert bystander.message("event")["data"] == "secret"
    received = [
        socket.message("event")["data"],
        stream.kind_and_data()[1],
        *(each.message().payload.decode() for each in (old, new)),
        redis.reply()[2].decode(),
    ]
    assert received == ["public"] * 5
    status, _, body = edge.get(f"/v1/events?topic={lost}&cursor={cursor}", headers("ann", grants[0]))
    assert status == 403 and b"revoked" in body
    # The application can let the user in again at once.
    socket.send({"op": "subscribe", "id": "again", "topic": lost, "cursor": cursor, "grant": grant("ann", lost)})
    assert socket.message("event")["data"] == "secret"


def test_last_room(cluster, edge):
    """A long-poll ends with its room, and a WebSocket stays open without one. The command line takes the room, and lists that"""
    proof = grant("eve", "only")
    socket = connect(edge, "eve")
    cursor = socket.subscribe("only", grant=proof)["cursor"]
    options = ["--url", edge.url, "--token", token("root")]
    with subprocess.Popen(
        [BINARY, "revoke", "user", "eve", "--topic", "only", *options], stderr=subprocess.PIPE, text=True
    ) as revoking:
        assert HTTPStream(edge.port, f"topic=only&cursor={cursor}&wait=60", headers("eve", proof)).status in (204, 403)
        assert "its grants for 'only'" in revoking.communicate()[1]
    assert socket.message("revoked")["topics"] == ["only"]
    socket.subscribe("next", grant=grant("eve", "next"))
    assert any(
        "eve" in line and "only" in line
        for line in subprocess.check_output([BINARY, "revoke", "list", *options], text=True).splitlines()
    )
    assert json.loads(edge.request("DELETE", "/v1/revocations?user=eve&topic=only", None, headers("root"))[2]) == {
        "removed": 1
    }
    until(
        lambda: edge.get("/v1/events?topic=only", headers("eve", proof))[0] == 200, 20, "the old grant to count again"
    )


def test_room_of_several_topics(cluster, edge):
    """One call takes a topic and all below it, and none that only begins with the same letters"""
    topics = ["r/7", "r/7/chat", "r/7/answer/stop", "r/70", "r"]
    socket = connect(edge, "j#o")
    socket.subscribe(*topics, grants=[grant("j#o", topic) for topic in topics])
    socket.subscribe("r/7", id="durable", consumer="c")
    assert revoke(cluster, user="j#o", topic="r/7/#").items() >= {"user": "j#o", "topic": "r/7/#"}.items()
    assert socket.message("revoked")["topics"] == sorted(topics[:3])
    publish(cluster, "r/70", "next door")
    assert socket.message("event")["data"] == "next door"


def test_caller_that_does_not_wait(cluster, edge):
    """A removal takes effect although its caller has gone before the answer"""
    member = connect(edge, "kim")
    member.subscribe("hasty", grant=grant("kim", "hasty"))
    body = json.dumps({"user": "kim", "topic": "hasty"})
    caller = HTTPExchange(edge.port, "POST", "/v1/revocations", body, headers("root"))
    caller.socket.close()
    assert member.message("revoked")["topics"] == ["hasty"]


def test_consumer(edge):
    """An acknowledgement takes the grants of its consumer in the body, because a header has no room for many"""
    topics = [f"many/{number}" for number in range(200)]
    grants = [grant("lu", topic) for topic in topics]
    answer = edge.request(
        "POST",
        "/v1/events",
        json.dumps({"topics": topics, "grants": grants, "consumer": "c", "ack": "explicit"}),
        headers("lu"),
    )
    cursor = json.loads(answer[2])["cursor"]
    bodies = [{"cursor": cursor}, {"cursor": cursor, "grants": grants}]
    assert [edge.request("POST", "/v1/consumers/c/ack", json.dumps(body), headers("lu"))[0] for body in bodies] == [
        403,
        200,
    ]


def test_refused_filters(edge):
    """A refusal lists the filters of the request that are refused, and never those of a consumer that it does not name"""
    filters, proof = ["no/1", "yes", "no/#", 'no/"2"'], grant("di", "yes")
    refused = [each for each in filters if each != "yes"]
    for accept in ("application/json", "text/event-stream"):
        body = json.dumps({"topics": filters})
        status, _, answer = edge.request("POST", "/v1/events", body, headers("di", proof) | {"Accept": accept})
        assert (status, json.loads(answer)["topics"]) == (403, refused)
    socket = connect(edge, "di")
    for more in ({}, {"consumer": "new"}):
        socket.send({"op": "subscribe", "id": "many", "topics": filters, "grant": proof, **more})
        assert socket.message("error")["topics"] == refused

    assert edge.get("/v1/events?topic=yes&consumer=stored", headers("di", proof))[0] == 200
    status, _, answer = edge.get("/v1/events?consumer=stored", headers("di"))
    assert status == 403 and "topics" not in json.loads(answer)
    socket = connect(edge, "di")
    socket.send({"op": "subscribe", "id": "stored", "consumer": "stored"})
    assert socket.message("error").keys() == {"op", "id", "code", "detail"}


def test_filters_of_bad_grants(edge):
    """The refusal of bad grants lists their filters too, however many they are"""
    socket = connect(edge, "di")
    for count in (1, 100):
        bad = [f"bad/{number}" for number in range(count)]
        request = {
            "topics": [*bad, "good", "none"],
            "grants": [*(grant("bob", topic) for topic in bad), grant("di", "good")],
        }
        expected = [*bad, "none"]
        for accept in ("application/json", "text/event-stream"):
            status, _, answer = edge.request(
                "POST", "/v1/events", json.dumps(request), headers("di") | {"Accept": accept}
            )
            assert (status, json.loads(answer).get("topics")) == (403, expected)
        socket.send({"op": "subscribe", "id": "many", **request})
        error = socket.message("error")
        assert (error["code"], error.get("topics")) == ("grant-refused", expected)


def test_bad_grants(cluster, edge):
    """Each bad grant gets a typed error with its reason, and the other subscription of the connection continues"""
    socket = connect(edge, "cy")
    socket.subscribe("good", grant=grant("cy", "good"))
    device = wire.Client(cluster.mqtt, "cy", timeout=20, user="", password=token("cy"))
    assert device.subscribe(("good", 0), user_property=("tidings-grant", grant("cy", "good")))[0] == [0]
    redis = RedisConnection(cluster.redis)
    redis.call("AUTH", token("cy"))
    for proof, reason in [
        (grant("bob", "room"), "another user"),
        (grant("cy", "room", lifetime=-1), "expired"),
        (create_grant(b"x" * 32, "cy", "room"), "signature"),
        (grant("cy", "#"), "must be a single topic"),
        (grant("cy", "room", admin=True), "can only have"),
        (token("cy"), "'topic'"),
        ("nonsense", "not a JSON Web Token"),
        (create_token(SECRET, "cy", 600, tidings={"topic": "room"}), "'iat'"),
        (grant("cy", "other"), None),
        (grant("cy", "$tidings/access"), "administrators"),
    ]:
        socket.send({"op": "subscribe", "id": "bad", "topic": "room", "grant": proof})
        error = socket.message("error")
        assert (error["id"], error["code"]) == ("bad", "grant-refused" if reason else "forbidden") and (
            reason or "'room'"
        ) in error["detail"]
        status, _, body = edge.get("/v1/events?topic=room", headers("cy", proof))
        assert status == 403 and (reason or "'room'") in json.loads(body)["detail"]
        assert device.subscribe(("room", 0), user_property=("tidings-grant", proof))[0] == [0x87]
        assert device.publish("$tidings/grant", proof, 1) == (0x87 if reason else 0)
        assert redis.call("GRANT", proof).startswith(b"-NOPERM" if reason else b"+OK")
    publish(cluster, "good", "still here")
    assert (socket.message("event")["data"], device.message().payload) == ("still here", b"still here")

    proof = grant("cy", "room")
    assert edge.get("/v1/access", {"Authorization": f"Bearer {proof}"})[0] == 401
    assert edge.get(f"/v1/events?topic=room&grant={proof}")[0] == 401
    assert (
        edge.request("POST", "/v1/events", json.dumps({"topic": "room", "grants": [proof] * 1025}), headers("cy"))[0]
        == 400
    )
    for body in [
        {"topic": "room"},
        {"user": "cy", "topic": "rooms/+"},
        {"user": "cy", "topic": "#"},
        {"token": "1", "topic": "room"},
        {"user": "cy", "topic": ""},
    ]:
        revoke(cluster, 400, **body)


def test_what_a_grant_allows(edge):
    """A grant opens the history, the value and the members of its topic, for one request. Publishing needs 'publish'"""
    reading, writing = grant("di", "a/b"), grant("di", "a/b", publish=True)
    assert [edge.request("PUT", "/v1/topics/a/b", "hello", headers("di", each))[0] for each in (reading, writing)] == [
        403,
        200,
    ]
    paths = [
        "/v1/history?topic=a/b",
        "/v1/topics/a/b",
        "/v1/presence?topic=a/b",
        "/v1/events?topic=a/b",
        "/v1/events?topic=a/%2B",
        "/v1/events?topic=a/b/%23",
    ]
    assert [edge.get(path, headers("di", reading))[0] for path in paths] == [200] * 4 + [403] * 2
    connection = http.client.HTTPConnection("127.0.0.1", edge.port, timeout=20)
    for sent, status in [
        (headers("di", reading), 200),
        (headers("di"), 403),
        (headers("di", reading), 200),
        (headers("bob"), 403),
    ]:
        connection.request("GET", paths[0], headers=sent)
        with connection.getresponse() as response:
            assert response.status == status, response.read()
            response.read()
    connection.close()


def test_stored_session(cluster):
    """A stored MQTT session continues with the rooms whose grants are in CONNECT, and is told the others"""

    def resume(*topics):
        grants = [("tidings-grant", grant("flo", topic)) for topic in topics]
        return wire.Client(
            cluster.mqtt,
            "flo",
            timeout=20,
            clean=False,
            user="",
            password=token("flo"),
            session_expiry=60,
            user_property=grants,
        )

    first = resume("s/1", "s/2")
    assert first.subscribe(("s/1", 1), ("s/2", 1))[0] == [1, 1]
    first.send(wire.disconnect())
    first.read_to_end()
    for topic in ("s/2", "s/1"):
        publish(cluster, topic, topic)
    second = resume("s/1")
    assert [second.packet().payload for _ in range(2)] == [b'{"topics":["s/2"]}', b"s/1"]


@pytest.mark.parametrize("user", ["gus", "hal", "ida"])
def test_signing_out(cluster, edge, user):
    """Signing out hits the token and the grant of the moment before, and not those that a client fetches when it is disconnected"""
    old, old_grant = headers(user), grant(user, "room")
    socket = connect(edge, user)
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        revoking = pool.submit(revoke, cluster, user=user, before="now")
        assert socket.message("error")["code"] == "unauthorized"
        new = headers(user, grant(user, "room"))
        revoking.result()
    assert [edge.get("/v1/events?topic=room", each)[0] for each in (old, headers(user, old_grant), new)] == [
        401,
        403,
        200,
    ]
    status, _, body = edge.get("/v1/access", {"Authorization": f"Bearer {create_token(SECRET, user, 600)}"})
    assert status == 401 and b"'iat'" in body
