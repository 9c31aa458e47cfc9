"""The acknowledged messages of a connection are stored in order, also while an edge's link to the leader is full."""

import concurrent.futures
import contextlib
import json
import time

import pytest

from harness.cluster import Cluster
from harness.wire import Wire, request

PUBLISHERS = 48
MESSAGES_OF_EACH = 14
PAYLOAD = b"x" * 200_000


@pytest.mark.slow
@pytest.mark.parametrize("memory", ["256MiB", "16GiB"])
def test_no_message_is_overtaken_while_the_leader_does_not_read(memory):
    with (
        Cluster(brokers=3, edges=1, shards=1, edge_options=("--event-loops", "8", "--memory", memory)) as cluster,
        contextlib.ExitStack() as stack,
        concurrent.futures.ThreadPoolExecutor(2 * PUBLISHERS) as threads,
    ):
        [edge] = cluster.edges
        wires = [stack.enter_context(Wire(edge.port, 60)) for _ in range(PUBLISHERS)]

        def send(number):
            for _ in range(MESSAGES_OF_EACH):
                wires[number].send(request("POST", f"/v1/topics/order/{number}", body=PAYLOAD))

        def acknowledged_offsets(number):
            responses = [wires[number].response() for _ in range(MESSAGES_OF_EACH)]
            assert {response.status for response in responses} <= {200, 503}
            return [int(json.loads(each.body)["position"].split(".")[1]) for each in responses if each.status == 200]

        # Every event loop of the edge learns which broker leads.
        for wire in wires:
            wire.send(request("POST", "/v1/topics/order/first", body=b"x"))
            assert wire.response().status == 200
        leader = cluster.leader_of(0)
        leader.pause()
        sent = threads.map(send, range(PUBLISHERS))
        results = threads.map(acknowledged_offsets, range(PUBLISHERS))
        time.sleep(1.5)  # The length of the fault.
        leader.resume()
        list(sent)
        offsets = list(results)
        assert any(offsets)
        assert [each for each in offsets if each != sorted(each)] == []
