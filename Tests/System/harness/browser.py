"""Headless Chromium, controlled over its DevTools protocol."""

import json
import pathlib
import shutil
import subprocess
import tempfile
import unittest
import urllib.request

from .node import until
from .websocket import WebSocket


class Browser:
    def __init__(self):
        self.folder = tempfile.mkdtemp(prefix="tidings-browser-")
        self.process = None
        self.pages = []

    def __enter__(self):
        # The headless shell needs half of the processor time of the whole browser. Its script in /usr/bin would not pass on signals.
        command = [
            "/usr/lib/chromium/chromium-headless-shell",
            "--no-sandbox",
            "--disable-gpu",
            "--disable-dev-shm-usage",
            "--no-first-run",
            "--no-proxy-server",
            "--disable-background-networking",
            "--disable-component-update",
            "--disable-extensions",
            "--mute-audio",
            "--hide-scrollbars",
            "--remote-debugging-port=0",
            f"--user-data-dir={self.folder}",
            "about:blank",
        ]
        self.process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        port_file = pathlib.Path(self.folder) / "DevToolsActivePort"
        until(lambda: port_file.exists() and port_file.read_text().strip(), 30, "the browser to start")
        self.port = int(port_file.read_text().split()[0])
        return self

    def __exit__(self, *_):
        for page in self.pages:
            page.socket.close()
        self.process.terminate()
        try:
            self.process.wait(10)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
        shutil.rmtree(self.folder, ignore_errors=True)

    def close_pages(self):
        while self.pages:
            page = self.pages.pop()
            page.socket.close()
            urllib.request.urlopen(f"http://127.0.0.1:{self.port}/json/close/{page.target}", timeout=10).close()

    def open(self, url, before=None, size=None, accepts_any_certificate=False):
        """Opens a new page. `before` is a script that runs before all scripts of the page."""
        request = urllib.request.Request(f"http://127.0.0.1:{self.port}/json/new?about:blank", method="PUT")
        with urllib.request.urlopen(request, timeout=10) as response:
            target = json.load(response)
        page = Page(self.port, target["id"])
        self.pages.append(page)
        if accepts_any_certificate:
            page.call("Security.setIgnoreCertificateErrors", ignore=True)
        if before:
            page.call("Page.addScriptToEvaluateOnNewDocument", source=before)
        if size:
            page.call(
                "Emulation.setDeviceMetricsOverride",
                width=size[0],
                height=size[1],
                deviceScaleFactor=1,
                mobile=size[0] < 600,
            )
        page.navigate(url)
        return page


class BrowserTestCase(unittest.TestCase):
    """Starts one browser for all tests of a class."""

    @classmethod
    def setUpClass(cls):
        cls.browser = Browser().__enter__()

    @classmethod
    def tearDownClass(cls):
        cls.browser.__exit__()

    def tearDown(self):
        # Otherwise they would go on drawing and reconnecting during all later tests.
        self.browser.close_pages()


class PageLeft(AssertionError):
    """The page has gone on to another document before it answered."""


class Page:
    def __init__(self, port, target):
        self.target = target
        self.socket = WebSocket(port, f"/devtools/page/{target}", protocol=None, timeout=60)
        self.number = 0
        self.console = []
        self.loads = 0
        for domain in ("Page", "Runtime", "Log"):
            self.call(f"{domain}.enable")

    def call(self, method, **parameters):
        self.number += 1
        self.socket.send({"id": self.number, "method": method, "params": parameters})
        while True:
            message = self.socket.message()
            if message.get("id") == self.number:
                if "error" in message:
                    has_left = "navigated" in message["error"]["message"]
                    raise (PageLeft if has_left else AssertionError)(f"{method}: {message['error']}")
                return message["result"]
            self.record(message)

    def record(self, message):
        if message.get("method") == "Page.frameNavigated":
            self.loads += 1
        elif message.get("method") == "Runtime.exceptionThrown":
            details = message["params"]["exceptionDetails"]
            self.console.append(details.get("exception", {}).get("description", details["text"]))
        elif message.get("method") == "Runtime.consoleAPICalled" and message["params"]["type"] in ("error", "warning"):
            self.console.append(
                " ".join(str(each.get("value", each.get("description"))) for each in message["params"]["args"])
            )

    def navigate(self, url):
        self.call("Page.navigate", url=url)
        until(
            lambda: (
                self.evaluate("document.readyState") == "complete" and self.evaluate("location.href") != "about:blank"
            ),
            20,
            f"{url} to load",
        )

    def wait_for_load(self, number):
        """Waits until this many documents have begun to load."""
        while self.loads < number:
            self.record(self.socket.message())

    def evaluate(self, script):
        """Returns the value of an expression. Awaits promises."""
        result = self.call("Runtime.evaluate", expression=script, awaitPromise=True, returnByValue=True)
        if "exceptionDetails" in result:
            details = result["exceptionDetails"]
            raise AssertionError(details.get("exception", {}).get("description", details["text"]))
        return result["result"].get("value")

    def run(self, body):
        """Runs statements in an async function and returns its result."""
        return self.evaluate(f"(async () => {{ {body} }})()")

    def until(self, script, seconds=15.0):
        def value():
            try:
                return self.evaluate(script)
            except PageLeft:
                return None  # The test waits for the next document, for example after it has sent a form.

        try:
            return until(value, seconds, script)
        except AssertionError as error:
            raise AssertionError(f"{error}; the browser's console: {self.console[-5:]}") from None

    def screenshot(self, path):
        import base64

        pathlib.Path(path).write_bytes(base64.b64decode(self.call("Page.captureScreenshot", format="png")["data"]))
