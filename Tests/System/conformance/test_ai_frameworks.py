"""The recipes for Pydantic AI in docs/guides/ai-frameworks.md and approvals.md work with the real package, and a fake model."""

import os
import runpy
import secrets
import shutil
import signal
import socket
import subprocess
import unittest

import pytest

from harness import javascript, proxies, tools
from harness.cluster import Cluster
from harness.documents import ADDRESS, PYTHON_CLIENT, blocks
from harness.javascript import NodeJS
from harness.node import ROOT, Node, free_port, until
from harness.python_client import PATIENCE, tidings

REQUIREMENTS = (
    "pydantic-ai-slim[ag-ui]==2.86.0",
    "aiohttp==3.14.5",
    "httpx==0.29.0",
    "fastapi==0.168.5",
    "uvicorn==0.58.0",
)
SECRET = secrets.token_hex(32)
COUNTED = "".join(f"{number} é " for number in range(150))
WHOLE = ["Forty-two.", "finished"]

# A page with a client of its own. `shown` is its text and its ending, for the AI SDK's format or for AG-UI.
PAGES = """
  const { ChatTransport, fetchResumable, resume } = await import("tidings/ai");
  const endings = { finish: "finished", RUN_FINISHED: "finished", error: "model failed", RUN_ERROR: "model failed" };
  async function* eventsOf(response) {
    let rest = "";
    for await (const text of response.body.pipeThrough(new TextDecoderStream())) {
      const frames = (rest + text).split("\\n\\n");
      rest = frames.pop();
      for (const frame of frames) if (frame.startsWith("data: ")) yield JSON.parse(frame.slice(6));
    }
  }
  const messages = [{ id: "1", role: "user" }];
  globalThis.Page = class {
    shown = ["", null];
    button = new AbortController();
    constructor(format, id, user = "ann") {
      Object.assign(this, { format, id, topic: `chats/ann/${id}`, headers: { user, "Content-Type": "application/json" } });
      this.client = connect(url, { token: async () => (await fetch(`${backend}/api/token`, { headers: { user } })).json() });
      this.transport = new ChatTransport(this.client, { api: `${backend}/api/chat`, topic: () => this.topic, messages, headers: { user } });
    }
    ask(text) {
      const { id, headers, button: { signal } } = this;
      const messages = [{ id: "1", role: "user", ...(this.format === "sdk" ? { parts: [{ type: "text", text }] } : { content: text }) }];
      const body = JSON.stringify({ threadId: id, runId: "1", messages, state: {}, tools: [], context: [], forwardedProps: {} });
      return this.show(this.format === "sdk"
        ? this.transport.sendMessages({ chatId: id, messages, trigger: "submit-message", abortSignal: signal })
        : fetchResumable(this.client, `${backend}/api/agent`, { method: "POST", headers, body, signal }).then(eventsOf));
    }
    resume() {
      const { signal } = this.button;
      return this.show(this.format === "sdk"
        ? this.transport.reconnectToStream({ chatId: this.id, abortSignal: signal })
        : resume(this.client, this.topic, { signal, messages }).then(eventsOf));
    }
    show(chunks) {
      (async () => {
        let ending;
        for await (const { type, delta = "" } of await chunks) [this.shown[0], ending] = [this.shown[0] + delta, ending ?? endings[type]];
        return ending ?? "cut off";
      })().catch((error) => error.state ?? error.name).then((ending) => (this.shown[1] = ending));
      return this;
    }
    reload() {
      this.client.close();
      return new Page(this.format, this.id).resume();
    }
  };
"""


class RecipeTestCase(unittest.TestCase):
    def setUp(self):
        self.project = javascript.install(type(self))
        (self.project / "secret").write_text(SECRET)
        self.access = ("--jwt-secret-file", f"{self.project}/secret")
        self.python = tools.installed("pydantic-ai", *REQUIREMENTS) / "bin" / "python"
        shutil.copy(ROOT / "Tests/System/harness/drivers/agent_application.py", self.project / "application.py")

    def write_recipes(self, guide, address):
        for block in blocks(ROOT / "docs/guides" / guide):
            if block.kind == "python":
                (self.project / block.words[0]).write_text("\n".join(block.lines).replace(ADDRESS, address))

    def start(self, *arguments, **options):
        # Compiling Pydantic AI takes longer than running it, so only the first process does that.
        cache = {"PYTHONDONTWRITEBYTECODE": "", "PYTHONPYCACHEPREFIX": str(self.python.parents[1] / "cache")}
        environment = os.environ | cache | {"PYTHONPATH": str(PYTHON_CLIENT), "TOKEN_SECRET": SECRET}
        process = subprocess.Popen([self.python, *arguments], cwd=self.project, env=environment, **options)
        self.addCleanup(self.enterContext(process).kill)
        return process

    def start_backend_and_pages(self, address):
        self.write_recipes("ai-frameworks.md", address)
        # Requests wait at this socket until the backend has started.
        with socket.create_server(("127.0.0.1", 0)) as listener:
            url, number = f"http://127.0.0.1:{listener.getsockname()[1]}", listener.fileno()
            uvicorn = ("-m", "uvicorn", "backend:app", "--fd", str(number), "--log-level", "error")
            # Otherwise a request can meet the end of an idle connection.
            self.backend = self.start(*uvicorn, "--timeout-keep-alive", "600", pass_fds=[number])
        self.js = self.enterContext(NodeJS(self.project))
        self.js.run(f"const [url, backend] = {[f'http://{address}', url]}; {PAGES}")
        self.js.run(f"globalThis.isUp = false; fetch('{url}').then(() => (isUp = true))")
        self.js.until("isUp", 4 * PATIENCE)

    def have_text(self, pages):
        self.js.until(f"{pages}.every(({{ shown }}) => shown[0] || shown[1])", PATIENCE)

    def endings(self, pages):
        return self.js.until(f"{pages}.every(({{ shown }}) => shown[1]) && {pages}.map(({{ shown }}) => shown)", 90)


class RecipeTests(RecipeTestCase):
    @pytest.mark.slow
    def test_chat(self):
        """In the AI SDK's format and in AG-UI, an answer survives a reload and a shutdown, only its user reads it, and Stop cancels the model"""
        self.start_backend_and_pages(self.enterContext(Node(*self.access)).address)
        self.js.run("""
          const both = (question) => ["sdk", "ag-ui"].map((format) => new Page(format, `${question}-${format}`).ask(question.replace("stop", format)));
          Object.assign(globalThis, { waiting: both("go"), stopped: both("stop"), thrown: both("throw") });
        """)
        self.have_text("[...waiting, ...stopped]")
        self.js.run("""
          waiting = waiting.map((page) => page.reload());
          globalThis.others = stopped.map(({ format, id }) => new Page(format, id).resume());
          globalThis.strangers = stopped.map(({ format, id }) => new Page(format, id, "bob").resume());
        """)
        self.have_text("[...waiting, ...others]")
        self.js.run("for (const { button } of others) button.abort()")
        self.assertEqual(self.endings("stopped"), [["Forty", "stopped"]] * 2)
        until(lambda: len(list(self.project.glob("*.cancelled"))) == 2, PATIENCE, "both models to be cancelled")
        self.assertEqual(self.endings("strangers"), [["", "ForbiddenError"]] * 2)
        self.assertEqual(self.endings("thrown"), [["Forty", "model failed"]] * 2)

        self.backend.terminate()
        (self.project / "go").touch()
        self.assertEqual(self.endings("waiting"), [WHOLE] * 2)
        self.backend.wait(PATIENCE)

    @pytest.mark.slow
    def test_approval(self):
        """A task waits for its approval across a deployment, the first decision counts, and a repeated action has the same key"""
        node = self.enterContext(Node())
        self.write_recipes("approvals.md", node.address)
        tasks = runpy.run_path(self.project / "tasks.py")
        client = self.enterContext(tasks["client"])

        def answer(id):
            return until(lambda: client.get(f"tasks/{id}").message.data.get("answer"), 4 * PATIENCE, "the answer")

        worker = self.start("worker.py")
        for id in ("approved", "rejected"):
            tasks["start"](id, "Refund order 7.")
        until(lambda: tasks["show"]("approved")[0] and tasks["show"]("rejected")[0], 4 * PATIENCE, "the requests")
        worker.kill()

        calls, version = tasks["show"]("approved")
        self.assertEqual(list(calls.values()), [["refund", {"order": 7}]])
        with self.assertRaises(tidings.ConflictError):
            tasks["decide"]("rejected", version, True)
        tasks["decide"]("approved", version, True)
        with self.assertRaises(tidings.ConflictError):
            tasks["decide"]("approved", version, False)
        self.assertEqual(self.start("worker.py").wait(4 * PATIENCE), -signal.SIGKILL)

        self.start("worker.py")
        tasks["decide"]("rejected", tasks["show"]("rejected")[1], False)
        self.assertEqual((answer("approved"), answer("rejected")), ("Refunded.", "The tool call was denied."))
        self.assertEqual((self.project / "refunds").read_text(), f"7 tasks/approved/2/{next(iter(calls))}\n" * 2)

    @pytest.mark.slow
    def test_ten_answers(self):
        """Behind a proxy, ten reloaded pages are whole after a drained edge, a killed edge and a killed leader, and none after a killed backend"""
        (self.project / "rules").write_text("anyone status\n")
        options = (*self.access, "--access", f"{self.project}/rules", "--drain-window", "2s")
        cluster = self.enterContext(Cluster(options=options))
        for edge in cluster.edges:
            edge.mqtt = free_port()
        proxy = proxies.HAProxy(cluster.edges)
        self.addCleanup(proxy.stop)
        self.start_backend_and_pages(proxy.start().address)

        def ten_answers(name, fault):
            self.js.run(f"""globalThis.pages = Array.from({{ length: 10 }}, (_, number) =>
              new Page(number % 2 ? "sdk" : "ag-ui", `{name}-${{number}}`).ask("count"))""")
            self.have_text("pages")
            # Half of the pages are reloaded before the fault, and the others after it.
            self.js.run("pages = pages.map((page, number) => (number < 5 ? page.reload() : page))")
            self.have_text("pages")
            fault()
            if self.backend.poll() is None:
                self.js.run("pages = pages.map((page, number) => (number < 5 ? page : page.reload()))")
            return self.endings("pages")

        for name, node, fault in (
            ("drained", cluster.edges[0], Node.terminate),
            ("killed", cluster.edges[1], Node.kill),
            ("leader", cluster.leader_of(0), Node.kill),
        ):
            self.assertEqual(ten_answers(name, lambda: fault(node)), [[COUNTED, "finished"]] * 10, name)
            node.start()
            cluster.wait_healthy()
        for text, ending in ten_answers("writer", lambda: (self.backend.kill(), self.backend.wait())):
            self.assertEqual((COUNTED.startswith(text), ending), (True, "failed"))


if __name__ == "__main__":
    unittest.main()
