"""Properties between a device, a webhook and a page in Chromium, on different nodes of a cluster, with the libraries that applications use."""

import json
import subprocess

from harness import tools
from harness.browser import BrowserTestCase
from harness.clients import DRIVERS, website
from harness.cluster import Cluster

REQUIREMENTS = ("opentelemetry-sdk==1.46.2", "cloudevents==2.2.0", "paho-mqtt==2.2.0")

ANSWER = """
  const { connect } = await import(`${node}/tidings.js`);
  const client = connect(node);
  client.subscribe("requests/#", ({ properties, responseTopic, correlationData }) => {
    window.traceparent = properties.traceparent;
    client.publish(responseTopic, "yes", { correlationData, properties });
  }, { since: "earliest" });
"""

FETCH = """
  const headers = { traceparent, "ce-id": "7", "Tidings-Properties": "a=1", "Tidings-Response-Topic": "b", "Tidings-Correlation-Data": "c" };
  await fetch(`${node}/v1/topics/value`, { method: "PUT", headers, body: "x" });
  const response = await fetch(`${node}/v1/topics/value`);
  return Object.fromEntries(new URLSearchParams(response.headers.get("Tidings-Properties")));
"""


class TracingTests(BrowserTestCase):
    def test_trace(self):
        """One trace leads from a device to a webhook, to a page of another origin, and with the page's answer back to the device"""
        python = tools.installed("tracing", *REQUIREMENTS) / "bin" / "python"
        cluster = Cluster()
        self.addCleanup(cluster.stop)
        ports = cluster.serve_mqtt()
        cluster.start()
        site = self.enterContext(website(lambda _: (200, {"Content-Type": "text/html"}, "<title>door</title>")))
        page = self.browser.open(site.url)
        page.evaluate(f"window.node = {json.dumps(cluster.edges[1].url)}")
        page.run(ANSWER)
        done = subprocess.run(
            [python, "-B", DRIVERS / "tracing.py", cluster.edges[0].url, str(ports[0])],
            capture_output=True,
            text=True,
            timeout=120,
        )
        self.assertEqual(done.returncode, 0, done.stderr)
        report = json.loads(done.stdout)
        device, webhook, answer = report["device"], report["webhook"], report["answer"]
        self.assertEqual(
            (webhook["trace"], webhook["parent"], webhook["baggage"]),
            (device["trace"], device["span"], {"site": "north hall"}),
        )
        traceparent = page.evaluate("traceparent")
        self.assertEqual(traceparent.split("-")[1:3], [device["trace"], device["span"]])
        self.assertEqual(
            [answer[name] for name in ("trace", "topic", "text", "correlation")],
            [device["trace"], "answers/door", "yes", "00ff07"],
        )
        self.assertEqual(report["events"], ["com.example.ordered"] * 3)
        self.assertEqual(page.run(FETCH), {"id": "7", "a": "1", "traceparent": traceparent})
