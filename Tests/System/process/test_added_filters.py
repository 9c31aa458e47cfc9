"""A client adds filters to its subscription. The kept ones miss nothing, and the added ones begin where their start says."""

import concurrent.futures
import contextlib
import http.client
import itertools
import json
import random
import threading
import urllib.parse

import pytest

from harness import downloads
from harness.cluster import Cluster
from harness.node import Node, until
from harness.splitting import split
from harness.sse import LINES, HTTPStream, SSEStream, UnpackingStream
from harness.websocket import WebSocket


@pytest.fixture(scope="module")
def node():
    with Node(shards=8) as node:
        yield node


def query(**parameters):
    return urllib.parse.urlencode(parameters, doseq=True)


class Addition:
    """The three parts of a response with `added`. The events are dictionaries, and a gap has the type `gap`."""

    def __init__(self):
        self.missed, self.start, self.cursor = [], [], None
        # For each checkpoint, the number of events in the start before it, and its cursor.
        self.checkpoints = []


def add_by_stream(node, transport, **body):
    result = Addition()
    part = result.missed
    more = {"method": "POST", "body": json.dumps(body | {"format": "json"})}
    if transport == "ndjson":
        stream = HTTPStream(node.port, "/v1/events", LINES, **more)
    else:
        stream = (SSEStream if transport == "sse" else UnpackingStream)(node.port, "/v1/events", **more)
    with stream:
        while not result.cursor:
            if transport == "ndjson":
                event = json.loads(stream.read_line())
                name, event = next(iter(event.items())) if len(event) == 1 else ("message", event)
            else:
                name, data = stream.kind_and_data()
                name, event = name.removeprefix("tidings."), json.loads(data)
            if name == "starting":
                part = result.start
            elif name == "checkpoint":
                result.checkpoints.append((len(result.start), event["addedCursor"]))
            elif name == "started":
                result.cursor = event["cursor"]
            else:
                part.append(event | {"type": name})
    return result


def add_by_polls(node, **body):
    result = Addition()
    while not result.cursor:
        status, _, text = node.request("POST", "/v1/events", json.dumps(body | {"limit": 7}))
        assert status == 200, text
        page = json.loads(text)
        for part, source in ((result.missed, page), (result.start, page.get("start", {"events": []}))):
            part += ([source["gap"] | {"type": "gap"}] if "gap" in source else []) + source["events"]
        body["cursor"] = page["cursor"]
        result.cursor = page["cursor"] if page.get("started") else None
    return result


def add(node, transport="sse", *, kept=(), added, **more):
    body = {"topics": [*kept, *added], "added": added, **more}
    return add_by_polls(node, **body) if transport == "poll" else add_by_stream(node, transport, **body)


def texts(events):
    """Returns the data of each topic, in order."""
    found = {}
    for event in events:
        found.setdefault(event["topic"], []).append(event["data"])
    return found


def poll(node, limit, **parameters):
    page = node.json(f"/v1/events?{query(limit=limit, **parameters)}")
    assert "gap" not in page
    return page["events"], page["cursor"]


def history(node, topic, cursor):
    """Returns the texts up to the cursor, oldest first, from small pages."""
    texts, start = [], {"upTo": cursor}
    while start:
        page = node.json(f"/v1/history?{query(topic=topic, limit=7, **start)}")
        texts += [event["data"] for event in page["events"] if "data" in event]
        start = {"before": page["before"]} if "before" in page else None
    return texts[::-1]


TRANSPORTS = ["sse", "ndjson", "gzip", "poll"]


@pytest.mark.parametrize("shards", [1, 8])
def test_a_returning_phone_gets_the_same_on_any_number_of_shards(shards):
    rooms = [f"rooms/{number}" for number in range(40)]
    with Node(shards=shards) as node:
        cursor = node.publish("lobby", "seen")["cursor"]
        messages = [{"topic": room, "data": str(n), "retain": n == 2} for n in range(8) for room in ["lobby", *rooms]]
        downloads.publish(node, messages, 200)
        missed = {"lobby": list("01234567")}
        starts = [({}, ""), ({"last": 5}, "34567"), ({"retained": True}, "2")]
        for transport, added, (start, expected) in itertools.product(TRANSPORTS, (rooms, ["rooms/+"]), starts):
            result = add(node, transport, kept=["lobby"], added=added, cursor=cursor, **start)
            assert texts(result.missed) == missed
            assert texts(result.start) == {room: list(expected) for room in rooms if expected}
            assert poll(node, 100, topic=["lobby", *added], cursor=result.cursor)[0] == []


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_a_slow_reader_changes_its_rooms_while_the_log_is_split(seed):
    """Each stay in a room gets one piece of its log, which begins with the last three messages"""
    chance = random.Random(seed)
    published = {f"rooms/{number}": [] for number in range(12)}
    seen, skipped = {}, {}

    def take(events):
        for room, more in texts(events).items():
            seen[room] += more

    with Node() as node:
        cursor = ""
        for step in range(24):
            batch = [
                {"topic": room, "data": f"{step}.{n}"} for n, room in enumerate(chance.choices(list(published), k=12))
            ]
            downloads.publish(node, batch, 12)
            for message in batch:
                published[message["topic"]].append(message["data"])
            if step in (4, 10, 16):
                split(node, to=2 ** (step // 6 + 1))
            if seen:
                # The reader falls behind, so its cursor is often from before a split.
                events, cursor = poll(node, chance.choice([1, 2, 30]), topic=list(seen), cursor=cursor)
                take(events)
            added = [room for room in chance.sample(list(published), 2) if room not in seen]
            if not added or step % 3 == 1:
                continue
            kept = chance.sample(list(seen), chance.randint(max(0, len(seen) - 2), len(seen)))
            seen = {room: seen[room] for room in kept} | {room: [] for room in added}
            skipped |= {room: max(0, len(published[room]) - 3) for room in added}
            result = add(node, chance.choice(TRANSPORTS), kept=kept, added=added, last=3, cursor=cursor)
            take(result.missed + result.start)
            cursor = result.cursor
            assert seen == {room: published[room][skipped[room] :] for room in seen}


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_a_start_meets_the_live_messages_of_a_busy_room(node, transport):
    room = f"busy/{transport}"
    stop, count = threading.Event(), 0

    def publish():
        nonlocal count
        while not stop.is_set() and count < 900:
            downloads.publish(node, [{"topic": room, "data": str(count + n)} for n in range(3)])
            count += 3

    node.publish(room, "-1")
    cursor = node.publish("hall", "seen")["cursor"]
    with concurrent.futures.ThreadPoolExecutor() as threads:
        publisher = threads.submit(publish)
        try:
            results = [add(node, transport, kept=["hall"], added=[room], last=4, cursor=cursor) for _ in range(8)]
        finally:
            stop.set()
        publisher.result()
    for result in results:
        numbers = [int(event["data"]) for event in result.start + poll(node, 1000, topic=room, cursor=result.cursor)[0]]
        assert (numbers, len(result.start) <= 4) == (list(range(numbers[0], count)), True)


def publish_megabytes(node, rooms):
    """Publishes 3 MB, and returns each room's numbers."""
    messages = [{"topic": rooms[n % len(rooms)], "data": f"{n} {'x' * 10_000}"} for n in range(300)]
    downloads.publish(node, messages, 30)
    return numbers_in(messages)


def numbers_in(events):
    return {topic: [text.split()[0] for text in own] for topic, own in texts(events).items()}


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_rooms_that_were_set_aside_get_all_that_they_missed(node, transport):
    rooms = [f"aside/{transport}/{number}" for number in range(5)]
    stopped = poll(node, 1, topic=rooms)[1]
    missed = publish_megabytes(node, rooms)
    cursor = node.publish("hall", "seen")["cursor"]
    result = add(node, transport, kept=["hall"], added=rooms, addedCursor=stopped, cursor=cursor)
    assert numbers_in(result.start) == missed
    assert poll(node, 100, topic=["hall", *rooms], cursor=result.cursor)[0] == []

    assert len(result.checkpoints) == (0 if transport == "poll" else 2)
    for count, checkpoint in result.checkpoints:
        rest = add(node, transport, kept=["hall"], added=rooms, addedCursor=checkpoint, cursor=cursor)
        assert numbers_in(result.start[:count] + rest.start) == missed


@pytest.mark.parametrize("transport", TRANSPORTS)
@pytest.mark.parametrize("is_set_aside", [False, True])
def test_values_that_are_still_arriving_are_finished(node, transport, is_set_aside):
    prefix = f"devices/{transport}/{is_set_aside}"
    topics = [f"{prefix}/{number}" for number in range(3_000)]
    downloads.publish(node, [{"topic": topic, "data": "x" * 500, "retain": True} for topic in topics], 500)
    first, cursor = poll(node, 1000, topic=f"{prefix}/+", retained="true")
    assert len(first) < len(topics)
    if is_set_aside:
        rest = add(node, transport, kept=["hall"], added=[f"{prefix}/+"], addedCursor=cursor).start
    else:
        rest = add(node, transport, kept=[f"{prefix}/+"], added=["hall"], cursor=cursor).missed
    assert sorted(event["topic"] for event in first + rest) == sorted(topics)


def test_a_cursor_with_shards_that_never_existed():
    """With any note, and in any parameter, it gets a gap or an error"""
    with Node() as node:
        node.publish("news/x", "value", method="PUT")
        split(node, to=2)
        own = node.json("/v1/cluster")["cluster"]["id"]
        notes = ["", "~values:0.0", "~values:9.1", "~known:9.5", "~adding:1", "~adding:1~added:0:9.0~addedvalues:9.0"]
        forms = [
            "added=news/x&retained=true&cursor=",
            "topic=a&added=a&cursor=",
            "added=news/x&addedCursor=",
            "cursor=",
        ]
        for cluster, position, note, form in itertools.product([own, "0" * 12], ["9.0", "9.7", "0.999"], notes, forms):
            target = f"/v1/events?topic=news/x&{form}v1~{cluster}~{position}{note}"
            assert node.get(target)[0] == (
                503 if (cluster, position) == (own, "9.7") and "retained" not in form else 200
            ), target


@pytest.mark.slow
def test_joins_have_no_hole_while_one_broker_returns_and_another_dies():
    """Without a leader, each read of a join can reach another broker, and the one that has returned is behind"""
    stop, stored = threading.Event(), 0

    def patiently(action):
        def attempt():
            with contextlib.suppress(OSError, AssertionError, EOFError, http.client.HTTPException):
                return [action()]

        return until(attempt, 60, "the cluster to answer")[0]

    def publish():
        nonlocal stored
        while not stop.is_set():
            patiently(lambda: edge.publish("room", str(stored), {"Idempotency-Key": str(stored)}))
            stored += 1

    def join(transport):
        result = patiently(lambda: add(edge, transport, kept=["hall"], added=["room"], last=5, cursor=cursor))
        later = patiently(lambda: edge.json(f"/v1/events?topic=room&limit=1&wait=20&cursor={result.cursor}"))
        assert [event for event in result.start if event.get("type") == "gap"] == [] and "gap" not in later
        numbers = [int(event["data"]) for event in result.start + later["events"]]
        assert numbers == list(range(numbers[0], numbers[0] + len(numbers)))

    with Cluster(edges=1) as cluster, concurrent.futures.ThreadPoolExecutor(25) as pool:
        (edge,) = cluster.edges
        cursor = edge.publish("hall", "seen")["cursor"]
        publisher = pool.submit(publish)
        try:
            cluster.brokers[0].kill()
            for turn in range(12):
                until(lambda goal=stored + 60: stored >= goal, 60, "messages that the dead broker lacks")
                cluster.brokers[turn % 3].start(wait=False)
                cluster.brokers[(turn + 1) % 3].kill()
                list(pool.map(join, ["sse", "ndjson", "poll"] * 40))
        finally:
            stop.set()
        publisher.result()


def test_polls_bring_many_retained_messages_in_several_responses(node):
    cursor = node.publish("hall", "seen")["cursor"]
    for number in range(5):
        node.publish(f"large/{number}", "x" * 400_000, method="PUT")
    result = add(node, "poll", kept=["hall"], added=["large/+"], retained=True, cursor=cursor)
    assert sorted(event["topic"] for event in result.start) == [f"large/{number}" for number in range(5)]


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_a_room_that_is_closed_has_its_start(node, transport):
    room = f"finished/{transport}"
    downloads.publish(node, [{"topic": room, "data": "last", "close": True}])
    # The second client finds the edge knowing that the topic is closed.
    for _ in range(2):
        assert [event.get("data") for event in add(node, transport, added=[room], last=5).start] == ["last", None]


def test_overlapping_filters_deliver_a_new_message_once(node):
    cursor = node.publish("both/1", "seen")["cursor"]
    with SSEStream(node.port, query(topic=["both/1", "both/+"], added="both/+", cursor=cursor)) as stream:
        assert [stream.kind_and_data()[0] for _ in range(2)] == ["tidings.starting", "tidings.started"]
        downloads.publish(node, [{"topic": "both/1", "data": text} for text in ("one", "two")])
        assert [stream.kind_and_data()[1] for _ in range(2)] == ["one", "two"]


@pytest.mark.parametrize("has_cursor", [True, False])
def test_an_event_source_repeats_its_url_after_any_event(node, has_cursor):
    """The start applies until it is complete, and never afterwards"""
    hall, rooms = f"repeated/{has_cursor}", [f"repeated/{has_cursor}/{number}" for number in range(8)]
    cursor = node.publish(hall, "seen")["cursor"] if has_cursor else ""
    downloads.publish(node, [{"topic": room, "data": text} for text in ("old", "last") for room in rooms], 16)
    target = query(topic=[hall, *rooms], added=rooms, last=1, cursor=cursor)

    def read(last_id):
        """Returns the messages up to `live`, and for each ID whether it is from after the start."""
        with SSEStream(node.port, target + "&notify=live", {"Last-Event-ID": last_id} if last_id else {}) as stream:
            messages, ids, has_started = [], {}, False
            while (event := stream.event())[1] != "tidings.live":
                has_started |= event[1] == "tidings.started"
                ids[event[0]] = has_started
                messages += [event[2]] if event[2] and not event[1] else []
            return sorted(messages), ids

    messages, ids = read(None)
    assert (messages, set(ids.values())) == (["last"] * 8, {False, True})
    downloads.publish(node, [{"topic": topic, "data": "new"} for topic in [hall, *rooms]])
    downloads.publish(node, [{"topic": room, "data": "newer"} for room in rooms])
    for last_id, has_started in ids.items():
        assert read(last_id)[0] == ["new"] * (9 if has_started else 1) + ["newer"] * 8


def test_with_the_cursor_of_another_cluster_only_the_kept_filters_start_again(node):
    foreign = "v1~0123456789ab~0.5"
    downloads.publish(node, [{"topic": f"foreign/{name}", "data": name} for name in "ab"])
    result = add(node, kept=["foreign/a"], added=["foreign/b"], cursor=foreign)
    gap, *events = result.missed
    assert (gap["reason"], gap["topics"], texts(events), result.start) == (
        "foreign",
        ["foreign/a"],
        {"foreign/a": ["a"]},
        [],
    )
    assert history(node, "foreign/b", foreign) == []


def test_a_history_ends_where_the_added_room_begins(node):
    downloads.publish(node, [{"topic": topic, "data": str(n)} for n in range(20) for topic in ("paged", "hall")])
    cursor = add(node, added=["paged"]).cursor
    assert history(node, "paged", cursor) == [str(n) for n in range(20)]
    downloads.publish(node, [{"topic": topic, "data": "new"} for topic in ("hall", "paged", "paged")])
    assert history(node, "paged", cursor) == [str(n) for n in range(20)]


def test_a_history_up_to_a_cursor_does_not_read_the_newer_messages():
    with Node() as node:
        node.publish("room", "old")
        cursor = node.publish("hall", "seen")["cursor"]
        node.publish("hall", "next")
        for _ in range(40):
            node.publish("room", "x" * 500_000)
        # After a restart, no message is in memory.
        node.terminate()
        node.start()
        before = node.metric("tidings_journal_read_bytes_total")
        assert history(node, "room", cursor) == ["old"]
        assert node.metric("tidings_journal_read_bytes_total") - before < 4_000_000


def test_a_websocket_is_told_to_subscribe_again_instead(node):
    with contextlib.closing(WebSocket(node.port)) as socket:
        socket.send({"op": "subscribe", "id": 1, "topics": ["a", "b"], "added": ["b"]})
        assert "another 'subscribe'" in socket.message("error")["detail"]


def test_no_cache_keeps_the_answer_because_it_depends_on_the_moment(node):
    cursor = node.publish("hall", "seen")["cursor"]
    assert "public" not in node.get(f"/v1/events?topic=hall&topic=b&added=b&cursor={cursor}")[1]["Cache-Control"]


@pytest.mark.parametrize(
    ("target", "advice"),
    [
        ("events?topic=a&added=b", "must also be listed as a topic"),
        ("events?topic=a&added=a/%23/b", "added:"),
        ("events?topic=a&added=a&consumer=billing", "cannot be combined"),
        ("events?topic=a&added=a&last=1&retained=true", "Use only one"),
        ("events?topic=a&addedCursor=v1~0123456789ab", "requires added"),
        ("events?topic=a&skipRefused=true&consumer=billing", "cannot be combined"),
        ("events?topic=a&notify=all", "notify must be"),
        ("events?topic=a&upTo=v1~0123456789ab", "only for /v1/history"),
        ("history?topic=a&upTo=3.17", "upTo: this is not a cursor"),
    ],
)
def test_mistakes(node, target, advice):
    status, _, body = node.get(f"/v1/{target}")
    assert (status, advice in json.loads(body)["detail"]) == (400, True), body


def test_a_history_up_to_any_offset(node):
    cluster, position = node.publish("bounds", "only")["cursor"].rsplit("~", 1)
    shard = position.partition(".")[0]
    assert history(node, "bounds", f"{cluster}~{shard}.{2**64 - 1}") == ["only"]
    assert history(node, "bounds", cluster) == []
    assert node.get(f"/v1/history?topic=bounds&upTo={cluster}~900.1")[0] == 503
