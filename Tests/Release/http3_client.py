"""Publishes, subscribes and resumes over HTTP/3. check_compose.py runs it in an environment with aioquic.

usage: http3_client.py PORT CA_FILE TOKEN_OF_BOB
"""

import asyncio
import collections
import contextlib
import sys

from aioquic.asyncio import QuicConnectionProtocol, connect
from aioquic.h3.connection import H3_ALPN, H3Connection
from aioquic.h3.events import DataReceived, HeadersReceived
from aioquic.quic.configuration import QuicConfiguration

PORT, AUTHORITY, TOKEN = sys.argv[1:]
TOPIC = "users/bob/http3"
WITHIN = 120  # seconds


class Response:
    def __init__(self):
        self.status = asyncio.Future()
        self.body = asyncio.StreamReader()

    async def event(self):
        """Returns the fields of the next Server-Sent Event that has data."""
        while True:
            lines = (await self.body.readuntil(b"\n\n")).decode().splitlines()
            fields = dict(line.split(": ", 1) for line in lines if ": " in line)
            if "data" in fields:
                return fields


class Client(QuicConnectionProtocol):
    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self.http = H3Connection(self._quic)
        self.responses = collections.defaultdict(Response)

    def quic_event_received(self, event):
        for part in self.http.handle_event(event):
            response = self.responses[part.stream_id]
            if isinstance(part, HeadersReceived):
                response.status.set_result(int(dict(part.headers)[b":status"]))
            elif isinstance(part, DataReceived):
                response.body.feed_data(part.data)
            else:
                continue  # After an early refusal, the server asks to stop sending.
            if part.stream_ended:
                response.body.feed_eof()

    def begin(self, method, path, headers):
        """Sends the head of a request, without Content-Length. Returns its stream."""
        stream = self._quic.get_next_available_stream_id()
        head = {
            ":method": method,
            ":scheme": "https",
            ":authority": "localhost",
            ":path": path,
            "authorization": f"Bearer {TOKEN}",
        } | headers
        self.http.send_headers(
            stream, [(name.encode(), value.encode()) for name, value in head.items()], end_stream=method == "GET"
        )
        self.transmit()
        return stream

    def send(self, stream, text, is_last):
        self.http.send_data(stream, text.encode(), end_stream=is_last)
        self.transmit()

    async def publish(self, text, topic=TOPIC):
        stream = self.begin("POST", f"/v1/topics/{topic}", {"x-forwarded-for": "192.0.2.1"})
        self.send(stream, text, is_last=True)
        return await self.responses[stream].status

    async def subscribe(self, headers):
        response = self.responses[
            self.begin("GET", f"/v1/events?topic={TOPIC}", {"accept": "text/event-stream"} | headers)
        ]
        assert await response.status == 200
        return response


@contextlib.asynccontextmanager
async def connected():
    configuration = QuicConfiguration(alpn_protocols=H3_ALPN, server_name="localhost", cafile=AUTHORITY)
    async with connect("127.0.0.1", int(PORT), configuration=configuration, create_protocol=Client) as client:
        yield client


async def main():
    async with connected() as publisher:
        async with connected() as subscriber:
            events = await subscriber.subscribe({})
            assert await publisher.publish("live") == 200
            first = await events.event()
            assert first["data"] == "live", first
        assert await publisher.publish("missed") == 200
        async with connected() as subscriber:
            events = await subscriber.subscribe({"last-event-id": first["id"]})
            assert (await events.event())["data"] == "missed"
            # Each line must arrive before the request ends.
            stream = publisher.begin(
                "POST", f"/v1/topics/{TOPIC}", {"tidings-split": "lines", "tidings-close": "false"}
            )
            for word in ("streamed", "slowly"):
                publisher.send(stream, f"{word}\n", is_last=False)
                assert (await events.event())["data"] == word
            publisher.send(stream, "", is_last=True)
            assert await publisher.responses[stream].status == 200
        assert await publisher.publish("refused", "through-caddy") == 403


asyncio.run(asyncio.wait_for(main(), WITHIN))
