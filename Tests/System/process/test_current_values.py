"""What a client needs to keep a copy of current values, and to change one with compare-and-set."""

import contextlib
import itertools
import json
import time
import urllib.parse

import pytest

from harness.cluster import Cluster
from harness.node import Node, until
from harness.splitting import split
from harness.sse import LINES, HTTPStream, SSEStream
from harness.websocket import WebSocket


@pytest.fixture(scope="module")
def node():
    with Node(shards=2) as node:
        yield node


def by_sse(node, parameters):
    with SSEStream(node.port, "/v1/events", method="POST", body=json.dumps(parameters | {"format": "json"})) as stream:
        while True:
            name, data = stream.kind_and_data()
            event = json.loads(data)
            yield "event" if "topic" in event else name.removeprefix("tidings."), event


def by_ndjson(node, parameters):
    with HTTPStream(node.port, "/v1/events", LINES, method="POST", body=json.dumps(parameters)) as stream:
        for event in map(json.loads, stream.lines()):
            yield ("event", event) if "topic" in event else next(iter(event.items()))


def by_websocket(node, parameters):
    with contextlib.closing(WebSocket(node.port)) as socket:
        socket.send({"op": "subscribe", "id": 1} | parameters)
        socket.message("subscribed")
        while True:
            event = socket.message()
            yield event["op"], event


def by_poll(node, parameters):
    while True:
        status, _, body = node.request("POST", "/v1/events", json.dumps(parameters), timeout=40)
        assert status == 200, body
        page = json.loads(body)
        if "gap" in page:
            yield "gap", page["gap"]
        for event in page["events"]:
            yield "event" if "topic" in event else "stale", event
        if page.get("live") and "wait" not in parameters:
            yield "live", {}
            parameters = parameters | {"wait": 30}
        parameters = parameters | {"cursor": page["cursor"]}


TRANSPORTS = {"sse": by_sse, "ndjson": by_ndjson, "websocket": by_websocket, "poll": by_poll}


def follow(node, transport, topic, **start):
    """Yields the name and the object of each event and notice."""
    parameters = {"topics": [topic], "notify": ["live", "stale"], **(start or {"retained": True})}
    return contextlib.closing(TRANSPORTS[transport](node, parameters))


def until_live(notices):
    return list(itertools.takewhile(lambda notice: notice[0] != "live", notices))


def put(node, topic, text, ttl=None):
    return node.publish(topic, text, {"Tidings-TTL": ttl} if ttl else None, method="PUT")


def delete(node, topic, _):
    assert node.request("DELETE", f"/v1/streams/{topic}?force=true")[0] == 204


def remove(node, topic, position):
    assert (
        node.request("DELETE", f"/v1/history?{urllib.parse.urlencode({'topic': topic, 'position': position})}")[0]
        == 204
    )


def replace_briefly(node, topic, _):
    put(node, topic, "brief", "1ms")
    until(lambda: node.get(f"/v1/topics/{topic}")[0] == 404)


TYPES = {delete: "tidings.deleted", remove: "tidings.removed"}


def summary(notice):
    name, event = notice
    return (event["topic"], event.get("type") or event["data"]) if name == "event" else name


def forget_names(node):
    """A shard keeps 256 KiB of deletions. The node must have one shard."""
    for number in range(300):
        topic = f"filler/{number}/{'x' * 900}"
        node.publish(topic, "")
        delete(node, topic, None)


def end_of(node, topic):
    return node.json(f"/v1/events?topic={topic}")["cursor"]


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_events_say_what_sets_a_value_and_for_how_long(node, transport):
    began = time.monotonic()
    put(node, f"{transport}/lots/1", "old", "1h")
    with follow(node, transport, f"{transport}/lots/+") as notices:
        [(_, value)] = until_live(notices)
        passed = 3_600_000 - int(value["ttl"].removesuffix("ms"))
        assert (value["retain"], value["retained"], 0 < passed <= (time.monotonic() - began) * 1000 + 5) == (True,) * 3
        put(node, f"{transport}/lots/1", "new")
        node.publish(f"{transport}/lots/1", "a remark")
        marks = [{"retain", "retained", "ttl"} & set(next(notices)[1]) for _ in range(2)]
        assert marks == [{"retain"}, set()]


@pytest.mark.parametrize("transport", TRANSPORTS)
@pytest.mark.parametrize("change", [delete, remove])
def test_a_live_subscriber_hears_when_the_value_of_a_closed_topic_goes(node, transport, change):
    topic = f"{transport}/closed/{change.__name__}"
    position = put(node, topic, "final")["position"]
    node.publish(topic, "", {"Tidings-Close": "true"})
    with follow(node, transport, topic) as notices:
        assert until_live(notices)[0][1]["data"] == "final"
        change(node, topic, position)
        assert summary(next(notices)) == (topic, TYPES[change])


@pytest.mark.parametrize("transport", TRANSPORTS)
@pytest.mark.parametrize("change", [delete, remove, replace_briefly])
def test_a_subscriber_that_was_offline_hears_of_it_too(node, transport, change):
    group = f"offline-{transport}-{change.__name__}"
    position = put(node, f"{group}/1", "seen")["position"]
    cursor = end_of(node, "%23")
    change(node, f"{group}/1", position)
    with follow(node, transport, f"{group}/+", cursor=cursor) as notices:
        received = until_live(notices)
    if change is replace_briefly:
        assert [notice["topics"] for name, notice in received if name == "stale"][:1] == [[f"{group}/+"]]
    else:
        assert {summary(notice) for notice in received} == {(f"{group}/1", TYPES[change])}
    for topic, start in ((f"other-{group}/+", cursor), (f"{group}/+", end_of(node, "%23"))):
        with follow(node, transport, topic, cursor=start) as notices:
            assert until_live(notices) == []


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_a_deletion_has_its_place_among_the_messages_and_explains_the_gap(node, transport):
    group = f"order-{transport}"
    cursor = end_of(node, "%23")
    put(node, f"{group}/1", "never read")
    delete(node, f"{group}/1", None)
    put(node, f"{group}/1", "again")
    with follow(node, transport, f"{group}/+", cursor=cursor) as notices:
        (name, gap), *rest = until_live(notices)
    assert (name, gap["reason"], gap["explained"]) == ("gap", "deleted", True)
    assert list(map(summary, rest)) == [(f"{group}/1", "tidings.deleted"), (f"{group}/1", "again")]
    plain = node.json(f"/v1/events?topic={group}/%2B&cursor={cursor}")
    assert ("explained" in plain["gap"], [event["data"] for event in plain["events"]]) == (False, ["again"])


def test_only_a_removal_that_ends_the_value_says_so(node):
    def removals_after(cursor):
        with follow(node, "poll", "removals/1", cursor=cursor) as notices:
            received = until_live(notices)
        assert {summary(notice) for notice in received} == {("removals/1", "tidings.removed")}
        return [event["properties"] for _, event in received]

    older, value = (put(node, "removals/1", text) for text in ("older", "value"))
    remove(node, "removals/1", older["position"])
    assert removals_after(value["cursor"]) == [{"removed": older["position"]}]
    # A reader that has the value misses the message that clears it.
    cursor = end_of(node, "removals/1")
    clearing = json.loads(node.request("DELETE", "/v1/topics/removals/1")[2])["position"]
    remove(node, "removals/1", clearing)
    assert removals_after(cursor) == [{"removed": clearing, "cleared": "true"}, {"removed": clearing}]


def test_a_forgotten_name_makes_values_stale_and_only_its_own_filter_gets_it_back():
    with Node() as node:
        put(node, "lots/1/bids", "kept")
        cursor = put(node, "lots/1", "seen")["cursor"]
        delete(node, "lots/1", None)
        forget_names(node)
        for topic, expected in (
            ("lots/+", ["stale"]),
            ("lots/1", ["stale", ("lots/1", "tidings.deleted")]),
            ("lots/1/bids", []),
        ):
            with follow(node, "poll", topic, cursor=cursor) as notices:
                assert list(map(summary, until_live(notices))) == expected


@pytest.mark.slow
def test_an_idle_node_forgets_a_deleted_name_after_a_minute():
    def resume():
        with follow(node, "sse", "lots/+", cursor=cursor) as notices:
            return list(map(summary, until_live(notices)))

    with Node() as node, follow(node, "sse", "lots/+") as keeps_the_cache:
        until_live(keeps_the_cache)
        cursor = put(node, "lots/1", "seen")["cursor"]
        delete(node, "lots/1", None)
        assert resume() == [("lots/1", "tidings.deleted")]
        until(lambda: resume() == ["stale"], 120, "the name to be forgotten")


def test_other_subscribers_get_no_notice(node):
    put(node, "plain/1", "seen")
    with SSEStream(node.port, "topic=plain/%2B") as stream, follow(node, "sse", "plain/+") as notices:
        stream.wait_for_start()
        until_live(notices)
        delete(node, "plain/1", None)
        node.publish("plain/1", "next")
        assert (summary(next(notices)), stream.kind_and_data()) == (("plain/1", "tidings.deleted"), ("message", "next"))


def test_a_value_that_is_renewed_before_it_expires_causes_no_reload(node):
    cursor = put(node, "pulse/1", "1", "1h")["cursor"]
    put(node, "pulse/1", "2", "1h")
    with follow(node, "poll", "pulse/1", cursor=cursor) as notices:
        assert [name for name, _ in until_live(notices)] == ["event"]


def test_a_deletion_is_remembered_through_a_split_and_a_restart():
    with Node() as node:
        cursors = {f"lots/{number}": put(node, f"lots/{number}", "seen")["cursor"] for number in range(4)}
        for topic in cursors:
            delete(node, topic, None)
        split(node, to=2)
        node.terminate()
        node.start()
        for topic, cursor in cursors.items():
            with follow(node, "poll", topic, cursor=cursor) as notices:
                assert (topic, "tidings.deleted") in map(summary, until_live(notices))


def test_a_subscriber_hears_of_a_deletion_that_its_edge_has_missed():
    with Cluster(brokers=1, edges=2) as cluster:
        [broker], (edge, other) = cluster.brokers, cluster.edges
        put(edge, "lots/1", "seen")
        with follow(edge, "sse", "lots/+") as notices:
            until_live(notices)
            edge.pause()
            broker.kill()
            broker.start()
            until(lambda: other.get("/v1/topics/lots/1")[0] == 200, 30)
            delete(other, "lots/1", None)
            edge.resume()
            assert summary(next(notices)) == ("lots/1", "tidings.deleted")


def test_a_read_returns_the_version_that_a_conditional_write_needs(node):
    path = "/v1/topics/counter"
    steps = [
        (lambda: None, 404),
        (lambda: node.publish("counter", "not retained"), 200),
        (lambda: node.request("DELETE", path), 404),
        (lambda: delete(node, "counter", None), 404),
    ]
    for step, expected in steps:
        step()
        status, headers, _ = node.get(path)
        condition = {"If-Match": headers["Tidings-Head"]}
        assert [status, *(node.request("PUT", path, "1", condition)[0] for _ in range(2))] == [expected, 200, 412]


def test_the_version_of_a_value_fails_when_that_value_has_expired(node):
    def write(version):
        return node.request("PUT", "/v1/topics/seat", "sold", {"If-Match": version})[0]

    def version():
        return node.get("/v1/topics/seat")[1]["Tidings-Head"]

    put(node, "seat", "held", "1h")
    assert (version().endswith("-ttl"), write(version())) == (True, 200)
    for later_version in (lambda _: version(), lambda position: position):
        position = put(node, "seat", "held", "1ms")["position"]
        until(lambda: node.get("/v1/topics/seat")[0] == 404)
        held = f"{position.split('.')[1]}-ttl"  # as `get` has returned it within that millisecond
        batch = node.request("POST", "/v1/publish", json.dumps([{"topic": "seat", "data": "sold", "ifMatch": held}]))
        assert (write(held), json.loads(batch[2])["results"][0]["error"]["status"]) == (412, 412)
        assert write(later_version(position)) == 200
