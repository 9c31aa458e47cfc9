"""Starts a node for all tests of a class, and checks at the end that it still works."""

import unittest

from .node import Node

from .wire import fetch


class NodeTest(unittest.TestCase):
    """Starts a node before the first test of the class. After the last one, the node must still be running and ready."""

    options = ()
    shards = None

    @classmethod
    def setUpClass(cls):
        cls.node = Node("--diagnostics", "--log-format", "json", *cls.options, shards=cls.shards)
        cls.addClassCleanup(cls.node.stop)
        cls.node.start()
        cls.port = cls.node.port

    @classmethod
    def tearDownClass(cls):
        assert cls.node.process.poll() is None, f"the node died:\n{cls.node.log()}"
        assert fetch(cls.port, "GET", "/readyz").status == 200

    def fetch(self, method, path, headers=(), body=None, **more):
        return fetch(self.port, method, path, headers, body, **more)

    def publish(self, topic, body="", headers=(), method="POST"):
        response = self.fetch(method, f"/v1/topics/{topic}", headers, body)
        self.assertEqual(response.status, 200, response)
        return response.json()

    def assert_problem(self, response, status):
        """Checks that the response is a complete problem document with this status, and returns the document."""
        self.assertEqual(response.status, status, response)
        self.assertEqual(response["Content-Type"], "application/problem+json")
        document = response.json()
        self.assertEqual(document["status"], status)
        self.assertTrue({"type", "title", "status", "detail"} <= document.keys(), document)
        self.assertIsInstance(document["type"], str)
        self.assertIsInstance(document["title"], str)
        self.assertGreater(len(document["detail"]), 10, document)
        return document
