"""docs/openapi.yaml describes the running node completely and correctly.

Schemathesis generates valid and invalid requests from the document. TIDINGS_OPENAPI_EXAMPLES sets the
number of examples. Schemathesis does not test endless responses: WebSockets, the status as a stream, and events as SSE or NDJSON. It
requests JSON only, its waits are replaced by 0, and it does not follow durable streams. Separate tests cover these cases.
"""

import contextlib
import json
import os
import pathlib
import re
import shutil
import tempfile

import pytest

from harness.documents import routes_in_source
from harness.node import ROOT, free_port, until
from harness.users import TestWithUsers, basic
from harness import openapi, search
from harness.node_test import NodeTest
from harness.wire import Wire, request

SEED = search.seed()
EXAMPLES = int(os.environ.get("TIDINGS_OPENAPI_EXAMPLES", "15"))
CLUSTER = "0123456789ab"  # the cluster in the document's cursors
SOCKETS = ["/v1/ws", "/mqtt"]
ENDLESS = [*SOCKETS, "/v1/cluster/events"]
# Each answer takes 4 seconds.
SLOW = ["/readyz/cluster"]
CHECKS = [
    "no_unexpected_server_error",
    "status_code_conformance",
    "content_type_conformance",
    "response_headers_conformance",
    "response_schema_conformance",
]
# Statuses that any invalid request can get. The document mentions them once, in its description.
ANYWHERE = {405, 501, 505}
HANDSHAKE = {
    "Connection": "Upgrade",
    "Upgrade": "websocket",
    "Sec-WebSocket-Version": "13",
    "Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ==",
}


class Description(NodeTest):
    shards = 16  # Generated positions then more often name a shard that exists.

    @classmethod
    def setUpClass(cls):
        cls.options = ("--mqtt", f"127.0.0.1:{free_port()}")
        super().setUpClass()
        found = openapi.description()
        cls.document, cls.wrong, cls.examples = found["document"], found["wrong"], found["examples"]
        cls.paths = cls.document["paths"]

    def responses(self, path, method):
        """Returns the documented responses by status, with references resolved."""
        responses = self.paths[path][method]["responses"]
        for status, response in responses.items():
            if "$ref" in response:
                response = self.document["components"]["responses"][response["$ref"].rsplit("/", 1)[1]]
            yield int(status), response

    def documented(self, path, method, response):
        """Checks that the response's status and content type are documented for the path."""
        responses = dict(self.responses(path, method))
        self.assertIn(response.status, responses, f"{method} {path}")
        types = responses[response.status].get("content", {})
        if types and "*/*" not in types:
            self.assertIn(response["Content-Type"].split(";")[0], types, f"{method} {path}: {response.status}")

    @pytest.mark.slow
    def test_schemathesis(self):
        """The node answers every valid and invalid request as documented, and never with an internal error"""
        cluster = self.fetch("GET", "/v1/cluster").json()["cluster"]["id"]
        for topic in ("orders/42", "b/1", "steps", "room/1"):
            for value in ("1", '{"cups":2}', "\x00\xff"):
                self.publish(topic, value, {"Content-Type": "application/json"}, method="PUT")
        for consumer in ("billing", "0"):
            self.assertEqual(
                self.fetch("GET", f"/v1/events?topic=steps&consumer={consumer}&since=earliest").status, 200
            )
        # The document's cursors belong to another cluster. Use the ID of this one, also for some of the generated cursors.
        text = openapi.DOCUMENT.read_text()
        self.assertIn(CLUSTER, text)
        text = text.replace(CLUSTER, cluster).replace("v1~[0-9a-f]{12}", f"v1~({cluster}|[0-9a-f]{{12}})")
        folder = pathlib.Path(tempfile.mkdtemp(prefix="tidings-openapi-"))
        self.addCleanup(shutil.rmtree, folder, ignore_errors=True)
        (folder / "openapi.yaml").write_text(text)
        print(
            f"  seed {SEED}, at most {EXAMPLES} examples per operation; excluded: {', '.join(ENDLESS + SLOW)}, events as streams",
            flush=True,
        )
        code, output = openapi.run(
            self.node.url,
            folder / "openapi.yaml",
            folder,
            "--seed",
            str(SEED),
            "--max-examples",
            str(EXAMPLES),
            "--checks",
            ",".join(CHECKS),
            "--phases",
            "examples,coverage,fuzzing",
            "--continue-on-failure",
            "--request-timeout",
            "10",
            "--header",
            "Accept: application/json",
            *[part for path in ENDLESS + SLOW for part in ("--exclude-path", path)],
        )
        self.assertEqual(code, 0, f"seed {SEED}:\n{output[-12000:]}")
        tried = re.search(r"(\d+) generated, \1 passed", output)
        self.assertTrue(tried and int(tried[1]) > 500, output[-3000:])
        operations = re.search(r"Tested: (\d+)", output)
        self.assertEqual(
            int(operations[1]),
            sum(len(self.methods(path)) for path in self.paths if path not in ENDLESS + SLOW),
            output[-3000:],
        )
        self.assertIsNone(self.node.process.poll(), self.node.log())

    def methods(self, path):
        return {method for method in self.paths[path] if method in ("get", "post", "put", "delete")}

    def test_examples(self):
        """The examples in the document match its schemas"""
        self.assertEqual(self.wrong, [])
        self.assertGreater(self.examples, 30)
        self.assertEqual(
            self.document["info"]["version"], self.fetch("GET", "/v1/cluster").json()["nodes"][0]["version"]
        )

    def test_routes(self):
        """The document describes every route with exactly the methods that the node supports"""
        described = {re.sub(r"\{.*", "", path) for path in self.paths}
        # Pusher documents its own paths, and the document names the second spelling of streams only in its text.
        for route in routes_in_source() - {"/app/", "/apps/", "/users/", "/v1/stream/"}:
            self.assertIn(route, described)
        for path in self.paths:
            allowed = set(self.fetch("OPTIONS", re.sub(r"\{.*?\}", "a", path))["Allow"].split(", "))
            methods = {method.upper() for method in self.methods(path)} | {"OPTIONS"}
            if "GET" in methods and path not in SOCKETS:
                methods.add("HEAD")
            if path == "/v1/events":
                methods.add("QUERY")
            self.assertEqual(allowed, methods, path)
            response = self.fetch("PATCH", re.sub(r"\{.*?\}", "a", path))
            self.assert_problem(response, 405)
            self.assertEqual(set(response["Allow"].split(", ")), methods, path)

    def test_heads(self):
        """HEAD returns the same as GET without the body, and QUERY the same as POST"""
        self.publish("orders/42", "on", {"Content-Type": "text/plain"}, method="PUT")
        for path in self.paths:
            if "get" not in self.methods(path) or path in ENDLESS:
                continue
            target = path.replace("{topic}", "orders/42").replace("{name}", "nobody") + "?topic=orders/42"
            get, head = self.fetch("GET", target), self.fetch("HEAD", target)
            self.documented(path, "get", get)
            self.assertEqual(
                (head.status, head["Content-Type"], head.body), (get.status, get["Content-Type"], b""), path
            )
        for body in ('{"topic":"orders/42","since":"earliest"}', '{"topic":"orders/42","curser":"1"}', "nonsense"):
            post, query = (self.fetch(method, "/v1/events", (), body) for method in ("POST", "QUERY"))
            self.documented("/v1/events", "post", post)
            self.assertEqual((query.status, query.body), (post.status, post.body))

    def test_parameters(self):
        """The document describes exactly the parameters that the node accepts for reading, in the query and in the body"""
        source = (
            (ROOT / "Sources/Protocols/API/ReadParameters.swift").read_text().split("static func isConsumerName")[0]
        )
        known = {
            name
            for case in re.findall(r"^    case (\".*?\"):", source, re.MULTILINE)
            for name in re.findall(r'"([^"]+)"', case)
        }
        aliases = {"lastEventID", "last-event-id"}
        query = {each["name"] for each in self.paths["/v1/events"]["get"]["parameters"] if each.get("in") == "query"}
        self.assertEqual(query, known - aliases - {"before", "upTo"})
        body = set(self.document["components"]["schemas"]["Reading"]["properties"])
        self.assertEqual(body, query - {"access_token", "_", "datastar"})
        for name in query:
            self.assertNotIn("Unknown parameter", self.fetch("GET", f"/v1/events?{name}=~").body.decode(), name)

    def test_misspelt_parameters(self):
        """Each operation that takes parameters refuses one that it does not know, and names it"""
        answers = {}
        bodies = {"/v1/consumers/{name}/ack": json.dumps({"cursor": self.publish("misspelt", "1")["cursor"]})}
        # The Durable Streams protocol lets clients add parameters of their own.
        for path in self.paths.keys() - {*ENDLESS, "/v1/streams/{topic}"}:
            for method in self.methods(path):
                parameters = self.paths[path].get("parameters", []) + self.paths[path][method].get("parameters", [])
                shared = self.document["components"]["parameters"]
                places = {
                    shared[each["$ref"].rsplit("/", 1)[1]]["in"] if "$ref" in each else each["in"]
                    for each in parameters
                }
                if "query" in places:
                    response = self.fetch(
                        method.upper(), re.sub(r"\{.*?\}", "a", path) + "?misspelt=1h", (), bodies.get(path)
                    )
                    answers[f"{method} {path}"] = (response.status, b"'misspelt'" in response.body, response.body[:100])
        self.assertGreater(len(answers), 15)
        assert {name: answer for name, answer in answers.items() if answer[:2] != (400, True)} == {}

    def test_statuses(self):
        """The document and errors.md list the same errors"""
        table = (
            (ROOT / "docs" / "reference" / "errors.md").read_text().split("## HTTP status codes")[1].split("\n## ")[0]
        )
        documented_statuses = {
            int(status) for row in re.findall(r"^\| ([0-9, ]+) \|", table, re.MULTILINE) for status in row.split(", ")
        }
        described = {
            status
            for path in self.paths
            for method in self.methods(path)
            for status, _ in self.responses(path, method)
            if status >= 400
        }
        self.assertEqual(described | ANYWHERE, documented_statuses)
        for path in self.paths:
            for method in self.methods(path):
                for status, response in self.responses(path, method):
                    if status >= 400:
                        self.assertEqual(
                            list(response["content"]), ["application/problem+json"], f"{method} {path} {status}"
                        )

    def test_endless(self):
        """Endless responses start as documented: event streams, the status stream, waits and WebSockets"""
        for path, headers in (
            ("/v1/events?topic=endless", {"Accept": "text/event-stream"}),
            ("/v1/events?topic=endless", {"Accept": "application/x-ndjson"}),
            ("/v1/cluster/events", {}),
            ("/v1/ws", HANDSHAKE),
            ("/v1/ws", {}),
            ("/v1/ws", {**HANDSHAKE, "Sec-WebSocket-Key": "short"}),
            ("/v1/events?topic=endless&wait=1", {}),
            ("/mqtt", {**HANDSHAKE, "Sec-WebSocket-Protocol": "mqtt"}),
            ("/mqtt", HANDSHAKE),
            ("/mqtt", {}),
        ):
            with self.subTest(f"{path} {headers}"), Wire(self.port) as wire:
                wire.send(request("GET", path, headers))
                response = wire.head()
                self.documented(path.split("?")[0], "get", response)
                expected = 204 if "wait" in path else 200
                if path in SOCKETS:
                    is_wrong = (
                        "short" in headers.values() or path == "/mqtt" and "Sec-WebSocket-Protocol" not in headers
                    )
                    expected = 426 if not headers else 400 if is_wrong else 101
                self.assertEqual(response.status, expected)

    def test_long_waits(self):
        """The node accepts waits of any length, and continues to serve other clients"""
        with contextlib.ExitStack() as wires:
            asked = 0
            for wait in (61, 1 << 40, (1 << 63) - 1):
                for sent in (
                    request("GET", f"/v1/events?topic=endless&wait={wait}"),
                    request("POST", "/v1/events", {}, f'{{"topic":"endless","wait":{wait}}}'),
                ):
                    wires.enter_context(Wire(self.port)).send(sent)
                    asked += 1
            until(lambda: self.waiting() == asked, 10, "all waits to be pending")

    def waiting(self):
        return self.fetch("GET", "/v1/cluster").json()["nodes"][0]["connections"]["longpoll"]


class Security(TestWithUsers):
    def test_schemes(self):
        """The node accepts the documented headers and cookies"""
        node = self.start("users status\n")
        schemes = openapi.description()["document"]["components"]["securitySchemes"]
        self.assertEqual(node.get("/v1/cluster")[0], 401)
        sent = [
            {"bearer": self.bearer("ann"), "basic": basic("ann")}[schemes[name]["scheme"]]
            for name in ("token", "password")
        ]
        sent += [{"Cookie": f"{schemes['cookie']['name']}={self.token('ann')}"}]
        sent += [{"Cookie": f"{schemes['secureCookie']['name']}={self.token('ann')}", "X-Forwarded-Proto": "https"}]
        for headers in sent:
            self.assertEqual(node.get("/v1/cluster", headers)[0], 200, headers)

    def test_operations(self):
        """Exactly the operations with a security requirement refuse a wrong token, and they document that status"""
        node = self.start("users status\n")
        document = openapi.description()["document"]
        for path, operations in document["paths"].items():
            for method in operations.keys() & {"get", "post", "put", "delete"}:
                is_protected = bool(operations[method].get("security", document["security"]))
                status = node.request(
                    method.upper(), re.sub(r"\{.*?\}", "a", path), None, {"Authorization": "Bearer wrong"}
                )[0]
                self.assertEqual(
                    (status == 401, "401" in operations[method]["responses"]),
                    (is_protected, is_protected),
                    f"{method} {path}: {status}",
                )
