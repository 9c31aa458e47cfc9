"""One list says which devices are online, and one page says everything about a device."""

import contextlib
import http.client
import json
import time
import urllib.parse

import pytest

from harness.access import create_token
from harness.cluster import Cluster
from harness.mqtt import wire
from harness.node import Node, free_port, until
from harness.users import basic

SECRET = b"the secret that signs the tokens of these tests"
RULES = "anyone status\nusers publish status/{user}, publish last/{user}, subscribe commands/#\nuser root admin, publish #, subscribe #\n"
ADMIN = {"Authorization": f"Bearer {create_token(SECRET, 'root', 3600)}"}


def call(node, method, path, body=None, status=200):
    found, _, text = node.request(method, path, None if body is None else json.dumps(body), ADMIN)
    assert found == status, text
    return json.loads(text)


def listed(node, query="", limit=1000):
    items, after = [], ""
    while after is not None:
        page = call(node, "GET", f"/v1/devices?limit={limit}&after={after}&{query}")
        assert "missing" not in page
        items, after = items + page["items"], page.get("next")
    return items


def names(node, query="", limit=1000):
    return [item["name"] for item in listed(node, query, limit)]


def show(node, name, query="", status=200):
    return call(node, "GET", f"/v1/devices/{urllib.parse.quote(name, safe='')}?{query}", status=status)


def having(item, **fields):
    return item if {name: item.get(name) for name in fields} == fields else None


class Fleet:
    """Devices connect to one edge, and the administrator to the other."""

    def __init__(self, cluster, port):
        self.cluster, self.port, self.secrets, self.clients = cluster, port, {}, []
        self.edge, self.other = cluster.edges

    def add(self, *devices):
        for start in range(0, len(devices), 1000):
            self.secrets |= {
                item["name"]: item["secret"]
                for item in call(self.other, "POST", "/v1/devices", {"names": devices[start : start + 1000]}, 201)[
                    "items"
                ]
            }
        # The edges know the devices when they know a later one.
        marker = call(self.other, "POST", "/v1/devices", {"names": ["marker"]}, 201)["items"][0]["secret"]
        for edge in self.cluster.edges:
            until(lambda: edge.get("/v1/access", basic("marker", marker))[0] == 200, 20, "the new devices")
        call(self.other, "DELETE", "/v1/devices/marker")

    def connect(self, user, client_id=None, **options):
        password = self.secrets.get(user) or create_token(SECRET, user, 600)
        self.clients.append(
            wire.Client(
                self.port, user if client_id is None else client_id, timeout=30, user=user, password=password, **options
            )
        )
        return self.clients[-1]

    def wait_for(self, name, **fields):
        return until(
            lambda: having(json.loads(self.other.get(f"/v1/devices/{name}", ADMIN)[2]), **fields),
            30,
            f"{name} to have {fields}",
        )


@pytest.fixture
def fleet(tmp_path):
    (tmp_path / "rules").write_text(RULES)
    (tmp_path / "secret").write_bytes(SECRET)
    options = "--access", str(tmp_path / "rules"), "--jwt-secret-file", str(tmp_path / "secret"), "--event-loops", "2"
    cluster = Cluster(brokers=1, edges=2, options=options, broker_options=("--replicas", "1"), shards=4)
    port = cluster.serve_mqtt()[0]
    with cluster:
        fleet = Fleet(cluster, port)
        yield fleet
        for client in fleet.clients:
            client.socket.close()


def test_states(fleet):
    """A device is never seen, online with its terms, and offline since a time: with a session, without one, and with HTTP alone"""
    node = fleet.other
    fleet.add("idle", "clean", "kept", "poster")
    # A connection that is refused does not count as seen.
    with pytest.raises(ConnectionError):
        fleet.connect("idle", will=("forbidden", b""))
    assert [(item["name"], item["state"]) for item in listed(node)] == [
        (name, "never-seen") for name in ("clean", "idle", "kept", "poster")
    ]

    kept = fleet.connect(
        "kept",
        "display",
        clean=False,
        session_expiry=600,
        keep_alive=45,
        will=("status/kept", b"offline", 1, True, {"will_delay": 300}),
    )
    kept.subscribe(("commands/kept", 1))
    clean = fleet.connect("clean", "", version=wire.V311, keep_alive=90)
    will = {"topic": "status/kept", "payload": "offline", "qos": 1, "retain": True, "delay": 300}
    (row,) = listed(node, "search=kept")
    assert having(
        row,
        state="online",
        clientId="display",
        node=fleet.edge.name,
        protocolVersion="5.0",
        keepAlive=45,
        will=will,
        session={"expiry": 600},
    ), row
    page = show(node, "kept")
    assert (
        having(page, **row)
        and [part["filters"] for part in page["clients"] + page["sessions"]] == [["commands/kept"]] * 2
    )
    assert show(node, "display")["user"] == "kept"

    clean.send(wire.disconnect())
    left = fleet.wait_for(
        "clean", state="offline", reason="client-left", protocolVersion="3.1.1", keepAlive=90, session=None
    )
    assert left["address"].startswith("127.0.0.1:")
    assert (
        fleet.edge.request("POST", "/v1/topics/status/poster", "1", basic("poster", fleet.secrets["poster"]))[0] == 200
    )
    fleet.wait_for("poster", state="offline", transport="http")
    kept.socket.close()
    fleet.wait_for("kept", state="offline", reason="connection-closed")
    node.publish("commands/kept", "12345", ADMIN)
    session = until(lambda: having(show(node, "kept")["sessions"][0], connected=False))
    assert session["waiting"] == {"messages": 1, "bytes": 5, "more": False}
    assert session["disconnectedAt"] < session["willAt"] < session["expiresAt"]

    fleet.connect("guest", "phone")
    assert names(node, "sort=newest", limit=2) == ["phone", "kept", "poster", "clean", "idle"]
    assert names(node, "sort=oldest&state=offline", limit=1) == ["idle", "clean", "poster", "kept"]
    assert call(node, "GET", "/v1/devices?state=online")["total"] == {"online": 1, "offline": 4, "revoked": 0}

    call(node, "DELETE", "/v1/devices/clean")
    show(node, "clean", status=404)
    for query in ("sort=size", "state=away", "after=AAAA", "connected=true"):
        call(node, "GET", f"/v1/devices?{query}", status=400)


def test_late_report(fleet):
    """A request that its node reports late does not replace the end of a later connection"""
    fleet.add("pump", "witness")
    ended = {"state": "offline", "transport": "mqtt", "reason": "client-left"}
    # One connection stays on one event loop, which reports in order. So the witness is stored after the late report.
    with contextlib.closing(http.client.HTTPConnection(fleet.other.host, fleet.other.port, timeout=30)) as connection:

        def sign_in(name):
            connection.request("GET", "/v1/access", headers=basic(name, fleet.secrets[name]))
            response = connection.getresponse()
            assert response.read() and response.status == 200

        sign_in("pump")
        fleet.other.pause()  # It would report after a quarter of a second.
        time.sleep(1)  # More than the clocks of two nodes differ.
        fleet.connect("pump").send(wire.disconnect())
        until(lambda: having(show(fleet.edge, "pump"), **ended), 30, "the end of the connection to be stored")
        fleet.other.resume()
        sign_in("witness")
    fleet.wait_for("witness", transport="http")
    assert having(page := show(fleet.other, "pump"), **ended), page


def test_names(fleet):
    """Among thousands, each device is on one page and an exact name comes first. Nobody can hide a device by using its name as an identifier"""
    node, pumps = fleet.other, [f"pump-{number}" for number in range(2500)]
    fleet.add("a-pump-11", *pumps)
    fleet.connect("pump-11", clean=False, session_expiry=600).send(wire.disconnect())
    fleet.wait_for("pump-11", state="offline")
    assert names(node) == sorted(["a-pump-11", *pumps])
    for order in ("name", "newest", "oldest"):
        found = listed(node, f"search=pump-11&sort={order}", limit=50)
        assert (found[0]["name"], len(found), len({item["name"] for item in found})) == ("pump-11", 112, 112)
    until(lambda: "expiresAt" in listed(node, "search=pump-11")[0].get("session", {}))

    fleet.connect("eve", "pump-11")
    assert having(show(node, "pump-11"), user="pump-11", state="offline")
    assert having(show(node, "pump-11", "owner=user:eve"), user="eve", state="online")
    for user in ("eve", "jörg"):
        fleet.connect(user, "a/b", clean=False, session_expiry=600).send(wire.disconnect())
    until(lambda: [item["user"] for item in listed(node, "search=j%C3%B6&state=offline")] == ["jörg"])
    assert "user:eve, user:j%C3%B6rg" in show(node, "a/b", status=409)["detail"]
    assert names(node, "search=ser:") == []

    # A search that finds only an old session of a device must not call the device offline.
    fleet.connect("pump-7", "old", clean=False, session_expiry=600).send(wire.disconnect())
    fleet.connect("pump-7", "new")
    assert until(lambda: names(node, "search=old&state=offline")) == ["old"]

    for name in [*"abcdefghijkl", "shared"]:
        fleet.connect("shared", name, clean=False, session_expiry=600)
    page = show(node, "shared")
    assert (page["connections"], page["more"], len(page["sessions"])) == (13, True, 10) and "shared" in [
        each["clientId"] for each in page["sessions"]
    ]
    assert having(show(node, "shared", "owner=user:shared"), connections=1, more=None)


def test_revocation(fleet):
    """A revoked device is listed as such, and its retained will replaces its status at once. Other wills are discarded"""
    node = fleet.other
    fleet.add("stolen", "sold")
    for name, method, path, body in [
        ("stolen", "POST", "/v1/revocations", {"user": "stolen"}),
        ("sold", "DELETE", "/v1/devices/sold", None),
    ]:
        other = fleet.connect(name, "other", will=(f"last/{name}", b"words", 1, False))
        device = fleet.connect(
            name, clean=False, session_expiry=600, will=(f"status/{name}", b"offline", 1, True, {"will_delay": 300})
        )
        assert device.publish(f"status/{name}", b"online", 1, retain=True) == 0
        call(node, method, path, body)
        assert (other.packet().code, device.packet().code) == (0x87, 0x87)
        until(lambda: node.get(f"/v1/topics/status/{name}", ADMIN)[2] == b"offline", 30, "the will")
        assert call(node, "GET", f"/v1/history?topic=last/{name}")["events"] == []
    fleet.wait_for("stolen", state="offline", revoked=True, reason="access-revoked")
    assert names(node, "state=revoked") == ["stolen"]
    call(node, "DELETE", "/v1/revocations?user=stolen")
    fleet.wait_for("stolen", revoked=None)


def test_killed_node(fleet):
    """The devices of a node that was killed become offline"""
    # Not with `add`, whose marker would be seen too.
    fleet.secrets["pump"] = call(fleet.edge, "POST", "/v1/devices", {"names": ["pump"]}, 201)["items"][0]["secret"]

    def connect():
        with contextlib.suppress(ConnectionError):
            return fleet.connect("pump")

    until(connect, 30, "the edge to know the device")
    fleet.connect("guest", "phone", clean=False, session_expiry=600)
    until(
        lambda: b'tidings_devices_seen{shard="0"} 1\n' in fleet.cluster.brokers[0].get("/metrics")[2],
        30,
        "the sighting",
    )
    fleet.edge.kill()
    fleet.wait_for("pump", state="offline")
    until(
        lambda: [item["state"] for item in call(fleet.other, "GET", "/v1/devices")["items"]] == ["offline"] * 2,
        60,
        "the end of the connections",
    )


def test_without_access_control():
    """Client identifiers are the names, also of more connections than one answer of an event loop holds"""
    port = free_port()
    with Node("--mqtt", f"127.0.0.1:{port}", "--event-loops", "1") as node:
        wire.Client(port, "away", version=wire.V311, clean=False, keep_alive=20).send(wire.disconnect())
        clients = [wire.Client(port, "", keep_alive=0) for _ in range(520)]
        try:
            assert len(set(names(node, "state=online", limit=300))) == 520
            assert having(
                until(lambda: listed(node, "state=offline"))[0],
                name="away",
                protocolVersion="3.1.1",
                keepAlive=20,
                owner=None,
            )
        finally:
            for client in clients:
                client.socket.close()
