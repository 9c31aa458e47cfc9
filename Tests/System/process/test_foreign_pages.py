"""Web pages of others cannot use a node through the browser of its user."""

import unittest

from harness.node import Node
from harness.users import TestWithUsers, basic
from harness.websocket import WebSocket


class HostTests(unittest.TestCase):
    def statuses(self, node, name, **headers):
        host = {"Host": f"{name}:{node.port}"} | headers
        return node.get("/v1/events?topic=a", host)[0], node.request(
            "POST", "/v1/topics/a", "x", host | {"Origin": f"http://{host['Host']}"}
        )[0]

    def test_rebinding(self):
        """A node without access control serves no page whose name was made to resolve to the node's address"""
        with Node("--shards", "1") as node:
            for name in (
                "evil.example",
                "localhost.evil.example",
                "127.0.0.1.evil.example",
                "evillocalhost",
                "evil.local",
                "evil",
            ):
                self.assertEqual(self.statuses(node, name, **{"User-Agent": "Mozilla/5.0"}), (403, 403), name)
            for name in ("localhost", "LOCALHOST", "app.localhost", "127.0.0.1", "[::1]"):
                self.assertEqual(self.statuses(node, name, **{"User-Agent": "Mozilla/5.0"}), (200, 200), name)
            self.assertIn(b"--hosts", node.get("/metrics", {"Host": "evil.example"})[2])
            self.assertEqual(node.get("/readyz", {"Host": "balancer.example"})[0], 200)

    def test_listed_names(self):
        """--hosts adds names, and a node that others can reach also answers to the names of containers"""
        node = Node("--shards", "1", "--hosts", "Events.example,*.example.org", "--auth", "none")
        node.options += ("--http", f"0.0.0.0:{node.port}")
        with node:
            for name in ("events.example", "a.b.example.org", "broker-1", "edge.tidings.svc.cluster.local"):
                self.assertEqual(self.statuses(node, name), (200, 200), name)
            for name in ("a.events.example", "example.org", "evilexample.org"):
                self.assertEqual(self.statuses(node, name), (403, 403), name)


class CredentialTests(TestWithUsers):
    def test_all_origins(self):
        """With --origins '*', a foreign page signs in only with its own token, not with the cookie or the password of the browser"""
        node = self.start("users publish a\n", "--origins", "https://app.example,*")
        cookie = {"Cookie": f"tidings-token={self.token('ann')}; __Host-tidings-token={self.token('ann')}"}

        def publishes(origin, headers):
            socket = WebSocket(
                node.port, headers=[f"Origin: {origin}", *(f"{name}: {value}" for name, value in headers.items())]
            )
            self.addCleanup(socket.socket.close)
            socket.send({"op": "publish", "ref": 1, "topic": "a", "data": "x"})
            while b'"ref":1' not in (answer := socket.receive()[1]):
                pass
            self.assertEqual(
                node.request("POST", "/v1/topics/a", "x", headers | {"Origin": origin})[0] == 200,
                b'"published"' in answer,
            )
            return b'"published"' in answer

        for origin, is_trusted in (
            ("http://evil.example", False),
            ("null", False),
            ("https://app.example", True),
            (node.url, True),
        ):
            self.assertEqual(
                [publishes(origin, each) for each in (cookie, basic("ann"), self.bearer("ann"))],
                [is_trusted, is_trusted, True],
                origin,
            )

    def test_cookie_prefix(self):
        """Over HTTPS, the cookie has the prefix __Host-, and one that another host of the site could have set does not count"""
        node = self.start("users subscribe a\n")
        https = {"X-Forwarded-Proto": "https"}
        cookie = node.request("POST", "/v1/session", headers=self.bearer("ann") | https)[1]["Set-Cookie"]
        self.assertRegex(cookie, r"^__Host-tidings-token=[^;]+; Path=/;.*; Secure")
        planted = f"tidings-token={self.token('eve')}"
        self.assertEqual(node.json("/v1/access", {"Cookie": f"{planted}; {cookie.split(';')[0]}"})["user"], "ann")
        self.assertEqual(node.get("/v1/events?topic=a", {"Cookie": planted} | https)[0], 401)


if __name__ == "__main__":
    unittest.main()
