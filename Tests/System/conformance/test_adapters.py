"""The libraries that the shared cases run for, and what the manual says about them."""

import pytest
import test_clients

from harness import adapters, clients_cluster
from harness.clients import Library


def test_every_library_is_in_the_table():
    assert sorted(adapters.features_in_manual()) == adapters.NAMES


@pytest.mark.parametrize("name", adapters.selected())
def test_table_of_features(name):
    """The manual says that a library lacks a feature exactly if its adapter does. This also reports a missing toolchain"""
    for variant, command in adapters.build(name).items():
        with Library(variant, command) as library:
            assert set(library.call("features")) == adapters.features_in_manual()[name]


class ShortRunTests(clients_cluster.LibrariesTestCase):
    """Two shared cases for the short run, with the libraries that need no further toolchain."""

    candidates = ("javascript", "python", "swift")
    test_values = test_clients.ClientTests.test_values
    test_resume = test_clients.ClientTests.test_resume
