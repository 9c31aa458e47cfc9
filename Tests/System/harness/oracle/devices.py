"""The real clients. A device has one link to the cluster, and subscribers that share it.

A subscriber's `arrivals` are what its application has got, in the form of the drivers: `text` or `gap`, and `cursor` if the client gives one.
"""

import collections
import json
import math
import select
import socket
import sys
import threading

import paho.mqtt.client as paho
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

from .. import javascript, mercure
from ..clients import DRIVERS, PATIENCE, Balancer, Library
from ..node import ROOT


class Link(Balancer):
    """The network of a device. While it sleeps, new connections wait. So clients return at once, and not after their longest back-off."""

    def __init__(self, ports):
        super().__init__(ports)
        self.is_awake = threading.Event()
        self.wake(ports)

    def sleep(self):
        self.is_awake.clear()
        self.cut()

    def wake(self, ports, quota=math.inf):
        """It falls asleep again after `quota` bytes, at any point of a response's body."""
        self.ports, self.quota = ports, quota
        self.is_awake.set()

    def finish_request(self, client, address):
        self.is_awake.wait()
        super().finish_request(client, address)

    def forward(self, client, server):
        poll = select.poll()
        for each in (client, server):
            each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            poll.register(each, select.POLLIN)
        while self.is_awake.is_set():
            source, target = (client, server) if poll.poll()[0][0] == client.fileno() else (server, client)
            if not (data := source.recv(65_536)):
                return
            if source is server:
                # On Linux, Foundation's URLSession crashes if a connection is closed within the head of a response.
                head = data.find(b"\r\n\r\n") + 4 if data.startswith(b"HTTP/") else 0
                data = data[: min(len(data), max(self.quota, head))]
                self.quota -= len(data)
            target.sendall(data)
            if self.quota <= 0:
                self.sleep()


class Subscriber:
    can_restart = True  # It can stop, and subscribe again with a saved cursor and other filters.
    has_gaps = True
    may_repeat = False

    def __init__(self, name):
        self.name = name
        self.filters = []
        self.arrivals = collections.deque()
        self.saved = []  # the cursors that its application has saved, each after the length that its journal had

    def stop(self):
        """Returns the cursor, unless the application saves that of each arrival."""


# -- In the browser


class Tab:
    """A page with the JavaScript of a source tree."""

    def __init__(self, browser, url, folder):
        (folder / "tidings").symlink_to(ROOT / "Sources/Clients/JavaScript")
        script = javascript.run(
            *("env", f"NODE_PATH={folder}:{javascript.DEBIAN_MODULES}", "esbuild", DRIVERS / "oracle.js", "--bundle"),
            '--define:process.env.NODE_ENV="development"',
        )
        self.page = browser.open(url)
        self.page.evaluate(script)
        self.subscribers = {}

    def call(self, function, *arguments):
        return self.page.evaluate(f"oracle.{function}(...{json.dumps(arguments)})")

    def collect(self):
        for name, item in self.call("collect"):
            self.subscribers[name].arrivals.append(item)


class InTab(Subscriber):
    def __init__(self, name, tab, source):
        super().__init__(name)
        self.tab, self.source = tab, source
        tab.subscribers[name] = self

    def start(self, filters, cursor):
        self.tab.call(self.function, self.name, self.source, filters, cursor)

    def stop(self):
        return self.tab.call("stop", self.name)


class JavaScript(InTab):
    function = "subscribe"


class ReactHook(InTab):
    function = "useSubscription"
    can_restart = False


class MercurePage(InTab):
    """Mercure has no word for a gap. After an ID that has expired, it sends all stored updates."""

    function = "eventSource"
    has_gaps = False
    may_repeat = True
    PREFIX = "@hub/public/"

    def __init__(self, name, tab, link):
        super().__init__(name, tab, link.url + mercure.PATH)

    def start(self, filters, cursor):
        super().start([filter.removeprefix(self.PREFIX).replace("+", "{id}") for filter in filters], cursor)


# -- Python and Swift


def python_driver():
    driver = ROOT / "Tests/System/harness/adapters/python/adapter.py"
    return Library("Python", ["env", f"PYTHONPATH={ROOT}/Sources/Clients/Python", sys.executable, "-B", driver])


def swift_driver(folder):
    """Compiles the library and its driver as one module, which takes half the time of a package."""
    sources = [
        *(ROOT / "Sources/Clients/Swift/Sources").rglob("*.swift"),
        *(ROOT / "Tests/System/harness/adapters/swift").glob("*.swift"),
    ]
    options = ("-module-name", "Tidings", "-swift-version", "6", "-parse-as-library", "-whole-module-optimization")
    javascript.run("swiftc", *options, *sources, "-o", folder / "driver")
    return Library("Swift", [folder / "driver"])


class InDriver(Subscriber):
    def __init__(self, name, client):
        super().__init__(name)
        self.client, self.library = client, client.library
        self.subscription = None

    def start(self, filters, cursor):
        name = self.subscription = f"subscription-{next(self.library.numbers)}"
        arrivals = self.arrivals = collections.deque()

        def take_next(reply):
            if self.subscription != name:
                return
            if reply.exception():
                return arrivals.append({"error": reply.exception()})
            arrivals.extend(reply.result() or [])
            self.library.send("take", name=name, count=1).add_done_callback(take_next)

        reply = self.library.send("subscribe", name=name, client=self.client.name, filters=filters, cursor=cursor)
        reply.add_done_callback(take_next)

    def stop(self):
        self.subscription = None


# -- MQTT


class Paho(Subscriber):
    """Has no session, and subscribes with its cursor after each reconnect."""

    def __init__(self, name, link):
        super().__init__(name)
        self.port = link.server_address[1]
        self.client = None

    def start(self, filters, cursor):
        self.cursor = cursor
        self.client = paho.Client(self.name, protocol=paho.MQTTv5)
        self.client.on_connect, self.client.on_message = self.subscribe, self.receive
        self.client.reconnect_delay_set(0.2, 0.2)
        self.connect()
        self.client.loop_start()

    def connect(self):
        self.client.connect("127.0.0.1", self.port, keepalive=10 * PATIENCE)

    def subscribe(self, client, *_):
        properties = Properties(PacketTypes.SUBSCRIBE)
        properties.UserProperty = [("tidings-cursor", self.cursor), ("tidings-position", "1")]
        client.subscribe([(filter, paho.SubscribeOptions(qos=1)) for filter in self.filters], properties=properties)

    def receive(self, client, _, message):
        cursor = dict(getattr(message.properties, "UserProperty", [])).get("tidings-position")
        self.cursor = cursor or self.cursor
        if message.topic == "$tidings/gap":
            gap = json.loads(message.payload)
            self.arrivals.append({"gap": gap["reason"], "topics": gap.get("topics"), "cursor": cursor})
        else:
            self.arrivals.append({"text": message.payload.decode(), "cursor": cursor})

    def stop(self):
        self.client.disconnect()
        self.client.loop_stop()


class PahoSession(Paho):
    """Has a persistent session, and no cursor. QoS 1 sends unacknowledged messages again."""

    can_restart = False
    may_repeat = True

    def start(self, filters, cursor):
        self.is_subscribed = threading.Event()
        super().start(filters, cursor)
        assert self.is_subscribed.wait(PATIENCE), f"{self.name} could not subscribe"

    def connect(self):
        properties = Properties(PacketTypes.CONNECT)
        properties.SessionExpiryInterval = 3600
        self.client.on_subscribe = lambda *_: self.is_subscribed.set()
        self.client.connect("127.0.0.1", self.port, keepalive=10 * PATIENCE, clean_start=False, properties=properties)

    def subscribe(self, client, *_):
        if not self.is_subscribed.is_set():
            client.subscribe([(filter, 1) for filter in self.filters])
