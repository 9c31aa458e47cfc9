"""Webhooks post every message, each topic in order, signed, whatever their receivers and the nodes do."""

import contextlib
import json
import os
import subprocess
import threading
import time

import pytest

from harness import tools
from harness.clients import website
from harness.documents import blocks
from harness.node import BINARY, ROOT, Node, free_port, until
from harness.users import TestWithUsers, basic
from harness.webhook_load import SlowReceiver, publish_steadily, receiver
from harness.websocket import WebSocket


def call(node, method, name, status, headers=None, **fields):
    code, _, body = node.request(
        method, f"/v1/webhooks/{name}", json.dumps(fields) if method in ("POST", "PUT") else None, headers
    )
    assert code == status, body
    return json.loads(body or "null")


def wait_for(node, name, condition, headers=None):
    return until(
        lambda: (shown := call(node, "GET", name, 200, headers)) and condition(shown) and shown,
        20,
        f"the state of {name}",
    )


def data(accepted):
    """What a receiver processes that ignores known identifiers."""
    return [event["data"] for event in dict(accepted).values()]


def test_the_receiver_of_the_guide(tmp_path):
    """The library of Standard Webhooks accepts the signatures, and refuses those with another secret"""
    python = tools.installed("standard-webhooks", "standardwebhooks==1.1.0") / "bin" / "python"
    program, port = (
        next(block for block in blocks(ROOT / "docs/guides/webhooks.md") if block.words == ["receiver.py"]),
        free_port(),
    )
    output = tmp_path / "output"
    with Node("--shards", "2") as node, open(output, "w") as sink:
        secret = call(node, "POST", "orders", 201, url=f"http://127.0.0.1:{port}/events", topics=["orders/#"])["secret"]
        command = [python, "-u", "-c", "\n".join(program.lines).replace("8000", str(port))]
        with subprocess.Popen(command, env=os.environ | {"WEBHOOK_SECRET": secret}, stdout=sink) as process:
            try:
                node.publish("orders/1", '{"tea": "grün"}', {"Content-Type": "application/json"})
                until(lambda: output.read_text() == "orders/1 {'tea': 'grün'}\n", 20, "the verified message")
                assert call(node, "PUT", "orders", 200, newSecret=True)["secret"] != secret
                node.publish("orders/1", "refused")
                wait_for(node, "orders", lambda shown: "401" in shown.get("lastError", {}).get("reason", ""))
            finally:
                process.kill()


@pytest.mark.parametrize("source", ["backup", "directory"])
def test_gaps_and_backups(tmp_path, source):
    """A restored webhook continues where it was. Its receiver and its state tell of messages that retention has deleted"""
    is_up = threading.Event()
    with receiver(lambda _: 204 if is_up.is_set() else 503) as (url, accepted):
        with Node("--shards", "1", "--retention", "1h,2MiB", data=str(tmp_path / "directory")) as node:
            call(node, "POST", "bulk", 201, url=url, topics=["news"])
            node.publish("news", "lost")
            until(
                lambda: node.publish("filler", "x" * 900_000) and not node.json("/v1/history?topic=news")["events"],
                60,
                "retention",
            )
            node.publish("news", "kept", {"Tidings-Close": "true"})
            subprocess.run([BINARY, "backup", tmp_path / "backup", "--url", node.url], check=True)
        subprocess.run(
            [BINARY, "restore", "--replace", "--data", tmp_path / "data", "--shards", "2", "--yes", tmp_path / source],
            check=True,
        )
        is_up.set()
        with Node(data=str(tmp_path / "data")) as node:
            shown = wait_for(node, "bulk", lambda shown: shown["delivered"] == 2)
            assert (shown["gaps"], shown["state"], node.metric("tidings_webhook_gaps_total")) == (1, "ok", 1)
            assert [event.get("type") for _, event in accepted] == ["tidings.gap", None, "tidings.closed"]
            assert (accepted[0][1]["data"]["reason"], accepted[1][1]["data"], len(dict(accepted))) == (
                "expired",
                "kept",
                3,
            )


def test_a_refused_message():
    """The rest of its topic waits for a message that the receiver refuses. What other topics have delivered meanwhile is not posted again"""

    def status(event):
        if event["data"] != "refused" or is_repaired.is_set():
            return 204
        until(lambda: "other" in data(accepted), 60, "the other topic")
        return 500

    is_repaired = threading.Event()
    # The first message is accepted while others wait, so the webhook then makes two requests at once.
    messages = [("a", "first"), ("b", "refused"), ("b", "later"), ("c", "other")]
    with receiver(status) as (url, accepted), Node("--shards", "1") as node:
        for topic, text in messages:
            node.publish(topic, text)
        call(node, "POST", "all", 201, url=url, topics=["#"], since="earliest")
        assert wait_for(node, "all", lambda shown: shown["failedAttempts"] >= 3)["state"] == "failing"
        is_repaired.set()
        wait_for(node, "all", lambda shown: shown["delivered"] == 4 and shown["state"] == "ok")
        assert [event["data"] for _, event in accepted] == ["first", "other", "refused", "later"]


def test_a_growing_lag_is_not_ok():
    """A webhook whose receiver is too slow is lagging, although no attempt fails, until it has caught up"""
    is_fast = threading.Event()
    with receiver(lambda _: (is_fast.wait(1), 204)[1]) as (url, accepted), Node("--shards", "1") as node:
        call(node, "POST", "slow", 201, url=url, topics=["news"])
        node.request("POST", "/v1/publish", json.dumps([{"topic": "news", "data": number} for number in range(100)]))
        shown = wait_for(node, "slow", lambda shown: shown["state"] != "ok")
        assert (shown["state"], shown["failedAttempts"], shown["lagSeconds"] >= 10) == ("lagging", 0, True)
        is_fast.set()
        wait_for(node, "slow", lambda shown: shown["state"] == "ok")
        assert data(accepted) == list(range(100))


def test_messages_expire_while_they_wait():
    """A slow receiver does not get messages long after their time to live"""
    with receiver(lambda _: (time.sleep(1), 204)[1]) as (url, accepted), Node("--shards", "1") as node:
        call(node, "POST", "slow", 201, url=url, topics=["news"])
        node.request(
            "POST", "/v1/publish", json.dumps([{"topic": "news", "data": number, "ttl": "5s"} for number in range(100)])
        )
        node.publish("news", "last")
        until(lambda: "last" in data(accepted), 60, "the last message")
        assert len(accepted) < 25


def test_a_receiver_with_few_workers():
    """A receiver that refuses more than four requests at once is not overloaded again after each wait"""

    def status(_):
        if not workers.acquire(blocking=False):
            return 429
        time.sleep(0.01)
        workers.release()
        return 204

    workers = threading.Semaphore(4)
    with receiver(status) as (url, accepted), Node("--shards", "1") as node:
        node.request(
            "POST", "/v1/publish", json.dumps([{"topic": f"news/{number}", "data": number} for number in range(600)])
        )
        call(node, "POST", "few", 201, url=url, topics=["news/#"], since="earliest")
        until(lambda: len(dict(accepted)) == 600, 60, "all messages")
        assert node.metric('tidings_webhook_attempts_total{result="failed"}') < 40


def test_occasional_errors():
    """A receiver that fails once in 400 requests keeps getting many at once"""

    def refuses(_):
        at_once.append(slow.running)
        return len(at_once) % 400 == 0

    at_once = []
    with SlowReceiver(0.1, refuses) as slow, Node("--shards", "1") as node:
        publish_steadily(node, 500, 100_000, 1_900)
        call(node, "POST", "load", 201, url=slow.url, topics=["load/#"], since="earliest")
        until(lambda: len(slow.lags) == 1_900, 60, "all messages")
        assert max(at_once[-200:]) > 16 and not slow.too_early


def test_more_than_the_queue_holds():
    """A backlog that is larger than the memory of a webhook arrives once and in order"""
    texts = [f"{number:03}" + "x" * 100_000 for number in range(120)]
    with receiver() as (url, accepted), Node("--shards", "4") as node:
        for number, text in enumerate(texts):
            node.publish(f"large/{number % 6}", text)
        call(node, "POST", "all", 201, url=url, topics=["#"], since="earliest")
        wait_for(node, "all", lambda shown: shown["delivered"] >= len(texts))
        for topic in range(6):
            assert [int(event["data"][:3]) for _, event in accepted if event["topic"] == f"large/{topic}"] == list(
                range(topic, 120, 6)
            )


def test_only_stored_messages():
    """A webhook posts connects if nodes store them. A filter whose messages are not stored is refused, with the option that causes it"""
    with receiver() as (url, accepted):
        with Node("--shards", "1", "--unstored", "cursors/#") as node:
            call(node, "POST", "all", 201, url=url, topics=["#", "$tidings/access"])
            assert (
                "--client-events stored"
                in call(node, "POST", "clients", 409, url=url, topics=["$tidings/clients"])["detail"]
            )
            assert "unstored" in call(node, "PUT", "all", 409, topics=["news", "cursors/+"])["detail"]
        with Node("--shards", "1", "--client-events", "stored") as node:
            call(node, "POST", "clients", 201, url=url, topics=["$tidings/#"])
            with contextlib.closing(WebSocket(node.port)):
                until(lambda: [event["event"] for event in data(accepted)] == ["connected"], 10, "the event")


def test_each_field_is_checked():
    """A webhook takes the largest value of each field. A wrong value is refused with what is wrong, and creates nothing"""
    largest = {
        "topics": [f"t/{number}" for number in range(32)],
        "headers": {f"X-a_{number}": "v" for number in range(15)} | {"n" * 128: "v ~" * 682},
        "batch": 10_000,
        "attempts": 1000,
    }
    wrong = {
        "'url' must": [{"url": url} for url in (1, "ftp://a/", "http://a/ b", "http://a/é", "http://a/" + "x" * 2040)],
        "'topics' must": [{"topics": topics} for topics in ("a", [], ["a", 1], [*largest["topics"], "more"])],
        "'headers' must": [{"headers": []}, {"headers": largest["headers"] | {"More": "v"}}],
        "name of a header": [{"headers": {name: "v"}} for name in ("", "a b", "a:", "é", "n" * 129)],
        "Tidings sets": [{"headers": {name: "v"}} for name in ("Host", "content-length", "Webhook-Id")],
        "printable ASCII": [{"headers": {"A": value}} for value in (1, "", "a\r\nB: c", "\x7f", "v" * 2049)],
        "'batch' must": [{"batch": batch} for batch in (0, 10_001, "1")],
        "'attempts' must": [{"attempts": attempts} for attempts in (-1, 1001)],
        "'format' must": [{"format": 1}],
        "either 'since' or 'cursor'": [{"since": ""}, {"since": 1}, {"since": "earliest", "cursor": "x"}],
        "true or false": [{"newSecret": "yes"}, {"release": 1}],
        "Unknown field": [{"topic": "a"}],
    }
    with receiver() as (url, _), Node() as node:

        def create(change):
            status, _, body = node.request("POST", "/v1/webhooks/w", json.dumps({"url": url, "topics": ["a"]} | change))
            return status, json.loads(body).get("detail")

        for text, changes in wrong.items():
            for change in changes:
                status, detail = create(change)
                assert status == 400 and text in detail, change
        assert node.json("/v1/webhooks")["items"] == []
        assert create(largest) == (201, None)


class BadReceiverTests(TestWithUsers):
    def test_only_their_own_webhooks_wait(self):
        """Receivers that hang or redirect delay neither other webhooks nor signing in, and an administrator sees why and repairs them"""
        node, admin, released = self.start("user ann admin, publish #\n"), basic("ann"), threading.Event()
        self.addCleanup(released.set)
        with (
            receiver() as (url, accepted),
            receiver(lambda _: released.wait() and 500) as (hanging, _),
            website(lambda _: (307, {"Location": url}, "")) as redirecting,
        ):
            for name, target in [
                *((f"hangs-{number:02}", hanging) for number in range(20)),
                ("moved", redirecting.url),
                ("works", url),
            ]:
                call(node, "POST", name, 201, admin, url=target, topics=["news"])
            call(node, "POST", "works", 409, admin, url=url, topics=["news"])
            call(node, "POST", "events", 201, admin, url=url, topics=["$tidings/access"])
            node.publish("news", "first", admin)
            # Changed rules do not apply to webhooks, and are a system event.
            self.replace("rules", "user ann admin, publish #\nuser bob publish news\n")
            until(
                lambda: (
                    node.request("POST", "/v1/topics/news", "second", basic("bob") | {"Content-Type": "text/plain"})[0]
                    == 200
                ),
                10,
                "the new rules",
            )
            until(
                lambda: (
                    {event["topic"] for _, event in accepted} == {"news", "$tidings/access"}
                    and "second" in data(accepted)
                ),
                10,
                "the posts",
            )
            call(node, "DELETE", "events", 204, admin)
            # The node reads for a webhook like a client, but nobody can find or disconnect it, and its end is no disconnect.
            assert node.json("/v1/clients", admin)["items"] == []
            assert (
                'tidings_disconnects_total{reason="connection-closed"} 0\n' in node.get("/metrics", admin)[2].decode()
            )

            moved = wait_for(
                node, "moved", lambda shown: shown["state"] == "failing" and shown["lagSeconds"] > 0, admin
            )
            assert "307" in moved["lastError"]["reason"] and "secret" not in moved
            assert 'tidings_webhooks_failing{shard="0"} 1\n' in node.get("/metrics", admin)[2].decode()
            page = node.json("/v1/webhooks?search=hangs&limit=19", admin)
            assert [
                item["name"] for item in node.json(f"/v1/webhooks?search=hangs&after={page['next']}", admin)["items"]
            ] == ["hangs-19"]

            def news():
                return [event["data"] for _, event in accepted if event["topic"] == "news"]

            assert news() == ["first", "second"]
            call(node, "PUT", "hangs-00", 200, admin, url=url)
            until(lambda: news() == ["first", "second"] * 2, 10, "the posts to the new URL")
            call(node, "PUT", "moved", 200, admin, url=url, since="latest")
            node.publish("news", "third", admin)
            until(lambda: news()[4:] == ["third"] * 3, 10, "the posts after the skipped ones")
            assert node.terminate(10) == 0
