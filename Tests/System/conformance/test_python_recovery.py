"""The Python library after a sleep of its machine, and with functions of the application that hang or fail."""

import asyncio
import concurrent.futures
import contextlib
import json
import threading
import time
import unittest.mock

import pytest

from harness.clients import Balancer, running, website
from harness.node import until
from harness.node_test import NodeTest
from harness.python_client import PATIENCE, Retries, data, take, tidings


def asleep_for(seconds):
    """Like a laptop that wakes: the time of day has moved on, but the monotonic clock has not."""
    now = time.time
    return unittest.mock.patch("time.time", lambda: now() + seconds)


class RecoveryTests(NodeTest):
    def setUp(self):
        self.retries = Retries(self)
        self.threads = self.enterContext(concurrent.futures.ThreadPoolExecutor())
        self.balancer = self.enterContext(running(Balancer([self.node.port])))
        self.client = self.enterContext(tidings.Client(self.balancer.url))

    @pytest.mark.alone
    def test_sleep(self):
        """Python: a subscription whose connections have died during a sleep is current 3 s after it"""
        subscription = self.client.subscribe("sleep", timeout=PATIENCE)
        waiting = self.threads.submit(next, subscription)
        until(lambda: subscription.connection_state == "live", PATIENCE, "the stream")
        self.client.history("sleep")  # This leaves an idle connection.
        self.balancer.silence()
        self.publish("sleep", "while away", [("Content-Type", "text/plain")])
        with asleep_for(3600):
            began = time.monotonic()
            self.assertEqual(waiting.result(PATIENCE).data, "while away")
            self.assertLess(time.monotonic() - began, 3)

    def test_sleep_while_idle(self):
        """Python: a request after a sleep does not use a connection from before it"""
        self.client.publish("idle", "before")
        self.balancer.silence()
        with asleep_for(3600):
            self.client.publish("idle", "after")
        self.assertEqual(self.retries.records, [])

    def test_sleep_during_publish(self):
        """Python: a publish that may be stored is not repeated after the node has forgotten its key"""
        self.client.publish("forgotten", "first")
        self.balancer.edit = lambda _: is_answered.set() or b""
        is_answered = threading.Event()
        published = self.threads.submit(self.client.publish, "forgotten", "once")
        self.assertTrue(is_answered.wait(PATIENCE))
        with asleep_for(3600):
            error = published.exception(PATIENCE)
        self.assertEqual((type(error), error.outcome), (tidings.UnavailableError, "unknown"))
        self.assertIn("could store the message twice", str(error))

    def test_hanging_token(self):
        """Python: a token function is reported and called again, however often it hangs, and if it ignores its cancellation"""

        async def stubborn():
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.Future()
            await asyncio.Future()

        def token():
            return hangs.pop()() if hangs else "any"

        async def run():
            # A function that hangs must not keep its thread from the next call.
            asyncio.get_running_loop().set_default_executor(concurrent.futures.ThreadPoolExecutor(1))
            async with tidings.AsyncClient(self.node.url, token=token, timeout=1) as client:
                await asyncio.wait_for(client.publish("token", ""), PATIENCE)

        is_done = threading.Event()
        self.addCleanup(is_done.set)
        hangs = [stubborn, is_done.wait]
        asyncio.run(run())
        reports = [str(record.args[0]) for record in self.retries.records]
        self.assertEqual(reports[:2], ["The token function has not returned within 1 s."] * 2)

    def test_late_load(self):
        """Python: a plain load that hangs is repeated, and if it ends later, the state is loaded once more"""

        def load():
            threads.append(threading.current_thread())
            if len(threads) == 1:
                may_end.wait(PATIENCE)
            return cursors[-1]

        threads, may_end = [], threading.Event()
        cursors = [self.client.publish("late", "loaded").cursor]
        first = self.client.publish("late", "first")
        changes = self.client.follow("late", load, load_timeout=1)
        self.assertEqual(next(changes).data, "first")
        calls = len(threads)
        cursors.append(first.cursor)
        may_end.set()
        threads[0].join(PATIENCE)
        self.client.publish("late", "second")
        self.assertEqual(next(changes).data, "second")
        self.assertGreater(len(threads), calls)

    def test_load_without_deadline(self):
        """Python: unless it has a deadline, load runs on the calling thread. A load without a cursor is an error"""
        cursors = {threading.current_thread(): self.client.publish("here", "loaded").cursor}
        self.client.publish("here", "first")
        changes = self.client.follow("here", lambda: cursors[threading.current_thread()])
        self.assertEqual(next(changes).data, "first")
        self.assertRaisesRegex(TypeError, "must return a cursor", next, self.client.follow("here", lambda: None))

    def test_hanging_load_without_deadline(self):
        """Python: a load that hangs on the calling thread is reported, and its late result counts"""

        def load():
            until(lambda: self.retries.warnings, PATIENCE, "the warning")
            return cursor

        cursor = self.client.publish("slow", "loaded").cursor
        self.client.publish("slow", "first")
        with unittest.mock.patch("tidings._following.LOAD_TIMEOUT", 0.1):
            self.assertEqual(next(self.client.follow("slow", load)).data, "first")
        self.assertRegex(self.retries.warnings[0], "load function has not returned within 0.1 s.*load_timeout")

    def test_failing_on_retry(self):
        """Python: an on_retry function that raises is logged, and the request continues"""

        def on_retry(*_):
            self.balancer.loses = None
            raise KeyError("a mistake")

        self.balancer.loses = b"HTTP"
        with tidings.Client(self.balancer.url, on_retry=on_retry) as client:
            client.publish("handler", "")
        self.assertIn("The on_retry function has failed.", self.retries.warnings)

    def test_huge_number(self):
        """Python: a number that is too long for `int` does not stop those who read its topic"""
        self.publish("huge", "9" * 5_000, [("Content-Type", "application/json")])
        self.client.publish("huge", 2**70)
        expected = [float("inf"), 2**70]
        self.assertEqual(data(take(self.client.subscribe("huge", since="earliest", timeout=PATIENCE), 2)), expected)
        self.assertEqual(data(self.client.history("huge")), expected)

    def test_lost_run(self):
        """Python: a reader can tell a job that has reported its failure from one that was lost"""
        self.client.publish("run/lost", "half", lease=2)
        with contextlib.suppress(tidings.RunError), self.client.write_run("run/told"):
            raise tidings.RunError("Out of paper.")
        runs = [list(self.client.read_run(topic))[-1] for topic in ("run/told", "run/lost")]
        self.assertEqual([(run.state, run.lost) for run in runs], [("failed", False), ("failed", True)])

    def test_notes(self):
        """Python: the node's notes in a cursor go back to it unchanged, and a gap that does not move the cursor is told"""
        start, notes = "v1~abcdef012345~0.5", "~other:9f~known:0.9"
        event = {"topic": "a", "position": "0.6", "time": "2030-01-01T00:00:00Z", "data": "kept"}
        gap = {"reason": "expired", "from": start, "to": start, "topics": ["b"]}
        sent = []

        def answer(request):
            sent.append(json.loads(request.removeprefix("/v1/events"))["cursor"])
            first = f"id: {start}{notes}\nevent: tidings.gap\ndata: {json.dumps(gap)}\n\n"
            later = f"id: v1~abcdef012345~0.6{notes}\ndata: {json.dumps(event)}\n\n"
            return 200, {"Content-Type": "text/event-stream"}, first if len(sent) == 1 else later

        with website(answer) as node, tidings.Client(node.url) as client:
            told, message = take(client.subscribe(["a", "b"], cursor=start, timeout=PATIENCE), 2)
        self.assertEqual(told, tidings.Gap("expired", None, start + notes, ("b",)))
        self.assertEqual((message.data, message.cursor), ("kept", f"v1~abcdef012345~0.6{notes}"))
        self.assertEqual(sent[:2], [start, start + notes])
