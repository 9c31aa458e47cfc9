"""What holds for all tests with real processes."""

import signal

import pytest

# A shell starts background jobs with SIGINT ignored. Restore it, because processes that the tests start inherit it.
signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_collection_modifyitems(items):
    """The longest files begin first. Otherwise the run would end with them alone."""
    items.sort(key=lambda item: item.path.name not in ("test_simulation.py", "test_docs.py", "test_openapi.py"))


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport():
    """A skipped test counts as failed, because its check did not run."""
    report = (yield).get_result()
    if report.skipped:
        report.outcome = "failed"
