"""A client for the Durable Streams protocol, request by request."""

import itertools
import json
import urllib.parse

from .sse import SSEStream

from .node_test import NodeTest

TEXT = {"Content-Type": "text/plain"}
JSON = {"Content-Type": "application/json"}
BYTES = {"Content-Type": "application/octet-stream"}
START = "0000000000000000_0000000000000000"
names = itertools.count()


class Events(SSEStream):
    def next(self):
        """Returns the type and the data of the next event, or None at the end of the response."""
        try:
            _, kind, data = self.event()
        except ConnectionError:
            return None
        return kind, data

    def control(self):
        kind, data = self.next()
        assert kind == "control", (kind, data)
        return json.loads(data)


class StreamTest(NodeTest):
    def path(self):
        return f"/v1/streams/runs/{next(names)}"

    def call(self, method, path, headers=None, body=None, status=None, **query):
        if query:
            path += "?" + urllib.parse.urlencode(query)
        response = self.fetch(method, path, list((headers or {}).items()), body)
        if status is not None:
            self.assertEqual(response.status, status, f"{method} {path}: {response}")
        if method != "OPTIONS":
            self.assertEqual(response["X-Content-Type-Options"], "nosniff", response)
        return response

    def create(self, headers=TEXT, body=None, path=None, status=201):
        path = path or self.path()
        self.call("PUT", path, headers, body, status)
        return path

    def append(self, path, body, headers=TEXT, status=204, **more):
        return self.call(
            "POST",
            path,
            {**headers, **{name.replace("_", "-"): str(value) for name, value in more.items()}},
            body,
            status,
        )

    def read(self, path, status=200, **query):
        return self.call("GET", path, status=status, **query)

    def text(self, path, **query):
        return self.read(path, **query).body.decode()

    def end(self, path):
        return self.call("HEAD", path, status=200)["Stream-Next-Offset"]
