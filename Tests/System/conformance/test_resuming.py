"""Resuming with cursors: gaps, named consumers, changes of the transport, and retention."""

import json
import time

from harness.node import until
from harness.node_test import NodeTest
from harness.sse import LINES, SSEStream, HTTPStream, merge_cursors, offsets_of
from harness.wire import fetch
from test_publishing import CURSOR, JSON

FOREIGN = "v1~0123456789ab~0.5"


class Resuming(NodeTest):
    shards = 16  # With several shards, a cursor has several parts.

    def events(self, query, headers=(), **more):
        response = self.fetch("GET", f"/v1/events?{query}", headers, **more)
        self.assertEqual(response.status, 200, response)
        return response.json()

    def data(self, query):
        return [event["data"] for event in self.events(query)["events"]]

    # -- Gaps

    def test_gaps_of_cursors(self):
        """A cursor from another cluster or from the future is reported as a gap. Then reading continues with the available events"""
        self.publish("gap/a", "first")
        mine = self.events("topic=gap/a")["cursor"]
        cluster = mine.split("~")[1]
        shard = self.publish("gap/a", "second")["position"].split(".")[0]
        future = f"v1~{cluster}~{shard}.900000"
        for name, cursor, reason, data in (
            ("foreign", FOREIGN, "foreign", ["first", "second"]),
            ("future", future, "future", []),
        ):
            with self.subTest(f"poll {name}"):
                page = self.events(f"topic=gap/a&cursor={cursor}")
                self.assertEqual(page["gap"]["reason"], reason)
                self.assertEqual(page["gap"]["from"], cursor)
                self.assertRegex(page["gap"]["to"], CURSOR)
                self.assertEqual([event["data"] for event in page["events"]], data)
                self.assertNotIn("gap", self.events(f"topic=gap/a&cursor={page['cursor']}"))
            with self.subTest(f"long-poll {name}"):
                response = self.fetch("GET", f"/v1/events?topic=gap/a&cursor={cursor}&wait=5")
                self.assertEqual((response.status, response.json()["gap"]["reason"]), (200, reason))
            with (
                self.subTest(f"stream {name}"),
                SSEStream(self.port, "topic=gap/a", {"Last-Event-ID": cursor}) as stream,
            ):
                kind, text = stream.kind_and_data()
                self.assertEqual(kind, "tidings.gap")
                gap = json.loads(text)
                self.assertEqual((gap["reason"], gap["from"]), (reason, cursor))
                self.assertEqual([stream.kind_and_data()[1] for _ in data], data)
                self.publish("gap/b", "not subscribed")
                resumed = stream.id
                self.assertIn(cluster, resumed)
            with self.subTest(f"lines {name}"), HTTPStream(self.port, f"topic=gap/a&cursor={cursor}", LINES) as stream:
                self.assertEqual(json.loads(stream.read_line())["gap"]["reason"], reason)

    # -- Consumers

    def test_consumers(self):
        """A named consumer's position advances automatically, or when it is acknowledged"""
        base = "consumer=worker-1&topic=jobs/%23"
        self.assertEqual(self.events(base)["events"], [])
        for index in range(4):
            self.publish("jobs/a", str(index))
        self.assertEqual(self.data("consumer=worker-1&limit=2"), ["0", "1"])
        until(lambda: self.place("worker-1", "jobs/a") >= 2, 5, "the automatic acknowledgement")
        self.assertEqual(self.data("consumer=worker-1"), ["2", "3"])
        self.assertEqual(self.data("consumer=worker-1"), [])
        self.assertEqual(self.data("consumer=worker-2&topic=jobs/%23&since=earliest&ack=explicit"), list("0123"))
        page = self.events("consumer=worker-2&ack=explicit&limit=3")
        self.assertEqual(
            [event["data"] for event in page["events"]], list("012"), "unacknowledged events must be returned again"
        )
        response = self.fetch("POST", "/v1/consumers/worker-2/ack", JSON, json.dumps({"cursor": page["cursor"]}))
        self.assertEqual(response.status, 200, response)
        self.assertEqual(response.json()["cursor"], page["cursor"])
        self.assertEqual(self.data("consumer=worker-2&ack=explicit"), ["3"])
        self.assert_problem(self.fetch("GET", "/v1/events?consumer=worker-2&topic=other"), 409)
        self.assert_problem(self.fetch("GET", "/v1/events?consumer=unheard-of"), 404)
        listed = self.fetch("GET", "/v1/consumers").json()["items"]
        self.assertLessEqual({"worker-1", "worker-2"}, {each["name"] for each in listed})
        shown = self.fetch("GET", "/v1/consumers/worker-2").json()
        self.assertEqual((shown["name"], shown["topics"], shown["cursor"]), ("worker-2", ["jobs/#"], page["cursor"]))
        self.assertEqual(self.fetch("DELETE", "/v1/consumers/worker-2").status, 204)
        self.assert_problem(self.fetch("GET", "/v1/consumers/worker-2"), 404)
        self.assert_problem(self.fetch("DELETE", "/v1/consumers/worker-2"), 404)
        for body, status in (
            ("", 400),
            ("{}", 400),
            ('{"cursor":"x"}', 400),
            ('{"cursor":5}', 400),
            (json.dumps({"cursor": FOREIGN}), 409),
        ):
            self.assert_problem(self.fetch("POST", "/v1/consumers/worker-1/ack", JSON, body), status)
        self.assert_problem(
            self.fetch("POST", "/v1/consumers/unheard-of/ack", JSON, json.dumps({"cursor": page["cursor"]})), 404
        )

    def place(self, name, topic):
        cursor = self.fetch("GET", f"/v1/consumers/{name}").json()["cursor"]
        total = self.events(f"topic={topic}&since=earliest")["events"]
        shard = total[0]["position"].split(".")[0]
        offset = offsets_of(cursor).get(int(shard), 0)
        return sum(1 for event in total if int(event["position"].split(".")[1]) <= offset)

    def test_consumer_streams(self):
        """A stream of a consumer starts where the previous one ended"""
        with SSEStream(self.port, "consumer=streamer&topic=flow/%23") as stream:
            for index in range(5):
                self.publish("flow/a", str(index))
            self.assertEqual([stream.kind_and_data()[1] for _ in range(5)], list("01234"))
            until(lambda: self.place("streamer", "flow/a") == 5, 5, "the automatic acknowledgement")
        self.publish("flow/a", "5")
        with SSEStream(self.port, "consumer=streamer") as stream:
            self.assertEqual(stream.kind_and_data()[1], "5")
        with SSEStream(self.port, "consumer=careful&topic=flow/%23&since=earliest&ack=explicit") as stream:
            self.assertEqual([stream.kind_and_data()[1] for _ in range(6)], list("012345"))
        time.sleep(1.2)
        self.assertEqual(self.data("consumer=careful&ack=explicit"), list("012345"))

    def test_moving_between_transports(self):
        """A subscriber that changes its transport, and continues with its cursor, receives one complete sequence"""
        cursor = self.events("topic=move/%23")["cursor"]
        seen, sent = [], 0

        def publish(count):
            nonlocal sent
            for _ in range(count):
                self.publish(f"move/{sent % 4}", str(sent))
                sent += 1

        for _ in range(4):
            publish(3)
            with SSEStream(self.port, "topic=move/%23", {"Last-Event-ID": cursor}) as stream:
                seen += [stream.kind_and_data()[1] for _ in range(3)]
                cursor = stream.id
            publish(3)
            response = self.fetch("GET", f"/v1/events?topic=move/%23&wait=5&cursor={cursor}").json()
            seen += [event["data"] for event in response["events"]]
            cursor = response["cursor"]
            publish(3)
            with HTTPStream(self.port, f"topic=move/%23&cursor={cursor}", LINES) as stream:
                for _ in range(3):
                    event = json.loads(stream.read_line())
                    seen.append(event["data"])
                    cursor = merge_cursors(cursor, f"{cursor.split('~')[0]}~{cursor.split('~')[1]}~{event['position']}")
            publish(3)
            page = self.events(f"topic=move/%23&cursor={cursor}")
            seen += [event["data"] for event in page["events"]]
            cursor = page["cursor"]
        self.assertEqual(sorted(map(int, seen)), list(range(sent)))
        for topic in range(4):
            own = [int(each) for each in seen if int(each) % 4 == topic]
            self.assertEqual(own, sorted(own))


class Retention(NodeTest):
    # Segments and snapshots have at least 1 MiB, and two of each are kept.
    options = ("--retention", "1h,1MiB", "--shards", "1")

    def test_expired(self):
        """For a cursor older than the retained events, reading starts with a gap that says how much is missing. Then the remaining events follow"""
        first = self.publish("old", "first")["cursor"]
        body = "x" * 50_000
        for _ in range(200):
            self.publish("old", body)

        def expired():
            self.publish("old", body)
            page = fetch(self.port, "GET", f"/v1/events?topic=old&cursor={first}").json()
            return page if "gap" in page else None

        page = until(expired, 15, "retention to delete the first events")
        gap = page["gap"]
        # The gap begins at the cursor, or later if some of the events could still be read while the others were deleted.
        self.assertEqual(gap["reason"], "expired")
        self.assertGreaterEqual(int(gap["from"].rsplit(".", 1)[1]), int(first.rsplit(".", 1)[1]))
        self.assertRegex(gap["to"], CURSOR)
        self.assertGreater(int(gap["to"].rsplit(".", 1)[1]), int(first.rsplit(".", 1)[1]))
        if "skipped" in gap:
            self.assertGreater(gap["skipped"], 0)
        with SSEStream(self.port, f"topic=old&cursor={first}") as stream:
            kind, text = stream.kind_and_data()
            self.assertEqual((kind, json.loads(text)["reason"]), ("tidings.gap", "expired"))
            self.publish("old", "very last")
            while stream.kind_and_data()[1] != "very last":
                pass
        self.assertNotIn("gap", fetch(self.port, "GET", "/v1/events?topic=old&since=earliest").json())
