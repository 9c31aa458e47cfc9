"""The Durable Streams protocol: forks."""

import concurrent.futures
import json
import pathlib
import re
import time
import unittest

from harness.node import until
from harness.durable_streams import JSON, START, TEXT, Events, StreamTest


class ForkTests(StreamTest):
    def fork(self, source, status=201, body=None, headers=None, path=None, **more):
        path = path or self.path()
        more = {name.replace("_", "-"): str(value) for name, value in more.items()}
        response = self.call("PUT", path, {"Stream-Forked-From": source, **(headers or {}), **more}, body, status)
        return path if status < 300 else response

    def test_fork(self):
        """A fork begins with the data of its source, and then both go their own ways"""
        source = self.create(body="a")
        offsets = [self.end(source), self.append(source, "b")["Stream-Next-Offset"]]
        whole, part, empty = (
            self.fork(source),
            self.fork(source, Stream_Fork_Offset=offsets[0]),
            self.fork(source, Stream_Fork_Offset=START),
        )
        self.append(source, "c")
        for path, text in [(whole, "1"), (part, "2"), (empty, "3")]:
            self.append(path, text)
        self.assertEqual([self.text(path) for path in (source, whole, part, empty)], ["abc", "ab1", "a2", "3"])
        self.assertEqual(self.text(whole, offset=offsets[0]), "b1")
        self.assertEqual(self.text(whole, offset=offsets[1]), "1")
        self.assertEqual(self.text(whole, offset=self.end(whole)), "")
        self.assertEqual(self.call("HEAD", whole)["Content-Type"], "text/plain")

    def test_repeated(self):
        """Creating the same fork again confirms it, and another one with the same name is refused"""
        source = self.create(body="a")
        offset = self.end(source)
        path = self.fork(source)
        self.append(source, "b")
        self.fork(source, 200, path=path)
        self.fork(source, 200, path=path, Stream_Fork_Offset=offset)
        self.fork(source, 409, path=path, Stream_Fork_Offset=START)
        self.fork(source, 409, path=self.create())

    def test_rejected(self):
        """Forks of missing streams, after the end, and of another type are refused"""
        source = self.create(body="a")
        self.fork(self.path(), 404)
        self.fork(source, 400, Stream_Fork_Offset="0000000000000000_9999999999999999")
        self.fork(source, 400, Stream_Fork_Offset="x")
        self.fork(source, 409, headers=JSON)
        self.call("PUT", self.path(), {**TEXT, "Stream-Fork-Offset": START}, status=400)
        self.call("PUT", self.path(), {**TEXT, "Stream-Fork-Sub-Offset": "1"}, status=400)

    def test_within_data(self):
        """A fork can begin within the data of one request"""
        source = self.create(body="abc")
        offset = self.end(source)
        self.append(source, "def")
        for sub, expected in [(0, "abc"), (1, "abcd"), (3, "abcdef")]:
            path = self.fork(source, Stream_Fork_Offset=offset, Stream_Fork_Sub_Offset=sub)
            self.assertEqual(self.text(path), expected)
            self.fork(source, 200, path=path, Stream_Fork_Offset=offset, Stream_Fork_Sub_Offset=sub)
            self.fork(source, 409, path=path, Stream_Fork_Offset=offset, Stream_Fork_Sub_Offset=2)
            self.append(path, "!")
            self.assertEqual(self.text(path), expected + "!")
        self.assertEqual(
            self.text(self.fork(source, Stream_Fork_Offset=offset, Stream_Fork_Sub_Offset=2, body="+")), "abcde+"
        )
        for sub in (4, "x", "-1"):
            self.fork(source, 400, Stream_Fork_Offset=offset, Stream_Fork_Sub_Offset=sub)
        self.fork(self.create(), 400, Stream_Fork_Sub_Offset=1)

    def test_within_messages(self):
        """In a JSON stream, the sub-offset counts the messages of one request"""
        source = self.create(JSON, "[1]")
        offset = self.end(source)
        self.append(source, "[2,3,4]", JSON)
        self.append(source, "[5]", JSON)
        for sub, expected in [(1, "[1,2]"), (3, "[1,2,3,4]")]:
            path = self.fork(source, Stream_Fork_Offset=offset, Stream_Fork_Sub_Offset=sub)
            self.assertEqual(self.text(path), expected)
        self.fork(source, 400, Stream_Fork_Offset=offset, Stream_Fork_Sub_Offset=4)

    def test_forks_of_forks(self):
        """Forks can be forked, at every position"""
        first = self.create(body="a")
        second = self.fork(first, body="b")
        third = self.fork(second, body="c")
        self.append(second, "x")
        self.assertEqual(self.text(third), "abc")
        between = self.fork(third, Stream_Fork_Offset=self.end(first))
        self.append(between, "z")
        self.assertEqual(self.text(between), "az")
        self.assertEqual(self.text(third, offset=self.end(first)), "bc")

    def test_closed_source(self):
        """A fork of a closed stream is open, and its producers start again"""
        source = self.create({**TEXT, "Stream-Closed": "true"}, "a")
        path = self.fork(source)
        self.append(path, "b", status=200, Producer_Id="p", Producer_Epoch=0, Producer_Seq=0)
        self.append(path, "", {}, Stream_Closed="true")
        self.assertEqual(self.text(path), "ab")

    def test_live(self):
        """Inherited data is returned immediately, and only the fork's own data ends the wait"""
        source = self.create(body="a")
        path = self.fork(source)
        self.assertEqual(self.text(path, offset="-1", live="long-poll"), "a")
        end = self.end(path)
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            waiting = pool.submit(self.text, path, offset=end, live="long-poll")
            time.sleep(0.2)
            self.append(source, "source")
            time.sleep(0.2)
            self.append(path, "fork")
            self.assertEqual(waiting.result(), "fork")
        stream = Events(self.port, f"{path}?offset=-1&live=sse")
        self.assertEqual(stream.next()[1], "afork")

    def test_deleted_source(self):
        """A fork keeps its data when its source is deleted, and the name of the source is reserved meanwhile"""
        first = self.create(body="a")
        second = self.fork(first, body="b")
        third = self.fork(second, body="c")
        self.call("DELETE", first, status=204)
        self.call("DELETE", second, status=204)
        for path in (first, second):
            for method, body in [("GET", None), ("HEAD", None), ("POST", "x"), ("DELETE", None)]:
                self.call(method, path, TEXT if body else {}, body, 410)
            self.call("PUT", path, TEXT, status=409)
            self.fork(path, 409)
        self.assertEqual(self.text(third), "abc")
        self.call("DELETE", third, status=204)
        for path in (first, second):
            self.read(path, 404)
            self.create(path=path)

    def test_forced_deletion(self):
        """A forced deletion frees the name although there are forks"""
        for is_deleted_before in (False, True):
            source = self.create(body="a")
            path = self.fork(source)
            if is_deleted_before:
                self.call("DELETE", source, status=204)
            self.call("DELETE", source, status=204, force="true")
            self.read(source, 404)
            self.create(body="b", path=source)
            self.assertEqual(self.text(path), "a")

    def test_deleted_while_forking(self):
        """A fork whose source is deleted at the same time has all the data, or does not exist"""
        with concurrent.futures.ThreadPoolExecutor(2) as pool:
            for _ in range(30):
                source, path = self.create(body="a"), self.path()
                forking = pool.submit(self.call, "PUT", path, {"Stream-Forked-From": source})
                pool.submit(self.call, "DELETE", source, status=204).result()
                is_created = forking.result().status == 201
                response = self.read(path, 200 if is_created else 404)
                self.assertTrue(response.body == b"a" or not is_created)

    def test_too_large(self):
        """A fork inherits up to 4 MiB, so only the beginning of a larger stream can be forked"""
        source = self.create()
        offsets = [self.append(source, str(number) * 1_000_000)["Stream-Next-Offset"] for number in range(5)]
        path = self.path()
        self.assert_problem(self.fork(source, 413, path=path), 413)
        self.read(path, 404)
        self.fork(source, path=path, Stream_Fork_Offset=offsets[3], Stream_Fork_Sub_Offset=2)
        self.assertEqual(self.text(path, offset=offsets[3]), "44")

    def test_many_large_forks(self):
        """Large forks at the same time are created whole or refused, and the memory for them is free again afterwards"""
        source = self.create()
        for _ in range(4):
            self.append(source, "x" * 1_000_000)
        paths = [self.path() for _ in range(24)]
        with concurrent.futures.ThreadPoolExecutor(len(paths)) as pool:
            statuses = list(pool.map(lambda path: self.call("PUT", path, {"Stream-Forked-From": source}).status, paths))
        for path, status in zip(paths, statuses):
            self.assertIn(
                (status, self.call("HEAD", path)["Stream-Next-Offset"]),
                [(201, self.end(source)), (429, None), (503, None)],
            )
        self.fork(source)

    def test_refused_fork(self):
        """A fork that was refused does not keep its source"""
        source, other = self.create(body="a"), self.create()
        self.fork(source, 409, path=other)
        self.call("DELETE", source, status=204)
        self.read(source, 404)

    def test_life_span(self):
        """A fork has the life span of its source, unless it has its own"""
        source = self.create({**TEXT, "Stream-TTL": "3600"}, "a")
        self.assertEqual(self.call("HEAD", self.fork(source))["Stream-TTL"], "3600")
        self.assertEqual(self.call("HEAD", self.fork(source, Stream_TTL=7200))["Stream-TTL"], "7200")
        expiry = "2099-01-01T00:00:00.000Z"
        source = self.create({**TEXT, "Stream-Expires-At": expiry}, "a")
        self.assertEqual(self.call("HEAD", self.fork(source))["Stream-Expires-At"], expiry)
        own = self.call("HEAD", self.fork(source, Stream_TTL=60))
        self.assertEqual((own["Stream-TTL"], own["Stream-Expires-At"]), ("60", None))


class NestedForkTests(StreamTest):
    fork = ForkTests.fork

    def test_long_names(self):
        """Forks with long names can be nested deeply, and all offsets of their sources remain valid"""
        path, offsets = self.create(body="x"), []
        for _ in range(70):
            offsets.append(self.end(path))
            path = self.fork(path, body="x", path=self.path().ljust(1020, "n"))
        self.assertEqual([len(self.text(path, offset=offset)) for offset in offsets], list(range(70, 0, -1)))


class SubOffsetTests(StreamTest):
    fork = ForkTests.fork

    def test_large_source(self):
        """A sub-offset at the beginning of a large stream reads only the beginning"""
        source = self.create()
        for _ in range(20):
            self.append(source, "x" * 1_000_000)

        def peak():
            return (
                int(
                    re.search(r"VmHWM:\s*(\d+) kB", pathlib.Path(f"/proc/{self.node.process.pid}/status").read_text())[
                        1
                    ]
                )
                * 1024
            )

        before = peak()
        with concurrent.futures.ThreadPoolExecutor(10) as pool:
            paths = list(
                pool.map(lambda _: self.fork(source, Stream_Fork_Offset=START, Stream_Fork_Sub_Offset=2), range(10))
            )
        self.assertLess(peak() - before, 60_000_000)
        self.assertEqual(self.text(paths[0]), "xx")

    def test_too_many_messages(self):
        """The messages of a sub-offset and those of the body count together"""
        messages = json.dumps([0] * 5001)
        self.assert_problem(
            self.fork(
                self.create(JSON, messages), 413, messages, Stream_Fork_Offset=START, Stream_Fork_Sub_Offset=5001
            ),
            413,
        )

    def test_inherited_requests(self):
        """In a fork of a fork, the sub-offset counts the messages of the source's request"""
        source = self.create(JSON, "[1,2]")
        offset = self.end(source)
        self.append(source, "[3,4]", JSON)
        path = self.fork(source, body="[5]")
        self.assertEqual(self.text(self.fork(path, Stream_Fork_Offset=offset, Stream_Fork_Sub_Offset=1)), "[1,2,3]")
        self.fork(path, 400, Stream_Fork_Offset=START, Stream_Fork_Sub_Offset=3)
        self.fork(path, 400, Stream_Fork_Offset=offset, Stream_Fork_Sub_Offset=3)


class ReplacedForkTests(StreamTest):
    shards = 16  # Only streams in different shards can have the same offsets.
    fork = ForkTests.fork

    def test_tag(self):
        """A fork does not have the ETag of an earlier one with its name, although their sources have the same offsets"""
        sources = {}
        while True:
            source = self.create(body="a")
            if (other := sources.setdefault(self.end(source), source)) != source:
                break
        path = self.fork(source)
        known = {"If-None-Match": self.read(path)["ETag"]}
        self.call("GET", path, known, status=304)
        self.call("DELETE", path, status=204)
        self.fork(other, path=path)
        self.call("GET", path, known, status=200)


class CircularForkTests(StreamTest):
    fork = ForkTests.fork

    def test_forks_of_each_other(self):
        """Two deleted streams that were forks of each other do not exist"""
        first = self.create({**TEXT, "Stream-TTL": "5"}, "a")
        second = self.fork(first, Stream_TTL=3600)
        until(lambda: self.call("HEAD", first).status == 404, 30, "the first stream to expire")
        self.fork(second, path=first)
        self.call("DELETE", second, status=204)
        self.fork(first, 409, path=second)
        self.call("DELETE", first, status=204)
        for path in (first, second):
            self.read(path, 404)
            self.create(path=path)


if __name__ == "__main__":
    unittest.main()
