"""What holds for all tests with real processes."""

import os
import random
import signal

import pytest

from harness import adapters, long_turns, processes, search, tools

# A shell starts background jobs with SIGINT ignored. Restore it, because processes that the tests start inherit it.
signal.signal(signal.SIGINT, signal.default_int_handler)


# The files with the longest classes, and those that install or compile programs in a new clone.
LONGEST = [
    "process/test_docs.py",
    "process/test_tls.py",
    "process/test_neighbours.py",
    "conformance/test_clients.py",
    "conformance/test_go_client.py",
    "conformance/test_oracle_libraries.py",
    "conformance/test_java_client.py",
    "conformance/test_clients_heartbeats.py",
    "conformance/test_clients_streams.py",
    "conformance/test_openapi.py",
    "conformance/test_models.py",
    "conformance/test_ai_frameworks.py",
    "conformance/test_python_package.py",
    "conformance/test_client_libraries.py",
    "conformance/test_python_relay.py",
]


def pytest_addoption(parser):
    parser.addoption(
        "--leave-out",
        action="append",
        default=[],
        help="a file, class or test. Unlike --deselect, it does not match tests whose name only begins the same way",
    )


@pytest.fixture(scope="module", autouse=True)
def processes_of_the_file(request):
    with processes.owning_processes(request.node.nodeid), processes.owning_nodes():
        yield


@pytest.fixture(autouse=True)
def nodes_of_the_test():
    with processes.owning_nodes():
        yield


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    """Each test draws the same random numbers in every run, unless Tests/search gives it a fresh seed."""
    random.seed(f"{search.seed()} {item.nodeid}")


def pytest_itemcollected(item):
    """Gives the mark `searched` to the tests that Tests/search runs, and `slow` to three of four cases of a sampled test."""
    marks = {mark.name for mark in item.iter_markers()}
    if marks & {"slow", "alone", "sampled"} or search.is_imported_by(item.path):
        item.add_marker("searched")
    if {"sampled", "parametrize"} <= marks and max(item.callspec.indices.values()) % 4:
        item.add_marker("slow")


def pytest_collection_modifyitems(config, items):
    """Long tests begin first. Otherwise the run would end with them alone."""
    left_out = tuple(name + end for name in config.getoption("leave_out") for end in ("::", "["))
    items[:] = [item for item in items if not f"{item.nodeid}::".startswith(left_out)]

    def rank(item):
        folder = item.path.parent.name
        file = f"{folder}/{item.path.name}"
        return LONGEST.index(file) if file in LONGEST else len(LONGEST) + (folder == "conformance")

    items.sort(key=rank)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item):
    """A skipped test counts as failed, because its check did not run. So does a test in which a node had a long turn.

    pytest also reports an expected failure as skipped. Its check did run, and it counts as failed as soon as it passes.
    Only the lack of a compiler may skip a test. Tests/run then says so, and .ci/run does not start without the compilers.
    Someone who selects client libraries also skips the cases for the features that these lack.
    """
    report = (yield).get_result()
    may_skip = any(reason in str(report.longrepr) for reason in (tools.NO_TOOLCHAIN, adapters.NOT_SELECTED))
    if report.skipped and not hasattr(report, "wasxfail") and not may_skip:
        report.outcome = "failed"
    turn = long_turns.take_too_long(item.nodeid)
    if turn and report.passed and not item.get_closest_marker("known_long_turn"):
        report.outcome = "failed"
        report.longrepr = f"A turn of an event loop took {turn[0]} ms of processor time, mostly for {turn[1]}."


def pytest_configure(config):
    config.addinivalue_line("markers", "slow: the test is too dear for .ci/run, so Tests/search runs it")
    config.addinivalue_line(
        "markers", "alone: the test needs an idle machine, so Tests/search runs it, and not .ci/run"
    )
    config.addinivalue_line("markers", "sampled: .ci/run takes a part of its cases or libraries, and Tests/search all")
    config.addinivalue_line("markers", "searched: Tests/search runs the test; this mark is given automatically")
    config.addinivalue_line("markers", "known_long_turn(cause): a node is known to have a long turn in this test")


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_protocol(item):
    """Appends the CPU time and the wall time of each test to the file that TEST_COSTS names.

    A process counts when it has ended, so a node that several tests share counts for the last of them.
    """
    before = os.times()
    yield
    after = os.times()
    if path := os.environ.get("TEST_COSTS"):
        cpu, wall = sum(after[:4]) - sum(before[:4]), after.elapsed - before.elapsed
        file, _, test = item.nodeid.partition("::")
        with open(path, "a") as costs:
            print(f"{cpu:.2f}", f"{wall:.2f}", "system", file, test, sep="\t", file=costs)
