"""A plug-in for pytest that spends the sanitizer's time where threads share the most."""

import re
import time

import pytest

# These start threads of their own, or change what all event loops share.
FIRST = re.compile(
    r"process/test_(access|access_application|backup|client_list|cluster|deleting|disk_space|guessing|http2|inspection|link_tls|mqtt|postgres|presence"
    r"|revocations|settings|splitting|storage|tls|unstored|webhooks|write_limits)\.py"
)
# These spend their time in clients and tools. The node does nothing in them that it does not do in other tests.
OTHER_PROGRAMS = re.compile(
    r"browser/|test_(client_libraries|clients|deployment|docs|frameworks|guides|javascript\w*|models|openapi|proxies|python_\w+|releases|site|swift_package"
    r"|yjs)\.py|test_rating"
)
# These repeat the same work to measure it. The sanitizer needs each access only once.
BULK = re.compile(
    r"(?<![a-z])(budgets|flood|full_disk|hostile_clients|large_requests|long_turns|many|memory|mutations|neighbours|staying_in_service)(?![a-z])"
)

began = time.monotonic()


def pytest_addoption(parser):
    parser.addoption(
        "--minutes", type=float, help="leave out the tests that add the least, and begin no test after this time"
    )


def pytest_sessionstart():
    from harness.node import Node

    # The ticks of 16 idle shards take a tenth of a core here. With four, each of the three loops still has one, and one loop has two.
    Node.shards = 4


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config, items):
    if config.option.minutes:
        items[:] = [item for item in items if not OTHER_PROGRAMS.search(item.nodeid) and not BULK.search(item.nodeid)]
        # The tests of conformance come second, because most share one node and so cost little.
        items.sort(key=lambda item: (not FIRST.search(item.nodeid), item.path.parent.name != "conformance"))


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item):
    """True tells pytest that the test needs no run. A skipped test would count as failed."""
    minutes = item.config.option.minutes
    return True if minutes and time.monotonic() - began > 60 * minutes else None
