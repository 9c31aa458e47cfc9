"""Retention rules: one log, in which some topics are kept for longer than others."""

import json
import secrets
import threading

import pytest

from harness.access import create_token
from harness.clock import SkippingClock
from harness.cluster import Cluster, is_balanced
from harness.node import Node, until
from harness.splitting import set_rules, split
from harness.sse import SSEStream
from harness.stored import JSON, read, run, succeed
from harness.webhook_load import receiver


def publish_all(node, topics, data="x"):
    status, _, body = node.request(
        "POST", "/v1/publish", json.dumps([{"topic": topic, "data": data} for topic in topics]), JSON
    )
    assert (status, json.loads(body)["failed"]) == (200, 0)


def pages(node, query, start):
    """Returns the events and the gaps of all pages."""
    events, gaps = [], []
    while True:
        page = node.json(f"/v1/events?{query}&{start}")
        events += page["events"]
        gaps += [page["gap"]] if "gap" in page else []
        if not page["events"] and "gap" not in page:
            return events, gaps
        start = "cursor=" + page["cursor"]


def is_small(broker):
    """Twice the 4 MiB and 3% that the rule keeps, and 16 MiB that were not cleaned yet."""
    return broker.metric("tidings_journal_bytes") < 25 << 20


@pytest.fixture(scope="module")
def cluster():
    with Cluster(edges=1, shards=1, broker_options=("--retention", "30d,1MiB")) as cluster:
        set_rules(cluster.edges[0], "telemetry/#=1h,chat/#=365d:1GiB")
        yield cluster


@pytest.mark.parametrize(
    "busy, quiet", [("telemetry/1", ["orders/1", "chat/1"]), ("logs/1", ["telemetry/2", "chat/2"])]
)
def test_a_busy_neighbour_deletes_only_its_own_history(cluster, busy, quiet):
    edge = cluster.edges[0]
    for topic in [busy, *quiet]:
        edge.publish(topic, "first")

    def has_lost_its_first_message():
        edge.publish(busy, "x" * 200_000)
        return edge.json(f"/v1/events?topic={busy}&since=earliest&limit=1")["events"][0]["data"] != "first"

    until(has_lost_its_first_message, 60)
    assert [[event["data"] for event in read(edge, topic)] for topic in quiet] == [["first"], ["first"]]


def test_a_rule_keeps_messages_longer_than_the_default_and_cannot_be_forgotten():
    with Node("--shards", "1", "--retention", "1s", "--topic-retention", "chat/#=365d") as node:
        publish_all(node, ["chat/1", "other"])
        until(lambda: not read(node, "other"), 60)
        node.kill()
        for options, age in [((), "365d"), (("--topic-retention", "chat/#=30d"), "30d")]:
            node.options = ("--retention", "1s", *options)
            node.start()
            assert node.json("/v1/settings")["settings"]["topic-retention"].startswith(f"chat/#={age}")
            # If the node was killed before the removal had reached the disk, it removes the expired message again.
            until(lambda: not read(node, "other"), 60)
            assert [event["topic"] for event in read(node, "#")] == ["chat/1"]
            node.kill()


def test_a_rule_limits_the_bytes_of_each_user(tmp_path):
    secret = secrets.token_hex(32).encode()
    (tmp_path / "secret").write_bytes(secret)
    (tmp_path / "rules").write_text("users manage #, subscribe #, writes unlimited\nuser root admin\n")
    access = ("--access", str(tmp_path / "rules"), "--jwt-secret-file", str(tmp_path / "secret"))
    with Node("--shards", "1", "--topic-retention", "chat/#=365d:4KiB/user", *access) as node:

        def request(user, path, body="x" * 1000, **headers):
            return node.request(
                "POST", path, body, {"Authorization": f"Bearer {create_token(secret, user, 600)}", **headers}
            )

        batch = json.dumps(
            [{"topic": f"chat/{number}", "data": "x" * 1000} for number in range(10)]
            + [{"topic": "chat/0", "data": "small"}]
        )
        assert json.loads(request("ann", "/v1/publish", batch, **JSON)[2])["published"] == 4
        assert [
            request("ann", f"/v1/topics/chat/{name}", "", **{"Tidings-Close": "true"})[0] for name in ("new", "1")
        ] == [507, 200]
        # Its messages fill the log until they are erased.
        succeed("topics", "delete", "chat/0", "--yes", "--url", node.url, "--token", create_token(secret, "root", 600))
        for stop in (node.kill, node.terminate):
            stop()
            node.start()
            status, _, body = request("ann", "/v1/topics/chat/9")
            assert (status, b"/user' of this topic's retention rule" in body) == (507, True)
        assert (request("bob", "/v1/topics/chat/0")[0], request("ann", "/v1/topics/other")[0]) == (200, 200)


def test_rules_change_any_number_of_times_and_keep_the_order():
    with Node("--shards", "1") as node:
        topics = [f"{number}/a" for number in range(60)]
        for topic in topics:
            node.publish(topic, "x")
            set_rules(node, f"{topic[:-1]}#=forever")
        assert [event["topic"] for event in read(node, "#")] == topics
        assert node.json("/v1/cluster/shards")["planned"] == 1


def test_a_change_names_what_it_deletes_and_what_looks_wrong():
    with Node("--shards", "1") as node:

        def preview(rules):
            return run("settings", "set", "topic-retention", rules, "--dry-run", "--url", node.url).stderr

        for _ in range(10):
            publish_all(node, ["audit/1", "other"] * 500)
        assert "no stored topic matches adit/#" in (typo := preview("adit/#=1s")) and "deletes" not in typo
        assert "but its disk has room for" in preview("audit/#=1000TiB")
        until(lambda: "this deletes 5000 messages" in preview("audit/#=1s"), what="the messages to be a second old")
        set_rules(node, "audit/#=1s")
        until(lambda: len(read(node, "#")) == 5000, what="the rule to apply")
        set_rules(node, "none")
        node.kill()
        node.start()
        assert {event["topic"] for event in read(node, "#")} == {"other"}


def test_a_gap_is_true_and_a_poll_that_keeps_its_cursor_gets_it_once():
    with Node("--shards", "1", "--retention", "1s", "--topic-retention", "audit/#=365d") as node:
        before = node.json("/v1/events?topic=%23")["cursor"]
        for _ in range(5):
            publish_all(node, ["audit/1", "other"] * 200)
        until(
            lambda: not read(node, "other") and not node.json("/v1/topics?topic=other")["topics"],
            30,
            "the other topic to expire",
        )
        for filter, start, expected in [
            ("%23", "since=earliest", 0),
            ("%23", f"cursor={before}", 1),
            ("audit/%23", f"cursor={before}", 0),
        ]:
            events, gaps = pages(node, f"topic={filter}&limit=70", start)
            assert (len(events), len(gaps)) == (1000, expected), (filter, start)


def test_a_loss_before_a_split_is_told_although_its_rule_has_lost_more_since():
    with Node("--shards", "1", "--topic-retention", "brief/#=3s") as node:
        before = node.json("/v1/events?topic=%23")["cursor"]
        # The current value keeps the topic from being forgotten.
        succeed("pub", "--url", node.url, "--retain", "brief/1", "lost")
        split(node, topics="brief/#")
        publish_all(node, ["brief/2"])
        until(lambda: not read(node, "brief/2"), 30, "the messages to expire")
        publish_all(node, ["brief/1"])
        events, gaps = pages(node, "topic=kept&topic=brief/1", f"cursor={before}")
        assert (len(events), len(gaps)) == (1, 1)


def expire_between_kept_messages(node):
    publish_all(node, ["audit/1", "other"] * 3 + ["audit/1"])
    until(
        lambda: not read(node, "other") and not node.json("/v1/topics?topic=other")["topics"],
        30,
        "the other topic to expire",
    )


@pytest.mark.parametrize("kind", ["new consumer", "consumer", "group"])
def test_a_stored_reader_is_told_only_of_losses_after_its_start(kind):
    query = "topic=%23&limit=2&" + ("group=all&wait=1" if kind == "group" else "consumer=all&since=earliest&ack=auto")

    def poll():
        page = json.loads(node.get(f"/v1/events?{query}")[2] or "{}")
        positions = [event["position"] for event in page.get("events", [])]
        if kind == "group" and positions:
            assert (
                node.request("POST", "/v1/groups/all/ack?topic=%23", json.dumps({"positions": positions}), JSON)[0]
                == 204
            )
        return ["gap"] * ("gap" in page or "gaps" in page) + ["message"] * len(positions)

    def count_gaps():
        got = []
        until(lambda: got.extend(poll()) or got.count("message") == 4, 30, "the kept messages")
        return got.count("gap")

    with Node("--shards", "1", "--retention", "1s", "--topic-retention", "audit/#=365d") as node:
        if kind != "new consumer":
            assert not poll()
        if kind == "group":
            # The edge stays a member for a while after a poll, and would be given the messages before they expire.
            node.terminate()
            node.start()
        expire_between_kept_messages(node)
        if kind != "new consumer":
            reset = f"/v1/{kind}s/all/reset?since=earliest" + ("&topic=%23" if kind == "group" else "")
            until(lambda: node.request("POST", reset)[0] < 300, 30, "the reset")
        assert count_gaps() == 0
        node.terminate()
        node.start()
        expire_between_kept_messages(node)
        assert count_gaps() == 1


def test_a_webhook_is_not_told_of_losses_before_its_start():
    with (
        Node("--shards", "1", "--retention", "1s", "--topic-retention", "audit/#=365d") as node,
        receiver() as (url, accepted),
    ):
        expire_between_kept_messages(node)
        for method, count in [("POST", 4), ("PUT", 8)]:
            body = json.dumps({"url": url, "topics": ["audit/#", "other"], "since": "earliest"})
            assert node.request(method, "/v1/webhooks/all", body)[0] < 300
            until(lambda: len(accepted) >= count, 20, "the posts")
            assert [event.get("topic") for _, event in accepted] == ["audit/1"] * count


def test_a_stream_that_resumes_while_it_catches_up_is_told_of_older_losses():
    """Its cursor does not say that they were gone before it began. No message is lost or repeated."""
    with Node("--shards", "1", "--retention", "1s", "--topic-retention", "audit/#=365d") as node:
        expire_between_kept_messages(node)
        with SSEStream(node.port, "topic=%23&since=earliest") as stream:
            unbroken = [stream.message() for _ in range(4)]
        assert [kind for _, kind, _ in unbroken] == [None] * 4
        with SSEStream(node.port, "topic=%23", {"Last-Event-ID": unbroken[0][0]}) as stream:
            resumed = [stream.message() for _ in range(4)]
        assert resumed.pop(0)[1] == "tidings.gap"
        assert resumed == unbroken[1:]


@pytest.mark.parametrize("ack", [None, "auto", "explicit"])
def test_a_slow_poll_gets_its_gap_at_the_first_loss(ack):
    with Node("--shards", "1", "--retention", "1s", "--topic-retention", "audit/#=365d") as node:

        def poll(start):
            page = node.json("/v1/events?topic=%23&limit=2&" + (f"consumer=slow&ack={ack}" if ack else start))
            if ack == "explicit":
                assert (
                    node.request("POST", "/v1/consumers/slow/ack", json.dumps({"cursor": page["cursor"]}), JSON)[0]
                    == 200
                )
            return page

        page, told = poll("since=earliest"), []
        for _ in range(3):
            expire_between_kept_messages(node)
            page = poll("cursor=" + page["cursor"])
            told.append("gap" in page)
        assert any(told)


def expire_after_backlog(node, count):
    """Each of the kept messages fills a page of a group, and a webhook's queue for one request."""
    for _ in range(count):
        publish_all(node, ["audit/1"], "x" * 65536)
    publish_all(node, ["other"])
    until(
        lambda: not read(node, "other") and not node.json("/v1/topics?topic=other")["topics"],
        30,
        "the other topic to expire",
    )


def test_a_slow_group_gets_its_gap_at_the_first_loss():
    got = []

    def poll():
        page = json.loads(node.get("/v1/events?topic=%23&limit=1&group=slow&wait=1")[2] or "{}")
        positions = [event["position"] for event in page.get("events", [])]
        if positions:
            assert (
                node.request("POST", "/v1/groups/slow/ack?topic=%23", json.dumps({"positions": positions}), JSON)[0]
                == 204
            )
        got.extend(["gap"] * ("gap" in page or "gaps" in page) + ["message"] * len(positions))
        return got.count("message")

    with Node("--shards", "1", "--retention", "1s", "--topic-retention", "audit/#=365d") as node:
        assert poll() == 0
        expire_after_backlog(node, 20)
        until(lambda: poll() >= 10, 30, "half of the first backlog")
        expire_after_backlog(node, 20)
        until(lambda: poll() >= 30, 30, "half of the second backlog")
        # Each of the two losses is told before the group has passed it.
        assert got.count("gap") == 2 and got.index("gap") <= 20, got


def test_a_slow_webhook_gets_its_gap_at_the_first_loss():
    """The backlog is larger than the queue, so the webhook subscribes again on its way."""
    posted, released = threading.Event(), threading.Event()

    def answer(_):
        posted.set()
        released.wait(60)
        return 204

    with (
        Node("--shards", "1", "--retention", "1s", "--topic-retention", "audit/#=365d") as node,
        receiver(answer) as (url, accepted),
    ):
        start = node.json("/v1/events?topic=%23")["cursor"]
        expire_after_backlog(node, 100)
        assert (
            node.request(
                "POST", "/v1/webhooks/slow", json.dumps({"url": url, "topics": ["audit/#", "other"], "cursor": start})
            )[0]
            == 201
        )
        assert posted.wait(30)
        expire_after_backlog(node, 1)
        released.set()
        # A post that has timed out comes again with the same identifier.
        until(lambda: len(dict(accepted)) >= 103, 60, "the posts")
        topics = [event.get("topic") for event in dict(accepted).values()]
        # There is one gap for each of the two losses.
        assert (topics[0], topics.count(None), topics.count("audit/1")) == (None, 2, 101)


@pytest.mark.slow
def test_a_chat_outlives_a_flood():
    """The disks stay small, also while a broker is down. That broker and a new one get the chat."""
    with Cluster(edges=0, shards=1, broker_options=("--topic-retention", "chat/#=forever,telemetry/#=4MiB")) as cluster:
        leader = cluster.leader_of(0)
        away, other = [broker for broker in cluster.brokers if broker is not leader]
        away.kill()
        for number in range(300):
            publish_all(leader, [f"telemetry/{device}" for device in range(100)], "x" * 5000)
            leader.publish("chat/room", str(number))
        until(lambda: is_small(leader) and is_small(other), 60, "150 MB to shrink")
        away.start()
        cluster.wait_healthy(60)
        added = cluster.add("broker-4", "broker").start()
        succeed("settings", "set", "replace-after", "5s", "--url", other.url)
        leader.kill()
        until(lambda: is_balanced(other, [away.name, other.name, added.name]), 90, "the new broker to copy the log")
        until(lambda: is_small(away) and is_small(added), 60, "their logs to be small")
        assert [event["data"] for event in read(added, "chat/#")] == [str(number) for number in range(300)]


def test_a_reader_that_never_catches_up_is_told():
    with Node("--shards", "1", "--topic-retention", "brief=1s") as node:

        def is_told():
            nonlocal cursor
            publish_all(node, ["brief", "kept"])
            page = node.json(f"/v1/events?topic=%23&limit=1&cursor={cursor}")
            cursor = page["cursor"]
            return page.get("gap")

        cursor = node.json("/v1/events?topic=%23")["cursor"]
        for _ in range(30):
            publish_all(node, ["brief", "kept"])
        until(
            lambda: publish_all(node, ["brief", "kept"]) or len(read(node, "kept")) > len(read(node, "brief")) + 40,
            30,
            "messages to expire",
        )
        assert "skipped" not in until(is_told, 30, "a gap")


def test_another_rule_does_not_delete_an_empty_stream():
    with Node("--shards", "1", "--topic-retention", "brief=1s") as node:
        assert node.request("PUT", "/v1/streams/runs/1", "", {"Content-Type": "text/plain"})[0] == 201
        node.publish("other", "x")
        set_rules(node, "brief=1s,chat/#=365d")
        node.publish("brief", "x")
        until(lambda: not node.json("/v1/topics?topic=brief")["topics"], 30, "the node to forget what has expired")
        assert node.request("HEAD", "/v1/streams/runs/1")[0] == 200


def test_deleting_a_forgotten_topic_erases_its_expired_messages(tmp_path):
    node, clock = Node("--shards", "1", "--topic-retention", "brief/#=1s"), SkippingClock(tmp_path)
    command = node.command
    node.command = lambda: [*clock.prefix, *command()]
    with node:
        node.publish("kept", "x" * 10_000)
        node.publish("brief/ann/1", "a secret")
        until(lambda: not node.json("/v1/topics?topic=brief/%23")["topics"], 30, "the node to forget the topic")
        succeed("topics", "delete", "brief/ann/#", "--yes", "--url", node.url)
        # So small a deletion waits for an hour.
        clock.set(2 * 3600)
        until(lambda: not node.files_with(b"a secret") and not node.files_with(b"brief/ann"), 60, "the erasure")
        assert len(read(node, "kept")) == 1


def test_removed_messages_do_not_displace_others():
    with Node("--shards", "1", "--topic-retention", "chat/#=1MiB") as node:
        node.publish("chat/1", "kept")
        for _ in range(30):
            position = node.publish("chat/2", "x" * 100_000)["position"]
            assert node.request("DELETE", f"/v1/history?topic=chat/2&position={position}")[0] < 300
        assert len(read(node, "chat/1")) == 1
