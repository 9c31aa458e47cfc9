"""Fixtures for pytest, which loads this module when the package is installed."""

from collections.abc import Iterator

import pytest

from ._blocking import Client
from .testing import start_node


@pytest.fixture
def tidings_options() -> list[str]:
    """Options for `tidings serve`. Override this fixture to set some."""
    return []


@pytest.fixture
def tidings_url(tidings_options: list[str]) -> Iterator[str]:
    """The address of a new, empty node that runs until the end of the test."""
    with start_node(*tidings_options) as url:
        yield url


@pytest.fixture
def tidings_client(tidings_url: str) -> Iterator[Client]:
    """A client of the node at `tidings_url`."""
    with Client(tidings_url) as client:
        yield client
