"""What `manage` and `server` allow within their topics, and what readers see of it."""

import contextlib
import json

import pytest

from harness.access import create_grant
from harness.guarded import ADMIN_TOKEN, SECRET, TEXT, GuardedNode, bearer
from harness.node import until
from harness.stored import succeed
from harness.upload import Upload

RULES = """
user shop   server, manage shop/#, subscribe shop/#
user till   server, publish shop/#, subscribe shop/#
users       manage runs/{user}/#, subscribe runs/{user}/#
"""
SHOP, ANN = bearer("shop") | TEXT, bearer("ann") | TEXT
READER = bearer("reader", subscribe=["#"])


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with GuardedNode(tmp_path_factory.mktemp("managing"), rules=RULES) as started:
        yield started


@pytest.fixture
def own_node(tmp_path):
    with GuardedNode(tmp_path, rules=RULES) as started:
        yield started


def remove(node, topic, position, headers=SHOP):
    return node.request("DELETE", f"/v1/history?topic={topic}&position={position}", None, headers)[0]


def delete(node, topic, headers=SHOP):
    return node.request("DELETE", f"/v1/streams/{topic}?force=true", None, headers)[0]


def read(node, query):
    return node.json(f"/v1/events?{query}", READER)


def contents(events):
    """Returns the data of each message, or else its type. The notice of a removal gives the position that it names."""
    return [
        event["properties"] if event.get("type") == "tidings.removed" else event.get("data", event.get("type"))
        for event in events
    ]


def commands(node, user):
    return [
        event["data"]["detail"]
        for event in node.history("$tidings/access")
        if (event["type"], event["data"].get("user")) == ("command", user)
    ]


def erase(node):
    """Small deletions are erased after an hour, or with the next large one."""
    for _ in range(2):
        node.publish("runs/ann/ballast", "secret-" * 100_000, ANN)
    assert delete(node, "runs/ann/ballast", ANN) == 204
    until(lambda: not node.files_with(b"secret-"), 60, "no file to contain deleted data")


def restart(node):
    node.kill()
    node.start()


# -- Permissions

ACTIONS = {
    "close": ("POST", "/v1/topics/{topic}", {"Tidings-Close": "true"}),
    "lease": ("POST", "/v1/topics/{topic}", {"Tidings-Lease": "1h"}),
    "split": ("POST", "/v1/topics/{topic}", {"Tidings-Split": "lines"}),
    "create-stream": ("PUT", "/v1/streams/{topic}/new", {}),
    "close-stream": ("POST", "/v1/streams/{topic}/stream", {"Stream-Closed": "true"}),
    "sequence": ("POST", "/v1/streams/{topic}/stream", {"Stream-Seq": "1"}),
    "delete-stream": ("DELETE", "/v1/streams/{topic}/stream", {}),
    "delete-topic": ("DELETE", "/v1/streams/{topic}?force=true", {}),
    "remove": ("DELETE", "/v1/history?topic={topic}&position={position}", {}),
    "erase-expired": ("DELETE", "/v1/history?topic={topic}/%23&position=expired", {}),
}


@pytest.mark.parametrize("action", ACTIONS)
def test_within_own_topics(node, action):
    """A server and a user can each do it within their `manage` filters, and nowhere else. `server` does not replace `manage`"""
    method, path, headers = ACTIONS[action]
    for prefix, owner, others in [
        ("shop", SHOP, [bearer("till"), bearer("ann", publish=["#"])]),
        ("runs/ann", ANN, [bearer("bob", publish=["#"]), bearer("shop", publish=["#"])]),
    ]:
        topic = f"{prefix}/{action}"
        target = path.format(topic=topic, position=node.publish(topic, "x", owner)["position"])
        assert node.request("PUT", f"/v1/streams/{topic}/stream", None, owner)[0] == 201
        body = None if method == "DELETE" else "x"
        for other in others:
            status, _, answer = node.request(method, target, body, TEXT | other | headers)
            assert (status, b"'manage'" in answer) == (403, True), answer
        status, _, answer = node.request(method, target, body, owner | headers)
        assert status // 100 == 2, answer


def test_grants_cannot_manage(node):
    """A grant that claims `manage` is refused"""
    node.publish("shop/granted", "x", SHOP)
    assert (
        delete(
            node,
            "shop/granted",
            ANN | {"Tidings-Grant": create_grant(SECRET, "ann", "shop/granted", publish=True, manage=True)},
        )
        == 403
    )
    assert contents(node.history("shop/granted")) == ["x"]


def test_server_is_no_administrator(node):
    """A server can neither see nor change what belongs to the operator"""
    for method, path in [
        ("GET", "/v1/clients"),
        ("GET", "/v1/revocations"),
        ("GET", "/v1/backup"),
        ("GET", "/v1/backup/log"),
        ("POST", "/v1/settings"),
        ("POST", "/v1/devices"),
        ("POST", "/v1/webhooks/a"),
        ("GET", "/v1/events?topic=$tidings/access"),
        ("DELETE", "/v1/revocations?user=ann"),
    ]:
        assert node.request(method, path, "{}" if method == "POST" else None, SHOP)[0] == 403, path
    position = until(lambda: node.history("$tidings/access"), 20, "an audit event")[0]["position"]
    everything = bearer("shop", server=True, manage=["#"])
    assert (remove(node, "$tidings/access", position, everything), delete(node, "$tidings/access", everything)) == (
        403,
        403,
    )


def test_taking_a_room(node):
    """A server takes a user out of its own rooms only, and cannot revoke the user as a whole"""

    def revoke(headers, **fields):
        return node.request("POST", "/v1/revocations", json.dumps({"user": "cy", **fields}), headers)[0]

    rooms = ["shop/room", "blog/room"]
    with contextlib.closing(node.websocket(bearer("cy"))) as member:
        member.subscribe(*rooms, grants=[create_grant(SECRET, "cy", room) for room in rooms])
        refused = [
            revoke(SHOP),
            revoke(SHOP, topic="blog/room"),
            revoke(SHOP, topic="blog/#"),
            revoke(bearer("till"), topic="shop/room"),
            revoke(ANN, topic="runs/ann/1"),
        ]
        assert refused == [403] * len(refused)
        assert revoke(SHOP, topic="shop/room") == 200
        assert member.message("revoked")["topics"] == ["shop/room"]
        node.publish("blog/room", "still here", bearer("blog", publish=["blog/#"]) | TEXT)
        assert member.message("event")["data"] == "still here"
    until(lambda: any("shop/room" in detail for detail in commands(node, "shop")), 20, "the audit event")


def test_disconnecting(node):
    """A server ends those connections of a user that use its topics, and none of another server"""
    with contextlib.ExitStack() as stack:

        def connect(user, topic):
            socket = stack.enter_context(contextlib.closing(node.websocket(bearer(user, subscribe=[topic]))))
            socket.subscribe(topic)
            return socket

        inside, outside, till = connect("di", "shop/news"), connect("di", "blog/news"), connect("till", "shop/news")
        assert node.request("DELETE", "/v1/clients?user=di", None, bearer("ann", manage=["#"]))[0] == 403
        node.request("DELETE", "/v1/clients?user=till", None, SHOP)
        assert node.request("DELETE", "/v1/clients?user=di", None, SHOP)[0] == 200
        with pytest.raises(ConnectionError):
            inside.message("event")
        for socket in outside, till:
            socket.send({"op": "ping"})
            socket.message("pong")


def test_audit(node):
    """Deleting a topic or a stream and removing a message are audited, with the user"""
    eva = bearer("eva")
    position = node.publish("runs/eva/message", "x", eva)["position"]
    node.publish("runs/eva/topic", "x", eva)
    assert node.request("PUT", "/v1/streams/runs/eva/stream", None, eva)[0] == 201
    assert node.request("DELETE", "/v1/streams/runs/eva/stream", None, eva)[0] == 204
    assert (delete(node, "runs/eva/topic", eva), remove(node, "runs/eva/message", position, eva)) == (204, 204)
    for part in "runs/eva/stream", "runs/eva/topic", "runs/eva/message", position:
        until(lambda: any(part in detail for detail in commands(node, "eva")), 20, f"the audit event with {part}")


# -- Deleting a topic


def test_deleted_gap(own_node):
    """Exactly the readers that have lost unread messages get a gap, also after the messages were erased and the node has restarted"""
    node = own_node
    node.publish("shop/kept", "first", SHOP)
    before = read(node, "topic=shop/%23")["cursor"]
    read(node, "topic=shop/gone&consumer=billing&ack=explicit")
    assert node.get("/v1/events?topic=shop/gone&group=workers", READER)[0] == 204
    node.publish("shop/gone", "secret-order", SHOP)
    after = read(node, "topic=shop/%23")["cursor"]
    assert delete(node, "shop/gone") == 204
    node.publish("shop/kept", "second", SHOP)
    node.publish("shop/gone", "again", SHOP)

    def check():
        for query, reason, data in [
            (f"topic=shop/gone&cursor={before}", "deleted", ["again"]),
            (f"topic=shop/%2B&cursor={before}", "deleted", ["second", "again"]),
            ("consumer=billing&ack=explicit", "deleted", ["again"]),
            (f"topic=shop/kept&cursor={before}", None, ["second"]),
            (f"topic=%2B/kept&cursor={before}", None, ["second"]),
            (f"topic=shop/gone&cursor={after}", None, ["again"]),
            (f"topic=shop/%23&cursor={after}", None, ["second", "again"]),
            ("topic=shop/%23&since=earliest", None, ["first", "second", "again"]),
        ]:
            page = read(node, query)
            assert (page.get("gap", {}).get("reason"), contents(page["events"])) == (reason, data), query
            assert "gap" not in read(
                node, f"{query.split('&')[0]}&cursor={page['cursor']}".replace("consumer=billing", "topic=shop/gone")
            ), query
        with contextlib.closing(node.websocket(READER)) as socket:
            socket.send({"op": "subscribe", "id": 1, "topic": "shop/gone", "cursor": before})
            assert socket.message("gap")["reason"] == "deleted"

    check()
    erase(node)
    check()
    restart(node)
    check()
    page = read(node, "topic=shop/gone&group=workers&wait=20")
    assert [gap["reason"] for gap in page["gaps"]] == ["deleted"]


# -- Removing one message


def test_removal(own_node, tmp_path):
    """No way of reading returns a removed message, and it leaves the files and later backups. Open pages get a notice"""
    node, topic = own_node, "shop/chat"
    start = read(node, f"topic={topic}")["cursor"]
    positions = [
        node.publish(topic, data, SHOP)["position"]
        for data in ("secret-first", "a", "secret-one", "secret-two", "b", "c", "secret-last")
    ]
    removed = [positions[index] for index in (0, 6, 2, 3)]
    notices = [{"removed": position} for position in removed]
    with contextlib.closing(node.websocket(READER)) as page:
        page.subscribe(topic)
        assert [remove(node, topic, position) for position in removed] == [204] * 4
        assert contents(page.message("event") for _ in removed) == notices

    def check(node, is_restored=False):
        expected = ["a", "b", "c", *notices]
        for limit in 1, 2, 1000:
            assert contents(node.history(topic, limit=limit)) == expected
        for filter in topic, "shop/%23":
            assert contents(read(node, f"topic={filter}&since=earliest")["events"]) == expected
        for count in 5, 6, 7, 8:
            assert contents(read(node, f"topic={topic}&last={count}")["events"]) == expected[-count:]
        assert b"secret-" not in node.get(f"/v1/streams/{topic}?offset=-1", READER)[2]
        page = read(node, f"topic={topic}&cursor={start}")
        assert (contents(page["events"]), "gap" in page) == (expected, is_restored)
        if not is_restored:
            assert contents(node.json(f"/v1/history?topic={topic}&before={positions[3]}", READER)["events"]) == ["a"]
            assert remove(node, topic, removed[0]) == 404

    def check_backup(name):
        succeed("backup", tmp_path / name, "--url", node.url, "--token", ADMIN_TOKEN)
        succeed("restore", "--replace", "--data", tmp_path / f"{name}-data", tmp_path / name)
        with GuardedNode(tmp_path, rules=RULES, data=str(tmp_path / f"{name}-data")) as restored:
            check(restored, is_restored=True)

    check(node)
    check_backup("early")
    restart(node)
    check(node)
    erase(node)
    check(node)
    restart(node)
    check(node)
    check_backup("late")
    assert [path for path in (tmp_path / "late").rglob("*") if path.is_file() and b"secret-" in path.read_bytes()] == []


def test_removing_a_value(own_node):
    """Removing the current value clears it, and removing an earlier value does not"""
    node = own_node
    old, current = (node.publish("shop/motto", data, SHOP, "PUT")["position"] for data in ("secret-old", "secret-new"))
    assert remove(node, "shop/motto", old) == 204
    assert node.get("/v1/topics/shop/motto", READER)[2].endswith(b"new")
    assert remove(node, "shop/motto", current) == 204
    for step in erase, restart, None:
        assert node.get("/v1/topics/shop/motto", READER)[0] == 404
        assert read(node, "topic=shop/%23&retained=true")["events"] == []
        if step:
            step(node)


def test_removing_from_a_closed_topic(node):
    """A closed topic gets no notice. The message that closed it stays, because readers must learn of the end"""
    topic = "shop/closed"
    positions = [
        node.publish(topic, data, SHOP | {"Tidings-Close": str(data == "end").lower()})["position"]
        for data in ("rude", "kind", "end")
    ]
    assert (remove(node, topic, positions[0]), remove(node, topic, positions[2])) == (204, 409)
    assert contents(read(node, f"topic={topic}&since=earliest")["events"]) == ["kind", "end", "tidings.closed"]


def test_removing_by_a_foreign_position(node):
    """A position counts only on its own topic, so nobody removes a message of another user through an own topic"""
    node.publish("runs/ann/own", "own", ANN)
    position = node.publish("shop/foreign", "kept", SHOP)["position"]
    assert [remove(node, "runs/ann/own", each, ANN) for each in (position, "0.0", "0.999999999", "7.1")] == [404] * 4
    assert (contents(node.history("shop/foreign")), contents(node.history("runs/ann/own"))) == (["kept"], ["own"])


def test_removal_changes_the_etag(node):
    """A browser that has cached a page of a durable stream does not keep a removed message"""
    path = "/v1/streams/shop/cached"
    assert node.request("PUT", path, "rude", SHOP)[0] == 201
    assert node.request("POST", path, None, SHOP | {"Stream-Closed": "true"})[0] == 204
    tag = node.get(f"{path}?offset=-1", READER)[1]["ETag"]
    assert remove(node, "shop/cached", node.history("shop/cached")[0]["position"]) == 204
    assert node.get(f"{path}?offset=-1", READER | {"If-None-Match": tag})[::2] == (200, b"")


def test_groups_get_no_removed_message(node):
    """A group has read ahead of its worker, and still leaves out what is removed afterwards"""
    with contextlib.closing(node.websocket(SHOP)) as worker:
        worker.send({"op": "subscribe", "id": 1, "topic": "shop/jobs/a", "group": "packers", "limit": 1})
        worker.message("subscribed")
        batch = [{"topic": "shop/jobs/a", "data": text} for text in ("first", "second", "secret", "last")]
        results = json.loads(
            node.request("POST", "/v1/publish", json.dumps(batch), SHOP | {"Content-Type": "application/json"})[2]
        )["results"]
        events = [worker.message("event")]
        assert remove(node, "shop/jobs/a", results[2]["position"]) == 204
        while events[-1]["data"] != "last":
            body = json.dumps({"positions": [events[-1]["position"]]})
            assert (
                node.request(
                    "POST",
                    "/v1/groups/packers/ack?topic=shop/jobs/a",
                    body,
                    SHOP | {"Content-Type": "application/json"},
                )[0]
                < 300
            )
            events.append(worker.message("event"))
    assert [event["data"] for event in events] == ["first", "second", "last"]


def test_no_interruption_without_manage(node):
    """A client that may only publish cannot make readers believe that a run has broken"""
    for user, topic in ("till", "shop/quiet"), ("shop", "shop/loud"):
        with Upload(node.port, topic, "lines", (bearer(user) | {"Tidings-Close": "false"}).items()) as upload:
            upload.piece(b"line\n")
            until(lambda: node.history(topic), 10, "the line")
    until(lambda: len(node.history("shop/loud")) == 2, 10, "the interruption")
    assert contents(node.history("shop/quiet")) == ["line"]


def test_no_revocation_in_the_future(node):
    """A server cannot fill the table of revocations with rows that never expire"""
    body = json.dumps({"user": "eve", "topic": "shop/room", "before": "9999-01-01T00:00:00Z"})
    assert node.request("POST", "/v1/revocations", body, SHOP | {"Content-Type": "application/json"})[0] == 400


def test_no_gap_for_what_a_group_has_done(node):
    """A group that reads again for a worker that has gone is told of no deleted topic that it had finished"""

    def join():
        worker = node.websocket(SHOP)
        worker.send({"op": "subscribe", "id": 1, "topic": "shop/tasks/#", "group": "movers", "limit": 10})
        worker.message("subscribed")
        return contextlib.closing(worker)

    with join() as first:
        for name in "open", "done":
            node.publish(f"shop/tasks/{name}", name, SHOP)
        body = json.dumps({"positions": [[first.message("event") for _ in range(2)][1]["position"]]})
        assert (
            node.request(
                "POST", "/v1/groups/movers/ack?topic=shop/tasks/%23", body, SHOP | {"Content-Type": "application/json"}
            )[0]
            < 300
        )
        assert delete(node, "shop/tasks/done") == 204
        with join() as second:
            first.close()
            received = [second.message()]
            node.publish("shop/tasks/open", "later", SHOP)
            received.append(second.message())
    assert [message.get("data") for message in received] == ["open", "later"]
