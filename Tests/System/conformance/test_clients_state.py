"""Shared cases for all client libraries: reading and writing current values, and the state that follows them."""

import concurrent.futures
import itertools
import json
import random

from harness import clients_cluster
from harness.clients import PATIENCE, Failure, LastBytes
from harness.stored import succeed
from harness.node import Node, until

TEXT = {"Content-Type": "text/plain"}


def set_value(node, topic, text, headers=None):
    status, _, body = node.request("PUT", f"/v1/topics/{topic}", text, TEXT | (headers or {}), PATIENCE)
    assert status == 200, body


def wait_until_equal(state, values):
    """The map and the copy that is built from its change reports must both end with these values."""
    expected, seen = {"complete": True, "values": values, "copy": values}, []
    try:
        until(lambda: seen.append(state.call("values")) or seen[-1] == expected, PATIENCE, "the state")
    except AssertionError:
        assert seen[-1] == expected


class StateTests(clients_cluster.AdaptersTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.node = cls.enterClassContext(Node("--shards", "4"))

    def setUp(self):
        super().setUp()
        self.add_balancers(self.node)

    def test_compare_and_set(self):
        """`get` returns the version for a conditional write, also without a value. Of two writers, one gets a ConflictError"""

        def check(library):
            def write(op, **arguments):
                client.call(op, topic=topic, ifMatch=read()[1], **arguments)

            def read():
                current = client.call("get", topic=topic)
                return current["value"] and current["value"].get("text", current["value"].get("json")), current[
                    "version"
                ]

            def increment(_):
                while True:
                    value, version = read()
                    try:
                        return client.call("set", topic=topic, json={"n": [value["n"][0] + 1]}, ifMatch=version)
                    except Failure as failure:
                        self.assertEqual((failure.kind, failure.outcome), ("ConflictError", "refused"))

            client, topic = library.connect(library.url), f"{library.topic}/../a b/é?&%2F"
            self.assertEqual(read(), (None, "0"))
            write("set", text="first")
            client.publish(topic, "not a value")
            self.assertEqual(read()[0], "first")
            outdated = read()[1]
            write("clear")
            self.assertIsNone(read()[0])
            self.fails("ConflictError", ".", lambda: client.call("set", topic=topic, text="lost", ifMatch=outdated))
            self.fails("ConflictError", ".", lambda: client.call("clear", topic=topic, ifMatch=outdated))
            write("set", json={"n": [0]})
            with concurrent.futures.ThreadPoolExecutor(3) as pool:
                list(pool.map(increment, range(6)))
            self.assertEqual(read()[0], {"n": [6]})

        self.each(check)

    def test_update(self):
        """`update` creates, changes, keeps and clears a value. After an error of its function or of the value, it writes nothing"""

        def check(library):
            def update(edit, **options):
                return client.call("update", topic=library.topic, edit=edit, **options)

            def read():
                current = client.call("get", topic=library.topic)
                return current["value"] and current["value"].get("json"), current["version"]

            client = library.connect(library.url)
            changed, unchanged = {"changed": True, "calls": 1}, {"changed": False, "calls": 1}
            assert (update("keep"), update("clear"), read()) == (unchanged, unchanged, (None, "0"))
            assert update("add", ttl=3_600) == changed
            assert "Tidings-TTL" in self.node.get(f"/v1/topics/{library.topic}")[1]
            assert update("add") == changed
            assert "Tidings-TTL" not in self.node.get(f"/v1/topics/{library.topic}")[1]
            before = read()
            self.fails("ConflictError", "from the function", lambda: update("throw"))
            assert (update("keep"), read(), before[0]) == (unchanged, before, {"n": [2]})
            assert (update("clear"), read()[0]) == (changed, None)

            set_value(self.node, library.topic, "no counter")
            before = read()
            self.fails("InvalidValueError", library.topic, lambda: update("add"))
            assert read() == before

        self.each(check)

    def test_update_with_trouble(self):
        """Only a conflict calls the function again, and only for `retryFor`. A lost response resends the write, or ends as unknown"""

        def check(library):
            def add(client):
                return client.call("update", topic=library.topic, edit="add")

            def count():
                return json.loads(self.node.get(f"/v1/topics/{library.topic}")[2])["n"][0]

            def overtake(data):
                if b'"ifMatch"' in data and next(overtakes, False):
                    set_value(self.node, library.topic, '{"n":[10]}', {"Content-Type": "application/json"})
                return data

            def lose(data):
                return LastBytes() if b'"results"' in data and next(losses, False) else data

            patient, hasty = library.connect(library.url), library.connect(library.url, retry_for=0.5)
            library.balancer.edit_request, library.balancer.edit = overtake, lose
            overtakes, losses = iter([True] * 2), iter([])
            assert (add(patient)["calls"], count()) == (3, 11)
            losses = iter([True] * 2)
            assert (add(patient)["calls"], count(), list(losses)) == (1, 12, [])
            losses = itertools.repeat(True)
            assert self.fails("UnavailableError", ".", lambda: add(hasty)).outcome == "unknown"
            until(lambda: count() == 13, PATIENCE, "the write whose response was lost")

            overtakes, losses = itertools.repeat(True), iter([])
            assert self.fails("ConflictError", "other writers", lambda: add(hasty)).outcome == "refused"
            assert count() == 10

        self.each(check)

    def test_values_once(self):
        """`values` returns all current values, leaves no stream open, and gives up in an outage"""

        def check(library):
            values = {f"{library.topic}/{number}": str(number) for number in range(3)}
            for topic, text in values.items():
                set_value(self.node, topic, text)
            self.node.publish(f"{library.topic}/message", "not a value")
            client, filter = library.connect(library.url), f"{library.topic}/+"
            assert client.call("readValues", filter=filter) == values
            assert client.call("readValues", filter=f"{library.topic}/none/+") == {}
            until(lambda: not library.balancer.reading, PATIENCE, "the streams to end")
            self.fails("TooLargeError", "narrower", lambda: client.call("readValues", filter=filter, maxBytes=1_000))
            self.fails("InvalidRequestError", "#", lambda: client.call("readValues", filter="open/#/b"))

            library.balancer.ports = []
            library.balancer.cut()
            hasty = library.connect(library.url, retry_for=0.2)
            self.fails("UnavailableError", ".", lambda: hasty.call("readValues", filter=filter))

        self.each(check)

    def test_start_during_outage(self):
        """A state and a subscription wait for their node beyond `retryFor`, and report each retry"""

        def check(library):
            set_value(self.node, library.topic, "patient")
            cursor = self.node.publish(f"{library.topic}/other", "")["cursor"]
            starts = {
                "state": ("state", {"filter": library.topic}),
                "earliest": ("subscribe", {"filters": [library.topic], "since": "earliest"}),
                "added": ("subscribe", {"filters": ["a", "b"], "cursor": cursor, "added": ["b"], "continues": True}),
            }
            if "consumers" in library.features:
                starts["consumer"] = ("subscribe", starts["earliest"][1] | {"consumer": library.name})
            library.balancer.ports, clients, replies = [], [], []
            for name, (op, arguments) in starts.items():
                clients.append(library.connect(library.url, retry_for=0.001))
                replies.append(library.send(op, name=name, client=clients[-1].name, **arguments))

            def has_retried():
                assert [reply.exception() for reply in replies if reply.done()] == []
                return all(len(library.call("reported", name=client.name)) >= 2 for client in clients)

            until(has_retried, PATIENCE, "two retries of each client")
            library.balancer.ports = [self.node.port]
            for reply in replies:
                reply.result(PATIENCE)
            assert library.call("values", name="state")["values"] == {library.topic: "patient"}
            assert library.call("take", name="earliest", count=1)[0]["text"] == "patient"

        self.each(check)

    def test_state(self):
        """A state begins with all current values, and follows those that are set, cleared, removed, deleted and expire"""

        def check(library):
            def request(method, path, body=None, headers=None):
                self.assertLess(self.node.request(method, path, body, headers, PATIENCE)[0], 300)

            names = ("kept", "changed", "cleared", "removed", "deleted", "expiring", "closed")
            kept, changed, cleared, removed, deleted, expiring, closed = (f"{library.topic}/{name}" for name in names)
            values = {f"{library.topic}/{name}": name for name in names}
            for topic, text in values.items():
                set_value(self.node, topic, text)
            client = library.connect(library.url)
            state, single = client.state(f"{library.topic}/+"), client.state(closed)
            self.assertEqual((state.call("values")["complete"], state.call("values")["values"]), (True, values))
            self.assertEqual(client.state(f"{library.topic}/none/+").call("values")["values"], {})

            request("POST", f"/v1/topics/{kept}", "not a value")
            request("POST", f"/v1/topics/{closed}", "the end", {"Tidings-Close": "true"})
            request("DELETE", f"/v1/topics/{cleared}")
            set_value(self.node, expiring, "soon gone", {"Tidings-TTL": "300ms"})
            set_value(self.node, changed, "new")
            values[changed] = "new"
            del values[cleared], values[expiring]
            wait_until_equal(state, values)

            position = self.node.get(f"/v1/topics/{removed}")[1]["Tidings-Position"]
            for topic, path in [
                (removed, f"/v1/history?topic={removed}&position={position}"),
                (deleted, f"/v1/streams/{deleted}"),
                (closed, f"/v1/streams/{closed}"),
            ]:
                request("DELETE", path)
                del values[topic]
                wait_until_equal(state, values)
            wait_until_equal(single, {})

        self.each(check)

    def test_bad_values(self):
        """A value that is not the expected JSON is an error of its topic, and too many values end only their state"""

        def check(library):
            good, bad = f"{library.topic}/good", f"{library.topic}/bad"
            for topic in (good, bad):
                set_value(self.node, topic, '{"price":1}', {"Content-Type": "application/json"})
            client = library.connect(library.url)
            self.fails("InvalidRequestError", "#", lambda: client.state("open/#/b"))
            self.fails("TooLargeError", "narrower", lambda: client.state(f"{library.topic}/+", maxBytes=1_000))
            small = client.state(f"{library.topic}/+", maxBytes=5_000)
            state = client.state(f"{library.topic}/+", expectsJson=True)

            set_value(self.node, bad, "x" * 5_000)
            set_value(self.node, good, '{"price":2}', {"Content-Type": "application/json"})
            wait_until_equal(state, {good: {"price": 2}, bad: "InvalidValueError"})
            self.fails(
                "TooLargeError", "narrower", lambda: until(lambda: not small.call("values"), PATIENCE, "the error")
            )

        self.each(check)

    def test_state_through_faults(self):
        """After random changes during outages, also beyond the retention and through a restore, each state equals the node's values"""
        options = ("--retention", "1h,1MiB")
        node = self.enterContext(Node(*options, shards=1))
        self.add_balancers(node)
        dice, values = random.Random(7), {}

        def change(count):
            for _ in range(count):
                topic, text = f"lots/{dice.randrange(12)}", str(dice.random())
                action = dice.choice(["set", "set", "set", "lasting", "expiring", "clear", "delete", "message"])
                if action == "message":
                    node.publish(topic, text)
                elif action in ("clear", "delete"):
                    route = "topics" if action == "clear" else "streams"
                    self.assertIn(node.request("DELETE", f"/v1/{route}/{topic}", timeout=PATIENCE)[0], (200, 204, 404))
                else:
                    ttl = {"set": {}, "lasting": {"Tidings-TTL": "1h"}, "expiring": {"Tidings-TTL": "100ms"}}[action]
                    set_value(node, topic, text, ttl)
                if action in ("set", "lasting"):
                    values[topic] = text
                elif action != "message":
                    values.pop(topic, None)

        def route_to(*nodes):
            for library in self.libraries.values():
                library.balancer.ports = [each.port for each in nodes]
                library.balancer.cut()

        def compare():
            def at_node():
                return {
                    each["topic"]: each["data"]
                    for each in node.json("/v1/events?topic=lots/%2B&retained=true")["events"]
                }

            until(lambda: at_node() == values, PATIENCE, "the node to have the expected values")
            self.each(lambda library: wait_until_equal(library.state, values))

        def pass_retention():
            def has_passed():  # Retention deletes whole segments, and only after further messages.
                node.publish("filler", "x" * 500_000)
                return node.json("/v1/cluster")["shards"][0]["first"] > head

            head = int(node.publish("filler", "")["position"].split(".")[1])
            until(has_passed, PATIENCE, "retention to delete the changes")

        change(20)
        self.each(lambda library: setattr(library, "state", library.connect(library.url).state("lots/+")))
        change(30)
        compare()
        for during_outage in (lambda: None, pass_retention):
            route_to()
            change(20)
            during_outage()
            route_to(node)
            compare()

        succeed("backup", self.folder / "backup", "--url", node.url)
        saved = dict(values)
        change(20)
        compare()
        route_to()
        succeed("restore", "--replace", "--data", self.folder / "restored", self.folder / "backup")
        node, values = self.enterContext(Node(*options, data=str(self.folder / "restored"))), saved
        change(10)
        route_to(node)
        compare()
