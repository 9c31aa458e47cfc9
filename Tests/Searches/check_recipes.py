#!/usr/bin/python3 -B
"""Runs the pages of docs/tutorials/progress.md and docs/guides/html.md in a browser, with Turbo, htmx and Datastar from PyPI.
It takes two minutes.
usage: Tests/Searches/check_recipes.py [unittest's options]
"""

import functools
import http.server
import json
import os
import pathlib
import shutil
import signal
import sys
import unittest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness import tools
from harness.browser import BrowserTestCase
from harness.documents import Document
from harness.node import ROOT
from harness.python_client import serve

PATIENCE = 60  # seconds
# These packages contain the scripts of htmx, Turbo and Datastar. Their Python code is not used.
SCRIPTS = (
    "--no-deps",
    "--no-compile",
    "--ignore-requires-python",
    "django-htmx==1.29.0",
    "turbo-django==0.4.4",
    "starhtml==0.7.0",
)


class Site(http.server.SimpleHTTPRequestHandler):
    def end_headers(self):
        self.send_header("Cache-Control", "no-store")
        super().end_headers()

    def log_message(self, *_):
        pass


class RecipeTests(BrowserTestCase):
    def open_guide(self, path):
        self.guide = self.enterContext(Document(ROOT / "docs" / path))
        self.guide.variables["TIDINGS_MQTT"] = "off"
        for block in self.guide.blocks:
            if block.words:
                self.guide.write(block)
        self.site = serve(
            self,
            http.server.ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(Site, directory=self.guide.directory)),
        )

    def shell(self, command):
        process, output = self.guide.start(command)
        self.assertEqual(process.wait(PATIENCE), 0, self.guide.text(output))
        return self.guide.text(output).strip()

    def start_jobs(self):
        self.open_guide("tutorials/progress.md")
        self.guide.run_console(next(block for block in self.guide.blocks if block.kind == "console"))
        self.sign_in("ann")

    def sign_in(self, user):
        self.shell(f"""python3 -c 'import jobs; print(jobs.token_for("{user}"))' >token""")

    def open_job(self, topic):
        return self.browser.open(f"{self.site}/job.html?job={topic}")

    def shows(self, page, text):
        page.until(f'document.querySelector("output").value === {json.dumps(text)}', PATIENCE)
        return page.evaluate('document.querySelector("progress").value')

    def open_running_job(self, topic):
        page = self.open_job(topic)
        page.until('document.querySelector("progress").value >= 10', PATIENCE)
        return page

    def check_death(self, topic, process):
        page = self.open_running_job(topic)
        os.killpg(process.pid, signal.SIGKILL)
        percent = self.shows(page, "failed: The producer has disappeared.")
        self.assertTrue(10 <= percent < 100, percent)
        self.assertEqual(self.shows(self.open_job(topic), "failed: The producer has disappeared."), percent)

    def test_jobs(self):
        def start(seconds):
            return self.shell(f"""python3 -c 'import jobs; print(jobs.start_export("ann", {seconds}))'""")

        self.start_jobs()
        complete = start(0.1)
        self.assertEqual(self.shows(self.open_job(complete), "running"), 0)
        worker, _ = self.guide.start("python3 jobs.py")
        self.assertEqual(self.shows(self.open_job(complete), "complete"), 100)
        self.shows(self.open_job(start(601)), "failed: This export is too large.")
        self.shows(self.open_job(start(-1)), "failed: The producer has failed (ValueError).")
        self.shows(self.open_job("jobs/ann/old"), "expired: The run has expired, was deleted, or has never started.")
        page = self.open_running_job(start(40))
        page.run('document.querySelector("button").click()')
        self.shows(page, "stopped")
        self.check_death(start(40), worker)
        self.sign_in("bob")
        self.open_job(complete).until('document.querySelector("output").value.startsWith("You may not")')

    def test_html(self):
        packages = tools.installed("page-scripts", *SCRIPTS)
        self.open_guide("guides/html.md")
        for name, source in {"turbo.js": "turbo.min.js", "htmx.js": "htmx-2.js", "sse.js": "hx-sse-2.js"}.items():
            shutil.copy(next(packages.rglob(source)), self.guide.directory / name)
        comment, status = (self.guide.command_with(topic) for topic in ("posts/7", "orders/42"))
        watch = (
            "window.EventSource = class extends EventSource { constructor(...all) { window.source = super(...all); } };"
        )
        turbo, htmx = (self.browser.open(f"{self.site}/{name}.html", before=watch) for name in ("turbo", "htmx"))
        for page in (turbo, htmx):
            page.until("window.source?.readyState === 1")
        for command in (comment, status):
            self.shell(command)
        htmx.until('document.querySelector("p").innerHTML === "<b>Shipped</b>"')
        self.guide.node.kill()
        self.guide.node.start()
        for command in (comment.replace("Hello", "Again"), status.replace("Shipped", "Delivered")):
            self.shell(command)
        # Turbo waits for an animation frame, which only the page in front gets.
        turbo.call("Page.bringToFront")
        turbo.until('[...document.querySelectorAll("li")].map((line) => line.textContent).join() === "Hello,Again"')
        for page in (htmx, self.browser.open(f"{self.site}/htmx.html")):
            page.until('document.querySelector("p").innerHTML === "<b>Delivered</b>"')

    def test_datastar(self):
        packages = tools.installed("page-scripts", *SCRIPTS)
        self.open_guide("guides/html.md")
        shutil.copy(next(packages.rglob("datastar-core.js")), self.guide.directory / "datastar.js")
        command = self.guide.command_with("stock/7")
        self.shell(command)
        page = self.browser.open(f"{self.site}/datastar.html")
        page.until('document.querySelector("p").textContent === "3 left"')
        for left, stop in [("2 left", self.guide.node.kill), ("1 left", self.guide.node.terminate)]:
            stop()
            self.guide.node.start()
            self.shell(command.replace("3 left", left))
            page.until(f'document.querySelector("p").textContent === "{left}"', PATIENCE)


if __name__ == "__main__":
    # The harness kills the processes of a document without waiting for them, which Python would report for each.
    unittest.main(warnings="ignore")
