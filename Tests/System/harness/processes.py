"""Owns the processes of the tests, so that a test that fails or forgets one cannot disturb the next. conftest.py has the fixtures."""

import contextlib
import os
import pathlib
import signal

_owners = []


def adopt(node):
    """Gives a new node to the test that is running, or else to its file. A script outside pytest stops its nodes itself."""
    if _owners:
        _owners[-1].append(node)


@contextlib.contextmanager
def owning_nodes():
    """Stops the nodes that were created meanwhile. A node keeps its owner when a later test restarts it."""
    _owners.append([])
    try:
        yield
    finally:
        for node in _owners.pop():
            if node.process and node.process.poll() is None:
                node.stop()


@contextlib.contextmanager
def owning_processes(name):
    """Kills all processes that were started meanwhile. They inherit a variable, so this also finds those whose parent has gone."""
    os.environ["TEST_OWNER"] = owner = f"{os.getpid()} {name}"
    try:
        yield
    finally:
        del os.environ["TEST_OWNER"]
        kill_all_with(f"TEST_OWNER={owner}")


def kill_all_with(variable):
    """Kills each process that has this NAME=VALUE in its environment."""
    for file in pathlib.Path("/proc").glob("[0-9]*/environ"):
        with contextlib.suppress(OSError):  # The process has ended, or belongs to another user.
            if variable.encode() in file.read_bytes().split(b"\0"):
                os.kill(int(file.parent.name), signal.SIGKILL)
