"""Presence in a browser, with tidings.js."""

from harness.browser import BrowserTestCase
from harness.node import Node, until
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
        return [{"id": each["id"], "data": each.get("data")} for each in node.json("/v1/presence?topic=room/1")["members"]]

    def ids(self, node):
        return [each["id"] for each in self.members(node)]

    def test_every_transport(self):
        """With every transport, a page is listed as a member, receives joins and leaves, and is listed again after the node was killed"""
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
                until(lambda: {"id": "page", "data": {"on": "again"}} in self.members(node), what="the member's new data")
                other.close()
                page.until('!room.members.has("other") && room.count === 1')
                node.kill()
                node.start()
                page.until('client.status.state === "connected"')
                until(lambda: self.ids(node) == ["page"], 30, "the page to be listed again")
                page.until('room.members.has("page") && room.count === 1')
                page.run("room.leave()")
                until(lambda: self.ids(node) == [], 20, "the page to leave")
                page.run("room.close()")
                page.until('client.status.state === "closed"')

    def test_left_page(self):
        """A page in the browser's back/forward cache is not a member. When it is shown again, it returns and receives what it missed"""
        with Node() as node:
            page = self.browser.open(node.url + EMPTY_PAGE)
            page.run(JOIN % ("websocket", "here") + 'window.got = []; window.news = client.subscribe("news/1", (event) => got.push(event.data));')
            # Only a subscription that has started can miss something.
            page.until('room.members.has("page") && client.status.state === "connected" && news.cursor !== null')
            page.run('dispatchEvent(new PageTransitionEvent("pagehide", { persisted: true }))')
            until(lambda: self.ids(node) == [], what="the page to leave")
            node.publish("news/1", "missed")
            page.run('dispatchEvent(new PageTransitionEvent("pageshow", { persisted: true }))')
            page.until('got.includes("missed")')
            until(lambda: self.ids(node) == ["page"], what="the page to return")
            # When a page is closed permanently, the client need not do anything.
            page.run('dispatchEvent(new PageTransitionEvent("pagehide", { persisted: false }))')
            node.publish("news/1", "after")
            page.until('got.includes("after")')
