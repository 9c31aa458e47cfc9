"""Pusher's clients and servers work unchanged, also while nodes die."""

import base64
import contextlib
import hashlib
import hmac
import http.server
import json
import time

import paho.mqtt.client
import paho.mqtt.publish
import pytest
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

from harness.clients import running
from harness.cluster import Cluster
from harness.guarded import GuardedNode, bearer
from harness.node import Node, free_port, until
from harness.pusher_clients import BLOG, SECRET, SHOP, Page, PysherPage, configure, library, server
from harness.small_disk import SmallDisk
from harness.websocket import WebSocket, WebSocketClosed

ADDED, REMOVED = "pusher_internal:member_added", "pusher_internal:member_removed"
EVENT = {"name": "a", "channel": "a", "data": "a"}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    mqtt = free_port()
    with Node(
        "--shards",
        "2",
        "--mqtt",
        f"127.0.0.1:{mqtt}",
        "--unstored",
        "shop/private/unstored",
        *configure(tmp_path_factory.mktemp("pusher")),
    ) as started:
        started.mqtt = mqtt
        yield started


@contextlib.contextmanager
def webhook(node):
    """Yields a function that returns the events with a name, as Pusher's library has verified them, without repeated posts."""
    posts = {}

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers["Content-Length"])).decode()
            posts[self.headers["webhook-id"]] = server(node).validate_webhook(
                self.headers["X-Pusher-Key"], self.headers["X-Pusher-Signature"], body
            )
            with contextlib.suppress(ConnectionError):  # The node may have been killed.
                self.send_response(204)
                self.end_headers()

        def log_message(self, *_):
            pass

    with running(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)) as receiver:
        assert (
            node.request(
                "POST", "/v1/webhooks/shop", json.dumps({"url": receiver.url, "topics": ["shop/#"], "format": "pusher"})
            )[0]
            == 201
        )
        yield lambda name: [event for post in list(posts.values()) for event in post["events"] if event["name"] == name]
        assert node.request("DELETE", "/v1/webhooks/shop")[0] == 204


def post(node, fields, path="/apps/1/events", **changes):
    """Sends what the library would refuse to."""
    return request(node, "POST", path, json.dumps(fields).encode(), **changes)


def request(node, method, path, body, secret=SECRET, age=0, **changes):
    query = {
        "auth_key": "shop-key",
        "auth_timestamp": int(time.time()) - age,
        "auth_version": "1.0",
        "body_md5": hashlib.md5(body).hexdigest(),
    } | changes
    text = "&".join(f"{name}={value}" for name, value in query.items())
    signature = hmac.new(secret.encode(), f"{method}\n{path}\n{text}".encode(), "sha256").hexdigest()
    status, _, answer = node.request(method, f"{path}?{text}&auth_signature={signature}", body)
    return status, json.loads(answer)


def close_code(socket):
    error = json.loads(socket.receive()[1])
    with pytest.raises(WebSocketClosed) as closed:
        socket.receive()
    assert (error["event"], error["data"]["code"]) == ("pusher:error", closed.value.code)
    return closed.value.code


@pytest.mark.slow
def test_nodes_killed(tmp_path):
    """Over three edges, events, members and webhooks are right after a leader and an edge are killed"""
    with (
        Cluster(edges=3, shards=1, options=configure(tmp_path)) as cluster,
        webhook(cluster.edges[0]) as posted,
        contextlib.ExitStack() as stack,
    ):

        def page(edge, channel, user):
            return stack.enter_context(
                contextlib.closing(
                    PysherPage(cluster.edges[edge], channel, user, "tick", "client-wave", ADDED, REMOVED)
                )
            )

        ann, bob, _, eve = (
            page(edge, "presence-room", user) for edge, user in [(0, "ann"), (1, "bob"), (2, "bob"), (2, "eve")]
        )
        orders, news, _ = page(1, "private-orders", ""), page(0, "news", ""), page(2, "lonely", "")
        assert eve.confirmation["presence"]["ids"] == ["ann", "bob", "eve"]
        until(lambda: len(posted("channel_occupied")) == 4, what="the occupied channels")
        api = server(cluster.edges[1])
        for number in range(40):
            if number == 20:
                cluster.leader_of(0).kill()
                cluster.edges[2].kill()
            api.trigger(["presence-room", "private-orders", "news"], "tick", str(number))
        until(lambda: posted("member_removed") and posted("channel_vacated"), 30, "the webhooks")
        bob.channel.trigger("client-wave", {"hand": "left"})
        until(
            lambda: ann.received("client-wave") == [{"hand": "left"}] and posted("client_event"),
            what="the client event",
        )
        for each in ann, bob, orders, news:
            assert each.received("tick") == [str(number) for number in range(40)]
        assert [(name, json.loads(data)["user_id"]) for name, data in ann.events if name in (ADDED, REMOVED)] == [
            (ADDED, "bob"),
            (ADDED, "eve"),
            (REMOVED, "eve"),
        ]
        assert [event["user_id"] for event in posted("member_added")] == ["ann", "bob", "eve"]
        assert posted("member_removed") == [{"name": "member_removed", "channel": "presence-room", "user_id": "eve"}]
        assert (len(posted("channel_occupied")), posted("channel_vacated")) == (
            4,
            [{"name": "channel_vacated", "channel": "lonely"}],
        )
        assert posted("client_event") == [
            {
                "name": "client_event",
                "channel": "presence-room",
                "event": "client-wave",
                "data": '{"hand": "left"}',
                "socket_id": bob.client.connection.socket_id,
                "user_id": "bob",
            }
        ]
        assert api.users_info("presence-room") == {"users": [{"id": "ann"}, {"id": "bob"}]}
        assert api.channels_info() == {"channels": {"news": {}, "presence-room": {}, "private-orders": {}}}


def test_presence(node):
    """A user is one member, however many connections it has"""
    ann, bob, again, api = Page(node), Page(node), Page(node), server(node)
    assert ann.join("presence-p", {"user_id": 1, "user_info": {"name": "Änn"}}) == {
        "presence": {"ids": [1], "hash": {"1": {"name": "Änn"}}, "count": 1}
    }
    for page in bob, again:
        assert page.join("presence-p", {"user_id": "bob"})["presence"]["count"] == 2
    assert json.loads(ann.expect(ADDED)["data"]) == {"user_id": "bob", "user_info": None}
    assert api.channel_info("presence-p", ["user_count", "subscription_count"]) == {
        "occupied": True,
        "user_count": 2,
        "subscription_count": 3,
    }
    assert api.channels_info("presence-p", ["user_count"]) == {"channels": {"presence-p": {"user_count": 2}}}
    again.close()
    bob.send({"event": "client-bye", "channel": "presence-p", "data": "1"})
    assert ann.expect("client-bye") == {"event": "client-bye", "channel": "presence-p", "data": "1", "user_id": "bob"}
    bob.emit("pusher:unsubscribe", channel="presence-p")
    assert json.loads(ann.expect(REMOVED)["data"]) == {"user_id": "bob"}
    assert post(node, EVENT | {"channel": "presence-p", "info": "user_count"}) == (
        200,
        {"channels": {"presence-p": {"user_count": 1}}},
    )
    assert bob.join("presence-p", {"user_id": "bob"})["presence"]["count"] == 2


def test_presence_of_both_protocols(tmp_path):
    """Members of Pusher and of Tidings see each other, as far as they may subscribe, and none can pose as a user of the application"""
    topic = "shop/presence/room"
    with GuardedNode(tmp_path, "--shards", "1", applications={"shop": SHOP}) as node:
        ann, bob = Page(node), Page(node)
        ann.join("presence-room", {"user_id": "ann", "user_info": {"age": 7}})
        namesake = node.websocket(bearer("ann", subscribe=[topic]))
        namesake.send({"op": "presence", "topic": topic, "events": True})
        assert [(each["id"], each["data"]) for each in namesake.message("presence")["members"]] == [
            ("shop:ann", {"age": 7})
        ]
        namesake.send({"op": "presence", "topic": topic, "member": {"id": "shop:bob"}})
        assert namesake.message("error")["code"] == "forbidden"
        namesake.send({"op": "presence", "topic": topic, "member": {"data": "busy"}})
        assert json.loads(ann.expect(ADDED)["data"]) == {"user_id": "tidings:ann", "user_info": "busy"}
        assert [each["id"] for each in namesake.message("presence")["joined"]] == ["ann"]
        assert (
            bob.refusal("presence-room", **bob.server.authenticate("presence-room", bob.id, {"user_id": "tidings:ann"}))
            == 400
        )
        assert bob.join("presence-room", {"user_id": 2})["presence"]["ids"] == ["tidings:ann", 2, "ann"]
        assert [each["id"] for each in namesake.message("presence")["joined"]] == ["shop:2"]
        assert [
            each["id"] for each in node.json(f"/v1/presence?topic={topic}", bearer("cid", subscribe=[topic]))["members"]
        ] == ["ann", "shop:2", "shop:ann"]
        assert node.get(f"/v1/presence?topic={topic}", bearer("eve", subscribe=["shop/+"]))[0] == 403
        ann.close()
        assert namesake.message("presence")["left"] == [{"id": "shop:ann"}]
        namesake.send({"op": "presence", "topic": topic, "leave": True})
        assert [json.loads(bob.expect(REMOVED)["data"])["user_id"] for _ in range(2)] == ["ann", "tidings:ann"]


@pytest.mark.parametrize("channel", ["private-stored", "private-unstored"])
def test_sender_is_excluded(node, channel):
    """A socket misses only the events that name it, and its own"""
    pages = Page(node), Page(node)
    for page in pages:
        page.join(channel)
    pages[0].send({"event": "client-a", "channel": channel, "data": {}})
    pages[1].expect("client-a")
    server(node).trigger_batch(
        [
            {"channel": channel, "name": "n", "data": str(number), "socket_id": pages[number % 2].id}
            for number in range(10)
        ]
    )
    server(node).trigger(channel, "n", "!")
    assert ["".join(page.expect("n")["data"] for _ in range(6)) for page in pages] == ["13579!", "02468!"]


def test_cache(node):
    """A cache channel begins with its last event, or tells the client and the application that it has none"""
    with webhook(node) as posted:
        first, second = Page(node), Page(node)
        first.join("cache-price")
        assert first.expect("pusher:cache_miss")["channel"] == "cache-price"
        assert until(lambda: posted("cache_miss")) == [{"name": "cache_miss", "channel": "cache-price"}]
        for price in "12":
            server(node).trigger("cache-price", "price", price)
        second.join("cache-price")
        server(node).trigger("cache-price", "price", "3")
        assert [second.expect("price")["data"] for _ in range(2)] == ["2", "3"]


def test_encrypted(node):
    """The key that the application gives to a client opens its events"""
    page, channel = Page(node), "private-encrypted-a"
    api = server(node, encryption_master_key_base64=base64.b64encode(bytes(32)).decode())
    proof = api.authenticate(channel, page.id)
    page.emit("pusher:subscribe", channel=channel, auth=proof["auth"])
    page.expect("pusher_internal:subscription_succeeded")
    api.trigger(channel, "secret", "hello")
    data = {name: base64.b64decode(value) for name, value in json.loads(page.expect("secret")["data"]).items()}
    assert (
        library("nacl.secret")
        .SecretBox(base64.b64decode(proof["shared_secret"]))
        .decrypt(data["ciphertext"], data["nonce"])
        == b"hello"
    )


def test_users(node):
    """A user that has signed in keeps its channels, gets its own events, and can be disconnected by its application alone"""
    page = Page(node)
    page.join("private-early")
    page.sign_in({"id": "ann", "user_info": {"age": 7}})
    assert json.loads(json.loads(page.expect("pusher:signin_success")["data"])["user_data"])["id"] == "ann"
    page.sign_in({"id": "bob"})
    assert page.expect("pusher:error")["data"]["code"] == 4009
    assert page.refusal("#server-to-user-bob") == 403
    page.join("#server-to-user-ann")
    assert page.join("presence-users")["presence"]["hash"] == {"ann": {"age": 7}}
    assert "shop:ann" in [client.get("user") for client in node.json("/v1/clients?transport=pusher")["items"]]
    page.send({"event": "client-allowed", "channel": "private-early", "data": {}})
    server(node, BLOG).terminate_user_connections("ann")
    server(node).send_to_user("ann", "hello", "you")
    assert page.expect("hello") == {"event": "hello", "channel": "#server-to-user-ann", "data": "you"}
    assert post(node, {}, "/apps/1/users/ann/terminate_connections") == (200, {})
    assert close_code(page) == 4009


def test_counts_and_applications(node):
    """Subscribers learn their number. Another application's channel of the same name is another channel"""
    shop, first, second = Page(node), Page(node, BLOG), Page(node, BLOG)

    def count():
        return json.loads(first.expect("pusher_internal:subscription_count")["data"])["subscription_count"]

    for page in shop, first, second:
        page.join("counted")
    server(node).trigger("counted", "only-shop", "")
    shop.expect("only-shop")
    until(lambda: count() == 2)
    second.close()
    assert count() == 1
    server(node, BLOG).trigger("counted", "large", "x" * 20_000)
    first.expect("large")


def test_other_protocols(node):
    """A device reaches a page, and a subscriber of Tidings finds what the application has triggered"""
    page = Page(node)
    page.join("private-door")
    for payload, data in ("open", "open"), (b"\xff", "/w=="):
        paho.mqtt.publish.single("shop/private/door", payload, qos=1, hostname=node.host, port=node.mqtt)
        assert page.expect("message") == {"event": "message", "channel": "private-door", "data": data}
    server(node).trigger("orders", "shipped", {"order": 42})
    (event,) = node.json("/v1/history?topic=shop/orders")["events"]
    assert (event["type"], event["data"]) == ("shipped", {"order": 42})


def test_many_channels(tmp_path):
    """A list that needs several steps is complete"""
    names = [f"c{number}" for number in range(1200)]
    with Node("--shards", "1", *configure(tmp_path)) as node:
        pages = [Page(node) for _ in range(12)]
        for first, page in enumerate(pages):
            page.join_public(names[first::12])
        assert set(server(node).channels_info()["channels"]) == set(names)
        assert set(server(node).channels_info("c0")["channels"]) == {"c0"}


def test_rosters_are_charged(tmp_path):
    """A visitor pays for the memory of its rosters, which is several times that of its filters"""
    with Node("--shards", "1", "--event-loops", "1", "--user-memory", "1MiB", *configure(tmp_path)) as node:
        first, second = Page(node), Page(node)
        first.join_public([f"a{number}" for number in range(500)])
        second.join_public([f"b{number}" for number in range(500)])
        with pytest.raises(ConnectionError):
            first.receive()


def test_forged_events(node):
    """Who may publish to a channel's topic cannot invent members or errors"""
    with webhook(node) as posted:
        ann, bob = Page(node), Page(node)
        ann.join("presence-forged", {"user_id": "ann"})
        for name in ADDED, "pusher:error":
            headers = {"Tidings-Event": name, "Idempotency-Key": f"roster-{name}"}
            assert node.request("POST", "/v1/topics/shop/presence/forged", '{"user_id": "eve"}', headers)[0] == 200
        bob.join("presence-forged", {"user_id": "bob"})
        assert json.loads(ann.expect(ADDED)["data"])["user_id"] == "bob"
        until(lambda: len(posted("member_added")) >= 2)
        assert [event["user_id"] for event in posted("member_added")] == ["ann", "bob"]


def test_forged_sender(node):
    """A client of MQTT cannot send an event in the name of a member"""
    ann = Page(node)
    ann.join("presence-sender", {"user_id": "ann"})
    properties = Properties(PacketTypes.PUBLISH)
    properties.UserProperty = [("tidings-event", "client-wave"), ("pusher-socket", "1.2"), ("pusher-member", "bob")]
    message = {"topic": "shop/presence/sender", "payload": "hello", "qos": 1, "properties": properties}
    paho.mqtt.publish.multiple([message], "127.0.0.1", node.mqtt, protocol=paho.mqtt.client.MQTTv5)
    assert "user_id" not in ann.expect("client-wave")


def test_rotation(tmp_path):
    """Two secrets are valid at once. Removing one ends what it has opened, and nothing else"""
    new = "the new secret of the shop"
    with Node("--shards", "1", *configure(tmp_path, secrets=[new, SECRET])) as node:
        early, late = Page(node), Page(node, secret=new)
        for page in early, late:
            page.join("private-a")
        configure(tmp_path, secrets=[new])
        assert close_code(early) == 4100
        assert post(node, EVENT)[0] == 401
        late.server.trigger("private-a", "still", "")
        late.expect("still")


@pytest.mark.parametrize(
    "status, reason, fields, changes",
    [
        (401, "this key", EVENT, {"auth_key": "wrong"}),
        (401, "Invalid signature", EVENT, {"secret": "wrong"}),
        (401, "Timestamp", EVENT, {"age": 700}),
        (401, "body_md5", EVENT, {"body_md5": "0" * 32}),
        (401, "another id", EVENT, {"path": "/apps/2/events"}),
        (401, "auth_version", EVENT, {"auth_version": "2.0"}),
        (413, "10240 bytes", EVENT | {"data": "x" * 50_000}, {}),
        (400, "Invalid channel", EVENT | {"channel": "private/a"}, {}),
        (400, "100 names", EVENT | {"channels": ["a"] * 101}, {}),
        (400, "10 events", {"batch": [EVENT] * 11}, {"path": "/apps/1/batch_events"}),
        (400, "socket_id", EVENT | {"socket_id": "1"}, {}),
        (400, "reserved", EVENT | {"name": ADDED}, {}),
        (400, "JSON object", [], {}),
    ],
)
def test_bad_requests(node, status, reason, fields, changes):
    """The server gets Pusher's status, and the operator sees the reason"""
    code, answer = post(node, fields, **changes)
    assert code == status and reason in answer["detail"], answer
    until(lambda: reason in str(node.json("/v1/refusals")["items"]), what="the refusal")


@pytest.mark.parametrize(
    "path, code",
    [("wrong?protocol=7", 4001), ("shop-key?protocol=x", 4006), ("shop-key?protocol=3", 4007), ("shop-key", 4008)],
)
def test_bad_handshakes(node, path, code):
    """A connection that cannot work ends with Pusher's code"""
    assert close_code(WebSocket(node.port, f"/app/{path}", protocol=None)) == code


def test_bad_messages(node):
    """A signature opens one channel for one socket and one member. The connection survives its mistakes"""
    page, api = Page(node), server(node)
    for proof in (
        {},
        api.authenticate("private-a", "1.1"),
        api.authenticate("private-b", page.id),
        server(node, BLOG).authenticate("private-a", page.id),
    ):
        assert page.refusal("private-a", **proof) == 401
    assert (
        page.refusal(
            "presence-a", **api.authenticate("presence-a", page.id, {"user_id": 1}) | {"channel_data": '{"user_id": 2}'}
        )
        == 401
    )
    assert {page.refusal(name) for name in ("", "+", "#", "private/a", "a" * 201)} == {400}
    page.join("open")
    for message in (
        [],
        {"event": "other"},
        {"event": "client-a", "channel": "open"},
        {"event": "client-a", "channel": "private-a"},
    ):
        page.send(message)
        page.expect("pusher:error")
    page.emit("pusher:ping")
    page.expect("pusher:pong")


@pytest.mark.parametrize(
    "status, form, topics", [(400, "other", ["shop/#"]), (409, "pusher", ["#"]), (409, "pusher", ["shop/#", "blog/#"])]
)
def test_bad_webhooks(node, status, form, topics):
    """A webhook needs a known format, and one application that signs"""
    assert (
        node.request("POST", "/v1/webhooks/bad", json.dumps({"url": node.url, "topics": topics, "format": form}))[0]
        == status
    )


def test_ban_of_member(tmp_path):
    """Terminating a user ends its presence members on all nodes, although Echo never signs in. Others stay"""
    with Cluster(brokers=1, shards=1, options=configure(tmp_path)) as cluster:
        ann, namesake = Page(cluster.edges[0]), Page(cluster.edges[1], BLOG)
        ann.join("presence-room", {"user_id": 1})
        namesake.join("presence-room", {"user_id": 7})
        banned = [Page(edge) for edge in (*cluster.edges, cluster.edges[1])]
        # An application can name one person differently in each channel.
        banned[1].join("presence-game", {"user_id": "player-2"})
        for page in banned:
            page.join("presence-room", {"user_id": 7})
        # Its private channels must end too, after it has left the room.
        banned[2].emit("pusher:unsubscribe", channel="presence-room")
        banned[2].join("private-orders")
        ann.expect(ADDED)
        server(cluster.edges[0]).terminate_user_connections("7")
        assert [close_code(page) for page in banned] == [4009] * 3
        assert json.loads(ann.expect(REMOVED)["data"]) == {"user_id": 7}
        namesake.emit("pusher:ping")
        namesake.expect("pusher:pong")


def test_numeric_user_id(node):
    """An ID comes back to pages as the application has signed it, as a number or as a text. Webhooks have texts"""
    with webhook(node) as posted:
        first, second, third = Page(node), Page(node), Page(node)
        first.join("presence-numbers", {"user_id": "1"})
        assert second.join("presence-numbers", {"user_id": 2, "user_info": {"a": 1}})["presence"]["ids"] == ["1", 2]
        assert json.loads(first.expect(ADDED)["data"]) == {"user_id": 2, "user_info": {"a": 1}}
        assert third.join("presence-numbers", {"user_id": "2"})["presence"]["count"] == 2
        assert server(node).users_info("presence-numbers") == {"users": [{"id": "1"}, {"id": 2}]}
        until(
            lambda: (
                [event["user_id"] for event in posted("member_added") if event["channel"] == "presence-numbers"]
                == ["1", "2"]
            )
        )


def test_connections(tmp_path):
    """Reverb's route counts the connections of one application on all nodes"""
    with Cluster(brokers=1, shards=1, options=configure(tmp_path)) as cluster:

        def count():
            return request(cluster.edges[0], "GET", "/apps/1/connections", b"")

        pages = [Page(cluster.edges[0]), Page(cluster.edges[1]), Page(cluster.edges[1], BLOG)]
        assert count() == (200, {"connections": 2})
        pages[1].close()
        until(lambda: count() == (200, {"connections": 1}))
        assert request(cluster.edges[0], "GET", "/apps/1/connections", b"", secret="wrong")[0] == 401


def test_full_disk(tmp_path):
    """On a full disk, a new member is told the reason at once, and can join when there is space again"""
    with (
        SmallDisk(40) as disk,
        Node("--shards", "1", "--event-loops", "1", *configure(tmp_path), data=disk.data) as node,
    ):
        ann, bob = Page(node), Page(node)
        ann.join("presence-room", {"user_id": "ann"})
        disk.fill()
        until(lambda: node.request("POST", "/v1/topics/a", "a")[0] == 507, what="a refusal")
        for _ in range(2):
            page = Page(node)
            page.emit(
                "pusher:subscribe",
                channel="presence-room",
                **page.server.authenticate("presence-room", page.id, {"user_id": "eve"}),
            )
            error = page.expect("pusher:error")["data"]
            assert error["code"] == 4100 and "disk is full" in error["message"], error
        bob.join("news")
        disk.release()
        until(lambda: node.request("POST", "/v1/topics/a", "a")[0] == 200, 30, "publishing to resume")
        assert bob.join("presence-room", {"user_id": "bob"})["presence"]["ids"] == ["ann", "bob"]
