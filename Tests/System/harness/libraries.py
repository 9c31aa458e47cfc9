"""Common HTTP clients, each used as its own documentation shows. They print every line as it arrives."""

import subprocess
import threading

from . import tools

REQUIREMENTS = (
    "requests==2.34.2",
    "httpx==0.29.0",
    "aiohttp==3.14.5",
    "httpx-sse==0.4.3",
    "sseclient-py==2.1.2",
    "aiohttp-sse-client==0.2.1",
)

REQUESTS = """
import requests, sys
with requests.get(sys.argv[1], headers={"Accept": sys.argv[2]}, stream=True) as answer:
    for line in answer.iter_lines():
        print(line.decode(), flush=True)
"""

HTTPX = """
import httpx, sys
with httpx.stream("GET", sys.argv[1], headers={"Accept": sys.argv[2]}, timeout=None) as answer:
    for line in answer.iter_lines():
        print(line, flush=True)
"""

AIOHTTP = """
import aiohttp, asyncio, sys
async def main():
    async with aiohttp.ClientSession() as session, session.get(sys.argv[1], headers={"Accept": sys.argv[2]}) as answer:
        async for line in answer.content:
            print(line.decode().rstrip(), flush=True)
asyncio.run(main())
"""

NODE = """
const [, url, accept] = process.argv;
const answer = await fetch(url, { headers: { accept } });
for await (const text of answer.body.pipeThrough(new TextDecoderStream())) process.stdout.write(text);
"""


def python(program, place="client-libraries", requirements=REQUIREMENTS):
    return lambda: [str(tools.installed(place, *requirements) / "bin" / "python"), "-c", program]


LIBRARIES = {
    "requests": python(REQUESTS),
    "httpx": python(HTTPX),
    "aiohttp": python(AIOHTTP),
    "curl": lambda: ["bash", "-c", 'exec curl -sN "$0" -H "Accept: $1"'],
    "curl with HTTP/1.0": lambda: ["bash", "-c", 'exec curl -sN --http1.0 "$0" -H "Accept: $1"'],
    "Node.js": lambda: ["node", "--input-type=module", "--eval", NODE],
}


# These print the data of each event as JSON.
HTTPX_SSE = """
import httpx, httpx_sse, json, sys
with httpx.Client(timeout=None) as client, httpx_sse.connect_sse(client, "GET", sys.argv[1]) as source:
    for event in source.iter_sse():
        print(json.dumps(event.data), flush=True)
"""

SSECLIENT_PY = """
import json, requests, sseclient, sys
answer = requests.get(sys.argv[1], headers={"Accept": "text/event-stream"}, stream=True)
for event in sseclient.SSEClient(answer).events():
    print(json.dumps(event.data), flush=True)
"""

SSECLIENT = """
import json, sseclient, sys
for event in sseclient.SSEClient(sys.argv[1]):
    print(json.dumps(event.data), flush=True)
"""

AIOHTTP_SSE_CLIENT = """
import asyncio, json, sys
from aiohttp_sse_client import client
async def main():
    async with client.EventSource(sys.argv[1]) as source:
        async for event in source:
            print(json.dumps(event.data), flush=True)
asyncio.run(main())
"""

# Name: (command, whether the library reports an event for an id without data).
EVENT_LIBRARIES = {
    "httpx-sse": (python(HTTPX_SSE), True),
    # Its module has the same name as that of sseclient-py, so it needs its own environment.
    "sseclient": (python(SSECLIENT, "client-sseclient", ("sseclient==0.0.27",)), True),
    "sseclient-py": (python(SSECLIENT_PY), False),
    "aiohttp-sse-client": (python(AIOHTTP_SSE_CLIENT), False),
}


class Library:
    """Runs one of the clients with `url`. `wait_for_line` returns whether a line that contains a text arrives in time."""

    def __init__(self, command, url, *arguments):
        self.process = subprocess.Popen(
            [*command, url, *arguments], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
        )
        self.lines = []
        self.arrived = threading.Condition()
        self.thread = threading.Thread(target=self._read, daemon=True)
        self.thread.start()

    def _read(self):
        for line in self.process.stdout:
            with self.arrived:
                self.lines.append(line.rstrip("\n"))
                self.arrived.notify_all()

    def wait_for_line(self, text, seconds):
        with self.arrived:
            return self.arrived.wait_for(lambda: any(text in line for line in self.lines), seconds)

    def stop(self):
        self.process.kill()
        self.thread.join(5)
        errors = self.process.communicate()[1]
        return errors[-1000:]
