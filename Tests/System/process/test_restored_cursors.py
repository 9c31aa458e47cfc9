"""Cursors, stream offsets and If-Match from before a restore. test_oracle_restores.py judges the client libraries."""

import contextlib
import json
import urllib.parse

import pytest

from harness import mercure
from harness.node import Node, until
from harness.splitting import applications, split
from harness.sse import LINES, HTTPStream, SSEStream, merge_cursors
from harness.stored import JSON, run, succeed
from harness.websocket import WebSocket

TOPICS = [f"orders/{number}" for number in range(12)]


@pytest.fixture
def back_up(tmp_path):
    def back_up(node, name="backup"):
        succeed("backup", tmp_path / name, "--url", node.url)

    return back_up


@pytest.fixture
def restored(tmp_path):
    """Returns a node that is restored from the named backup or data directory."""

    def restored(source="backup", *options, serving=()):
        data = tmp_path / f"restored-{len(list(tmp_path.iterdir()))}"
        succeed("restore", "--replace", "--data", data, *options, tmp_path / source)
        return Node(*serving, data=str(data))

    return restored


def resume(node, cursor, *filters):
    """Polls to the end. Returns the reasons of the gaps and the data of the messages."""
    found, topics = [], urllib.parse.urlencode([("topic", each) for each in filters])
    while True:
        page = node.json(f"/v1/events?{topics}&cursor={cursor}&limit=5")
        if not page["events"] and "gap" not in page:
            return found
        found += [page["gap"]["reason"]] if "gap" in page else []
        found += [event["data"] for event in page["events"]]
        cursor = page["cursor"]


def publish(node, *texts, topic="a"):
    """Returns the cursor after each message."""
    return {text: node.publish(topic, text)["cursor"] for text in texts}


def test_a_cursor_continues_after_a_gap(back_up, restored):
    with Node() as node:
        cursors = publish(node, "read", "unread")
        back_up(node)
        cursors |= publish(node, "lost")
    with restored() as node:
        # More messages than the old cluster had, so that a reused offset would hide some.
        new = list(publish(node, *(f"new {number}" for number in range(8))))
        assert resume(node, cursors["read"], "a") == ["restored", "unread", *new]
        assert resume(node, cursors["unread"], "a") == resume(node, cursors["lost"], "a") == ["restored", *new]
        assert resume(node, cursors["lost"], "never/used") == ["restored"]
        assert resume(node, cursors["lost"], "$tidings/failures") == ["restored"]
        assert "gap" not in node.json("/v1/events?topic=a&since=earliest")
        assert resume(node, "v1~0123456789ab~0.1", "a") == ["foreign", "read", "unread", *new]

        with SSEStream(node.port, "/v1/events?topic=a", {"Last-Event-ID": cursors["read"]}) as stream:
            kind, gap = stream.kind_and_data()
            assert (kind, json.loads(gap)["from"]) == ("tidings.gap", cursors["read"])
            assert stream.kind_and_data() == ("message", "unread")
        with contextlib.closing(WebSocket(node.port)) as socket:
            socket.subscribe("a", cursor=cursors["read"])
            assert socket.message("gap")["reason"] == "restored"
            assert socket.message("event")["data"] == "unread"
        done = run("sub", "a", "--cursor", cursors["lost"], "-n", 1, "--url", node.url)
        assert (done.stdout, "gap" in done.stderr) == ("new 0\n", True)


def test_a_topic_that_is_deleted_after_the_restore_has_its_own_reason(back_up, restored):
    with Node() as node:
        publish(node, "old")
        back_up(node)
    with restored() as node:
        publish(node, "new")
        cursor = node.json("/v1/events?topic=a&since=earliest&limit=1")["cursor"]
        succeed("topics", "delete", "a", "--yes", "--url", node.url)
        assert resume(node, cursor, "a") == ["deleted"]


def test_the_recipe_for_ndjson_repeats_nothing_at_a_reconnect(back_up, restored):
    with Node() as node:
        cursor = publish(node, "old")["old"]
        back_up(node)
    with restored() as node:
        received = []
        for _ in publish(node, "1", "2", "3"):
            with HTTPStream(node.port, {"topic": "a", "cursor": cursor}, LINES) as stream:
                for item in map(json.loads, filter(None, stream.lines())):
                    if "gap" in item:
                        cursor = item["gap"]["to"]
                    elif "position" in item:
                        cursor = merge_cursors(cursor, f"{cursor.rsplit('~', 1)[0]}~{item['position']}")
                        received.append(item["data"])
                        break
        assert received == ["1", "2", "3"]


def test_cursors_cross_several_restores_and_no_position_is_used_twice(back_up, restored, tmp_path):
    with Node() as node:
        cursors = publish(node, "1")
        back_up(node, "older")
        cursors |= publish(node, "2")
        back_up(node, "newer")
        cursors |= publish(node, "lost")
    with restored("newer") as child:
        cursors |= publish(child, "child")
    with restored(child.data) as node:
        cursors |= publish(node, "grandchild")
        assert resume(node, cursors["1"], "a") == ["restored", "2", "child", "grandchild"]
        assert resume(node, cursors["lost"], "a") == ["restored", "child", "grandchild"]
        assert resume(node, cursors["child"], "a") == ["restored", "grandchild"]
    with restored("newer") as twin, restored("older") as earlier:
        cursors |= publish(twin, "twin") | publish(earlier, "earlier")
        for name in ("2", "lost", "child"):
            assert resume(twin, cursors[name], "a") == ["restored", "twin"]
            assert resume(earlier, cursors[name], "a") == ["restored", "earlier"]
        # This cursor is beyond the end of the log.
        assert resume(twin, cursors["earlier"], "a") == ["restored", "twin"]
    assert len({cursor.split("~")[2] for cursor in cursors.values()}) == len(cursors)


def test_a_cursor_names_shards_that_the_backup_lacks(back_up, restored):
    """The restored cluster then gives the same shard numbers to other topics"""
    subscriptions = [["orders/#"], *([topic] for topic in TOPICS), *zip(TOPICS, TOPICS[1:])]
    with Node(shards=2) as node:
        for topic in TOPICS:
            node.publish(topic, "saved")
        back_up(node)
        split(node, to=4)
        for topic in TOPICS:
            node.publish(topic, "lost")
        cursors = [
            node.json("/v1/events?" + urllib.parse.urlencode([("topic", each) for each in filters]))["cursor"]
            for filters in subscriptions
        ]
    with restored() as node:
        for topic in TOPICS:
            node.publish(topic, "new")
        for plan in ({}, {"topics": "orders/3"}):
            if plan:
                split(node, **plan)
            for filters, cursor in zip(subscriptions, cursors):
                count = len(TOPICS) if filters == ["orders/#"] else len(filters)
                # Each shard has its own gap, and they can come in different responses.
                first, *rest = resume(node, cursor, *filters)
                assert (first, [each for each in rest if each != first]) == ("restored", ["new"] * count), cursor


def test_a_filter_is_added_to_a_cursor_whose_split_was_lost(back_up, restored):
    """The cursor's shard numbers mean nothing for the added filter, and the kept filter still misses nothing"""
    with Node(shards=2) as node:
        for topic in TOPICS:
            node.publish(topic, "saved")
        back_up(node)
        split(node, to=4)
        cursors = {topic: node.publish(topic, "lost")["cursor"] for topic in TOPICS}
    with restored() as node:
        for topic in TOPICS:
            node.publish(topic, f"{topic} new")
        for kept, added in zip(TOPICS, TOPICS[1:]):
            query = f"topic={kept}&topic={added}&added={added}&last=5"
            events, page = [], {"cursor": cursors[kept]}
            while "started" not in page:
                page = node.json(f"/v1/events?{query}&cursor={page['cursor']}")
                events += [event["data"] for event in page["events"]]
            start = [event.get("data") for event in page["start"]["events"]]
            assert (events, start, "gap" in page["start"]) == ([f"{kept} new"], ["saved", f"{added} new"], False)
            assert "gap" not in node.json(f"/v1/events?topic={kept}&topic={added}&cursor={page['cursor']}")


def test_an_old_stream_offset_or_if_match_never_means_a_new_message(back_up, restored):
    def append(node, name, number):
        node.request("PUT", f"/v1/streams/{name}", None, JSON)
        status, headers, _ = node.request("POST", f"/v1/streams/{name}", str(number), JSON)
        assert status == 204
        return headers["Stream-Next-Offset"]

    def get(node, name, offset):
        status, _, body = node.get(f"/v1/streams/{name}?offset={offset}")
        return json.loads(body) if status == 200 else status

    with Node() as node:
        first, last = append(node, "log", 1), append(node, "log", 2)
        back_up(node)
        lost = [("log", append(node, "log", 3)), ("late", append(node, "late", 1))]
        version = node.publish("state", "lost", method="PUT")["position"]
    for options in ([], [], ["--shards", 2]):
        with restored("backup", *options) as node:
            assert get(node, *lost[0]) == 410
            offsets = [(name, append(node, name, number)) for number in (4, 5) for name in ("log", "late")]
            assert {get(node, *each) for each in lost} <= {400, 410}
            fork = JSON | {"Stream-Forked-From": "/v1/streams/log", "Stream-Fork-Offset": lost[0][1]}
            assert node.request("PUT", "/v1/streams/fork", None, fork)[0] == 410
            assert get(node, "log", -1) == [1, 2, 4, 5]
            assert [get(node, "log", each) for each in (first, last)] == ([410] * 2 if options else [[2, 4, 5], [4, 5]])
            for _ in range(10):
                node.publish("state", "new", method="PUT")
                assert node.request("PUT", "/v1/topics/state", "stale", {"If-Match": version})[0] == 412
            lost += offsets


def test_a_fork_that_is_created_again_refuses_an_offset_that_only_the_lost_fork_had_inherited(back_up, restored):
    def append(node, name, number):
        return node.request("POST", f"/v1/streams/{name}", str(number), JSON)[1]["Stream-Next-Offset"]

    def fork(node, name):
        headers = JSON | {"Stream-Forked-From": "/v1/streams/log"}
        assert node.request("PUT", f"/v1/streams/{name}", None, headers)[0] == 201

    with Node() as node:
        node.request("PUT", "/v1/streams/log", None, JSON)
        first, last = append(node, "log", 1), append(node, "log", 2)
        back_up(node)
        lost = append(node, "log", 3)
    with restored() as node:
        fork(node, "early")
        append(node, "early", 4)
        append(node, "log", 4)
        fork(node, "late")
        for name in ("early", "late"):
            assert [node.json(f"/v1/streams/{name}?offset={each}") for each in (first, last)] == [[2, 4], [4]]
            assert node.get(f"/v1/streams/{name}?offset={lost}")[0] == 410


def test_a_mercure_subscriber_continues_after_its_last_id(back_up, restored, tmp_path):
    def update(node, text):
        headers = mercure.bearer(mercure.publisher_token("*")) | {"Content-Type": "application/x-www-form-urlencoded"}
        return node.request("POST", mercure.PATH, f"topic=a&data={text}", headers)[2].decode()

    options = applications(tmp_path)
    with Node(*options) as node:
        seen, _ = update(node, "read"), update(node, "unread")
        back_up(node)
        lost = update(node, "lost")
    with restored(serving=options) as node:
        update(node, "new")
        for last, first in [(seen, "unread"), (lost, "new")]:
            with SSEStream(node.port, f"{mercure.PATH}?topic=a", {"Last-Event-ID": last}) as stream:
                assert (stream.response_head["Last-Event-ID"], stream.kind_and_data()[1]) == ("earliest", first)


@pytest.mark.parametrize("shards", [1, 2])
def test_a_consumer_keeps_the_gap_of_its_deleted_messages(back_up, restored, shards):
    with Node() as node:
        node.json("/v1/events?topic=gone&consumer=slow")
        node.publish("gone", "unread")
        succeed("topics", "delete", "gone", "--yes", "--url", node.url)
        back_up(node)
    with restored("backup", "--shards", shards) as node:
        assert node.json("/v1/events?consumer=slow")["gap"]["topics"] == ["gone"]
        assert "gap" not in node.json("/v1/events?consumer=slow")


def test_a_consumer_acknowledges_what_it_got_before_the_restore(back_up, restored):
    with Node() as node:
        node.publish("a", "in progress")
        cursor = node.json("/v1/events?topic=a&consumer=c&since=earliest&ack=explicit")["cursor"]
        back_up(node)
    with restored() as node:
        assert node.request("POST", "/v1/consumers/c/ack", json.dumps({"cursor": cursor}))[0] == 200
        page = node.json("/v1/events?consumer=c")
        assert (page["gap"]["reason"], page["events"]) == ("restored", [])


@pytest.mark.parametrize("before, after", [(60, 1), (1, 60), (60, 60)])
def test_the_lag_of_a_consumer_counts_the_messages_on_both_sides_of_a_restore(back_up, restored, before, after):
    # A measurement reads about 5 of these messages, and estimates the rest.
    large = [f"{number:050000}" for number in range(60)]
    with Node() as node:
        node.json("/v1/events?topic=a&consumer=slow")
        publish(node, *large[:before])
        back_up(node)
    with restored() as node:
        publish(node, *large[:after])
        lag = until(lambda: node.json("/v1/consumers")["items"][0].get("lag"), 30, "the lag")
        assert lag["messages"] == pytest.approx(before + after, rel=0.4)


def test_a_client_is_not_billions_of_messages_behind(back_up, restored):
    with Node() as node:
        # More than the sockets hold.
        publish(node, *(f"{number:0500000}" for number in range(40)))
        back_up(node)
    with restored() as node, SSEStream(node.port, "/v1/events?topic=a&since=earliest"):
        until(lambda: "catching up" in run("clients", "--url", node.url).stdout, 30, "the client to fall behind")
