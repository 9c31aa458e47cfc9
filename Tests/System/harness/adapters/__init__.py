"""Finds, selects and builds the adapters of the client libraries. README.md describes their protocol, and how to add one."""

import contextlib
import fcntl
import functools
import importlib
import os
import pathlib
import pkgutil
import re
import shlex
import unittest

from ..node import ROOT

FOLDER = pathlib.Path(__file__).parent
TABLES = ROOT / "docs/guides/libraries.md"
NAMES = [module.name for module in pkgutil.iter_modules([str(FOLDER)])]
SELECTION = os.environ.get("TIDINGS_LIBRARIES", "")
FOREIGN_COMMAND = shlex.split(os.environ.get("TIDINGS_ADAPTER", ""))
NOT_SELECTED = "Not for the selected libraries: "


def nothing_to_run(reason):
    """Returns the exception for a case without a library. It skips the case only if the user has chosen the libraries."""
    return unittest.SkipTest(NOT_SELECTED + reason) if SELECTION or FOREIGN_COMMAND else AssertionError(reason)


def selected():
    """Returns the names of the libraries that TIDINGS_LIBRARIES selects."""
    names = SELECTION.split(",") if SELECTION else NAMES
    assert set(names) <= set(NAMES), f"TIDINGS_LIBRARIES must name some of {','.join(NAMES)}"
    return names


@contextlib.contextmanager
def build_folder(name):
    """A folder that stays between runs. Tests in other processes wait until it is released."""
    folder = ROOT / ".build" / f"{name}-client"
    folder.mkdir(parents=True, exist_ok=True)
    with open(folder.with_suffix(".lock"), "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield folder


@functools.cache
def build(name):
    """Returns the commands that start a library's adapter, by the name of each variant. Without a compiler, it raises `SkipTest`."""
    with build_folder(name) as folder:
        return importlib.import_module(f"{__name__}.{name}").build(folder)


def features():
    """Returns the names of all optional features in the manual."""
    return set(re.findall(r"(?m)^\| `([\w-]+)` \|", TABLES.read_text()))


def features_in_manual():
    """Returns the features of each library: all but those in the last column of its row."""
    rows = re.findall(r"(?m)^\| \[(\w+)\]\(.*\|([^|\n]*)\|$", TABLES.read_text())
    lacking = {name.lower(): set(re.findall(r"`([\w-]+)`", cell)) for name, cell in rows}
    unknown = set().union(*lacking.values()) - features()
    assert not unknown, f"{TABLES.name} does not explain {unknown}"
    return {name: features() - each for name, each in lacking.items()}
