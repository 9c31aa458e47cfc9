"""Rooms with grants: a refused room holds up no other, and a member stays without reconnecting."""

import base64
import contextlib
import json
import secrets
import selectors
import socket
import statistics
import subprocess
import threading
import time

import pytest

from harness.access import create_grant, create_token
from harness.barrier import settle
from harness.cluster import Cluster
from harness.node import Node, until
from harness.returning import processor_seconds
from harness.sse import SSEStream
from harness.websocket import WebSocket

SECRET = secrets.token_hex(32).encode()


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    folder = tmp_path_factory.mktemp("rooms")
    (folder / "rules").write_text("anyone status\nusers subscribe hall\nuser server admin, publish #\n")
    (folder / "secret").write_bytes(SECRET)
    options = ("--access", str(folder / "rules"), "--jwt-secret-file", str(folder / "secret"))
    with Cluster(brokers=1, edges=2, options=options) as cluster:
        for node in cluster.edges:
            settle(node, shows=lambda node=node: alive(node, "1-1-1-none", "ann") == 404)
        yield cluster.edges


def bearer(user, lifetime=600):
    return {"Authorization": f"Bearer {create_token(SECRET, user, lifetime)}"}


def open_stream(node, headers=None, **body):
    return SSEStream(node.port, "/v1/events", headers or bearer("ann"), method="POST", body=json.dumps(body))


def notice(stream):
    name, data = stream.kind_and_data()
    return name.removeprefix("tidings."), json.loads(data)


def alive(node, stream, user, **more):
    return node.request("POST", "/v1/alive", json.dumps({"stream": stream, **more}), bearer(user))[0]


def statuses(refused):
    return {each["topic"]: each["status"] for each in refused}


MIXED = {
    "topics": ["hall", "rooms/1", "rooms/2", "rooms/3", "a/#/b"],
    "grants": [create_grant(SECRET, "bob", "rooms/2", 86400), create_grant(SECRET, "ann", "rooms/1", 86400)],
    "skipRefused": True,
}
REFUSED = {"a/#/b": 400, "rooms/2": 403, "rooms/3": 403}


def test_a_stream_continues_without_its_refused_filters(nodes):
    with open_stream(nodes[0], **MIXED, presence=["rooms/4"], notify=["live"]) as stream:
        *refused, last = (notice(stream) for _ in range(5))
        assert (statuses(each for _, each in refused), last[0]) == (REFUSED | {"rooms/4": 403}, "live")
        for topic in ("rooms/2", "rooms/1"):
            nodes[0].publish(topic, topic, bearer("server"))
        assert stream.kind_and_data() == ("message", "rooms/1")


def test_polls_and_websockets_do_too(nodes):
    status, _, body = nodes[0].request("POST", "/v1/events", json.dumps(MIXED), bearer("ann"))
    assert (status, statuses(json.loads(body)["refused"])) == (200, REFUSED)
    with contextlib.closing(WebSocket(nodes[0].port, headers=[": ".join(*bearer("ann").items())])) as socket:
        socket.send({"op": "subscribe", "id": 1} | MIXED)
        assert statuses(socket.message("refused") for _ in REFUSED) == REFUSED
        socket.message("subscribed")
        socket.send({"op": "subscribe", "id": 2} | MIXED | {"topics": list(REFUSED)})
        assert statuses(socket.message("error")["refused"]) == REFUSED


def test_the_request_fails_if_nothing_is_left(nodes):
    body = json.dumps(MIXED | {"topics": ["rooms/2", "rooms/3"]})
    status, _, text = nodes[0].request("POST", "/v1/events", body, bearer("ann"))
    assert (status, statuses(json.loads(text)["refused"])) == (403, {"rooms/2": 403, "rooms/3": 403})


def test_the_start_of_a_refused_room_is_not_applied_to_the_others(nodes):
    nodes[0].publish("hall", "old", bearer("server"))
    for room in REFUSED:
        body = json.dumps(MIXED | {"topics": ["hall", room], "added": [room], "last": 5})
        assert json.loads(nodes[0].request("POST", "/v1/events", body, bearer("ann"))[2])["events"] == []


def test_many_bad_grants_hide_no_good_one(nodes):
    """Their check takes several turns of the event loop, and the connection's next request waits for it"""
    bad = [f"bad/{number}" for number in range(1_000)]
    grants = [create_grant(SECRET, "bob", topic) for topic in bad] + MIXED["grants"]
    body = {"topics": [*bad, "rooms/1"], "grants": grants, "skipRefused": True}
    status, _, page = nodes[0].request("POST", "/v1/events", json.dumps(body), bearer("ann"))
    assert (status, statuses(json.loads(page)["refused"])) == (200, dict.fromkeys(bad, 403))
    with contextlib.closing(WebSocket(nodes[0].port, headers=[": ".join(*bearer("ann").items())])) as socket:
        socket.send({"op": "subscribe", "id": 1} | body)
        socket.send({"op": "unsubscribe", "id": 1})
        assert statuses(socket.message("refused") for _ in bad) == dict.fromkeys(bad, 403)
        socket.message("subscribed")
        socket.message("unsubscribed")


def test_many_bad_grants_hide_no_good_one_in_a_renewal(nodes):
    old = {"topics": ["rooms/7"], "grants": [create_grant(SECRET, "ann", "rooms/7", 6)]}
    end = time.time() + 6
    with open_stream(nodes[0], bearer("ann", 55), **old) as stream:
        grants = [create_grant(SECRET, "bob", f"bad/{number}") for number in range(99)]
        grants.append(create_grant(SECRET, "ann", "rooms/7"))
        assert alive(nodes[1], notice(stream)[1]["stream"], "ann", grants=grants) == 403
        time.sleep(max(0, end + 1 - time.time()))  # The first grant expires.
        nodes[0].publish("rooms/7", "still there", bearer("server"))
        assert stream.kind_and_data() == ("message", "still there")


@pytest.mark.alone
def test_forged_grants_delay_others_no_more_in_renewals_than_in_subscriptions(tmp_path):
    def forged(number):
        header, signature = (
            base64.urlsafe_b64encode(part).rstrip(b"=").decode()
            for part in (b'{"alg":"ES256"}', b"".join(b"\x11" + secrets.token_bytes(31) for _ in range(2)))
        )
        return f"{header}.{create_grant(SECRET, 'eve', f'rooms/{number}').split('.')[1]}.{signature}"

    def delivery_cost(path, **fields):
        """The node's CPU time until Ann has her message, while Eve repeats a request on 95 connections."""
        body = json.dumps({"grants": [forged(number) for number in range(16)], **fields})
        head = f"POST {path} HTTP/1.1\r\nHost: localhost\r\nAuthorization: {bearer('eve')['Authorization']}"
        request = f"{head}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
        is_over, responses, costs = threading.Event(), [], []

        def attack():
            with selectors.DefaultSelector() as selector, contextlib.ExitStack() as stack:
                for _ in range(95):
                    connection = stack.enter_context(socket.create_connection(("127.0.0.1", node.port)))
                    connection.sendall(request)
                    selector.register(connection, selectors.EVENT_READ)
                while not is_over.is_set():
                    for ready, _ in selector.select(0.2):
                        responses.append(ready.fileobj.recv(65_536))
                        ready.fileobj.sendall(request)

        attacker = threading.Thread(target=attack)
        attacker.start()
        try:
            until(lambda: len(responses) > 95, 30, "the attack to run")
            for _ in range(40):
                before = processor_seconds(node.process.pid)
                node.publish("hall", "hello", bearer("ann"))
                assert ann.kind_and_data() == ("message", "hello")
                costs.append(processor_seconds(node.process.pid) - before)
        finally:
            is_over.set()
            attacker.join()
        return statistics.median(costs)

    (tmp_path / "rules").write_text("users subscribe hall, publish hall\n")
    (tmp_path / "secret").write_bytes(SECRET)
    key = subprocess.check_output(["openssl", "ecparam", "-name", "prime256v1", "-genkey", "-noout"])
    subprocess.run(["openssl", "pkey", "-pubout", "-out", tmp_path / "keys"], input=key, check=True)
    files = {"--access": "rules", "--jwt-secret-file": "secret", "--jwt-keys": "keys"}
    options = [word for option, name in files.items() for word in (option, str(tmp_path / name))]
    with (
        Node("--event-loops", "1", *options) as node,
        open_stream(node, topics=["hall"]) as ann,
        open_stream(node, bearer("eve", 55), topics=["hall"]) as eve,
    ):
        stream = notice(eve)[1]["stream"]
        assert delivery_cost("/v1/alive", stream=stream) < 2 * delivery_cost("/v1/events", topics=["hall"])


def test_anonymous_requests_for_a_hanging_node_leave_room_for_a_user(tmp_path):
    (tmp_path / "rules").write_text("anyone status, subscribe hall\n")
    (tmp_path / "secret").write_bytes(SECRET)
    options = ("--access", str(tmp_path / "rules"), "--jwt-secret-file", str(tmp_path / "secret"), "--event-loops", "1")
    with Cluster(brokers=1, edges=2, options=options) as cluster, contextlib.ExitStack() as stack:
        edge, hanging = cluster.edges
        stream = stack.enter_context(open_stream(edge, bearer("ann", 50), topics=["hall"]))
        own = notice(stream)[1]["stream"]
        body = json.dumps({"stream": own.replace(edge.name, hanging.name)})
        request = f"POST /v1/alive HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
        crowd = [stack.enter_context(socket.create_connection(("127.0.0.1", edge.port), 30)) for _ in range(1_050)]
        hanging.pause()
        for connection in crowd:
            connection.sendall(request)
        # The first response is a refusal, so all places are taken.
        with selectors.DefaultSelector() as selector:
            for connection in crowd:
                selector.register(connection, selectors.EVENT_READ)
            assert selector.select(30)[0][0].fileobj.recv(4096).startswith(b"HTTP/1.1 503")
        assert alive(edge, own, "ann") == 204


def test_a_bad_grant_in_the_header_is_skipped_too(nodes):
    headers = bearer("ann") | {"Tidings-Grant": ", ".join(["bad"] * 20 + MIXED["grants"])}
    path = "/v1/events?topic=hall&topic=rooms/1&topic=rooms/2"
    status, _, page = nodes[0].get(f"{path}&skipRefused=true", headers)
    assert (status, statuses(json.loads(page).get("refused", []))) == (200, {"rooms/2": 403})
    status, _, problem = nodes[0].get(path, headers)
    assert (status, json.loads(problem)["topics"]) == (403, ["rooms/2"])


def test_a_stream_for_presence_alone_outlives_one_of_its_grants(nodes):
    body = {"presence": ["hall", "rooms/6"], "grants": [create_grant(SECRET, "cat", "rooms/6")]}
    with open_stream(nodes[0], bearer("cat"), **body) as stream:
        assert {notice(stream)[1]["topic"] for _ in range(2)} == {"hall", "rooms/6"}
        revocation = json.dumps({"user": "cat", "topic": "rooms/6"})
        assert nodes[0].request("POST", "/v1/revocations", revocation, bearer("server"))[0] < 300
        assert notice(stream) == ("revoked", {"topics": ["rooms/6"]})
        with open_stream(nodes[1], enter=["hall"]):
            assert [member["id"] for member in notice(stream)[1]["joined"]] == ["ann"]


def test_a_stream_gets_its_new_token_and_grants_through_another_node(nodes):
    lifetime = 6
    end = time.time() + lifetime
    old = {"topics": ["hall", "rooms/5"], "grants": [create_grant(SECRET, "ann", "rooms/5", lifetime)]}
    with open_stream(nodes[0], bearer("ann", lifetime), **old) as stream:
        name, expiry = notice(stream)
        assert name == "auth-expires"
        guessed = "1" + expiry["stream"][expiry["stream"].index("-") :]
        assert [alive(nodes[1], expiry["stream"], "bob"), alive(nodes[1], guessed, "ann")] == [404, 404]
        assert alive(nodes[1], expiry["stream"], "ann", grants=["bad", create_grant(SECRET, "ann", "rooms/5")]) == 403
        assert alive(nodes[1], expiry["stream"], "ann") == 204
        time.sleep(max(0, end + 1.5 - time.time()))
        nodes[1].publish("rooms/5", "still here", bearer("server"))
        assert stream.kind_and_data() == ("message", "still here")
