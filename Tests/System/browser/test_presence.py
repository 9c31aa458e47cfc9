"""Presence in a browser, with tidings.js."""

import json
import pathlib
import secrets
import tempfile

from harness.access import create_token
from harness.browser import BrowserTestCase
from harness.cluster import Cluster
from harness.node import Node, until
from harness.proxy import Proxy
from harness.websocket import WebSocket

EMPTY_PAGE = "/healthz"

JOIN = """
  const { connect } = await import("/tidings.js");
  window.heard = [];
  window.client = connect(location.href, { transports: [%r], member: { id: "page", data: { on: %r } } });
  window.room = client.presence("room/1", (room, { joined, left }) =>
    heard.push(`+${joined.map(({ id }) => id).sort()} -${left.map(({ id }) => id).sort()}`), { enter: true });
"""


class PresenceTests(BrowserTestCase):
    def members(self, node):
        return [
            {"id": each["id"], "data": each.get("data")} for each in node.json("/v1/presence?topic=room/1")["members"]
        ]

    def ids(self, node):
        return [each["id"] for each in self.members(node)]

    def test_every_transport(self):
        """With every transport, a page is listed as a member, and receives joins and leaves"""
        for transport in ["websocket", "sse", "longpoll"]:
            with self.subTest(transport), Node() as node:
                page = self.browser.open(node.url + EMPTY_PAGE)
                page.run(JOIN % (transport, transport))
                page.until('room.members.has("page") && room.count === 1')
                member = node.json("/v1/presence?topic=room/1")["members"][0]
                self.assertEqual((member["id"], member["data"], member["connections"]), ("page", {"on": transport}, 1))
                other = WebSocket(node.port)
                other.send({"op": "presence", "topic": "room/1", "member": {"id": "other"}})
                page.until('room.members.has("other") && room.count === 2')
                page.run('client.describe({ on: "again" })')
                # The client opens a new stream for this.
                until(
                    lambda: {"id": "page", "data": {"on": "again"}} in self.members(node), what="the member's new data"
                )
                other.send({"op": "presence", "topic": "room/1", "leave": True})
                page.until('!room.members.has("other") && room.count === 1')
                other.close()
                page.run("room.close()")
                page.until('client.status.state === "closed"')

    def test_left_page(self):
        """A page in the browser's back/forward cache is not a member. When it is shown again, it returns and receives what it missed"""
        with Node() as node:
            page = self.browser.open(node.url + EMPTY_PAGE)
            page.run(
                JOIN % ("websocket", "here")
                + 'window.got = []; window.news = client.subscribe("news/1", (event) => got.push(event.data));'
            )
            # Only a subscription that has started can miss something.
            page.until('room.members.has("page") && client.status.state === "live" && news.cursor !== null')
            page.run('dispatchEvent(new PageTransitionEvent("pagehide", { persisted: true }))')
            until(lambda: self.ids(node) == [], 30, "the page to leave")
            node.publish("news/1", "missed")
            page.run('dispatchEvent(new PageTransitionEvent("pageshow", { persisted: true }))')
            page.until('got.includes("missed")')
            until(lambda: self.ids(node) == ["page"], what="the page to return")
            # When a page is closed permanently, the client need not do anything.
            page.run('dispatchEvent(new PageTransitionEvent("pagehide", { persisted: false }))')
            node.publish("news/1", "after")
            page.until('got.includes("after")')


TRANSPORTS = ["longpoll", "sse", "websocket"]

# One client for each name in `users`, which are `{name: [transport, token]}`. `left` lists each leave that any of them has seen.
ENTER = """
  const { connect } = await import("/tidings.js");
  Object.assign(window, { left: [] });
  window.rooms = Object.entries(%s).map(([id, [transport, token]]) => {
    const client = connect(location.href, { transports: [transport], token, member: { id } });
    return client.presence("%s", (_, change) => left.push(...change.left.map(({ id }) => id)), { enter: true });
  });
"""


class TruePresenceTests(BrowserTestCase):
    """On a cluster with access control. Its heartbeat is 2 s, so a silent client leaves after 14 s instead of a minute."""

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        folder = pathlib.Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.secret = secrets.token_hex(32)
        (folder / "secret").write_text(cls.secret)
        (folder / "rules").write_text("anyone status\nusers subscribe rooms/#\n")
        cls.cluster = cls.enterClassContext(
            Cluster(options=("--jwt-secret-file", f"{folder}/secret", "--access", f"{folder}/rules"))
        )

    def enter(self, page, topic, users):
        """`users` has the transport of each."""
        page.run(
            ENTER
            % (
                json.dumps(
                    {
                        name: [transport, create_token(self.secret.encode(), name, 600)]
                        for name, transport in users.items()
                    }
                ),
                topic,
            )
        )

    def open(self, node, topic, users):
        page = self.browser.open(node.url + EMPTY_PAGE)
        self.enter(page, topic, users)
        return page

    def test_reloads_and_silence(self):
        """Nobody sees twenty reloads, on any transport. A tab behind a proxy whose network is cut without a word leaves, and the others stay"""
        first, second = self.cluster.edges
        proxy = self.enterContext(Proxy(first))
        stays = {f"stays-{transport}": transport for transport in TRANSPORTS}
        goes = {f"goes-{transport}": transport for transport in TRANSPORTS}
        watcher = self.open(second, "rooms/1", {"watcher": "websocket", "sse-watcher": "sse"})
        self.open(proxy, "rooms/1", goes)
        page = self.open(first, "rooms/1", stays)
        watcher.until("rooms.every(({ count }) => count === 8)", 30)
        for number in range(20):
            page.navigate(f"{self.cluster.edges[number % 2].url}{EMPTY_PAGE}")
            page.until("!window.rooms")
            self.enter(page, "rooms/1", stays)
            # A long-poll enters right after it has received the members.
            page.until("rooms.every(({ count }) => count > 0)", 30)
        proxy.is_silent = True
        # That takes longer than the grace period of the last reload, and than several renewals of a stream.
        watcher.until("rooms.every(({ count }) => count === 5)", 60)
        self.assertEqual(sorted(watcher.evaluate("left")), sorted([*goes] * 2))
        self.assertEqual(
            watcher.evaluate("[...rooms[0].members.keys()].sort()"), sorted([*stays, "watcher", "sse-watcher"])
        )
        self.assertEqual(watcher.console, [])

    def test_restart(self):
        """No tab sees a leave when a standalone node restarts, although it is back before another one. A member that does not return leaves"""
        with Node() as node:
            # A new node that is killed before its first write takes its next start for the first.
            node.publish("rooms/2", "x")
            gone = WebSocket(node.port)
            gone.send({"op": "presence", "topic": "rooms/2", "member": {"id": "gone"}})
            late = self.open(node, "rooms/2", {"late": "websocket"})
            page = self.open(node, "rooms/2", {transport: transport for transport in TRANSPORTS})
            page.until("rooms.every(({ count }) => count === 5)", 30)
            late.run("dispatchEvent(new PageTransitionEvent('pagehide', { persisted: true }))")
            node.kill()
            node.start()
            until(lambda: node.json("/v1/presence?topic=rooms/2")["count"] > 0, 30, "the first member to return")
            late.run("dispatchEvent(new PageTransitionEvent('pageshow', { persisted: true }))")
            page.until("rooms.every(({ count }) => count === 4)", 60)
            self.assertEqual(page.evaluate("left"), ["gone"] * 3)
