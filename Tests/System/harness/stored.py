"""Runs commands such as `tidings backup`, and reads what a node has stored."""

import json
import os
import subprocess
import urllib.parse

from .node import BINARY, until

JSON = {"Content-Type": "application/json"}


def run(*words, **variables):
    plain = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
    return subprocess.run(
        [BINARY, *map(str, words)], env=plain | variables, capture_output=True, text=True, timeout=120
    )


def succeed(*words, **variables):
    done = run(*words, **variables)
    assert done.returncode == 0, done.stderr


def assert_backs_up(command, variables, place):
    """Runs a service's command until its continuous backup is usable. SIGTERM must then end it without an error."""
    with subprocess.Popen(command, env=variables) as service:
        try:
            until(lambda: service.poll() is not None or run("backup", "--verify", place).returncode == 0, 60, "a base")
            assert service.poll() is None
        finally:
            service.terminate()
        assert service.wait(30) == 0


def read(node, filter):
    """Returns all stored events that match."""
    events, start = [], "since=earliest"
    while (page := node.json(f"/v1/events?topic={urllib.parse.quote(filter, safe='')}&{start}"))["events"]:
        events += page["events"]
        start = "cursor=" + page["cursor"]
    return events


def by_topic(events, *fields):
    topics = {}
    for event in events:
        topics.setdefault(event["topic"], []).append([event.get(field) for field in fields])
    return topics


def consume(node, name, filter="orders/%23", has_gap=False):
    """Returns the sorted data that waits for a consumer. After a restore, its first page has a gap."""
    found = []
    while True:
        page = node.json(f"/v1/events?topic={filter}&consumer={name}&since=earliest&ack=explicit")
        # The gaps of further shards can come with later pages.
        assert ("gap" in page) == has_gap or (has_gap and found)
        if not page["events"]:
            return sorted(found)
        found += [event["data"] for event in page["events"]]
        assert node.request("POST", f"/v1/consumers/{name}/ack", json.dumps({"cursor": page["cursor"]}))[0] < 300
