"""What a subscriber gets when it returns with its cursor, after some messages have expired or were deleted."""

import contextlib
import json
import urllib.parse

import pytest

from harness import mercure, mqtt
from harness.cluster import Cluster
from harness.node import Node, free_port, until
from harness.splitting import applications
from harness.sse import LINES, HTTPStream, SSEStream, offsets_of
from harness.stored import JSON, read
from harness.websocket import WebSocket
from harness.wire import ConnectionEnded

OPTIONS = ("--shards", "1", "--topic-retention", "typing/#=1s,@hub/public/typing/#=1s")


@pytest.fixture
def node():
    """Keeps typing for a second, and everything else for a day."""
    port = free_port()
    with Node(*OPTIONS, "--mqtt", f"127.0.0.1:{port}") as node:
        node.mqtt = port
        yield node


@pytest.fixture
def hub(tmp_path):
    with Node(*OPTIONS, *applications(tmp_path)) as node:
        yield node


def query(filters, **parameters):
    return urllib.parse.urlencode({"topic": filters, **parameters}, doseq=True, quote_via=urllib.parse.quote)


def poll(node, filters, **parameters):
    return node.json(f"/v1/events?{query(filters, **parameters)}")


def publish(node, topics):
    """The data of each message is its index."""
    events = [{"topic": topic, "data": str(index)} for index, topic in enumerate(topics)]
    status, _, body = node.request("POST", "/v1/publish", json.dumps(events), JSON)
    assert (status, json.loads(body)["failed"]) == (200, 0)


def wait_for_expiry(node, filter="typing/#"):
    def is_forgotten():
        return not read(node, filter) and not node.json(f"/v1/topics?{query(filter)}")["topics"]

    until(is_forgotten, 30, f"{filter} to expire")


def delete(node, topic):
    assert node.request("DELETE", f"/v1/streams/{topic}")[0] == 204


def lose(node, topics):
    """Typing expires, and drafts are deleted."""
    for topic in topics:
        if "typing/" in topic:
            wait_for_expiry(node, topic)
        else:
            delete(node, topic)


def texts(events):
    return [event["data"] for event in events]


# -- Stored messages arrive


@pytest.mark.parametrize("loss", ["expired", "deleted"])
def test_a_tab_that_polls_gets_the_lines_before_a_loss(node, loss):
    """A client may first move to the end of an answer's gap, and then skip the events before its cursor."""
    filters = ["chat/0", "typing/0" if loss == "expired" else "drafts/0"]
    cursor = poll(node, filters)["cursor"]
    publish(node, ["chat/0"] * 10 + [filters[1]])
    lose(node, [filters[1]])
    shown, reasons, reached = [], set(), offsets_of(cursor)[0]
    for _ in range(3):
        answer = poll(node, filters, cursor=cursor)
        if "gap" in answer:
            reasons.add(answer["gap"]["reason"])
            reached = max(reached, offsets_of(answer["gap"]["to"])[0])
        shown += [event for event in answer["events"] if int(event["position"].split(".")[1]) > reached]
        cursor = answer["cursor"]
        reached = max(reached, offsets_of(cursor)[0])
    assert (texts(shown), reasons) == ([str(index) for index in range(10)], {loss})


def append_position(cursor, position):
    """The recipe of the manual."""
    beginning = position.split(".")[0] + "."
    return "~".join([*(part for part in cursor.split("~") if not part.startswith(beginning)), position])


def test_ndjson_resumes_with_the_cursor_of_a_poll_and_its_positions(node):
    publish(node, ["chat/0", "typing/0"] * 100)
    wait_for_expiry(node)
    cursor = poll(node, "#", since="earliest", limit=1)["cursor"]
    with HTTPStream(node.port, query("#", cursor=cursor), LINES) as stream:
        for _ in range(94):
            cursor = append_position(cursor, json.loads(stream.read_line())["position"])
    node.publish("chat/0", "end")
    with HTTPStream(node.port, query("#", cursor=cursor), LINES) as stream:
        lines = map(json.loads, iter(stream.read_line, None))
        events = (line for line in lines if "gap" not in line)
        assert [next(events)["data"] for _ in range(6)] == ["190", "192", "194", "196", "198", "end"]


# -- The gap comes first, and says whom it concerns


def over_sse(node, filters, cursor):
    with SSEStream(node.port, query(filters, format="json"), {"Last-Event-ID": cursor}) as stream:
        while True:
            _, kind, data = stream.message()
            yield "gap" if kind == "tidings.gap" else json.loads(data)["data"]


def over_ndjson(node, filters, cursor):
    with HTTPStream(node.port, query(filters, cursor=cursor), LINES) as stream:
        for line in stream.lines():
            yield json.loads(line).get("data", "gap")


def over_websocket(node, filters, cursor):
    with contextlib.closing(WebSocket(node.port)) as socket:
        socket.send({"op": "subscribe", "id": "s1", "topics": filters, "cursor": cursor})
        while True:
            if (message := socket.message())["op"] in ("gap", "event"):
                yield message.get("data", "gap")


def over_mqtt(node, filters, cursor):
    with contextlib.closing(mqtt.Client(node.mqtt)) as client:
        client.subscribe(*filters, cursor=cursor)
        while True:
            message = client.message()
            yield "gap" if message.topic == "$tidings/gap" else message.payload.decode()


@pytest.mark.parametrize("receive", [over_sse, over_ndjson, over_websocket, over_mqtt])
def test_a_stream_is_told_before_it_passes_the_first_lost_message(node, receive):
    """It may break after any message, so a gap that comes later may never come."""
    cursor = poll(node, "+/0")["cursor"]
    publish(node, ["chat/0", "typing/0"] * 100)
    wait_for_expiry(node)
    with contextlib.closing(receive(node, ["+/0"], cursor)) as items:
        assert [next(items) for _ in range(3)] in (["gap", "0", "2"], ["0", "gap", "2"])


@pytest.mark.parametrize("loss", ["expired", "deleted"])
def test_a_gap_names_the_filters_with_a_loss_however_many_there_are(node, loss):
    """Otherwise a page with many rooms would take the loss of typing notices for a loss of its chat."""
    rooms = [f"chat/{number}" for number in range(40)]
    lost = [f"{'typing' if loss == 'expired' else 'drafts'}/{number}" for number in range(40)]
    cursor = poll(node, rooms + lost)["cursor"]
    publish(node, lost + rooms)
    lose(node, lost)
    named, events = set(), []
    while len(events) < len(rooms):
        answer = poll(node, rooms + lost, cursor=cursor)
        named.update(answer["gap"].get("topics", ["no filters"]) if "gap" in answer else [])
        events, cursor = events + answer["events"], answer["cursor"]
    assert named == set(lost)


def test_a_quiet_reader_is_not_told_of_the_losses_of_others():
    with Node("--shards", "1", "--retention", "1s") as node:
        publish(node, ["inbox/ann", "devices/7/state"])
        quiet = ["inbox/ann", "never/used", "devices/7/#"]
        cursors = {filter: poll(node, filter)["cursor"] for filter in [*quiet, "devices/8/#"]}
        for _ in range(2):
            publish(node, ["inbox/bob", "devices/8/state"] * 10)
            wait_for_expiry(node, "#")
            answers = {filter: poll(node, filter, cursor=cursor) for filter, cursor in cursors.items()}
            assert [filter for filter, answer in answers.items() if "gap" in answer] == ["devices/8/#"]
            cursors = {filter: answer["cursor"] for filter, answer in answers.items()}


# -- Mercure has no word for a gap


@pytest.mark.parametrize("has_own_ids", [False, True])
@pytest.mark.parametrize("lost", ["drafts/0", "typing/0"])
def test_a_mercure_page_gets_its_other_topics_after_a_loss(hub, lost, has_own_ids):
    def update(topic, data):
        headers = mercure.bearer(mercure.publisher_token("*")) | {"Content-Type": "application/x-www-form-urlencoded"}
        fields = {"topic": topic, "data": data} | ({"id": data} if has_own_ids else {})
        status, _, body = hub.request("POST", mercure.PATH, urllib.parse.urlencode(fields), headers)
        assert status == 200, body
        return body.decode()

    last_id = update("chat/0", "seen")
    update(lost, "lost")
    update("chat/0", "missed")
    lose(hub, [f"@hub/public/{lost}"])
    shown = []
    # Like a browser, which reconnects with its last ID.
    for _ in range(3):
        with (
            SSEStream(hub.port, f"{mercure.PATH}?{query(['chat/0', lost])}", {"Last-Event-ID": last_id}) as stream,
            contextlib.suppress(ConnectionEnded),
        ):
            while "missed" not in shown:
                last_id, _, data = stream.message()
                shown.append(data)
    assert shown in (["missed"], ["seen", "missed"])


# -- What is removed is not served


def test_an_edge_that_was_paused_does_not_serve_what_was_removed_meanwhile():
    filters = ["chat/0", "chat/1", "chat/2"]
    with Cluster(brokers=1, shards=1) as cluster:
        paused, other = cluster.edges

        # Each event loop with a subscriber keeps the newest messages of its topics.
        with contextlib.ExitStack() as stack:
            streams = [stack.enter_context(SSEStream(paused.port, query(filters))).wait_for_start() for _ in range(8)]
            cursor = streams[0].id
            removed = other.publish("chat/0", "removed")["position"]
            other.publish("chat/1", "deleted")
            other.publish("chat/2", "kept")
            for stream in streams:
                assert [stream.message()[2] for _ in range(3)] == ["removed", "deleted", "kept"]
            paused.pause()
            until(lambda: cluster.is_missed(paused), 60, "the cluster to miss the edge")
            assert other.request("DELETE", f"/v1/history?topic=chat/0&position={removed}")[0] == 204
            delete(other, "chat/1")
            other.publish("chat/2", "later")
            paused.resume()
            for stream in streams:
                while stream.message()[2] != "later":
                    pass
            for _ in streams:
                served = []
                with SSEStream(paused.port, query(filters, cursor=cursor)) as stream:
                    while "later" not in served:
                        served.append(stream.message()[2])
                assert {"removed", "deleted", "kept"}.intersection(served) == {"kept"}


# -- Bad input


def test_notes_for_other_filters_hide_no_gap(node):
    start = poll(node, "#")["cursor"]
    publish(node, ["chat/0", "chat/0", "typing/0", "typing/1", "chat/0"])
    wait_for_expiry(node)
    end = offsets_of(poll(node, "#")["cursor"])[0]
    beginnings = ({"cursor": start}, {"since": "earliest"}, {"since": "earliest", "consumer": "reader"})
    cursors = [poll(node, ["chat/0", "typing/0"], limit=1, **beginning)["cursor"] for beginning in beginnings]
    # The notes of a consumer do not say for which filters they are.
    for cursor in [*cursors, f"{start}~known:0.{end}"]:
        for filters in (["chat/0", "typing/0", "typing/1"], ["chat/0", "typing/1"]):
            assert "typing/1" in poll(node, filters, cursor=cursor).get("gap", {}).get("topics", []), (cursor, filters)


@pytest.mark.parametrize("notes", ["~known~0.1", "~known~0.1~due~0-81a2b3c4d~0.0", "~later:0.9"])
def test_notes_of_0_6_0_and_unknown_notes_are_skipped(node, notes):
    publish(node, ["chat/0"])
    cursor = poll(node, "chat/#")["cursor"]
    publish(node, ["chat/1"])
    assert [event["topic"] for event in poll(node, "chat/#", cursor=cursor + notes)["events"]] == ["chat/1"]


def test_notes_from_the_future_hide_no_gap(node):
    """A node with --durability memory can lose the end of its log."""
    publish(node, ["chat/0", "chat/0", "typing/0"])
    wait_for_expiry(node)
    cursor = poll(node, "#", since="earliest", limit=1)["cursor"]
    assert "~known:0." in cursor
    assert "gap" in poll(node, "#", cursor=cursor.replace("~known:0.", "~known:0.999"))


def test_a_bad_cursor_gets_an_error_or_a_gap_and_never_a_silent_replay(node):
    publish(node, ["chat/0", "typing/0"] * 100)
    wait_for_expiry(node)
    good = poll(node, "#", since="earliest", limit=95)["cursor"]
    version, cluster, *parts = good.split("~")
    own, place = f"{version}~{cluster}", f"0.{offsets_of(good)[0]}"
    bad = [
        *(
            f"{own}~{rest}"
            for rest in (
                "0.",
                "0.x",
                "0.-1",
                f"0.{2**64}",
                "0.999999",
                "7.5",
                "known",
                f"known~{place}",
                f"due~{place}",
            )
        ),
        *(f"{good}~{rest}" for rest in ("", "x", "0.999999", "known~x")),
        *(f"{other}~{'~'.join(parts)}" for other in (f"v2~{cluster}", "v1~0123456789ab", version, cluster)),
    ]
    silent = []
    for cursor in bad:
        status, _, body = node.get(f"/v1/events?{query('#', cursor=cursor)}")
        answer = json.loads(body)
        if status != 200:
            assert "cursor" in answer["detail"].lower() or status == 503, (cursor, answer)
        elif "gap" not in answer and len(answer["events"]) > 5:
            silent.append(cursor)
    assert silent == []
