"""Adapts Schemathesis to this interface. Schemathesis loads this file in its own Python."""

import json

import schemathesis


@schemathesis.hook
def before_call(context, case, arguments):
    """Replaces valid waits with 0, so that runs end. Invalid waits stay as they are."""
    for parameters in (case.query, case.body):
        if isinstance(parameters, dict) and "wait" in parameters:
            parameters["wait"] = without_waiting(parameters["wait"])
    if isinstance(case.query, dict) and case.query.get("live") in ("long-poll", "sse"):
        del case.query["live"]
    # Other settings would change what the remaining requests test.
    if case.path == "/v1/settings" and case.method.upper() in ("POST", "PUT"):
        case.query = {**(case.query or {}), "dry-run": "true"}
    # No webhook may post to another machine.
    if isinstance(case.body, dict) and str(case.body.get("url")).startswith(("http://", "https://")):
        case.body["url"] = "http://127.0.0.1:9/"


def without_waiting(wait):
    try:
        return 0 if int(str(wait).removesuffix("s")) > 0 else wait
    except ValueError:
        return wait


@schemathesis.serializer("application/x-ndjson", "application/jsonl")
def lines(context, value):
    if isinstance(value, bytes):
        return value
    return value.encode(errors="surrogatepass") if isinstance(value, str) else json.dumps(value).encode()
