"""The recipes in docs/guides/models.md work with the official clients of OpenAI and Anthropic, and a fake model."""

import http.server
import json
import os
import pathlib
import queue
import socket
import subprocess
import tempfile
import threading
import unittest
import urllib.request

import pytest

from harness.browser import Browser
from harness.documents import PYTHON_CLIENT, blocks
from harness.node import ROOT, Node, until
from harness import tools
from harness.node_test import NodeTest
from harness.python_client import PATIENCE, data, serve, take, tidings

REQUIREMENTS = (
    "openai==3.74.1",
    "anthropic==2.24.0",
    "aiohttp==3.14.5",
    "httpx==0.29.0",
    "fastapi==0.168.5",
    "uvicorn==0.58.0",
)
WORDS = ["Six times ", "", "seven ", "is ", "42 – of course."]
ANSWER = "".join(WORDS)

READ_RUN = """
  const { connect } = await import("/tidings.js");
  (async () => { for await (window.run of connect().readRun("runs/44", { startWithin: %d })); })();
"""


class FakeModel(http.server.BaseHTTPRequestHandler):
    """Answers like the servers of OpenAI and Anthropic, as far as their clients need it."""

    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        question = request["messages"][0]["content"]
        self.send_response(200)
        self.send_header("Content-Type", "text/event-stream")
        self.end_headers()
        for kind, body in self.openai(request) if "completions" in self.path else self.anthropic():
            event = f"event: {kind}\n" if kind else ""
            self.wfile.write(f"{event}data: {body if isinstance(body, str) else json.dumps(body)}\n\n".encode())
            if question == "Think forever":
                self.server.hang_ups.put(self.rfile.read())
                return
            if question == "Wait for me" or request["messages"][-1]["role"] == "tool":
                self.server.may_continue.wait(120)

    def openai(self, request):
        frame = {"id": "1", "object": "chat.completion.chunk", "created": 1, "model": "fake"}
        deltas = [{"content": word} for word in WORDS]
        if "tools" in request and request["messages"][-1] != {"role": "tool", "tool_call_id": "c1", "content": "42"}:
            deltas = [
                {"role": "assistant", "reasoning_content": "I need "},
                {"reasoning_content": "a tool."},
                {
                    "tool_calls": [
                        {
                            "index": 0,
                            "id": "c1",
                            "type": "function",
                            "function": {"name": "multiply", "arguments": '{"a": 6,'},
                        }
                    ]
                },
                {"tool_calls": [{"index": 0, "function": {"arguments": ' "b": 7}'}}]},
            ]
        for delta in deltas:
            yield None, frame | {"choices": [{"index": 0, "delta": delta, "finish_reason": None}]}
        yield None, frame | {"choices": []}
        yield None, "[DONE]"

    def anthropic(self):
        message = {
            "id": "1",
            "type": "message",
            "role": "assistant",
            "model": "fake",
            "content": [],
            "stop_reason": None,
            "stop_sequence": None,
        }
        yield (
            "message_start",
            {"type": "message_start", "message": message | {"usage": {"input_tokens": 1, "output_tokens": 1}}},
        )
        yield (
            "content_block_start",
            {"type": "content_block_start", "index": 0, "content_block": {"type": "text", "text": ""}},
        )
        for word in WORDS:
            yield (
                "content_block_delta",
                {"type": "content_block_delta", "index": 0, "delta": {"type": "text_delta", "text": word}},
            )
        yield "content_block_stop", {"type": "content_block_stop", "index": 0}
        ending = {"stop_reason": "end_turn", "stop_sequence": None}
        yield "message_delta", {"type": "message_delta", "delta": ending, "usage": {"output_tokens": 9}}
        yield "message_stop", {"type": "message_stop"}

    def log_message(self, *_):
        pass


class ModelTests(NodeTest):
    def start_model(self):
        """Returns the fake model, and the Python and the environment of programs that use it."""
        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), FakeModel)
        server.hang_ups, server.may_continue = queue.SimpleQueue(), threading.Event()
        url = serve(self, server)
        environment = os.environ | {
            "OPENAI_BASE_URL": f"{url}/v1",
            "OPENAI_API_KEY": "x",
            "ANTHROPIC_BASE_URL": url,
            "ANTHROPIC_API_KEY": "x",
            "PYTHONPATH": str(PYTHON_CLIENT),
        }
        return server, tools.installed("model-clients", *REQUIREMENTS) / "bin" / "python", environment

    @pytest.mark.slow
    def test_application(self):
        """With the FastAPI application, an answer survives a reload, stop hangs up on the model, and a shutdown tells the readers"""
        model, python, environment = self.start_model()
        folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        (recipe,) = [block for block in blocks(ROOT / "docs" / "guides" / "models.md") if block.words == ["app.py"]]
        (folder / "app.py").write_text("\n".join(recipe.lines).replace("127.0.0.1:8080", self.node.address))
        # Requests wait at this socket until the application has started.
        with socket.create_server(("127.0.0.1", 0)) as listener:
            url = f"http://127.0.0.1:{listener.getsockname()[1]}/answers"
            command = [python, "-m", "uvicorn", "app:app", "--fd", str(listener.fileno()), "--log-level", "critical"]
            application = self.enterContext(
                subprocess.Popen(command, cwd=folder, env=environment, pass_fds=[listener.fileno()])
            )
        self.addCleanup(application.kill)
        client = self.enterContext(tidings.Client(self.node.url))

        def ask(question):
            """Returns the topic, and a subscription that has received the first word."""
            request = urllib.request.Request(
                url, json.dumps({"question": question}).encode(), {"Content-Type": "application/json"}
            )
            with urllib.request.urlopen(request, timeout=60) as response:
                topic = json.load(response)["topic"]
            page = client.subscribe(topic, since="earliest", timeout=PATIENCE)
            self.assertEqual(data(take(page, 2)), ["", WORDS[0]])
            return topic, page

        topic, page = ask("Wait for me")
        reloaded = client.subscribe(topic, since="earliest", timeout=PATIENCE)
        model.may_continue.set()
        self.assertEqual(("".join(data(reloaded)), WORDS[0] + "".join(data(page))), (ANSWER, ANSWER))

        topic, page = ask("Think forever")
        client.stop(topic)
        self.assertEqual(([message.type for message in page], model.hang_ups.get(timeout=PATIENCE)), (["stopped"], b""))

        topic, page = ask("Think forever")
        application.terminate()
        self.assertEqual([message.type for message in page], ["failed"])

    @pytest.mark.slow
    def test_recipes(self):
        """The answer of each client arrives on its topic, which is then closed"""
        _, python, environment = self.start_model()
        recipes = [
            block
            for block in blocks(ROOT / "docs" / "guides" / "models.md")
            if block.kind == "python" and not block.words
        ]
        self.assertEqual(len(recipes), 2)
        for topic, recipe in zip(("runs/42", "runs/43"), recipes):
            with self.subTest(recipe.location):
                program = "\n".join(recipe.lines).replace("127.0.0.1:8080", f"127.0.0.1:{self.port}")
                done = subprocess.run(
                    [python, "-c", program], capture_output=True, text=True, timeout=60, env=environment
                )
                self.assertEqual(done.returncode, 0, done.stderr)
                answer = self.fetch("GET", f"/v1/streams/{topic}")
                self.assertEqual((answer.body.decode(), answer["Stream-Closed"]), (ANSWER, "true"))

    @pytest.mark.slow
    def test_agent(self):
        """A page has the exact reasoning, tool call, result and answer of OpenAI's client after each reload, and is told when they have expired"""

        def reload(state, start_within):
            page.navigate(node.url + "/healthz")
            page.run(READ_RUN % start_within)
            return page.until(f"window.run?.state === '{state}' && (run.text || run.reason) && run", 60)

        model, python, environment = self.start_model()
        node = self.enterContext(Node("--shards", "1"))
        page = self.enterContext(Browser()).open(node.url + "/healthz")
        (recipe,) = [block for block in blocks(ROOT / "docs" / "guides" / "models.md") if block.words == ["agent.py"]]
        program = "\n".join(recipe.lines).replace("127.0.0.1:8080", node.address)
        agent = self.enterContext(subprocess.Popen([python, "-c", program], env=environment))
        self.addCleanup(agent.kill)
        steps = [
            {"type": "reasoning", "data": "I need a tool."},
            {"type": "tool-call", "data": {"id": "c1", "name": "multiply", "arguments": {"a": 6, "b": 7}}},
            {"type": "tool-result", "data": {"id": "c1", "result": 42}},
        ]
        # The model waits after the first word of its answer.
        for _ in range(2):
            self.assertEqual(reload("running", 60_000)["pieces"], [*steps, {"type": "text", "data": WORDS[0]}])
        model.may_continue.set()
        complete = {"state": "complete", "text": ANSWER, "pieces": [*steps, {"type": "text", "data": ANSWER}]}
        self.assertEqual(page.until("run.state !== 'running' && run", 60), complete)
        self.assertEqual((agent.wait(60), reload("complete", 0)), (0, complete))

        node.terminate()
        node.options = (*node.options, "--retention", "1s", "--yes")
        node.start()
        until(lambda: not node.json("/v1/history?topic=runs/44")["events"], 60, "the run to expire")
        self.assertEqual(reload("expired", 0)["pieces"], [])


if __name__ == "__main__":
    unittest.main()
