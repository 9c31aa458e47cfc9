"""Splits shards, also while clients of all protocols publish and subscribe."""

import collections
import contextlib
import itertools
import json
import threading
import time
import types
import urllib.parse

from . import mercure, mqtt_packets
from .cluster import Cluster
from .mqtt_publisher import MQTTPublisher
from .node import until
from .pusher_clients import SHOP, Page, server
from .resp import RedisConnection
from .sse import SSEStream
from .workload import Workload

SHARDS = "/v1/cluster/shards"
TEXT = {"Content-Type": "text/plain"}
PATIENCE = 60


def plan(node, path, fields, headers=None):
    """Repeats the request while the cluster is not ready for it."""

    def is_accepted():
        status, _, body = node.request("POST", path, json.dumps(fields), headers, timeout=PATIENCE)
        assert status in (200, 409, 503), body
        return status == 200 or print(body)

    until(is_accepted, PATIENCE, f"the cluster to accept {fields}")


def wait_for_splits(node):
    until(lambda: not node.json(SHARDS)["splitting"], PATIENCE, "the splits")


def split(node, **fields):
    plan(node, SHARDS, fields)
    wait_for_splits(node)


def set_rules(node, rules):
    plan(node, "/v1/settings?confirm=true", {"topic-retention": rules})


def applications(folder):
    """Returns the options for Pusher and Mercure."""
    options = mercure.configure(folder, hub=mercure.HUB, shop=SHOP)
    (folder / "rules").write_text("anyone subscribe #, publish #, admin, writes unlimited\n")
    return options


# Each of these subscribes at `far`, and returns a function that publishes a number at `near`, and one that receives the next.


def over_redis(near, far, stack):
    publisher, subscriber = (stack.enter_context(RedisConnection(node.redis, PATIENCE)) for node in (near, far))
    subscriber.call("PSUBSCRIBE", "ticks/*")

    def publish(number):
        assert isinstance(reply := publisher.call("PUBLISH", f"ticks/{number % 8}", number), int), reply

    return publish, lambda: subscriber.reply()[-1]


def over_mqtt(near, far, stack):
    publisher, subscriber = (
        stack.enter_context(
            contextlib.closing(mqtt_packets.Client(node.mqtt, name, timeout=PATIENCE, keep_alive=0, session_expiry=600))
        )
        for node, name in [(near, "sensor"), (far, "display")]
    )
    subscriber.subscribe(("sensors/+", 2))

    def publish(number):
        assert publisher.publish(f"sensors/{number % 8}", str(number), 2) < 0x80

    return publish, lambda: subscriber.receive().payload


def over_pusher(near, far, stack):
    api = server(near)  # The first use installs the library, which takes longer than a page may stay silent.
    page = stack.enter_context(contextlib.closing(Page(far)))
    page.join_public([f"news-{number}" for number in range(8)])
    return lambda number: api.trigger(f"news-{number % 8}", "tick", str(number)), lambda: page.expect("tick")["data"]


def over_mercure(near, far, stack):
    stream = stack.enter_context(SSEStream(far.port, f"{mercure.PATH}?topic=*", timeout=PATIENCE))
    headers = mercure.bearer(mercure.publisher_token("*")) | {"Content-Type": "application/x-www-form-urlencoded"}

    def publish(number):
        status, _, body = near.request(
            "POST",
            mercure.PATH,
            urllib.parse.urlencode({"topic": f"/books/{number % 8}", "data": number}),
            headers,
            PATIENCE,
        )
        assert status == 200, body

    return publish, lambda: stream.message()[2]


def over_durable_streams(near, far, stack):
    offsets = {
        path: near.request("PUT", path, "", TEXT)[1]["Stream-Next-Offset"]
        for path in (f"/v1/streams/runs/{number}" for number in range(8))
    }
    written, read = itertools.cycle(offsets), itertools.cycle(offsets)

    def publish(number):
        status, _, body = near.request("POST", next(written), str(number), TEXT, PATIENCE)
        assert status == 204, body

    def receive():
        path = next(read)
        status, headers, body = far.get(f"{path}?offset={offsets[path]}&live=long-poll", timeout=PATIENCE)
        assert status == 200, body
        offsets[path] = headers["Stream-Next-Offset"]
        return body

    return publish, receive


PROTOCOLS = [over_redis, over_mqtt, over_pusher, over_mercure, over_durable_streams]


class RoundTrips(threading.Thread):
    """Publishes a number, receives it, and so on. It never repeats a request or reconnects."""

    def __init__(self, protocol, near, far, stack):
        super().__init__(name=protocol.__name__, daemon=True)
        self.publish, self.receive = protocol(near, far, stack)
        self.count, self.failure, self.stopped = 0, None, threading.Event()
        self.start()
        stack.callback(self.join, PATIENCE)
        stack.callback(self.stopped.set)

    def run(self):
        try:
            while not self.stopped.wait(0.02):
                self.publish(self.count)
                assert int(received := self.receive()) == self.count, f"{self.name}: {received} instead of {self.count}"
                self.count += 1
        except Exception as error:
            self.failure = error


def wait_for_all_topics(trips):
    for each, goal in [(each, each.count + 9) for each in trips]:
        until(lambda: each.failure or each.count >= goal, PATIENCE, f"messages {each.name}")
        if each.failure:
            raise each.failure


Step = collections.namedtuple("Step", "name seconds pause")


def grow_under_load(folder, kills, fill=lambda edge: None):
    """Goes from 1 to 2 to 8 shards, and adds a rule. With `kills`, a leader dies in each step. Returns the steps, and the checked report."""
    cluster, steps = Cluster(shards=1, options=applications(folder), broker_options=("--retention", "1d,10GiB")), []
    for edge, mqtt, redis in zip(cluster.edges, cluster.serve_mqtt(), cluster.serve_redis()):
        edge.mqtt, edge.redis = mqtt, redis
    with cluster, contextlib.ExitStack() as stack:
        near, far = cluster.edges
        fill(near)
        device = MQTTPublisher([types.SimpleNamespace(port=near.mqtt)], "load/audit/device", 20, 0)
        topics = [f"load/{kind}/{number}" for kind in ("audit", "other") for number in range(4)]
        workload = stack.enter_context(Workload(cluster, topics, rate=20, more_publishers=[device]))
        trips = [RoundTrips(protocol, near, far, stack) for protocol in PROTOCOLS]
        workload.wait_for_publishes()
        for path, fields in [
            (SHARDS, {"to": 2}),
            (SHARDS, {"to": 8}),
            ("/v1/settings?confirm=true", {"topic-retention": "load/audit/#=365d"}),
        ]:
            leader, began = cluster.leader_of(len(steps)), time.monotonic()
            plan(near, path, fields)
            if kills:
                leader.kill()
                leader.start(wait=False)
            wait_for_splits(near)
            seconds = time.monotonic() - began
            workload.wait_for_publishes(PATIENCE)
            wait_for_all_topics(trips)
            cluster.wait_healthy(5 * PATIENCE)
            pauses = [
                later - earlier
                for each in workload.publishers
                for earlier, later in itertools.pairwise(each.acknowledged_at[:])
                if later > began
            ]
            steps.append(Step(json.dumps(fields), seconds, max(pauses)))
        assert [node.json(SHARDS)["count"] for node in cluster.nodes] == [8] * 5
        return steps, workload.finish().check()
