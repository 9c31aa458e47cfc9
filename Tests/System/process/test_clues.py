"""When a subscriber gets nothing, the node and the command line point at the cause, and at nothing else."""

import pytest

from harness.node import Node
from harness.stored import run


@pytest.fixture(scope="module")
def node():
    with Node() as node:
        yield node


def details(node, search):
    return [item["detail"] for item in node.json(f"/v1/refusals?search={search}")["items"]]


@pytest.mark.parametrize(("header", "value"), [("Origin", "https://app.example:8443"), ("Host", "events.example")])
def test_a_refusal_names_the_origin_or_the_host(node, header, value):
    status, _, body = node.get("/v1/events?topic=a", {header: value})
    assert (status, f"'{value}'" in body.decode()) == (403, True)
    assert len(details(node, value)) == 1
    assert (
        len(node.get("/v1/events?topic=a", {header: "https://" * (header == "Origin") + "x" * 3_000 + ".example"})[2])
        < 600
    )


def test_a_search_for_a_name_does_not_find_parts_of_words(node):
    assert node.request("POST", "/v1/topics/$own", "x")[0] >= 400
    assert len(details(node, "reserved")) == 1
    assert details(node, "eserve") == []


@pytest.mark.parametrize(("filter", "has_hint"), [("orders/*", True), ("orders.>", True), ("orders/+", False)])
def test_the_wildcards_of_other_brokers_get_a_hint(node, filter, has_hint):
    node.publish("always", "x")
    done = run("sub", filter, "always", "--since", "earliest", "--count", "1", "--url", node.url)
    assert (done.returncode, "no wildcards" in done.stderr) == (0, has_hint)
