"""Pusher's library for servers and Pysher, unchanged, and a client that shows every message."""

import functools
import importlib
import json
import queue
import sys

from . import tools
from .websocket import WebSocket

SECRET = "the secret of the shop"
SHOP = {
    "protocol": "pusher",
    "id": "1",
    "key": "shop-key",
    "secrets": [SECRET],
    "clientEvents": True,
    "channelWebhooks": True,
}
BLOG = {
    "protocol": "pusher",
    "id": "2",
    "key": "blog-key",
    "secrets": [SECRET],
    "subscriptionCounts": True,
    "largeEvents": True,
}


@functools.cache
def library(name):
    place = tools.installed("pusher", "pusher==3.3.4", "pysher==1.0.8")
    sys.path.append(str(next(place.glob("lib/*/site-packages"))))
    return importlib.import_module(name)


def configure(folder, **changes):
    """Writes the files, and returns the options for them. Tests use Tidings' own API without signing in."""
    for name, text in (
        ("applications", json.dumps({"shop": SHOP | changes, "blog": BLOG})),
        ("rules", "anyone admin, subscribe #, publish #, writes unlimited"),
    ):
        (folder / "new").write_text(text)
        (folder / "new").replace(folder / name)
    return "--applications", str(folder / "applications"), "--access", str(folder / "rules")


def server(node, application=SHOP, secret=SECRET, **options):
    return library("pusher").Pusher(
        application["id"], application["key"], secret, ssl=False, host=node.host, port=node.port, timeout=20, **options
    )


class PysherPage:
    """Subscribes to one channel, and collects the events with these names."""

    def __init__(self, node, channel, user, *names):
        self.events, steps = [], queue.Queue()
        self.client = library("pysher").Pusher(
            SHOP["key"],
            secure=False,
            secret=SECRET,
            custom_host=node.host,
            port=node.port,
            user_data={"user_id": user},
            reconnect_interval=600,
        )

        def subscribe(_):
            self.channel = self.client.subscribe(channel)
            self.channel.bind("pusher_internal:subscription_succeeded", steps.put)
            for name in names:
                self.channel.bind(name, lambda data, name: self.events.append((name, data)), name)

        self.client.connection.bind("pusher:connection_established", subscribe)
        self.client.connect()
        self.confirmation = json.loads(steps.get(timeout=20))

    def received(self, name):
        return [data for event, data in self.events if event == name]

    def close(self):
        self.client.disconnect(timeout=0)


class Page(WebSocket):
    def __init__(self, node, application=SHOP, secret=SECRET):
        # The first call installs the library. A connection that is open meanwhile would miss its pings.
        self.server = server(node, application, secret)
        super().__init__(
            node.port, f"/app/{application['key']}?protocol=7", protocol=None, headers=["Origin: https://shop.example"]
        )
        self.id = json.loads(self.expect("pusher:connection_established")["data"])["socket_id"]

    def expect(self, event):
        message = json.loads(self.receive()[1])
        assert message["event"] == event, message
        return message

    def emit(self, event, **data):
        self.send({"event": event, "data": data})

    def join(self, channel, member=None):
        proof = (
            self.server.authenticate(channel, self.id, member)
            if channel.startswith(("private-", "presence-"))
            else {"auth": ""}
        )
        self.emit("pusher:subscribe", channel=channel, **proof)
        return json.loads(self.expect("pusher_internal:subscription_succeeded")["data"])

    def join_public(self, channels):
        for channel in channels:
            self.emit("pusher:subscribe", channel=channel)
        for _ in channels:
            self.expect("pusher_internal:subscription_succeeded")

    def refusal(self, channel, **proof):
        """Returns the status with which a subscription is refused."""
        self.emit("pusher:subscribe", channel=channel, **proof)
        self.expect("pusher:error")
        return json.loads(self.expect("pusher:subscription_error")["data"])["status"]

    def sign_in(self, user):
        self.emit("pusher:signin", **self.server.authenticate_user(self.id, user))
