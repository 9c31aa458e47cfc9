"""Fills the presence channels of a Pusher application, and receives its webhooks."""

import collections
import contextlib
import http.server
import json

from .clients import running
from .guarded import ADMIN


@contextlib.contextmanager
def webhook(node):
    """Yields the events that the application `shop` has received: for each name, a set of (channel, user)."""
    events = collections.defaultdict(set)

    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self):
            for event in json.loads(self.rfile.read(int(self.headers["Content-Length"])))["events"]:
                events[event["name"]].add((event["channel"], event.get("user_id")))
            self.wfile.write(b"HTTP/1.1 204 No Content\r\n\r\n")

    with running(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)) as receiver:
        assert (
            node.request(
                "POST",
                "/v1/webhooks/shop",
                json.dumps({"url": receiver.url, "topics": ["shop/#"], "format": "pusher"}),
                ADMIN,
            )[0]
            == 201
        )
        yield events
        assert node.request("DELETE", "/v1/webhooks/shop", None, ADMIN)[0] == 204


def join(page, user, channels):
    """Joins presence channels without waiting for each. Returns those that were confirmed."""
    for channel in channels:
        page.emit("pusher:subscribe", channel=channel, **page.server.authenticate(channel, page.id, {"user_id": user}))
    answers = {}
    while len(answers) < len(channels):
        message = json.loads(page.receive()[1])
        if message["event"] in ("pusher_internal:subscription_succeeded", "pusher:subscription_error"):
            answers[message["channel"]] = message["event"].endswith("succeeded")
    return [channel for channel in channels if answers[channel]]
