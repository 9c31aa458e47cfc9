"""The Durable Streams protocol: streams that end by themselves, live reading, and streams in other protocols."""

import concurrent.futures
import datetime
import json
import subprocess
import time
import unittest
import urllib.parse

import pytest

from harness import tools
from harness.durable_streams import BYTES, JSON, START, TEXT, Events, StreamTest, names
from harness.node import until


class LifeSpanTests(StreamTest):
    def test_expiry(self):
        """A stream expires when it is neither read nor written for its time to live, or at a given time"""
        soon = datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=5)
        fixed = self.create({**TEXT, "Stream-Expires-At": soon.isoformat()}, "a")
        read, written, idle, asked = (self.create({**TEXT, "Stream-TTL": "5"}, "a") for _ in range(4))
        self.assertEqual(self.call("HEAD", idle)["Stream-TTL"], "5")
        self.assertTrue(self.call("HEAD", fixed)["Stream-Expires-At"].startswith(f"{soon:%Y-%m-%dT%H:%M}"))
        end, text = time.monotonic() + 6.2, "a"
        while time.monotonic() < end:
            time.sleep(0.2)
            self.read(read)
            self.append(written, "b")
            text += "b"
            self.call("HEAD", asked)
            self.call("GET", fixed)
        for path in (fixed, idle, asked):
            for method, body in [("HEAD", None), ("GET", None), ("POST", "x")]:
                self.call(method, path, TEXT if body else {}, body, 404)
            self.create(JSON, "[1]", path)
            self.assertEqual(self.text(path), "[1]")
        self.assertEqual(self.text(written), text)

    def test_other_protocols(self):
        """The messages of an expired stream are deleted for everybody"""
        path = self.create({**TEXT, "Stream-TTL": "5"}, "a")
        events = f"/v1/events?topic={path.removeprefix('/v1/streams/')}&since=earliest"
        self.assertEqual(len(self.fetch("GET", events).json()["events"]), 1)
        until(lambda: not self.fetch("GET", events).json()["events"], 30, "the messages of the expired stream to go")


class LiveTests(StreamTest):
    def later(self, action, *arguments):
        pool = concurrent.futures.ThreadPoolExecutor(1)
        self.addCleanup(pool.shutdown)
        return pool.submit(lambda: (time.sleep(0.3), action(*arguments)))

    def test_long_poll(self):
        """A long-poll returns existing data immediately, and otherwise waits for the next"""
        path = self.create(body="a")
        response = self.read(path, offset="-1", live="long-poll")
        self.assertEqual((response.body, response["Stream-Up-To-Date"]), (b"a", "true"))
        self.assertRegex(response["Stream-Cursor"], r"^\d+$")
        again = self.read(path, offset="-1", live="long-poll", cursor=response["Stream-Cursor"])
        self.assertGreater(int(again["Stream-Cursor"]), int(response["Stream-Cursor"]))
        for offset in (self.end(path), "now"):
            appended = self.later(self.append, path, "b")
            response = self.read(path, offset=offset, live="long-poll")
            appended.result()
            self.assertEqual((response.body, response["Stream-Next-Offset"]), (b"b", self.end(path)))
            self.assertEqual(response["Content-Type"], "text/plain")

    def test_long_poll_tag(self):
        """A long-poll that has waited has the same ETag as one that finds the data immediately"""
        path = self.create(body="a")
        offset = self.end(path)
        appended = self.later(self.append, path, "b")
        waited = self.read(path, offset=offset, live="long-poll")
        appended.result()
        self.assertEqual(waited["ETag"], self.read(path, offset=offset, live="long-poll")["ETag"])

    @pytest.mark.alone
    def test_long_poll_without_data(self):
        """A long-poll without new data ends in time, with the offset to continue from, and the connection can be used again"""
        path = self.create()
        started = time.monotonic()
        response = self.read(path, 204, offset="now", live="long-poll")
        self.assertLess(time.monotonic() - started, 4.8)
        self.assertEqual((response["Stream-Up-To-Date"], response["Stream-Next-Offset"]), ("true", START))
        self.assertRegex(response["Stream-Cursor"], r"^\d+$")
        self.append(path, "a")
        self.assertEqual(self.text(path, offset=response["Stream-Next-Offset"]), "a")

    def test_long_poll_closed(self):
        """A long-poll ends when the stream is closed, with or without data"""
        for data, status in [("", 204), ("b", 200)]:
            path = self.create(body="a")
            closed = self.later(lambda: self.append(path, data, Stream_Closed="true"))
            response = self.read(path, status, offset=self.end(path), live="long-poll")
            closed.result()
            self.assertEqual((response.body.decode(), response["Stream-Closed"]), (data, "true"))

    def events(self, path, **query):
        return Events(self.port, f"{path}?{urllib.parse.urlencode({'live': 'sse', **query})}")

    def test_events(self):
        """Server-sent events contain the existing data, what follows, and the end"""
        path = self.create(body=" a\nb\n")
        stream = self.events(path, offset="-1")
        self.assertEqual(stream.next(), ("data", " a\nb\n"))
        control = stream.control()
        self.assertEqual((control["upToDate"], control["streamNextOffset"]), (True, self.end(path)))
        self.append(path, "c\r\n\r\nevent: control\r\rdata: {}")
        self.assertEqual(stream.next(), ("data", "c\n\nevent: control\n\ndata: {}"))
        self.assertEqual(stream.control()["streamNextOffset"], self.end(path))
        self.append(path, "d", Stream_Closed="true")
        self.assertEqual(stream.next(), ("data", "d"))
        control = stream.control()
        self.assertEqual((control["streamClosed"], control["streamNextOffset"]), (True, self.end(path)))
        self.assertIsNone(stream.next(), "the response goes on after the end of the stream")

    def test_cursor_of_events(self):
        """The cursor of server-sent events is greater than the client's, and never decreases"""
        path = self.create()
        stream = self.events(path, offset="now", cursor=10**12)
        first = int(stream.control()["streamCursor"])
        self.append(path, "a")
        stream.next()
        self.assertTrue(10**12 < first <= int(stream.control()["streamCursor"]))

    def test_divided_character(self):
        """A character whose bytes are appended one by one arrives whole, also if the client connects again in between"""
        path = self.create()
        streams = []
        for byte in "😀".encode():
            streams.append(self.events(path, offset=self.end(path)))
            streams[-1].control()
            self.append(path, bytes([byte]))
            if len(streams) < 4:
                for stream in streams:
                    self.assertEqual(stream.control()["streamNextOffset"], self.end(path))
        self.assertEqual([stream.next() for stream in streams], [("data", "😀")] * 4)

    def test_events_of_closed_stream(self):
        """At the end of a closed stream, one event says so"""
        path = self.create({**TEXT, "Stream-Closed": "true"}, "a")
        for offset in ("now", self.end(path)):
            stream = self.events(path, offset=offset)
            self.assertTrue(stream.control()["streamClosed"])
            self.assertIsNone(stream.next())

    def test_events_of_json(self):
        """The data of a JSON stream is a valid array in each event"""
        path = self.create(JSON, '[{"a":\n1},2]')
        stream = self.events(path, offset="-1")
        self.assertEqual(json.loads(stream.next()[1]), [{"a": 1}, 2])
        stream.next()
        self.append(path, "[3,4]", JSON)
        found = []
        while found != [3, 4]:
            kind, data = stream.next()
            if kind == "data":
                found += json.loads(data)

    def test_events_of_binary(self):
        """Binary data is encoded, and the response says so"""
        path = self.create(BYTES, b"\0\xff\n")
        stream = self.events(path, offset="-1")
        self.assertEqual(stream.response_head["stream-sse-data-encoding"], "base64")
        self.assertEqual(stream.next()[1], "AP8K")
        self.assertIsNone(self.events(self.create(), offset="-1").response_head["stream-sse-data-encoding"])

    def test_long_stream_as_events(self):
        """A long stream arrives completely and in order while more is written"""
        path = self.create()
        pieces = [f"{number:05}".ljust(2000, ".") for number in range(900)]
        for piece in pieces[:600]:
            self.append(path, piece)
        stream = self.events(path, offset="-1")
        written = self.later(lambda: [self.append(path, piece) for piece in pieces[600:]])
        found = ""
        while len(found) < 2000 * len(pieces):
            kind, data = stream.next()
            if kind == "data":
                found += data
        written.result()
        self.assertEqual(found, "".join(pieces))


class OtherProtocolTests(StreamTest):
    def test_same_topics(self):
        """What is written here is read elsewhere, and the reverse"""
        path = self.create(JSON, '[{"n":1}]')
        topic = path.removeprefix("/v1/streams/")
        self.publish(topic, '{"n":2}', list(JSON.items()))
        self.append(path, '[{"n":3}]', JSON)
        self.assertEqual(json.loads(self.text(path)), [{"n": 1}, {"n": 2}, {"n": 3}])
        events = self.fetch("GET", f"/v1/events?topic={topic}&since=earliest").json()["events"]
        self.assertEqual([event["data"]["n"] for event in events], [1, 2, 3])
        self.append(path, "", {}, Stream_Closed="true")
        self.assertEqual(self.fetch("POST", f"/v1/topics/{topic}", body="x").status, 409)

    def test_topic_without_put(self):
        """A topic that was never created as a stream can be read like one"""
        topic = f"plain/{next(names)}"
        for text in ("one ", "two"):
            self.publish(topic, text, list(TEXT.items()))
        response = self.read(f"/v1/streams/{topic}")
        self.assertEqual((response.body, response["Content-Type"]), (b"one two", "text/plain"))
        self.assertEqual(self.call("HEAD", f"/v1/streams/{topic}", status=200)["Content-Type"], "text/plain")
        events = Events(self.port, f"/v1/streams/{topic}?offset=now&live=sse")
        self.addCleanup(events.close)
        events.control()
        self.publish(topic, "three", list(TEXT.items()))
        self.assertEqual(events.next(), ("data", "three"))

    def test_json_without_put(self):
        """The JSON messages of such a topic are read as an array"""
        topic = f"plain/{next(names)}"
        for number in (1, 2):
            self.publish(topic, str(number), list(JSON.items()))
        response = self.read(f"/v1/streams/{topic}")
        self.assertEqual((response.json(), response["Content-Type"]), ([1, 2], "application/json"))


CLIENT = """
import sys, threading
from durable_streams import DurableStream, stream
url = sys.argv[1]
handle = DurableStream.create(url, content_type="application/json", ttl_seconds=3600)
for number in range(5):
    handle.append({"n": number})
with handle.stream(live=False) as answer:
    assert [item["n"] for item in answer.read_json()] == [0, 1, 2, 3, 4]
for mode in ("long-poll", "sse"):
    received = []
    with stream(url, offset="-1", live=mode) as answer:
        for item in answer.iter_json():
            received.append(item["n"])
            if len(received) == 5:
                handle.append({"n": 5})
            if len(received) == 6:
                break
    assert received[:6] == [0, 1, 2, 3, 4, 5], received
    handle.delete()
    handle = DurableStream.create(url, content_type="application/json")
    for number in range(5):
        handle.append({"n": number})
print("complete")
"""


class OfficialClientTests(StreamTest):
    def test_client(self):
        """The protocol's Python client creates, writes, follows and deletes streams"""
        place = tools.installed("durable-streams-client", "durable-streams==0.1.0")
        done = subprocess.run(
            [place / "bin" / "python", "-c", CLIENT, f"http://127.0.0.1:{self.port}{self.path()}"],
            capture_output=True,
            text=True,
            timeout=60,
        )
        self.assertEqual((done.stdout, done.stderr), ("complete\n", ""))


if __name__ == "__main__":
    unittest.main()
