"""The Python library in an application that uses OpenTelemetry."""

import json
import os
import subprocess

from harness import tools
from harness.clients import DRIVERS
from harness.documents import PYTHON_CLIENT
from harness.node import Node

REQUIREMENTS = ("opentelemetry-sdk==1.46.1", "opentelemetry-instrumentation-aiohttp-client==0.67b1", "aiohttp==3.14.5")


def test_trace_of_caller():
    """Python: each message has the trace of its caller or none, although they share a request, and nobody's baggage"""
    python = tools.installed("python-tracing", *REQUIREMENTS) / "bin" / "python"
    with Node() as node:
        done = subprocess.run(
            [python, "-B", DRIVERS / "traced_publisher.py", node.url],
            env=os.environ | {"PYTHONPATH": str(PYTHON_CLIENT)},
            capture_output=True,
            text=True,
            timeout=120,
        )
        assert done.returncode == 0, done.stderr
        events = node.json("/v1/events?topic=traces/%2B&since=earliest")["events"]
    found = [(event["topic"], event.get("properties", {})) for event in events]
    traces = [(topic, properties["traceparent"].split("-")[1] if properties else None) for topic, properties in found]
    assert sorted(traces) == sorted(json.loads(done.stdout).items())
    assert {name for _, properties in found for name in properties} == {"traceparent"}
