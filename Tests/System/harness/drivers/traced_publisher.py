"""Publishes with the Python library under OpenTelemetry. Prints the trace that each topic's message should have, as JSON."""

import asyncio
import json
import sys

import tidings
from opentelemetry import baggage, context, trace
from opentelemetry.instrumentation.aiohttp_client import AioHttpClientInstrumentor
from opentelemetry.sdk.trace import TracerProvider

GIVEN = "a" * 32

trace.set_tracer_provider(TracerProvider())
AioHttpClientInstrumentor().instrument()
tracer = trace.get_tracer("shop")
expected = {"traces/none": None, "traces/given": GIVEN}


def note(topic, span):
    expected[topic] = f"{span.get_span_context().trace_id:032x}"


async def publish(client, topic, data="", **options):
    with tracer.start_as_current_span(topic) as span:
        context.attach(baggage.set_baggage("secret", topic))
        if topic not in expected:
            note(topic, span)
        await client.publish(topic, data, **options)


async def main():
    async with tidings.AsyncClient(sys.argv[1]) as client:
        await asyncio.gather(
            *(publish(client, f"traces/{number}") for number in range(5)),
            publish(client, "traces/large", "x" * 300_000),
            publish(client, "traces/given", properties={"traceparent": f"00-{GIVEN}-{'b' * 16}-01"}),
            client.publish("traces/none", ""),
        )


asyncio.run(main())
with tidings.Client(sys.argv[1]) as plain, tracer.start_as_current_span("plain") as plain_span:
    note("traces/plain", plain_span)
    plain.publish("traces/plain", "")
    plain.publish("traces/plain", "", lease=60)  # A renewal stays one, although it has a property now.
print(json.dumps(expected))
