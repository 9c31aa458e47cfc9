"""Subscribers that move between transports, lose connections, or reconnect after a restart.

With several shards, a cursor has several parts.
"""

import json
import random
import threading
import time
import unittest
import urllib.parse

from harness import search
from harness.node import Node, until
from harness.subscribers import LongPollSubscriber, SSESubscriber, WebSocketSubscriber, advance_cursor
from harness.sse import SSEStream
from harness.websocket import WebSocket


def query(filters, **more):
    return urllib.parse.urlencode(
        [("topic", each) for each in filters] + list(more.items()), quote_via=urllib.parse.quote
    )


class ResumeTests(unittest.TestCase):
    def setUp(self):
        self.seed = search.seed()
        self.random = random.Random(self.seed)

    # Each function reads about `wanted` events from a cursor over its transport. Returns them with the next cursor.

    def over_sse(self, node, cursor, wanted):
        stream = SSEStream(node.port, query(["move/#"], format="json", cursor=cursor))
        events = []
        try:
            while len(events) < wanted:
                event_id, _, data = stream.event()
                if data is not None:
                    events.append(json.loads(data))
                cursor = event_id
        finally:
            stream.close()
        return events, cursor

    def over_event_source(self, node, cursor, wanted):
        """Resumes with the header that browsers send automatically."""
        stream = SSEStream(node.port, query(["move/#"], format="json"), {"Last-Event-ID": cursor})
        events = []
        try:
            while len(events) < wanted:
                event_id, _, data = stream.message()
                events.append(json.loads(data))
                cursor = event_id
        finally:
            stream.close()
        return events, cursor

    def over_long_poll(self, node, cursor, wanted):
        events = []
        while len(events) < wanted:
            status, headers, body = node.get("/v1/events?" + query(["move/#"], cursor=cursor, wait=5, limit=7))
            if status == 200:
                response = json.loads(body)
                events += response["events"]
                self.assertEqual(response["cursor"], headers["Tidings-Cursor"])
            cursor = headers["Tidings-Cursor"]
        return events, cursor

    def over_poll(self, node, cursor, wanted):
        events = []
        while len(events) < wanted:
            response = node.json("/v1/events?" + query(["move/#"], cursor=cursor, limit=9))
            events += response["events"]
            cursor = response["cursor"]
        return events, cursor

    def over_websocket(self, node, cursor, wanted):
        socket = WebSocket(node.port)
        events = []
        try:
            self.assertTrue(socket.subscribe("move/#", cursor=cursor)["resumed"])
            while len(events) < wanted:
                event = socket.message("event")
                events.append(event)
                cursor = advance_cursor(cursor, event["position"])
        finally:
            socket.close()
        return events, cursor

    def over_ndjson(self, node, cursor, wanted):
        stream = SSEStream(node.port, query(["move/#"], cursor=cursor), {"Accept": "application/x-ndjson"})
        events = []
        try:
            while len(events) < wanted:
                line = stream.read_line().strip()
                if line:
                    event = json.loads(line)
                    events.append(event)
                    cursor = advance_cursor(cursor, event["position"])
        finally:
            stream.close()
        return events, cursor

    def test_moving(self):
        """A subscriber that changes its transport, and continues with its cursor, receives one complete sequence"""
        transports = [
            self.over_sse,
            self.over_long_poll,
            self.over_websocket,
            self.over_poll,
            self.over_ndjson,
            self.over_event_source,
        ]
        with Node(shards=16) as node:
            cursor = node.json("/v1/events?" + query(["move/#"]))["cursor"]
            published = {f"move/{index}": [] for index in range(10)}
            stopped = threading.Event()

            def publish():
                number = 0
                while not stopped.is_set():
                    topic = f"move/{number % 10}"
                    node.publish(topic, str(number))
                    published[topic].append(str(number))
                    number += 1

            publisher = threading.Thread(target=publish, daemon=True)
            publisher.start()
            received = []
            try:
                for step in range(24):
                    transport = transports[step] if step < len(transports) else self.random.choice(transports)
                    events, cursor = transport(node, cursor, self.random.randrange(1, 40))
                    received += events
            finally:
                stopped.set()
                publisher.join(10)
            total = sum(map(len, published.values()))
            if len(received) < total:
                events, cursor = self.over_poll(node, cursor, total - len(received))
                received += events
            for topic, numbers in published.items():
                self.assertEqual(
                    [event["data"] for event in received if event["topic"] == topic], numbers, f"seed {self.seed}"
                )
            self.assertEqual(len(received), total, f"seed {self.seed}")
            self.assertEqual(node.json("/v1/events?" + query(["move/#"], cursor=cursor))["events"], [])

    def test_cut_at_once(self):
        """A stream that is cut again and again, at any point, loses and duplicates nothing"""
        with Node(shards=16) as node:
            subscribers = [
                SSESubscriber(node, "cut/#").start(),
                WebSocketSubscriber(node, "cut/#").start(),
                LongPollSubscriber(node, "cut/#").start(),
            ]
            stopped = threading.Event()

            def cut():
                while not stopped.is_set():
                    time.sleep(self.random.uniform(0, 0.05))
                    subscribers[0].interrupt()

            cutter = threading.Thread(target=cut, daemon=True)
            cutter.start()
            numbers = []
            try:
                # On a busy machine, the cuts take more messages.
                while len(numbers) < (600 if subscribers[0].connections > 5 else 20_000):
                    numbers.append(str(len(numbers)))
                    node.publish("cut/it", numbers[-1])
                stopped.set()
                for subscriber in subscribers:
                    until(lambda: len(subscriber.events) >= len(numbers), 20, f"{subscriber.name} to catch up")
                    self.assertEqual(
                        [data for _, _, data in subscriber.events], numbers, f"{subscriber.name}, seed {self.seed}"
                    )
            finally:
                stopped.set()
                for subscriber in subscribers:
                    subscriber.stop()
            self.assertGreater(subscribers[0].connections, 5)

    def test_restart_keeps_everything(self):
        """History, current values, consumers and idempotency keys survive a restart"""
        with Node(shards=16) as node:
            for number in range(20):
                node.publish("kept/log", str(number))
            node.publish("kept/value", "first", method="PUT")
            node.publish("kept/value", "second", method="PUT")
            first = node.publish("kept/once", "x", {"Idempotency-Key": "k"})
            node.get("/v1/events?" + query(["kept/log"], consumer="c1", since="earliest", limit=5))
            # A response counts as acknowledged a moment later.
            before = until(
                lambda: (now := node.json("/v1/consumers/c1"))["cursor"].endswith(".5") and now,
                5,
                "the consumer's position to advance",
            )
            for end in (node.kill, node.terminate):
                end()
                node.start()
                history = node.json("/v1/history?" + query(["kept/log"], limit=100))["events"]
                self.assertEqual([event["data"] for event in history], [str(number) for number in reversed(range(20))])
                self.assertEqual(node.get("/v1/topics/kept/value")[2], b"second")
                again = node.publish("kept/once", "x", {"Idempotency-Key": "k"})
                self.assertTrue(again["duplicate"])
                self.assertEqual(again["cursor"], first["cursor"])
                self.assertEqual(node.json("/v1/consumers/c1"), before)


if __name__ == "__main__":
    unittest.main()
