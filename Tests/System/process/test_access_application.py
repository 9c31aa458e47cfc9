"""A node that asks the operator's application who its clients are, and limits what each user does."""

import base64
import http.client
import http.server
import json
import pathlib
import shutil
import subprocess
import tempfile
import threading
import time
import unittest

from harness import bursts
from harness.node import BINARY, Node, free_port, until
from harness.sse import HTTPStream

RULES = "anyone status\nuser root admin, publish orders/#\nusers messages 100/s, connections 8\n"
ORDERS = {"sub": "ann", "tidings": {"publish": ["orders/#"], "subscribe": ["orders/#"]}}


class Application:
    """An application with users. While `is_silent`, it accepts questions and does not answer them."""

    def __init__(self):
        self.port = free_port()
        self.users = {"ann": "correct horse"}
        self.questions = []
        self.is_silent = False
        application = self

        class Handler(http.server.BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_POST(self):
                question = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                application.questions.append(question)
                until(lambda: not application.is_silent, 60, "the application to answer again")
                is_known = application.users.get(question["user"]) == question["password"]
                answer = json.dumps(ORDERS if is_known else {}).encode()
                self.send_response(200 if is_known else 403)
                self.send_header("Content-Length", len(answer))
                self.send_header("Cache-Control", "max-age=1")
                self.end_headers()
                self.wfile.write(answer)

            def log_message(self, *_):
                pass

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", self.port), Handler)
        # The node closes connections on which it has waited for too long.
        self.server.handle_error = lambda *_: None
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def stop(self):
        self.is_silent = False
        self.server.shutdown()
        self.server.server_close()


def password(user, text):
    return {"Authorization": "Basic " + base64.b64encode(f"{user}:{text}".encode()).decode()}


class AccessApplicationTests(unittest.TestCase):
    def setUp(self):
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="tidings-access-"))
        self.addCleanup(shutil.rmtree, self.folder)
        (self.folder / "rules").write_text(RULES)
        subprocess.run([BINARY, "passwd", self.folder / "users", "root"], input="administrator", text=True, check=True)
        self.application = Application()
        self.addCleanup(self.application.stop)
        self.mqtt = free_port()
        self.node = Node(
            "--access",
            f"{self.folder}/rules",
            "--password-file",
            f"{self.folder}/users",
            "--event-loops",
            "2",
            "--mqtt",
            f"127.0.0.1:{self.mqtt}",
            "--access-url",
            f"http://127.0.0.1:{self.application.port}/",
        ).start()
        self.addCleanup(self.node.stop)
        self.ann, self.root = password("ann", "correct horse"), password("root", "administrator")

    def status(self, headers):
        return self.node.get("/v1/events?topic=orders/1", headers)[0]

    def test_application(self):
        """The application decides who may sign in over HTTP and MQTT. It can take access back, and clients stay while it does not answer"""

        def publish_over_mqtt(text):
            command = [
                "mosquitto_pub",
                "-p",
                str(self.mqtt),
                "-V",
                "5",
                "-u",
                "ann",
                "-P",
                text,
                "-t",
                "orders/1",
                "-q",
                "1",
                "-m",
                "x",
            ]
            return subprocess.run(command, capture_output=True, timeout=20).returncode

        self.assertEqual(
            (self.status(self.ann), self.status(password("ann", "wrong")), self.status(None)), (200, 401, 401)
        )
        self.assertEqual((publish_over_mqtt("correct horse"), publish_over_mqtt("wrong")), (0, 0x86))
        stream = HTTPStream(self.node.port, "/v1/events?topic=orders/1", self.ann | {"Accept": "text/event-stream"})
        self.addCleanup(stream.close)

        self.application.is_silent = True
        self.node.wait_for_event("access", "error")
        self.assertEqual(self.status(password("ann", "another")), 503)
        self.node.publish("orders/1", "still there", self.root)
        while b"still there" not in stream.read_line():
            pass

        self.application.is_silent = False
        self.application.users.clear()
        for _ in stream.lines():
            pass
        self.assertEqual(self.status(self.ann), 401)
        self.assertNotIn("correct horse", self.node.log_path.read_text())

    def test_limits(self):
        """A user has as many connections and publishes as many messages as its rule says, over all event loops"""
        streams = []
        for _ in range(8):
            streams.append(
                HTTPStream(self.node.port, "/v1/events?topic=orders/1", self.ann | {"Accept": "text/event-stream"})
            )
            self.addCleanup(streams[-1].close)
        self.assertEqual([stream.status for stream in streams], [200] * 8)
        self.assertEqual([self.status(self.ann) for _ in range(4)], [429] * 4)
        for stream in streams[4:]:
            stream.close()
        until(lambda: self.status(self.ann) == 200, 10, "a free connection")

        statuses = []
        began = time.monotonic()

        def publish():
            request = f"POST /v1/topics/orders/2 HTTP/1.1\r\nHost: x\r\nAuthorization: {self.ann['Authorization']}\r\nContent-Length: 1\r\n\r\nx"
            with bursts.connect(self.node.port) as connection, connection.makefile("rb") as responses:
                while time.monotonic() - began < 2:
                    # Pipelined, so that also a slow machine exceeds the limit.
                    connection.sendall(request.encode() * bursts.BURST)
                    for _ in range(bursts.BURST):
                        statuses.append(int(responses.readline().split()[1]))
                        responses.read(int(http.client.parse_headers(responses)["Content-Length"]))

        threads = [threading.Thread(target=publish) for _ in range(4)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        self.assertEqual(set(statuses), {200, 429})
        # The messages of the first second can arrive at once.
        self.assertLessEqual(statuses.count(200), 100 + 100 * (time.monotonic() - began) + 1)
        self.assertGreaterEqual(statuses.count(200), 100)

    def test_events(self):
        """An administrator sees refusals, changed rules and commands on a topic, and nobody else may subscribe to it"""
        path = "/v1/events?topic=%24tidings/access"
        self.assertEqual(self.node.get(path, self.ann)[0], 403)
        self.assertEqual(self.node.publish("orders/1", "x", self.ann)["topic"], "orders/1")
        self.assertEqual(self.node.request("POST", "/v1/cluster/nodes/nowhere/drain", headers=self.root)[0] // 100, 4)
        (self.folder / "rules").write_text(RULES + "# a comment\n")

        def events():
            found = self.node.json(path + "&since=earliest", self.root)["events"]
            return {event["type"]: event["data"] for event in found}

        expected = {"request-refused", "rules-changed", "command"}
        until(lambda: expected <= events().keys(), 20, "the events")
        self.assertEqual((events()["request-refused"]["user"], events()["command"]["user"]), ("ann", "root"))


if __name__ == "__main__":
    unittest.main()
