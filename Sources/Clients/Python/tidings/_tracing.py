"""Gives each message the trace of its caller, if the application uses OpenTelemetry. The library does not need it."""

import contextlib
import importlib
import sys
from collections.abc import Mapping, Sequence


def with_trace(properties: Mapping[str, str | Sequence[str]]) -> Mapping[str, str | Sequence[str]]:
    """Adds `traceparent` and `tracestate`, unless the caller has given one. Baggage stays out: all subscribers would see it."""
    if "traceparent" in properties or "opentelemetry.trace" not in sys.modules:
        return properties
    trace: dict[str, str] = {}
    w3c = importlib.import_module("opentelemetry.trace.propagation.tracecontext")
    w3c.TraceContextTextMapPropagator().inject(trace)
    return {**trace, **properties}


def untraced() -> contextlib.AbstractContextManager[object]:
    """Keeps an instrumented aiohttp from starting a trace for a request, which a node gives to all messages without one."""
    instrumentation = sys.modules.get("opentelemetry.instrumentation.utils")
    suppress = getattr(instrumentation, "suppress_instrumentation", contextlib.nullcontext)
    return suppress()
