"""One bad message stops nothing else: a webhook or a group gives it up, and an operator sends it again."""

import contextlib
import json
import subprocess
import threading

import pytest

from harness.advice import advice
from harness.cluster import Cluster
from harness.guarded import ADMIN, GuardedNode, bearer
from harness.node import BINARY, Node, until
from harness.users import TestWithUsers, basic
from harness.webhook_load import receiver
from harness.websocket import WebSocket

JSON = {"Content-Type": "application/json"}


def call(node, method, path, status, headers=None, **fields):
    code, _, body = node.request(method, path, json.dumps(fields) if fields else None, headers)
    assert code == status, body
    return json.loads(body or "null")


def failures(node, headers=None):
    """Oldest first."""
    return node.json("/v1/history?topic=$tidings/failures&limit=1000", headers)["events"][::-1]


def run(node, *words):
    return subprocess.run([BINARY, *words, "--url", node.url], check=True, text=True, stdout=subprocess.PIPE).stdout


def report(node, number, bad):
    """Each of 200 devices sends one reading."""
    readings = [{"topic": f"devices/{device}", "data": "garbage" if device == bad else number} for device in range(200)]
    assert node.request("POST", "/v1/publish", json.dumps(readings))[0] == 200


@pytest.mark.parametrize("status", [400, 500])
def test_one_bad_device_among_200(status):
    """199 devices stay current. The readings of the other one go to the failures with the receiver's answer, and arrive after their repair"""

    def newest():
        return {event["topic"]: event["data"] for _, event in accepted}

    # Several brokers would soon move a leader, and a webhook may then repeat messages.
    with (
        receiver(lambda event: (status, "not a number") if event["data"] == "garbage" else 204) as (url, accepted),
        Cluster(brokers=1, edges=1, shards=2) as cluster,
    ):
        node = cluster.edges[0]
        call(node, "POST", "/v1/webhooks/fleet", 201, url=url, topics=["devices/#"], attempts=3)
        for number in range(1000):
            report(node, number, bad=7 if number < 3 else None)
            until(
                lambda: sum(value == number for value in newest().values()) >= 199,
                30,
                "the readings of the other devices",
            )
            if newest().get("devices/7") == number:
                break
        assert [event["data"] for _, event in accepted if event["topic"] == "devices/7"] == list(range(3, number + 1))

        found = failures(node)
        assert [
            (event["data"], event["properties"]["failed-topic"], event["properties"]["failed-webhook"])
            for event in found
        ] == [("garbage", "devices/7", "fleet")] * 3
        assert found[0]["properties"]["failed-reason"] == f"The receiver answered with status {status}. not a number"
        advised = until(lambda: advice(run(node, "status"), "dead-letters"), 20, "the note in the status")
        assert "not a number" in run(node, *advised)
        until(
            lambda: (shown := call(node, "GET", "/v1/webhooks/fleet", 200))["givenUp"] == 3 and shown["state"] == "ok",
            20,
            "the webhook's state",
        )

        assert "not a number" in call(node, "POST", f"/v1/dead-letters/{found[0]['position']}", 409)["detail"]
        run(node, "dead-letters", "resend", found[0]["position"], "--data", "21 degrees")
        repaired = accepted[-1][1]
        assert (repaired["topic"], repaired["data"], repaired["position"]) == (
            "devices/7",
            "21 degrees",
            found[0]["properties"]["failed-position"],
        )
        assert "properties" not in repaired
        run(node, "dead-letters", "discard", found[1]["position"])
        assert failures(node) == found[2:]
        call(node, "POST", f"/v1/dead-letters/{found[0]['position']}", 404)


@pytest.mark.slow
@pytest.mark.parametrize("status, others", [(400, "device-{}"), (500, "device-{}"), (400, "eve")])
def test_one_device_with_many_topics(tmp_path, status, others):
    """Its bad readings are more than the webhook's queue holds. The other devices go on, also behind the same gateway"""

    def publish(user, topics, data):
        readings = json.dumps([{"topic": topic, "data": data} for topic in topics])
        assert node.request("POST", "/v1/publish", readings, bearer(user), timeout=60)[0] == 200

    def given_up():
        return call(node, "GET", "/v1/webhooks/fleet", 200, ADMIN)["givenUp"]

    def report_and_wait():
        count = len(accepted) + 20
        for device in range(20):
            publish(others.format(device), [f"devices/{device}"], "good")
        until(lambda: len(accepted) >= count, 30, "the readings of the other devices")

    with (
        receiver(lambda event: 204 if event["data"] == "good" else status) as (url, accepted),
        GuardedNode(tmp_path, rules="users publish devices/#") as node,
    ):
        call(node, "POST", "/v1/webhooks/fleet", 201, ADMIN, url=url, topics=["devices/#"], attempts=2)
        for first in range(0, 400, 40):
            publish("eve", [f"devices/eve/{number}" for number in range(first, first + 40)], "x" * 20_000)
        until(lambda: report_and_wait() or given_up() >= (400 if status == 400 else 5), 90, "the failures")
        report_and_wait()


def test_a_crash_after_giving_up():
    """The webhook tries the message again, because its stored cursor is before it. The failures have it once"""
    with receiver(lambda event: 400 if event["data"] == "bad" else 204) as (url, accepted), Node() as node:
        call(node, "POST", "/v1/webhooks/all", 201, url=url, topics=["news"], attempts=2)
        node.publish("news", "bad")
        until(lambda: failures(node), 20, "the failure")
        node.kill()
        node.start()
        node.publish("news", "good")
        until(lambda: accepted, 20, "the next message")
        assert len(failures(node)) == 1


@pytest.mark.parametrize("status", [400, 401, 500, 503])
def test_a_receiver_that_is_down(status):
    """It loses nothing and skips nothing, however few attempts a message has"""
    is_up = threading.Event()
    with receiver(lambda _: 204 if is_up.is_set() else status) as (url, accepted), Node() as node:
        for number in range(3):
            node.request(
                "POST",
                "/v1/publish",
                json.dumps([{"topic": f"devices/{device}", "data": number} for device in range(5)]),
            )
        call(node, "POST", "/v1/webhooks/fleet", 201, url=url, topics=["devices/#"], attempts=2, since="earliest")
        until(
            lambda: node.metric('tidings_webhook_attempts_total{result="failed"}') >= 20,
            60,
            "four attempts for each topic",
        )
        is_up.set()
        until(lambda: len(dict(accepted)) == 15, 60, "all messages")
        assert failures(node) == []
        assert all(
            [event["data"] for event in dict(accepted).values() if event["topic"] == f"devices/{device}"] == [0, 1, 2]
            for device in range(5)
        )


@pytest.mark.parametrize("status, bad, size", [(400, 20, 500_000), (500, 1, 500_000), (500, 1, 6_000_000)])
def test_a_backlog_behind_a_bad_message(status, bad, size):
    """It is larger than the memory of the webhook. The other topics go on, and the good part of it arrives in order"""
    count = 10_000_000 // size + 2
    with (
        receiver(lambda event: status if event["data"].startswith("bad") else 204) as (url, accepted),
        Node("--shards", "1", "--max-message", "8MiB") as node,
    ):
        for number in range(count):
            node.publish("camera", f"{'bad' if number < bad else number} " + "x" * size)
        call(node, "POST", "/v1/webhooks/all", 201, url=url, topics=["#"], attempts=3, since="earliest")

        def pictures():
            return [int(event["data"].split()[0]) for _, event in accepted if event["topic"] == "camera"]

        until(lambda: node.publish("door", "open") and len(pictures()) >= count - bad, 60, "the good pictures")
        assert pictures() == list(range(bad, count))
        until(lambda: any(event["topic"] == "door" for _, event in accepted), 20, "the other topic")


def test_skipping():
    """A webhook names the message that fails, and a command gives it up. A webhook for the failures that refuses it too causes no loop"""
    with receiver(lambda event: 500 if event["data"] == "bad" else 204) as (url, accepted), Node() as node:
        call(node, "POST", "/v1/webhooks/all", 201, url=url, topics=["news", "$tidings/failures"], attempts=0)
        call(node, "POST", "/v1/webhooks/all/skip", 409)
        position = node.publish("news", "bad")["position"]
        node.publish("news", "good")
        for topic, at in [("news", position), ("$tidings/failures", None)]:
            error = until(
                lambda: (
                    (shown := call(node, "GET", "/v1/webhooks/all", 200))["failedAttempts"]
                    and shown["lastError"]["topic"] == topic
                    and shown["lastError"]
                ),
                20,
                topic,
            )
            assert at in (error["position"], None)
            run(node, "webhooks", "skip", "all")
        until(lambda: call(node, "GET", "/v1/webhooks/all", 200)["givenUp"] == 2, 20, "both messages")
        assert [event["data"] for _, event in accepted] == ["good"] and len(failures(node)) == 1


def test_batches_and_headers():
    """A batch has a line for each message, and the headers of the webhook. One that is refused is halved until the bad message is alone"""
    requests = []

    def answer(headers, body):
        if b"garbage" in body:
            return 400
        requests.append((headers, body.decode().splitlines()))
        return 204

    lines = [f"room,device={number % 50} celsius={number}" if number != 700 else "garbage" for number in range(1000)]
    with receiver(answer, is_raw=True) as (url, _), Node() as node:
        node.request(
            "POST",
            "/v1/publish",
            json.dumps(
                [
                    {"topic": f"devices/{number % 50}", "data": line, "datacontenttype": "text/plain"}
                    for number, line in enumerate(lines)
                ]
            ),
        )
        run(
            node,
            "webhooks",
            "add",
            "influx",
            url,
            "devices/#",
            "--since",
            "earliest",
            "--format",
            "data",
            "--batch",
            "500",
            "--attempts",
            "2",
            "--header",
            "Authorization: Token abc",
        )
        until(lambda: sum(len(got) for _, got in requests) == 999, 60, "all good lines")
        received = [line for _, got in requests for line in got]
        assert all(
            [line for line in received if f"={device} c" in line] == [line for line in lines if f"={device} c" in line]
            for device in range(50)
        )
        assert len(requests) < 60 and max(len(got) for _, got in requests) == 500
        assert {(headers["Authorization"], headers["Content-Type"]) for headers, _ in requests} == {
            ("Token abc", "text/plain; charset=utf-8")
        }
        assert [event["data"] for event in failures(node)] == ["garbage"]
        shown = call(node, "PUT", "/v1/webhooks/influx", 200, format="standard")
        assert shown["headers"] == ["Authorization"] and "abc" not in json.dumps(shown)

        node.publish("devices/1", '{\n"a": 1}', JSON)
        headers, got = until(
            lambda: next((request for request in requests if any('"data":{' in line for line in request[1])), None),
            20,
            "the event",
        )
        assert (headers["Content-Type"], headers["Authorization"], all(json.loads(line)["topic"] for line in got)) == (
            "application/x-ndjson",
            "Token abc",
            True,
        )
        for wrong in [{"Host": "other"}, {"webhook-id": "1"}, {"A": "1\r\nB: 2"}, {"A B": "1"}]:
            assert node.request("PUT", "/v1/webhooks/influx", json.dumps({"headers": wrong}))[0] == 400


def test_a_job_that_kills_its_workers():
    """Its attempts are counted across nodes. Sent again, it reaches only its own group"""

    def poll(node, group, wait):
        is_poisonous = group == "printers" and not is_repaired
        options = f"ackWait={1 if is_poisonous else 60}&attempts=3&limit=5&wait={wait}"
        status, _, body = node.get(f"/v1/events?group={group}&topic=jobs/%23&{options}")
        events = json.loads(body)["events"] if status == 200 else []
        if done := [event["position"] for event in events if event["data"] != "poison" or not is_poisonous]:
            call(node, "POST", f"/v1/groups/{group}/ack?topic=jobs/%23", 204, positions=done)
        return [event["data"] for event in events]

    def work(group, count):
        """A good job comes again if a busy machine delays its acknowledgement. So it counts only once."""
        got = []

        def counted():
            return sorted([*(set(got) - {"poison"}), *(job for job in got if job == "poison")])

        until(
            lambda: got.extend(poll(cluster.edges[len(got) % 2], group, 2)) or len(counted()) >= count,
            60,
            f"{count} deliveries",
        )
        return counted()

    is_repaired = False
    with Cluster(brokers=1, edges=2, shards=2) as cluster:
        node = cluster.edges[0]
        assert poll(node, "printers", 1) == poll(node, "audit", 1) == []
        for text in ["first", "poison", "last"]:
            node.publish("jobs/a", text)
        assert work("audit", 3) == ["first", "last", "poison"]
        assert work("printers", 5) == ["first", "last", "poison", "poison", "poison"]
        [failure] = until(lambda: failures(node), 20, "the failure")
        assert (failure["data"], failure["properties"]["failed-group"], failure["properties"]["failed-attempts"]) == (
            "poison",
            "printers",
            "3",
        )
        assert poll(node, "printers", 2) == []
        is_repaired = True
        call(cluster.edges[1], "POST", f"/v1/dead-letters/{failure['position']}", 204)
        assert work("printers", 1) == ["poison"]
        assert poll(node, "printers", 1) == poll(node, "audit", 1) == failures(node) == []


def test_the_neighbours_of_a_job_that_kills_its_worker():
    """They lose their leases with it each time, and are not given up"""

    def work():
        with contextlib.closing(WebSocket(node.port)) as socket:
            socket.send(
                {"op": "subscribe", "id": "w", "group": "printers", "topic": "jobs", "limit": 10, "attempts": 3}
            )
            socket.message("subscribed")
            for text in jobs:
                node.publish("jobs", text)
            jobs.clear()
            while len(done) < 9 and (event := socket.message("event"))["data"] != "poison":
                socket.send({"op": "ack", "id": "w", "position": event["position"]})
                done.add(event["data"])
        return len(done) == 9

    jobs, done = ["poison", *"123456789"], set()
    with Node("--shards", "1") as node:
        until(work, 60, "the good jobs")
        assert [event["data"] for event in until(lambda: failures(node), 20, "the failure")] == ["poison"]


class WorkerWithAccessRulesTests(TestWithUsers):
    def test_giving_up(self):
        """A worker gives up a message that its group has delivered, once, with a reason and within its limit on writes. Only administrators see and resend it"""
        node, ann, bob = (
            self.start("user ann admin, publish #\nuser bob subscribe jobs/#, writes 1MiB/h\n"),
            basic("ann"),
            basic("bob"),
        )
        poll, fail = "/v1/events?group=printers&topic=jobs/%23&wait=", "/v1/groups/printers/fail?topic=jobs/%23"
        secret = node.publish("secret", "x", ann)["position"]
        earlier = node.publish("jobs/0", "before the group", ann)["position"]
        assert node.get(poll + "1", bob)[0] == 204
        node.publish("jobs/1", "x" * 600_000, ann)
        [job] = node.json(poll + "30", bob)["events"]
        call(node, "POST", fail, 404, bob, topic="jobs/0", position=earlier)
        call(node, "POST", fail, 400, bob, topic="secret", position=secret)
        call(node, "POST", fail, 404, bob, topic="jobs/1", position=secret)
        call(node, "POST", fail.replace("printers", "others"), 404, bob, topic="jobs/1", position=job["position"])
        call(node, "POST", fail, 204, bob, topic="jobs/1", position=job["position"], reason="out of paper")
        call(node, "POST", fail, 404, bob, topic="jobs/1", position=job["position"])
        [failure] = failures(node, ann)
        assert (failure["properties"]["failed-reason"], failure["properties"]["failed-owner"]) == (
            "out of paper",
            "user:bob",
        )
        assert node.get("/v1/history?topic=$tidings/failures", bob)[0] == 403
        call(node, "POST", f"/v1/dead-letters/{failure['position']}", 403, bob)
        call(node, "POST", f"/v1/dead-letters/{failure['position']}", 204, ann)
        assert node.json(poll + "30", bob)["events"] == [job]

        def give_up_another():
            node.publish("jobs/1", "x" * 600_000, ann)
            status, _, body = node.get(poll + "30", bob)
            if status != 200:
                return status
            named = {"topic": "jobs/1", "position": json.loads(body)["events"][0]["position"]}
            return node.request("POST", fail, json.dumps(named), bob)[0]

        assert 429 in (give_up_another() for _ in range(5))
