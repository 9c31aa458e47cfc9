"""Work that a node starts itself does not stop its event loops. All other tests look for long turns too; see harness/long_turns.py."""

import pytest

from harness.cluster import Cluster
from harness.node import Node, until
from harness.resp import RedisConnection, command


def test_turns_are_measured():
    """The metrics have a histogram of all turns"""
    with Node("--event-loops", "1") as node:
        before = node.metric("tidings_event_loop_turn_seconds_count")
        node.publish("news", "first")
        assert node.metric("tidings_event_loop_turn_seconds_count") > before > 0


@pytest.mark.slow
def test_the_death_of_a_crowded_edge():
    """When an edge with 100,000 channels dies, its subscribers no longer count, and the leader keeps its office"""
    cluster = Cluster(edges=2, shards=1, options=("--redis-prefix", "none"))
    crowded, other = cluster.serve_redis()
    with cluster:
        connections = [RedisConnection(crowded, timeout=60) for _ in range(10)]
        for number, connection in enumerate(connections):
            connection.send(
                b"".join(
                    command("SUBSCRIBE", *(f"room{number}-{first + room}" for room in range(100)))
                    for first in range(0, 10_000, 100)
                )
            )
            connection.replies(10_000)
        asking, leader = RedisConnection(other), cluster.leader_of(0)
        until(
            lambda: asking.call("PUBLISH", "room0-0", "x") == asking.call("PUBLISH", "room9-9999", "x") == 1,
            60,
            "the subscriptions",
        )
        elections = leader.whole_log().count("leads-no-more")
        cluster.edges[0].kill()
        until(lambda: asking.call("PUBLISH", "room0-0", "x") == 0, 60, "the end of the subscriptions")
        until(lambda: asking.call("PUBSUB", "CHANNELS", "room*") == [], 60, "the sweep")
        assert leader.whole_log().count("leads-no-more") == elections
        print("\n".join(line for line in leader.whole_log().splitlines() if "long-turn" in line))
