"""What holds for all tests with real processes."""

import signal

import pytest

# A shell starts background jobs with SIGINT ignored. Restore it, because processes that the tests start inherit it.
signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport():
    """A skipped test counts as failed, because its check did not run."""
    report = (yield).get_result()
    if report.skipped:
        report.outcome = "failed"
