"""A job shows its work with the Python library, and nothing that goes wrong with that harms the job."""

import asyncio
import concurrent.futures
import threading
import time
import unittest

from harness.node import Node, until
from harness.node_test import NodeTest
from harness.python_client import PATIENCE, Retries, lossy_proxy, tidings


def ending(client, topic):
    *_, run = client.read_run(topic, start_within=PATIENCE)
    return run


def wait_for_progress(client, topic, value):
    next(run for run in client.read_run(topic, start_within=PATIENCE) if run.progress == value)


class JobTests(NodeTest):
    def setUp(self):
        self.retries = Retries(self)
        self.client = self.enterContext(tidings.Client(self.node.url))

    def test_progress(self):
        """Python: a job reports as often as it likes, and readers get five reports per second at most, and always the last"""
        began = time.monotonic()
        with self.client.write_run("often") as run:
            run.progress(0)
            wait_for_progress(self.client, "often", 0)
            for step in range(1, 20_001):
                run.progress(step)
            run.write(tidings.Piece("result", "report.pdf"))
        seconds = time.monotonic() - began
        result = ending(self.client, "often")
        self.assertEqual((result.state, result.progress, run.error), ("complete", 20_000, None))
        self.assertIn(tidings.Piece("result", "report.pdf"), result.pieces)
        self.assertLessEqual(len(result.pieces), 5 * seconds + 3)

    def test_endings(self):
        """Python: a job fails with its own exception, and counts as stopped only if it has asked whether it should stop"""
        with self.assertRaises(tidings.RunError), self.client.write_run("failed"):
            raise tidings.RunError("Out of paper.")
        with self.client.write_run("obeys") as run:
            self.assertFalse(run.should_stop())
            self.client.stop("obeys")
            until(run.should_stop, PATIENCE, "the request to stop")
            run.progress("cleaned up")
        self.client.stop("ignores")
        with self.client.write_run("ignores") as run:
            run.progress(100)
        runs = [ending(self.client, topic) for topic in ("failed", "obeys", "ignores")]
        self.assertEqual(
            [(each.state, each.reason or each.progress) for each in runs],
            [("failed", "Out of paper."), ("stopped", "cleaned up"), ("complete", 100)],
        )

    def test_one_writer(self):
        """Python: of writers that begin together one gets the run, also a queued one, and the others are told and leave it alone"""

        def work(topic, name):
            try:
                with self.client.write_run(topic, wait=PATIENCE) as run:
                    all_know.wait()
                    run.write(name)
                return name
            except tidings.RunTakenError as error:
                self.assertIn("already has a writer", str(error))
                all_know.wait()
                return ""

        all_know = threading.Barrier(3, timeout=PATIENCE)
        self.client.publish("twice/queued", "", type="queued", lease=3600)
        for topic in ("twice/new", "twice/queued"):
            with concurrent.futures.ThreadPoolExecutor(3) as pool:
                (winner,) = filter(None, pool.map(work, [topic] * 3, "ABC"))
            with self.assertRaisesRegex(tidings.RunTakenError, "already ended"):
                self.client.relay(topic, ["late"])
            run = ending(self.client, topic)
            self.assertEqual((run.state, run.text), ("complete", winner))

    def test_late_second_writer(self):
        """Python: a second writer that had to begin without a node does its work, publishes nothing, and has the reason"""
        is_cut = True
        second = self.enterContext(tidings.Client(lossy_proxy(self, self.node, lambda _: is_cut)))
        with self.client.write_run("late") as first:
            with second.write_run("late", wait=0) as run:
                run.write("B")
                is_cut = False
                until(lambda: run.error, PATIENCE, "the refusal")
                run.write("B")
            first.write("A")
        self.assertIsInstance(run.error, tidings.RunTakenError)
        self.assertEqual(ending(self.client, "late"), tidings.Run("complete", (tidings.Piece("text", "A"),)))

    def test_blocked_loop(self):
        """Python: while the application's event loop is blocked, its runs keep their leases and show progress"""

        async def token():
            loops.add(asyncio.get_running_loop())
            return "ignored"

        async def source():
            has_begun.set()
            await may_answer.wait()
            yield "answer"

        async def main():
            async with tidings.AsyncClient(self.node.url, token=token) as client:
                relay = asyncio.create_task(client.relay("blocked/other", source(), lease=5))
                await has_begun.wait()
                async with client.write_run("blocked/job", lease=5) as run:
                    # These calls block the loop, until a lease that began later has run out.
                    run.progress(50)
                    wait_for_progress(self.client, "blocked/job", 50)
                    self.client.publish("blocked/clock", "tick", lease=6)
                    self.assertEqual(ending(self.client, "blocked/clock").state, "failed")
                may_answer.set()
                await relay
            self.assertEqual(loops, {asyncio.get_running_loop()})

        loops, has_begun, may_answer = set(), asyncio.Event(), asyncio.Event()
        asyncio.run(main())
        self.assertEqual(
            [ending(self.client, topic).state for topic in ("blocked/other", "blocked/job")], ["complete"] * 2
        )


class OutageTests(unittest.TestCase):
    def setUp(self):
        self.retries = Retries(self)
        self.node = self.enterContext(Node("--shards", "1"))
        self.client = self.enterContext(tidings.Client(self.node.url, retry_for=0))
        self.reader = self.enterContext(tidings.Client(self.node.url))

    def test_eighty_steps(self):
        """Python: a job of 80 steps ends while its node is down, with two warnings, and readers get its end when the node is back"""
        with self.client.write_run("job", wait=1) as run:
            for step in range(1, 81):
                run.progress(step)
                if step == 10:
                    wait_for_progress(self.reader, "job", 10)
                    self.node.kill()
                if step == 64:
                    until(lambda: len(self.retries.records) > 6, PATIENCE, "many retries")
        self.assertIsInstance(run.error, tidings.UnavailableError)
        self.assertRegex(
            "\n".join(self.retries.warnings),
            # The publishes and the stream that listens for a stop fail together. The first of the two is reported.
            r"\A(No answer|The stream) from .*Retrying.*\nThe run job has ended\. No node has stored its end yet.*\Z",
        )
        self.node.start()
        result = ending(self.reader, "job")
        self.assertEqual((result.state, result.progress), ("complete", 80))

    def test_down_from_the_beginning(self):
        """Python: a relay reads all of its source without a node, and loses none of it"""
        words = [f"{number} " for number in range(3_000)]
        self.node.kill()
        self.assertIsInstance(self.client.relay("answer", iter(words), wait=0.1).error, tidings.UnavailableError)
        self.node.start()
        self.assertEqual(
            ending(self.reader, "answer"), tidings.Run("complete", (tidings.Piece("text", "".join(words)),))
        )

    def test_full_buffer(self):
        """Python: output that no longer fits into the buffer fails the run for its readers, and the job continues"""
        with self.client.write_run("flood", wait=PATIENCE) as run:
            self.node.pause()
            for _ in range(70):
                run.write(tidings.Piece("image", bytes(1_000_000)))
            self.assertIn("64 MiB", str(run.error))
            self.node.resume()
        result = ending(self.reader, "flood")
        self.assertEqual((result.state, result.reason), ("failed", "The producer could not store all of its output."))


if __name__ == "__main__":
    unittest.main()
