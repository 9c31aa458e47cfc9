"""One request that publishes its body piece by piece, while it arrives."""

import json
import random
import unittest

from harness.sse import SSEStream
from harness.node_test import NodeTest
from harness.upload import Upload


class PublishingBodies(NodeTest):
    options = ("--max-message", "64KiB")

    def events(self, topic):
        events = self.fetch("GET", f"/v1/history?topic={topic}&limit=1000").json()["events"]
        return [event for event in reversed(events) if "data" in event]

    def data(self, topic):
        return [event["data"] for event in self.events(topic)]

    def follow(self, topic):
        stream = SSEStream(self.port, f"topic={topic}&format=json").wait_for_start()
        self.addCleanup(stream.close)
        return stream

    def next(self, stream):
        return json.loads(stream.message()[2])

    def test_pieces_arrive_at_once(self):
        """Subscribers get every piece while the request is still being sent, and the topic is closed at its end"""
        stream = self.follow("runs/live")
        with Upload(self.port, "runs/live", "chunks") as upload:
            for word in ("The ", "answer ", "is ", "42."):
                upload.piece(word)
                self.assertEqual(self.next(stream)["data"], word)
            response = upload.end()
        self.assertEqual(response.status, 200, response)
        self.assertEqual(response.json()["messages"], 4)
        self.assertEqual(self.fetch("POST", "/v1/topics/runs/live", body="more").status, 409)

    def test_tiny_pieces(self):
        """Any division of the body gives the same text, and no character is divided between two messages"""
        generator = random.Random(7)
        text = "".join(generator.choice("aé€😀\n") for _ in range(3000))
        rest, size = text.encode(), 0
        with Upload(self.port, "runs/tiny", "chunks") as upload:
            while rest:
                size = generator.randint(1, 9)
                upload.piece(rest[:size])
                rest = rest[size:]
            self.assertEqual(upload.end().status, 200)
        parts = self.data("runs/tiny")
        self.assertEqual("".join(parts), text)
        self.assertGreater(len(parts), 1)

    def test_large_chunks(self):
        """A chunk that is larger than a message may be becomes several messages"""
        text = "é" * 150_000
        with Upload(self.port, "runs/large", "chunks") as upload:
            upload.piece(text)
            self.assertEqual(upload.end().status, 200)
        self.assertEqual("".join(self.data("runs/large")), text)

    def test_lines(self):
        """Each line becomes one message, also the last one without a line break"""
        with Upload(self.port, "runs/lines", "lines") as upload:
            for piece in ("one\r\nt", "wo\n", "\nfour"):
                upload.piece(piece)
            self.assertEqual(upload.end().json()["messages"], 4)
        self.assertEqual(self.data("runs/lines"), ["one", "two", "", "four"])

    def test_json_lines(self):
        """Lines of NDJSON are published as JSON"""
        with Upload(self.port, "runs/json", "lines", [("Content-Type", "application/x-ndjson")]) as upload:
            upload.piece('{"token":"a"}\n[1]\n')
            self.assertEqual(upload.end().status, 200)
        self.assertEqual(self.data("runs/json"), [{"token": "a"}, [1]])

    def test_events(self):
        """The events of an SSE stream, such as the response of a model, keep their types"""
        with Upload(self.port, "runs/events", "events", [("Content-Type", "text/event-stream")]) as upload:
            upload.piece('event: delta\ndata: {"text":"He')
            upload.piece('llo"}\n\n: comment\n\ndata: [DONE]\n\n')
            self.assertEqual(upload.end().json()["messages"], 2)
        events = self.events("runs/events")
        self.assertEqual([event["data"] for event in events], [{"text": "Hello"}, "[DONE]"])
        self.assertEqual(events[0]["type"], "delta")

    def test_interrupted(self):
        """If the producer disappears, subscribers are told, and the topic stays open"""
        stream = self.follow("runs/cut")
        upload = Upload(self.port, "runs/cut", "chunks")
        upload.piece("half an ans")
        self.assertEqual(self.next(stream)["data"], "half an ans")
        upload.close()
        self.assertEqual(self.next(stream)["type"], "tidings.interrupted")
        self.publish("runs/cut", "wer")
        self.assertEqual(self.next(stream)["data"], "wer")

    def test_open(self):
        """Tidings-Close: false leaves the topic open"""
        for text in ("a", "b"):
            with Upload(self.port, "runs/open", "chunks", [("Tidings-Close", "false")]) as upload:
                upload.piece(text)
                self.assertEqual(upload.end().status, 200)
        self.assertEqual(self.data("runs/open"), ["a", "b"])

    def test_whole_body(self):
        """A body with a Content-Length is divided in the same way, and can be larger than a message"""
        lines = [str(number) * 100 for number in range(900)]
        response = self.fetch("POST", "/v1/topics/runs/whole", [("Tidings-Split", "lines")], "\n".join(lines))
        self.assertEqual((response.status, response.json()["messages"]), (200, 900))
        self.assertEqual(self.data("runs/whole"), lines)

    def test_refusals(self):
        """Requests that cannot work are refused before the body is sent"""
        self.publish("runs/closed", "x", [("Tidings-Close", "true")])
        for headers, status in (
            ([("Tidings-Split", "words")], 400),
            ([("Tidings-Split", "lines"), ("Idempotency-Key", "k")], 400),
        ):
            with self.subTest(headers):
                self.assert_problem(self.fetch("POST", "/v1/topics/runs/bad", headers, "a\nb"), status)
        self.assert_problem(self.fetch("POST", "/v1/publish", [("Tidings-Split", "lines")], "x"), 400)
        with Upload(self.port, "runs/closed", "chunks") as upload:
            self.assert_problem(upload.response(), 409)
        with Upload(self.port, "runs/malformed", "chunks") as upload:
            upload.piece("a")
            upload.send(b"not a chunk\r\n")
            self.assert_problem(upload.response(), 400)
        with Upload(self.port, "runs/long", "lines") as upload:
            upload.piece("x" * 40_000)
            upload.piece("x" * 40_000)
            self.assert_problem(upload.response(), 413)


if __name__ == "__main__":
    unittest.main()
