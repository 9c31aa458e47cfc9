"""A cluster with access control, all client libraries, and the steps that their cases share."""

import concurrent.futures
import contextlib
import json
import pathlib
import secrets
import tempfile
import unittest
import zlib

from . import adapters, search
from .access import create_token
from .certificates import write_self_signed
from .cluster import Cluster
from .node import until
from .clients import PATIENCE, Balancer, Failure, Library, running, website

SECRET = secrets.token_hex(32)
RULES = "anyone status, manage open/#, subscribe open/#, publish @newest/#, subscribe @newest/#, writes unlimited\nusers stamp open/test_sender/#\nuser root admin, publish #\n"


def token(*topics, user="ann", lifetime=600):
    return create_token(SECRET.encode(), user, lifetime, tidings={"publish": topics, "subscribe": topics})


def numbers(*bounds):
    return [str(number) for number in range(*bounds)]


def needs(*features):
    """Marks a case that runs only for the libraries with these features."""

    def mark(case):
        case.features = set(features)
        return case

    return mark


def two_of(libraries, case):
    """Returns the libraries for which .ci/run runs a sampled case. The pair depends on the case's name."""
    first = zlib.crc32(case.encode())
    return [libraries[(first + step) % len(libraries)] for step in (0, len(libraries) // 2)]


class AdaptersTestCase(unittest.TestCase):
    """Starts the selected adapters. In a case, `libraries` has those with the features that the case needs."""

    candidates = adapters.NAMES

    @classmethod
    def setUpClass(cls):
        cls.folder = pathlib.Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.ca_file, cls.ca_key = str(cls.folder / "trusted.pem"), str(cls.folder / "trusted-key.pem")
        write_self_signed(cls.ca_file, cls.ca_key)
        cls.started = []
        if adapters.FOREIGN_COMMAND:
            cls.start_adapter("yours", adapters.FOREIGN_COMMAND)
            return
        for name in adapters.selected():
            if name in cls.candidates:
                with contextlib.suppress(unittest.SkipTest):  # test_adapters.py reports a missing compiler.
                    for variant, command in adapters.build(name).items():
                        cls.start_adapter(variant, command)
        if not cls.started:
            raise adapters.nothing_to_run("no library can run here. test_adapters.py says what is missing.")

    @classmethod
    def start_adapter(cls, name, command):
        library = cls.enterClassContext(Library(name, command, cls.ca_file))
        library.features = set(library.call("features"))
        unknown = library.features - adapters.features()
        assert not unknown, f"unknown features: {unknown}"
        cls.started.append(library)

    def setUp(self):
        case = getattr(self, self._testMethodName)
        needed = getattr(case, "features", set())
        libraries = [library for library in self.started if needed <= library.features]
        if not libraries:
            raise adapters.nothing_to_run(f"no library has {' and '.join(sorted(needed))}.")
        if search.TAKES_SAMPLES and any(mark.name == "sampled" for mark in getattr(case, "pytestmark", [])):
            libraries = two_of(libraries, self._testMethodName)
        self.libraries = {library.name: library for library in libraries}
        for library in self.libraries.values():
            library.topic = f"open/{self._testMethodName}/{library.name}"

    def tearDown(self):
        self.each(lambda library: library.call("reset"))

    def each(self, step):
        """Runs a step for all libraries at once. A failure names its library."""

        def run(library):
            try:
                step(library)
            except Exception as error:
                error.add_note(f"library: {library.name}")
                raise

        with concurrent.futures.ThreadPoolExecutor(len(self.libraries)) as pool:
            list(pool.map(run, self.libraries.values()))

    def fails(self, kind, words, action):
        """Expects a typed error. Clients retry for `PATIENCE`, so one that retries this fails the test."""
        with self.assertRaises(Failure) as caught:
            action()
        self.assertEqual(caught.exception.kind, kind, caught.exception.message)
        self.assertRegex(caught.exception.message, words)
        return caught.exception

    def sign_in(self, library, issue):
        """Returns a client whose token function returns `issue()`. `library.issued` lists the tokens."""

        def answer(_):
            library.issued.append(issue())
            return 200, {}, library.issued[-1]

        library.issued = []
        return library.connect(library.url, token_url=self.enterContext(website(answer)).url)

    def add_balancers(self, *nodes):
        for library in self.libraries.values():
            library.balancer = self.enterContext(running(Balancer([node.port for node in nodes])))
            library.url = library.balancer.url


class LibrariesTestCase(AdaptersTestCase):
    """Adds a cluster. Each library reaches it through its own load balancer."""

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        folder = cls.folder
        (folder / "secret").write_text(SECRET)
        (folder / "rules").write_text(RULES)
        options = ("--jwt-secret-file", f"{folder}/secret", "--access", f"{folder}/rules", "--drain-window", "1s")
        cls.cluster = cls.enterClassContext(Cluster(options=options, broker_options=("--shards", "4")))
        # Clients use the first edge while it runs. The tests publish and look through the second one.
        cls.first, cls.second = cls.cluster.edges

    def setUp(self):
        super().setUp()
        self.add_balancers(*self.cluster.edges)

    def tearDown(self):
        super().tearDown()
        for node in self.cluster.nodes:
            if not node.is_running:
                node.start(wait=False)
        self.cluster.wait_healthy(PATIENCE)

    def publish(self, topic, texts):
        self.store([{"topic": topic, "data": text} for text in texts])

    def store(self, events):
        """Publishes in small batches. If a busy shard refuses a part of one, that part is stored later than the rest."""

        def is_stored():
            return json.loads(self.second.request("POST", "/v1/publish", batch, timeout=PATIENCE)[2]).get("failed") == 0

        for start in range(0, len(events), 200):
            batch = json.dumps([event | {"key": secrets.token_hex(8)} for event in events[start : start + 200]])
            until(is_stored, PATIENCE, "the messages to be stored")

    def subscribe(self, library):
        """Gives the library a client, and a subscription that has received its first message."""
        library.client = library.connect(library.url)
        library.subscription = library.client.subscribe(f"{library.topic}/#")
        library.client.publish(library.topic, "first")
        self.assertEqual(library.subscription.texts(1), ["first"])

    def exchange_during(self, *failures):
        """Each library publishes on several shards without a pause, and must receive exactly that. It makes progress after each failure."""

        def publish(library):
            while not is_over:
                library.client.publish(f"{library.topic}/{library.sent % 7}", str(library.sent))
                library.sent += 1
            for shard in range(7):
                library.client.publish(f"{library.topic}/{shard}", "end")

        def receive(library):
            while library.received.count("end") < 7:
                library.received += library.subscription.texts(1)

        def wait_for_progress():
            goals = {library: library.sent + 15 for library in self.libraries.values()}
            until(
                lambda: (
                    any(job.done() for job in jobs) or all(len(each.received) >= goal for each, goal in goals.items())
                ),
                PATIENCE,
                "messages",
            )

        self.each(self.subscribe)
        for library in self.libraries.values():
            library.sent, library.received = 0, []
        is_over = False
        with concurrent.futures.ThreadPoolExecutor(2) as pool:
            jobs = [pool.submit(self.each, publish), pool.submit(self.each, receive)]
            try:
                for failure in failures:
                    wait_for_progress()
                    failure()
                wait_for_progress()
            finally:
                is_over = True
            for job in jobs:
                job.result()
        for library in self.libraries.values():
            received = [int(text) for text in library.received if text != "end"]
            # The sort keeps the order within each topic.
            self.assertEqual(
                *(sorted(each, key=lambda number: number % 7) for each in (received, range(library.sent))), library.name
            )
