"""The commands that measure the tests: coverage and mutants. The nightly run uses them on the real build."""

import json
import pathlib
import runpy
import subprocess
import sys

import pytest

from harness.node import ROOT, until

POWER = ROOT / "Tests/Checks/power"


@pytest.fixture
def mutants(tmp_path, monkeypatch):
    """The names of the command `mutants`, which works in an empty folder."""
    monkeypatch.syspath_prepend(POWER)
    monkeypatch.setattr("instrumented.WORK", tmp_path)
    monkeypatch.setattr("instrumented.COPY", tmp_path)
    (tmp_path / "logs").mkdir()
    names = runpy.run_path(str(POWER / "mutants"))["judge"].__globals__
    names["workers"].put("gw0")
    return names


def judge(mutants, script, reaches=(1,)):
    """Returns the verdict on mutant 1, if the short run is this shell script."""
    mutant = mutants["instrumented"].Mutant(1, "Sources/Base/Core/Any.swift", 1, 0, 0, "dropped statement", "")
    step = mutants["Step"]("the script", ["sh", "-c", script], cpu_seconds=0, reaches=frozenset(reaches))
    return mutants["judge"](mutant, [step])[1]


@pytest.mark.parametrize(
    "script, verdict",
    [
        ("[ $MUTANT = 0 ]", "found"),
        ("true", "SURVIVED"),
        ("[ -e failed-once ] || ! touch failed-once", "SURVIVED"),
        ("false", "UNDECIDED"),
    ],
)
def test_verdicts(mutants, script, verdict):
    """A mutant is found only by a step that fails twice with it, and passes without it"""
    assert judge(mutants, script).startswith(verdict)


def test_unreached_mutant(mutants):
    """A step that does not reach a mutant is not run for it"""
    assert judge(mutants, "[ $MUTANT = 0 ]", reaches=[2]) == "SURVIVED, because no step reaches it"


def test_hanging_mutant(mutants, tmp_path):
    """A step that hangs because of a mutant is ended, with all that it has started"""
    mutants.update(SLOWDOWN=0, SPARE_WALL_SECONDS=2)
    assert judge(mutants, "[ $MUTANT = 0 ] || { setsid sleep 600 & echo $! >child; wait; }").startswith("found")
    command = pathlib.Path("/proc", (tmp_path / "child").read_text().strip(), "cmdline")
    until(lambda: not command.exists() or not command.read_text(), what="the process to end")


def test_copy_fits_the_sources(mutants):
    """The files that get the switch still exist, and every file of the product belongs to a module"""
    instrumented = mutants["instrumented"]
    assert [name for name in instrumented.ADDITIONS if not (ROOT / name).exists()] == [
        "Sources/Base/Core/Mutants.swift"
    ]
    files = (str(path.relative_to(ROOT)) for path in ROOT.glob("Sources/**/*.swift"))
    modules = {instrumented.module_of(name) for name in files if not name.startswith("Sources/Clients/")}
    assert modules == set(instrumented.MODULES)


def test_missing_tool(tmp_path):
    """Before it builds anything, coverage names a tool that the toolchain lacks, even if the PATH has another of that name"""
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/llvm-profdata").touch()
    target = json.dumps({"paths": {"runtimeResourcePath": f"{tmp_path}/lib/swift"}})
    for name in ("swiftc", "llvm-cov"):
        (tmp_path / name).write_text(f"#!/bin/sh\necho '{target}'\n")
        (tmp_path / name).chmod(0o755)
    done = subprocess.run([sys.executable, POWER / "coverage"], env={"PATH": tmp_path}, capture_output=True, text=True)
    assert (done.returncode, done.stdout) == (1, "")
    assert done.stderr.startswith(f"coverage: {tmp_path}/bin/llvm-cov is missing; install a complete toolchain")
