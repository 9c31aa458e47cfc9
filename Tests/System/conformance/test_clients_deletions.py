"""Shared cases for all client libraries: what a deletion costs a state, and how a subscriber hears of it."""

import concurrent.futures
import itertools
import re
import secrets
import threading
import time

import pytest

from harness import clients_cluster
from harness.clients import PATIENCE
from harness.node import Node, until

from test_clients_state import set_value, wait_until_equal


def delete(node, topic):
    assert node.request("DELETE", f"/v1/streams/{topic}?force=true", timeout=PATIENCE)[0] == 204


def remove(node, topic, position):
    assert node.request("DELETE", f"/v1/history?topic={topic}&position={position}", timeout=PATIENCE)[0] == 204


def summaries(subscription, count):
    return [item.get("gap") or item["type"] or item["text"] for item in subscription.take(count)]


class Traffic:
    """Counts the loads that a library requests through its balancer, and the bytes that it receives."""

    def __init__(self, balancer, bits_per_second=None):
        self.loads = self.bytes = 0
        self.bits_per_second = bits_per_second
        balancer.edit_request, balancer.edit = self.count_request, self.count_response

    def count_request(self, data):
        self.loads += len(re.findall(rb'"retained": ?true|retained=true', data))
        return data

    def count_response(self, data):
        self.bytes += len(data)
        if self.bits_per_second:
            time.sleep(8 * len(data) / self.bits_per_second)
        return data


class DeletionTests(clients_cluster.AdaptersTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        # With one shard, any deletion can push the name of another out of the node's memory.
        cls.node = cls.enterClassContext(Node())

    def setUp(self):
        super().setUp()
        self.add_balancers(self.node)

    def disconnect(self, library):
        library.balancer.ports = []
        library.balancer.cut()

    def reconnect(self, library):
        library.balancer.ports = [self.node.port]

    def test_deletion_in_state(self):
        """A state drops one entry for a deletion or a removal, also after a short outage, and loads nothing again"""

        def check(library):
            topics = [f"{library.topic}/{number}" for number in range(20)]
            older = node.publish(topics[0], "older", method="PUT")["position"]
            values = {topic: secrets.token_hex(200) for topic in topics}
            positions = {topic: node.publish(topic, text, method="PUT")["position"] for topic, text in values.items()}
            traffic = Traffic(library.balancer)
            state = library.connect(library.url).state(f"{library.topic}/+")
            loads = traffic.loads
            assert loads > 0

            remove(node, topics[0], older)
            remove(node, topics[1], positions[topics[1]])
            del values[topics[1]]
            wait_until_equal(state, values)
            before = traffic.bytes
            for topic in topics[2:12]:
                delete(node, topic)
                del values[topic]
                wait_until_equal(state, values)
            assert traffic.bytes - before < 10 * 1000

            self.disconnect(library)
            unread, created_again, replaced = topics[12:15]
            set_value(node, unread, "never read")
            delete(node, unread)
            delete(node, created_again)
            set_value(node, created_again, "again")
            remove(node, replaced, node.publish(replaced, "never read", method="PUT")["position"])
            values[created_again] = "again"
            del values[unread], values[replaced]
            self.reconnect(library)
            wait_until_equal(state, values)
            assert traffic.loads == loads

        node = self.node
        self.each(check)

    def test_load_finishes(self):
        """If every load is outdated before it ends, a state still shows the values of each, and is complete afterwards"""

        def check(library):
            def outdate(data):
                if b'"retained":true' in data and b'{"events":[' in data:
                    notice = b'{"type":"tidings.stale","topics":["%s"]},' % price.encode()
                    data = re.sub(rb"(?<=Content-Length: )\d+", lambda old: b"%d" % (int(old[0]) + len(notice)), data)
                    return data.replace(b'{"events":[', b'{"events":[' + notice)
                notice = b'event: tidings.stale\ndata: {"topics":["%s"]}\n\n' % price.encode()
                chunk = b"%x\r\n%s\r\n" % (len(notice), notice)
                return re.sub(rb"(?m)^[0-9a-fA-F]+\r\nevent: tidings\.live", lambda live: chunk + live[0], data)

            def shows(text):
                return state.call("values") == {"complete": False, "values": {price: text}, "copy": {price: text}}

            price = f"{library.topic}/price"
            set_value(self.node, price, "1")
            library.balancer.edit_request = lambda data: data.replace(b"gzip", b"none")
            library.balancer.edit = outdate
            once = library.send("readValues", client=library.connect(library.url).name, filter=price)
            state = library.connect(library.url).state(price)
            until(lambda: shows("1"), PATIENCE, "the first load")
            set_value(self.node, price, "2")
            until(lambda: shows("2"), PATIENCE, "the new price")
            assert not once.done(), "`values` has returned an outdated load"
            library.balancer.edit = lambda data: data
            wait_until_equal(state, {price: "2"})
            assert once.result(PATIENCE) == {price: "2"}

        self.each(check)

    def test_deletion_events(self):
        """A subscriber that asks for deletions gets each as an event, in order and in place of a gap. Others get none"""

        def check(library):
            chat, client = library.topic, library.connect(library.url)
            asking, plain = client.subscribe(chat, deletions=True), client.subscribe(chat, since=None)
            node.publish(chat, "first")
            assert summaries(asking, 1) == summaries(plain, 1) == ["first"]
            delete(node, chat)
            position = node.publish(chat, "second")["position"]
            assert (summaries(asking, 2), summaries(plain, 1)) == (["tidings.deleted", "second"], ["second"])
            remove(node, chat, position)
            node.publish(chat, "third")
            assert summaries(asking, 2) == summaries(plain, 2) == ["tidings.removed", "third"]

            self.disconnect(library)
            node.publish(chat, "never read")
            delete(node, chat)
            node.publish(chat, "fourth")
            self.reconnect(library)
            assert (summaries(asking, 2), summaries(plain, 1)) == (["tidings.deleted", "fourth"], ["deleted"])

            node.publish(chat, "last", {"Tidings-Close": "true"})
            assert summaries(asking, 1) == ["last"]
            delete(node, chat)
            assert summaries(asking, 1) == ["tidings.deleted"]

        node = self.node
        self.each(check)

    def test_forgotten_deletion(self):
        """When the node has forgotten a deleted name, a state loads again, a wildcard gets a gap, and the topic's own filter the event"""

        def begin(library):
            chat, every = f"{library.topic}/chat", f"{library.topic}/+"
            set_value(node, chat, "first")
            client = library.connect(library.url)
            library.state = client.state(every)
            library.exact, library.wildcard = (client.subscribe(each, deletions=True) for each in (chat, every))
            node.publish(chat, "second")
            assert summaries(library.exact, 1) == summaries(library.wildcard, 1) == ["second"]
            self.disconnect(library)
            delete(node, chat)

        def check(library):
            node.publish(f"{library.topic}/chat", "third")
            self.reconnect(library)
            wait_until_equal(library.state, {})
            assert summaries(library.exact, 2) == ["tidings.deleted", "third"]
            assert summaries(library.wildcard, 1) == ["stale"]

        node = self.node
        self.each(begin)
        for number in range(300):  # The node keeps 256 KiB of deletions.
            topic = f"filler/{number}/{'x' * 900}"
            node.publish(topic, "")
            delete(node, topic)
        # The node's cache of recent pushes can still have the deletion.
        node.terminate()
        node.start()
        self.each(check)

    def test_version_of_expiring_value(self):
        """The version of a value with a time to live works like any other while that value exists"""

        def check(library):
            client = library.connect(library.url)
            client.call("set", topic=library.topic, text="held", ttl=3600)
            version = client.call("get", topic=library.topic)["version"]
            client.call("set", topic=library.topic, text="sold", ifMatch=version)
            self.fails("ConflictError", ".", lambda: client.call("clear", topic=library.topic, ifMatch=version))

        self.each(check)


class SteadyDeletionTests(clients_cluster.LibrariesTestCase):
    @pytest.mark.slow
    def test_steady_deletions(self):
        """20,000 values load at 20 Mbit/s during one deletion a second, and a killed edge or leader costs at most one reload"""

        def persist(method, path, body=None):
            # A deletion that is repeated after a failover can find nothing.
            until(lambda: self.second.request(method, path, body, timeout=PATIENCE)[0] in (200, 204, 404), PATIENCE)

        def change():
            for tick in itertools.takewhile(lambda _: not is_over.wait(0.2), itertools.count(1)):
                persist("PUT", f"/v1/topics/{price}", str(tick))
                values[price] = str(tick)
                if tick % 5 == 0:
                    persist("DELETE", f"/v1/streams/{group}/{tick}?force=true")
                    del values[f"{group}/{tick}"]

        def begin(library):
            library.traffic = Traffic(library.balancer, bits_per_second=20_000_000)
            library.state = library.connect(library.url).state(f"{group}/+")

        def check_after(failure, reloads):
            def has_caught_up(library):
                state = library.state.call("values")
                is_current = state["complete"] and int(state["values"][price]) >= goal
                return is_current or time.sleep(2)  # Each look copies all values.

            for library in self.libraries.values():
                library.traffic.loads = 0
            failure()
            goal = int(values[price]) + 15
            until(lambda: changing.done() or int(values[price]) >= goal, PATIENCE, "three more deletions")
            self.each(lambda library: until(lambda: has_caught_up(library), PATIENCE, "the price"))
            loads = {name: library.traffic.loads for name, library in self.libraries.items()}
            assert max(loads.values()) <= reloads, loads

        group, is_over = "open/steady", threading.Event()
        price = f"{group}/price"
        values = {f"{group}/{number}": secrets.token_hex(16) for number in range(20_000)} | {price: "0"}
        self.store([{"topic": topic, "data": text, "retain": True} for topic, text in values.items()])
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            changing = pool.submit(change)
            try:
                self.each(begin)
                check_after(lambda: None, reloads=0)
                check_after(self.first.kill, reloads=1)
                check_after(self.cluster.leader_of(0).kill, reloads=1)
            finally:
                is_over.set()
            changing.result()
        self.each(lambda library: wait_until_equal(library.state, values))
