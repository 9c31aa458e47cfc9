"""The workers of all libraries for backends. Each handler asks the test what to do with its job."""

import collections
import itertools
import json
import re
import threading
import time
import types

import pytest

from harness import clients_cluster
from harness.access import create_token
from harness.clients import PATIENCE, Library, website
from harness.clients_cluster import SECRET, needs, numbers, token
from harness.node import until

ACK_WAIT = 2  # for the cases that wait for it. Extending in time is then a bound on wall time, so they run alone
DONE = 200, {}, ""
ADMIN = {"Authorization": f"Bearer {create_token(SECRET.encode(), 'root', 3600)}"}


class WorkerTests(clients_cluster.LibrariesTestCase):
    def setUp(self):
        super().setUp()
        self.token_url = self.enterContext(website(lambda _: (200, {}, token()))).url
        for library in self.libraries.values():
            library.group = f"{self._testMethodName}-{library.name}"
            library.jobs = []
            library.may_finish = threading.Event()

    def tearDown(self):
        for library in self.libraries.values():
            library.may_finish.set()
        super().tearDown()

    def work(self, library, handle=lambda _: DONE, url=None, process=None, **options):
        """Starts a worker, and returns its name. `library.jobs` lists what all its workers have begun."""

        def answer(request):
            job = types.SimpleNamespace(
                **json.loads(request[request.index("{") :]), worker=name, began=time.monotonic()
            )
            library.jobs.append(job)
            return handle(job)

        process = process or library
        name = f"worker-{next(library.numbers)}"
        client = process.connect(url or library.url, token_url=self.token_url)
        options = {"group": library.group, "filter": f"{library.topic}/#", "ackWait": 30} | options
        process.call("work", name=name, client=client.name, url=self.enterContext(website(answer)).url, **options)
        return name

    def add_jobs(self, library, texts):
        """They are on several shards."""
        self.store([{"topic": f"{library.topic}/{text}", "data": text} for text in texts])

    def wait_for_jobs(self, library, count):
        until(lambda: len(library.jobs) >= count, PATIENCE, f"{count} jobs to begin")

    def until_released(self, library):
        return lambda _: library.may_finish.wait(PATIENCE) and DONE

    def wait_until_done(self, library, count):
        """Returns the text and the attempt of each job that has begun, when at least `count` have, and the group has none left."""

        def is_done():
            (group,) = self.second.json(f"/v1/groups?name={library.group}", ADMIN)["items"]
            return group.get("lag", {}).get("messages") == 0

        self.wait_for_jobs(library, count)
        until(is_done, PATIENCE, "all jobs to be done")
        return [(job.text, job.attempt) for job in library.jobs]

    def dead_letters(self, library):
        events = self.second.json("/v1/history?topic=$tidings/failures&limit=1000", ADMIN)["events"]
        return [event["properties"] for event in events if event["properties"]["failed-filter"] == f"{library.topic}/#"]

    @pytest.mark.alone
    @needs("workers")
    def test_long_job(self):
        """A job that was published before the first worker, and takes three times ackWait, runs once"""

        def check(library):
            self.add_jobs(library, ["long"])
            for _ in range(2):
                self.work(library, lambda _: time.sleep(3 * ACK_WAIT) or DONE, ackWait=ACK_WAIT)
            self.assertEqual(self.wait_until_done(library, 1), [("long", 1)])

        self.each(check)

    @pytest.mark.alone
    @needs("workers")
    def test_long_job_survives(self):
        """A job that has just begun runs once, although its connection breaks, or its edge is stopped or killed"""

        def begin(library):
            library.jobs.clear()
            library.may_finish.clear()
            library.workers = [self.work(library, self.until_released(library), ackWait=2 * ACK_WAIT)]
            self.add_jobs(library, ["long"])
            self.wait_for_jobs(library, 1)
            library.workers.append(self.work(library, url=self.second.url))

        def finish(library):
            library.may_finish.set()
            self.assertEqual(self.wait_until_done(library, 1), [("long", 1)])
            for name in library.workers:
                library.call("stopWork", name=name)

        def cut():
            self.each(lambda library: library.balancer.cut())

        for trouble in (cut, self.first.terminate, self.first.kill):
            if not self.first.is_running:
                self.first.start()
            self.each(begin)
            trouble()
            time.sleep(3 * ACK_WAIT)  # Longer than the group keeps a job that is not extended.
            self.each(finish)

    @pytest.mark.alone
    @needs("workers")
    def test_failing_job(self):
        """It comes back after growing delays, holds up no other job meanwhile, and ends in the dead-letter queue"""

        def check(library):
            self.add_jobs(library, ["bad"])
            self.work(
                library, lambda job: DONE if job.text == "good" else (500, {}, "no paper"), attempts=4, retryDelay=0.5
            )
            self.wait_for_jobs(library, 3)
            self.add_jobs(library, ["good"])
            self.assertEqual(
                self.wait_until_done(library, 5), [("bad", 1), ("bad", 2), ("bad", 3), ("good", 1), ("bad", 4)]
            )
            times = [job.began for job in library.jobs if job.text == "bad"]
            for (before, after), delay in zip(itertools.pairwise(times), (0.5, 1, 2)):
                self.assertGreaterEqual(after - before, delay)
            (failure,) = self.dead_letters(library)
            self.assertEqual(failure["failed-attempts"], "4")
            self.assertIn("no paper", failure["failed-reason"])

        self.each(check)

    @needs("workers")
    def test_dead_letter(self):
        def check(library):
            self.add_jobs(library, ["bad"])
            self.work(
                library, lambda job: (500, {}, "") if job.attempt == 1 else (422, {}, "too large"), retryDelay=0.1
            )
            self.assertEqual(self.wait_until_done(library, 2), [("bad", 1), ("bad", 2)])
            failures = [
                (failure["failed-reason"], failure["failed-attempts"]) for failure in self.dead_letters(library)
            ]
            self.assertEqual(failures, [("too large", "2")])

        self.each(check)

    @pytest.mark.sampled
    @needs("workers")
    def test_killed_worker(self):
        """Another worker gets its jobs, as their second attempt"""

        def check(library):
            self.add_jobs(library, numbers(3))
            with Library(library.name, library.process.args) as doomed:
                self.work(library, self.until_released(library), process=doomed, concurrency=3, ackWait=10)
                self.wait_for_jobs(library, 3)
                self.work(library)
            self.assertCountEqual(self.wait_until_done(library, 6), itertools.product(numbers(3), (1, 2)))

        self.each(check)

    @pytest.mark.alone
    @needs("workers")
    def test_concurrency(self):
        """Eight handlers run at once, and no more, also after a reconnect"""

        def check(library):
            self.add_jobs(library, numbers(40))
            self.work(library, self.until_released(library), concurrency=8, ackWait=ACK_WAIT)
            self.wait_for_jobs(library, 8)
            library.balancer.cut()
            time.sleep(2 * ACK_WAIT)
            self.assertEqual(len(library.jobs), 8)
            library.may_finish.set()
            self.assertCountEqual(self.wait_until_done(library, 40), [(text, 1) for text in numbers(40)])

        self.each(check)

    @pytest.mark.alone
    @needs("workers")
    def test_stopping_worker(self):
        """It finishes its running jobs, however long they take. Meanwhile another worker does those that it had not begun"""

        def check(library):
            self.add_jobs(library, numbers(10))
            first = self.work(library, self.until_released(library), concurrency=2, ackWait=ACK_WAIT)
            self.wait_for_jobs(library, 2)
            library.balancer.cut()
            time.sleep(ACK_WAIT)
            stopped = library.send("stopWork", name=first)
            self.work(library)
            self.wait_for_jobs(library, 10)
            time.sleep(2 * ACK_WAIT)
            self.assertFalse(stopped.done())
            library.may_finish.set()
            stopped.result(PATIENCE)
            self.assertCountEqual(self.wait_until_done(library, 10), [(text, 1) for text in numbers(10)])
            self.assertEqual(collections.Counter(job.worker for job in library.jobs)[first], 2)

        self.each(check)

    @pytest.mark.sampled
    @needs("workers")
    def test_stopping_busy_workers(self):
        """The jobs that are on their way to a worker when it stops lose no attempt"""

        def check(library):
            self.add_jobs(library, numbers(200))
            while len(library.jobs) < 200:
                goal = min(200, len(library.jobs) + 20)
                name = self.work(library, concurrency=4)
                self.wait_for_jobs(library, goal)
                library.call("stopWork", name=name)
            self.assertCountEqual(self.wait_until_done(library, 200), [(text, 1) for text in numbers(200)])

        self.each(check)

    def watch_requests(self, library):
        """Returns a list that gets the bytes of all further requests of the library."""
        pieces = []
        library.balancer.edit_request = lambda data: pieces.append(data) or data
        self.addCleanup(setattr, library.balancer, "edit_request", lambda data: data)
        return pieces

    @needs("workers")
    def test_busy_worker_reconnects(self):
        """It names its job when it joins again, and so takes no job that another worker can do"""

        def check(library):
            self.add_jobs(library, ["long"])
            self.work(library, self.until_released(library))
            self.wait_for_jobs(library, 1)
            requests, (job,) = self.watch_requests(library), library.jobs
            library.balancer.cut()
            until(lambda: f'"{job.position}:1:'.encode() in b"".join(requests), PATIENCE, "the worker to name its job")
            self.add_jobs(library, numbers(8))
            free = self.work(library, url=self.second.url)
            until(lambda: sum(job.worker == free and job.text != "long" for job in library.jobs) == 8, PATIENCE)

        self.each(check)

    @pytest.mark.sampled
    @needs("workers")
    def test_requests_are_shared(self):
        """One request extends eight jobs. While the answer to an acknowledgement is missing, the next ones gather"""

        def check(library):
            def extensions():
                return re.findall(rb'"jobs": ?(\[.*?\])', b"".join(requests))

            def delay(data):
                if data.startswith(b"HTTP/1.1 204"):
                    time.sleep(0.2)  # A slow disk.
                return data

            requests = self.watch_requests(library)
            self.add_jobs(library, numbers(40))
            self.work(library, self.until_released(library), concurrency=8, ackWait=9)
            until(lambda: any(len(json.loads(jobs)) == 8 for jobs in extensions()), PATIENCE, "a shared extension")
            self.addCleanup(setattr, library.balancer, "edit", library.balancer.edit)
            library.balancer.edit = delay
            library.may_finish.set()
            self.wait_until_done(library, 40)
            self.assertLess(b"".join(requests).count(b"/ack?"), 40)

        self.each(check)

    @needs("workers")
    def test_time_limit(self):
        """The handler is cancelled, which frees the only place for the next attempt. The last one is a dead letter"""

        def check(library):
            self.add_jobs(library, ["slow"])
            self.work(library, lambda _: (200, {}, "hang"), timeLimit=2, attempts=2, retryDelay=0.1)
            self.assertEqual(self.wait_until_done(library, 2), [("slow", 1), ("slow", 2)])
            (failure,) = self.dead_letters(library)
            self.assertIn("time limit", failure["failed-reason"])

        self.each(check)

    @needs("workers")
    def test_handler_that_cannot_be_cancelled(self):
        """Another worker gets its job and all others. When the handler has ended, its worker takes jobs again"""

        def check(library):
            def done_by(worker):
                return {job.text for job in library.jobs if job.worker == worker}

            self.add_jobs(library, ["slow"])
            stuck = self.work(library, self.until_released(library), timeLimit=2, retryDelay=0.1)
            self.wait_for_jobs(library, 1)
            other = self.work(library)
            self.assertEqual(self.wait_until_done(library, 2), [("slow", 1), ("slow", 2)])
            self.add_jobs(library, numbers(4))
            self.wait_until_done(library, 6)
            self.assertEqual((done_by(stuck), done_by(other)), ({"slow"}, {"slow", *numbers(4)}))
            library.call("stopWork", name=other)
            library.may_finish.set()
            self.add_jobs(library, ["last"])
            until(lambda: "last" in done_by(stuck), PATIENCE, "the worker to take a job again")

        self.each(check)

    @needs("workers")
    def test_closed_and_cleared_topics(self):
        """The last message of a topic is one job. A notice without a message is none, and does not block the group"""

        def check(library):
            self.store(
                [
                    {"topic": f"{library.topic}/a", "data": "last", "close": True},
                    {"topic": f"{library.topic}/b", "close": True},
                    {"topic": f"{library.topic}/c", "data": "value", "retain": True},
                ]
            )
            self.assertEqual(self.second.request("DELETE", f"/v1/topics/{library.topic}/c")[0], 200)
            self.work(library)
            self.assertCountEqual(self.wait_until_done(library, 2), [("last", 1), ("value", 1)])

        self.each(check)

    @needs("workers")
    def test_refused_worker(self):
        def check(library):
            name = self.work(library, filter="private/#")
            self.fails("ForbiddenError", "private/#", lambda: library.call("awaitWork", name=name))
            name = self.work(library, filter="open/#/b")
            self.fails("InvalidRequestError", "#", lambda: library.call("awaitWork", name=name))

        self.each(check)
