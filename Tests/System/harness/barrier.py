"""The one way to wait until a change has spread. Without it, the next request may reach an event loop that has not heard of the change."""

import re

from .node import until

PATIENCE = 60
# Each of these only grows. The settings include the map of the shards.
PROGRESS = re.compile(r"^(tidings_settings_version|tidings_journal_committed_offset\S*) (\d+)", re.MULTILINE)


def settle(*nodes, shows=None, headers=None):
    """Returns when every event loop of these nodes has heard of all that one of the nodes has committed: settings, splits and messages.

    A change that a node finds by itself has no number to compare: new rules in a file, a revocation, a disk that hangs. For such a change,
    `shows(node)` says whether one loop of the node has it. `headers` sign in, if the metrics need that.
    """
    if shows:
        for node in nodes:
            until(lambda: shows(node), PATIENCE, f"the node at {node.address} to show the change")
    if len(nodes) > 1:
        goal = {}
        for node in nodes:
            goal |= {name: max(value, goal.get(name, 0)) for name, value in progress(node, headers).items()}
        for node in nodes:
            until(
                lambda: all(value >= goal.get(name, 0) for name, value in progress(node, headers).items()),
                PATIENCE,
                f"the node at {node.address} to reach {goal}",
            )
    # This route asks every loop, and each loop reads its mail in order. After one response, the loop that had the news first has
    # sent it to all others. After two, they have read it.
    for node in (*nodes, *nodes):
        until(lambda: responds(node, "/readyz/cluster"), PATIENCE, f"all event loops at {node.address} to respond")


def progress(node, headers):
    status, _, body = node.get("/metrics", headers, timeout=PATIENCE)
    assert status == 200, f"the barrier cannot read the metrics at {node.address}; pass `headers`: {body}"
    return {name: int(value) for name, value in PROGRESS.findall(body.decode())}


def responds(node, path):
    try:
        return node.get(path, timeout=PATIENCE)
    except ConnectionError:  # Some changes make each loop disconnect its clients.
        return False
