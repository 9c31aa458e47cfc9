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
    # Other settings or shards would change what the remaining requests test.
    if case.path in ("/v1/settings", "/v1/cluster/shards") and case.method.upper() in ("POST", "PUT"):
        case.query = {**(case.query or {}), "dryRun": "true"}
    # No webhook may post to another machine.
    if isinstance(case.body, dict) and str(case.body.get("url")).startswith(("http://", "https://")):
        case.body["url"] = "http://127.0.0.1:9/"


@schemathesis.check
def no_unexpected_server_error(context, response, case):
    """A node cannot tell an invented shard from one that another node has just created, so it asks for a retry."""
    reasons = b"names a shard that this node does not know yet", b"has not learned of the newest split yet"
    is_unknown_shard = response.status_code == 503 and any(reason in response.content for reason in reasons)
    assert response.status_code < 500 or is_unknown_shard, "server error"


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
