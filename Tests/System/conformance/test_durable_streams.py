"""The Durable Streams protocol: how streams are created, written, closed and read."""

import concurrent.futures
import json
import random
import unittest

from harness.durable_streams import BYTES, JSON, START, TEXT, StreamTest


class BasicTests(StreamTest):
    def test_create(self):
        """PUT creates a stream once, confirms it, and refuses other properties"""
        path = self.path()
        response = self.call("PUT", path, TEXT, status=201)
        self.assertEqual(response["Content-Type"], "text/plain")
        self.assertEqual(response["Location"], f"http://127.0.0.1{path}")
        self.assertEqual(response["Stream-Next-Offset"], START)
        self.call("PUT", path, {"Content-Type": "TEXT/plain; charset=utf-8"}, status=200)
        self.call("PUT", path, JSON, status=409)
        self.call("PUT", path, {**TEXT, "Stream-TTL": "60"}, status=409)
        self.assertEqual(self.call("PUT", self.path(), status=201)["Content-Type"], "application/octet-stream")

    def test_other_path(self):
        """The path of the protocol's own examples is the same stream"""
        path = self.create(body="a")
        self.assertEqual(self.text(path.replace("/streams/", "/stream/")), "a")

    def test_append_and_read(self):
        """Data is read from the beginning, and from every offset that an append has returned"""
        path = self.create(body="first")
        offsets = [self.end(path)] + [self.append(path, text)["Stream-Next-Offset"] for text in ("second", "third")]
        self.assertEqual(offsets, sorted(set(offsets)))
        for start, expected in [
            (None, "firstsecondthird"),
            ("-1", "firstsecondthird"),
            (offsets[0], "secondthird"),
            (offsets[1], "third"),
            (offsets[2], ""),
        ]:
            response = self.read(path, **({"offset": start} if start else {}))
            self.assertEqual(response.body.decode(), expected)
            self.assertEqual(response["Stream-Next-Offset"], offsets[2])
            self.assertEqual(response["Stream-Up-To-Date"], "true")
            self.assertEqual(response["Content-Type"], "text/plain")

    def test_missing(self):
        """Requests to a stream that does not exist are answered with 404"""
        path = self.path()
        for method, body in [("GET", None), ("HEAD", None), ("DELETE", None), ("POST", "x")]:
            self.call(method, path, TEXT if body else {}, body, 404)
        for mode in ("long-poll", "sse"):
            self.read(path, 404, offset="now", live=mode)

    def test_delete(self):
        """A stream that is created again after its deletion is empty, and other protocols no longer deliver the old data either"""
        path = self.create(body="old")
        topic = path.removeprefix("/v1/streams/")
        self.append(path, "", TEXT, Stream_Closed="true")
        self.call("DELETE", path, status=204)
        self.read(path, 404)
        self.call("DELETE", path, status=404)
        self.assertEqual(self.fetch("GET", f"/v1/events?topic={topic}&since=earliest").json()["events"], [])
        self.assertEqual(
            self.fetch("GET", "/v1/events?topic=runs/%2B&since=earliest&limit=1000").body.count(f'"{topic}"'.encode()),
            0,
        )
        self.assertEqual(self.fetch("GET", f"/v1/history?topic={topic}").json()["events"], [])
        self.create(JSON, "[]", path)
        self.assertEqual(self.text(path), "[]")
        self.append(path, "1", JSON)
        self.assertEqual(self.text(path), "[1]")
        self.assertEqual(
            [event["data"] for event in self.fetch("GET", f"/v1/events?topic={topic}&since=earliest").json()["events"]],
            [1],
        )

    def test_rejected(self):
        """Requests with missing or invalid parts are rejected with an explanation"""
        path = self.create(body="x")
        for headers, body in [
            (TEXT, ""),
            ({}, "x"),
            ({**TEXT, "Producer-Id": "p"}, "x"),
            ({**TEXT, "Producer-Id": "p", "Producer-Epoch": "0", "Producer-Seq": "x"}, "x"),
            ({**TEXT, "Producer-Id": "", "Producer-Epoch": "0", "Producer-Seq": "0"}, "x"),
            ({**TEXT, "Producer-Id": "p", "Producer-Epoch": "0", "Producer-Seq": str(2**53)}, "x"),
        ]:
            self.assert_problem(self.call("POST", path, headers, body), 400)
        for query in [
            "offset=",
            "offset=a&offset=b",
            "offset=0,1",
            "offset=0%201",
            "live=long-poll",
            "live=sse",
            "offset=-1&live=x",
            f"offset={START[:-1]}",
        ]:
            self.assert_problem(self.call("GET", f"{path}?{query}"), 400)
        for value in ["abc", "-1", "+60", "00060", "60.5", "1e3"]:
            self.call("PUT", self.path(), {**TEXT, "Stream-TTL": value}, status=400)
        self.call("PUT", self.path(), {**TEXT, "Stream-Expires-At": "tomorrow"}, status=400)
        self.call(
            "PUT", self.path(), {**TEXT, "Stream-TTL": "1", "Stream-Expires-At": "2099-01-01T00:00:00Z"}, status=400
        )
        self.assertEqual(self.text(path, offset="-1", foo="bar"), "x")

    def test_whole_text(self):
        """`live=stream` sends a text from its beginning until it is closed, and 204 if nothing is being written"""
        path = self.create(body="one ")
        parts = []
        with concurrent.futures.ThreadPoolExecutor() as pool:
            readers = [pool.submit(self.fetch, "GET", f"{path}?live=stream") for _ in range(3)]
            for number in range(20):
                parts.append(f"{number} ")
                self.append(path, parts[-1])
            self.append(path, "end", {**TEXT, "Stream-Closed": "true"})
            for reader in readers:
                response = reader.result(20)
                self.assertEqual(
                    (response.status, response["Content-Type"], response.body.decode()),
                    (200, "text/plain", "one " + "".join(parts) + "end"),
                )
        self.call("GET", f"{path}?live=stream", status=204)
        self.call("GET", f"{self.path()}?live=stream", status=204)
        self.assertIn(
            "JSON messages",
            self.assert_problem(self.call("GET", f"{self.create(JSON, '[1]')}?live=stream"), 400)["detail"],
        )

    def test_content_type(self):
        """Data of another type is refused, and the type is compared without case and parameters"""
        path = self.create()
        self.append(path, "a", {"Content-Type": "TEXT/Plain; charset=utf-8"})
        self.append(path, "{}", JSON, 409)
        self.assertEqual(self.text(path), "a")

    def test_now(self):
        """offset=now skips what exists"""
        for headers, body, empty in [(TEXT, "old", ""), (JSON, "[1,2]", "[]"), (TEXT, None, "")]:
            path = self.create(headers, body)
            response = self.read(path, offset="now")
            self.assertEqual(response.body.decode(), empty)
            self.assertEqual((response["Stream-Up-To-Date"], response["Cache-Control"]), ("true", "no-store"))
            self.assertEqual(response["Stream-Next-Offset"], self.end(path))
            self.append(path, "3", headers)
            self.assertEqual(self.text(path, offset=response["Stream-Next-Offset"]), "[3]" if headers is JSON else "3")

    def test_sequence(self):
        """Stream-Seq must increase, byte by byte"""
        for first, second, status in [
            ("001", "002", 204),
            ("002", "001", 409),
            ("2", "10", 409),
            ("09", "10", 204),
            ("1", "1", 409),
            ("a", "B", 409),
        ]:
            path = self.create()
            self.append(path, "a", Stream_Seq=first)
            self.append(path, "b", status=status, Stream_Seq=second)

    def test_binary(self):
        """Every byte is returned as it was sent"""
        data = bytes(range(256)) * 400
        path = self.create(BYTES)
        self.append(path, data[:70000], BYTES)
        self.append(path, data[70000:], BYTES)
        self.assertEqual(self.read(path).body, data)

    def test_pages(self):
        """A long stream is read in several responses"""
        path = self.create(BYTES)
        pieces = [random.randbytes(300_000) for _ in range(12)]
        for piece in pieces:
            self.append(path, piece, BYTES)
        offset, found, responses = "-1", b"", 0
        while True:
            response = self.read(path, offset=offset)
            found += response.body
            responses += 1
            offset = response["Stream-Next-Offset"]
            if response["Stream-Up-To-Date"]:
                break
        self.assertGreater(responses, 2)
        self.assertEqual(found, b"".join(pieces))

    def test_entity_tags(self):
        """An unchanged response is not sent twice, and closing changes it"""
        path = self.create(body="a")
        tag = self.read(path)["ETag"]
        self.assertEqual(self.call("GET", path, {"If-None-Match": tag}, status=304).body, b"")
        self.call("GET", path, {"If-None-Match": '"other"'}, status=200)
        self.append(path, "", {}, Stream_Closed="true")
        closed = self.call("GET", path, {"If-None-Match": tag}, status=200)
        self.assertEqual(closed["Stream-Closed"], "true")
        self.call("GET", path, {"If-None-Match": closed["ETag"]}, status=304)

    def test_concurrent_writers(self):
        """Appends at the same time are all stored, each as a whole"""
        path = self.create()
        texts = [f"<{number}>" for number in range(60)]
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda text: self.append(path, text), texts))
        self.assertEqual(sorted(self.text(path).replace("><", "> <").split()), sorted(texts))


class ExtremeTests(StreamTest):
    def test_large_numbers(self):
        """No number in a request is too large for an answer"""
        path = self.create(body="a")
        for number in (10**10, 2**53 - 1, 2**63 - 1, 2**63, 2**64 - 200, 2**64 - 1, 2**64):
            self.read(path, 400, timeout=number)
            self.assertRegex(self.read(path, offset="-1", live="long-poll", cursor=number)["Stream-Cursor"], r"^\d+$")
            self.call("PUT", self.path(), {**TEXT, "Stream-TTL": str(number)}, status=400)
        self.read(path, 400, offset="9999999999999999_9999999999999999")
        self.read(self.create({**TEXT, "Stream-TTL": str(2**32 - 1)}))
        self.call("HEAD", self.create({**TEXT, "Stream-Expires-At": "9999-12-31T23:59:59-23:59"}), status=200)
        self.append(path, "b", status=200, Producer_Id="p", Producer_Epoch=2**53 - 1, Producer_Seq=0)
        self.append(path, "c", status=403, Producer_Id="p", Producer_Epoch=0, Producer_Seq=2**53 - 1)


class ClosedTopicTests(StreamTest):
    def test_closed_after_deletion(self):
        """A topic that is deleted and then closed without a message is an empty, closed stream"""
        path = self.path()
        topic = path.removeprefix("/v1/streams/")
        self.publish(topic, "a")
        self.call("DELETE", path, status=204)
        self.publish(topic, "", [("Tidings-Close", "true")])
        for method in ("HEAD", "GET"):
            response = self.call(method, path, status=200)
            self.assertEqual((response.body, response["Stream-Closed"]), (b"", "true"))
        self.call("PUT", path, TEXT, "b", 409)


class JSONTests(StreamTest):
    def test_messages(self):
        """Each element of an array is one message, and each read returns an array"""
        for bodies, expected in [
            (['{"a": 1}'], [{"a": 1}]),
            (["[1,2]", "3", "[[4,5]]", "[[[6]]]"], [1, 2, 3, [4, 5], [[6]]]),
            (['"x"', "null", "true", " [ 1 , {} ] "], ["x", None, True, 1, {}]),
        ]:
            path = self.create(JSON)
            for body in bodies:
                self.append(path, body, {"Content-Type": "application/json; charset=utf-8"})
            self.assertEqual(json.loads(self.text(path)), expected)

    def test_invalid(self):
        """Invalid JSON and empty arrays are rejected, but a stream can be created with an empty array"""
        path = self.create(JSON, "[]")
        for body in ("[]", " [ ] ", "{", "[1,]", "x"):
            self.append(path, body, JSON, 400)
        self.assertEqual(self.text(path), "[]")

    def test_offsets(self):
        """Reading continues between the messages of different requests"""
        path = self.create(JSON, "[1,2]")
        offset = self.end(path)
        self.append(path, "[3,4]", JSON)
        self.assertEqual(self.text(path, offset=offset), "[3,4]")

    def test_refused_as_a_whole(self):
        """A request with several messages is stored completely or not at all"""
        path = self.create(JSON, "[1]")
        self.call("PUT", path, JSON, "[2,3]", 200)
        self.append(path, "[4]", JSON, Stream_Seq="5")
        self.append(path, "[5,6,7]", JSON, 409, Stream_Seq="5")
        self.assertEqual(self.text(path), "[1,4]")

    def test_too_large(self):
        """An array is refused if it has too many messages, or if their records would be too large"""
        self.assert_problem(self.append(self.create(JSON), json.dumps([0] * 10_001), JSON, None), 413)
        path = self.create(JSON, path=self.path().ljust(1000, "x"))
        self.assert_problem(self.append(path, json.dumps([0] * 5000), JSON, None), 413)
        self.assertEqual(self.text(path), "[]")

    def test_pages(self):
        """A response never ends in the middle of an array that was appended together"""
        path = self.create(JSON)
        for _ in range(3):
            self.append(path, json.dumps(["x" * 7000] * 100), JSON)
        self.assertEqual(len(self.read(path).json()), 200)


class ClosingTests(StreamTest):
    def test_close(self):
        """A closed stream accepts nothing more, and says so everywhere"""
        path = self.create(body="a")
        end = self.end(path)
        self.assertIsNone(self.read(path)["Stream-Closed"])
        for _ in range(2):
            response = self.call("POST", path, {"Stream-Closed": "true", **JSON}, "", 204)
            self.assertEqual((response["Stream-Closed"], response["Stream-Next-Offset"]), ("true", end))
        for headers in ({}, {"Stream-Closed": "true"}):
            response = self.append(path, "b", {**TEXT, **headers}, 409)
            self.assertEqual((response["Stream-Closed"], response["Stream-Next-Offset"]), ("true", end))
        self.assertEqual(self.call("HEAD", path)["Stream-Closed"], "true")
        for query in ({}, {"offset": end}, {"offset": "now"}):
            response = self.read(path, **query)
            self.assertEqual((response["Stream-Closed"], response["Stream-Next-Offset"]), ("true", end), query)
        for offset in (end, "now"):
            response = self.read(path, 204, offset=offset, live="long-poll")
            self.assertEqual(
                (response["Stream-Closed"], response["Stream-Up-To-Date"], response["Stream-Next-Offset"]),
                ("true", "true", end),
            )
        self.call("PUT", path, TEXT, status=409)
        self.call("PUT", path, {**TEXT, "Stream-Closed": "true"}, status=200)
        self.call("DELETE", path, status=204)

    def test_close_with_data(self):
        """The last data and the end are written together"""
        path = self.create(body="a")
        response = self.append(path, "b", Stream_Closed="TRUE")
        self.assertEqual(response["Stream-Closed"], "true")
        read = self.read(path)
        self.assertEqual(
            (read.body, read["Stream-Closed"], read["Stream-Next-Offset"]),
            (b"ab", "true", response["Stream-Next-Offset"]),
        )
        self.assertEqual(self.text(self.create({**TEXT, "Stream-Closed": "true"}, "all")), "all")
        self.append(self.path(), "", {}, 404, Stream_Closed="true")
        self.append(self.create(), "", TEXT, 400, Stream_Closed="yes")


class ProducerTests(StreamTest):
    def send(self, path, body, epoch, sequence, status, name="p", headers=TEXT, **more):
        return self.append(
            path, body, headers, status, Producer_Id=name, Producer_Epoch=epoch, Producer_Seq=sequence, **more
        )

    def test_repeated(self):
        """A repeated request has no effect"""
        path = self.create()
        response = self.send(path, "a", 0, 0, 200)
        self.assertEqual((response["Producer-Epoch"], response["Producer-Seq"]), ("0", "0"))
        self.send(path, "b", 0, 1, 200)
        for number in (0, 1):
            response = self.send(path, "other", 0, number, 204)
            self.assertEqual((response["Producer-Seq"], response["Stream-Next-Offset"]), ("1", self.end(path)))
        self.send(path, "c", 0, 0, 200, "q")
        self.assertEqual(self.text(path), "abc")

    def test_order(self):
        """Missing requests, earlier epochs and epochs that do not begin at 0 are refused"""
        path = self.create()
        response = self.send(path, "x", 0, 2, 409)
        self.assertEqual((response["Producer-Expected-Seq"], response["Producer-Received-Seq"]), ("0", "2"))
        self.send(path, "a", 0, 0, 200)
        response = self.send(path, "x", 0, 2, 409)
        self.assertEqual((response["Producer-Expected-Seq"], response["Producer-Received-Seq"]), ("1", "2"))
        self.send(path, "x", 1, 1, 400)
        self.send(path, "b", 1, 0, 200)
        self.assertEqual(self.send(path, "x", 0, 1, 403)["Producer-Epoch"], "1")
        self.assertEqual(self.text(path), "ab")

    def test_many_producers(self):
        """A producer is remembered however many others write after it"""
        path = self.create()
        for number in range(300):
            self.send(path, "a", 0, 0, 200, f"p{number}")
        self.send(path, "a", 0, 0, 204, "p0")

    def test_arrays(self):
        """A repeated array has no effect, whatever it contains"""
        path = self.create(JSON)
        self.send(path, "[1,2]", 0, 0, 200, headers=JSON)
        self.send(path, "[3,4,5]", 0, 0, 204, headers=JSON)
        self.send(path, "[]", 0, 1, 400, headers=JSON)
        self.send(path, "[6]", 0, 1, 200, headers=JSON)
        self.assertEqual(self.text(path), "[1,2,6]")

    def test_closing(self):
        """The request that has closed the stream can be repeated, and no other one"""
        path = self.create()
        self.send(path, "a", 0, 0, 200)
        self.assertEqual(self.send(path, "b", 0, 1, 200, Stream_Closed="true")["Stream-Closed"], "true")
        self.assertEqual(self.send(path, "other", 0, 1, 204, Stream_Closed="true")["Stream-Closed"], "true")
        for number, name in [(0, "p"), (2, "p"), (0, "q")]:
            self.assertEqual(self.send(path, "c", 0, number, 409, name)["Stream-Closed"], "true")
        path = self.create()
        self.send(path, "a", 1, 0, 200)
        self.send(path, "", 1, 1, 204, Stream_Closed="true")
        self.send(path, "", 1, 1, 204, Stream_Closed="true")
        self.send(path, "x", 0, 5, 403)
        self.assertEqual(self.text(path), "a")


if __name__ == "__main__":
    unittest.main()
