"""The libraries that the shared cases run for, and what the manual says about them."""

import importlib
import pathlib
import re

import pytest
import test_clients

from harness import adapters, clients_cluster
from harness.clients import Library
from harness.node import ROOT


def shared_cases():
    """Returns the name of each case, with the features that it needs."""
    modules = [importlib.import_module(path.stem) for path in pathlib.Path(__file__).parent.glob("test_clients*.py")]
    return [
        (name, getattr(case, "features", set()))
        for module in modules
        for each in vars(module).values()
        if isinstance(each, type) and issubclass(each, clients_cluster.AdaptersTestCase)
        for name, case in vars(each).items()
        if name.startswith("test_")
    ]


def test_rules_and_cases_match():
    """The rules are numbered without a hole, each names cases, and each case belongs to one rule"""
    page = (ROOT / "docs/guides/write-a-client-library.md").read_text()
    rules = re.findall(r"(?m)^(\d+)\. (.*(?:\n +.*)*)", page)
    assert [int(number) for number, _ in rules] == list(range(1, len(rules) + 1))
    named = {number: re.findall(r"`(test_\w+)`", text) for number, text in rules}
    assert [number for number, cases in named.items() if not cases] == []
    assert sorted(name for cases in named.values() for name in cases) == sorted(name for name, _ in shared_cases())


def test_every_feature_has_a_case():
    """`message-cursors` is checked within cases that run for all libraries"""
    assert set().union(*(features for _, features in shared_cases())) | {"message-cursors"} == adapters.features()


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
