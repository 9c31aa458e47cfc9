"""Streams, read with common HTTP clients as their documentation shows."""

import concurrent.futures
import json
import statistics
import time
import unittest

import pytest

from harness.libraries import EVENT_LIBRARIES, LIBRARIES, Library
from harness.node_test import NodeTest

EVENTS = 15
IMMEDIATE = 0.05  # seconds from the publish to the client's program, on an otherwise idle topic
HELD_BACK = (
    10  # seconds, less than the heartbeat; an event that the client delivers only with the next data takes longer
)


class StreamTests(NodeTest):
    def check_stream(self, name, accept):
        topic = f"quiet/{accept.rpartition('/')[2]}/{name.replace(' ', '-').replace('/', '-')}"
        client = Library(
            LIBRARIES[name](), f"http://127.0.0.1:{self.port}/v1/events?topic={topic}&retained=true", accept
        )
        try:
            # The current value shows that the client has started. Its delay is not measured, because the program was just loaded.
            self.publish(topic, "begun", method="PUT")
            self.assertTrue(client.wait_for_line("begun", 30), "the client did not start")
            waits = []
            for number in range(EVENTS):
                self.publish(topic, f"event {number}.")
                began = time.monotonic()  # The publish waits for the disk, which other tests keep busy.
                self.assertTrue(
                    client.wait_for_line(f"event {number}.", HELD_BACK),
                    f"event {number} is delayed until more data arrives",
                )
                waits.append(time.monotonic() - began)
            self.assertLess(statistics.median(waits), IMMEDIATE, [round(wait, 4) for wait in waits])
        except AssertionError as error:
            raise AssertionError(f"{error}\n{client.lines[-5:]}\n{client.stop()}") from None
        finally:
            client.stop()

    @pytest.mark.alone
    def test_at_once(self):
        """requests, httpx, aiohttp, curl and Node.js deliver each event immediately, as an SSE event and as a line of JSON"""
        for name in LIBRARIES:
            for accept in ("text/event-stream", "application/x-ndjson"):
                with self.subTest(name, accept=accept):
                    self.check_stream(name, accept)


class EventTests(NodeTest):
    options = ("--heartbeat", "1s")

    def events(self, command, topic, start):
        """Returns the data of all events that a library reports while messages are published, with heartbeats between them."""
        client = Library(command, f"http://127.0.0.1:{self.port}/v1/events?topic={topic}&{start}")
        try:
            self.assertTrue(client.wait_for_line("begun", 30), "the client did not start")
            for text in ("one", "two"):
                self.publish(topic, text)
                self.assertTrue(client.wait_for_line(text, 10))
                self.publish("elsewhere", text)
                time.sleep(2.5)
            self.publish(topic, "three")
            self.assertTrue(client.wait_for_line("three", 10))
            return [json.loads(line) for line in client.lines]
        finally:
            client.stop()

    def test_events_without_data(self):
        """Libraries that report an event for an id without data do so only once, at the start of a stream without a cursor"""

        def check(name, command, reports):
            topic = f"data/{name}"
            cursor = self.fetch("GET", f"/v1/events?topic={topic}").json()["cursor"]
            self.publish(topic, "begun", method="PUT")
            expected = ["begun", "one", "two", "three"]
            self.assertEqual(self.events(command, topic, f"cursor={cursor}"), expected, name)
            self.publish(topic, "begun", method="PUT")
            self.assertEqual(
                self.events(command, topic, "retained=true"), ["begun"] + [""] * reports + expected[1:], name
            )

        # The libraries wait for the heartbeats together.
        with concurrent.futures.ThreadPoolExecutor() as pool:
            for run in [
                pool.submit(check, name, command(), reports) for name, (command, reports) in EVENT_LIBRARIES.items()
            ]:
                run.result()


if __name__ == "__main__":
    unittest.main()
