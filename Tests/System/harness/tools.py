"""Installs programs from PyPI, each into its own environment, and compilers from conda-forge."""

import fcntl
import functools
import os
import shutil
import subprocess
import unittest

from .node import ROOT

INSTALL_WITHIN = 300  # seconds
NO_TOOLCHAIN = "A compiler is missing: "


@functools.cache
def toolchain(program):
    """Returns the variables with which `go`, `dart` or `kotlinc` runs. A machine that cannot get it skips the test."""
    found = subprocess.run([ROOT / "cluster/maintainers/tool", program], capture_output=True, text=True)
    if found.returncode == 3:
        # Shared cases go on with the other libraries, so Tests/search learns from this file that they have not passed in full.
        with open(os.environ.get("TEST_LEFT_OUT", os.devnull), "a") as left_out:
            print(f"the compiler {program}", file=left_out)
        raise unittest.SkipTest(NO_TOOLCHAIN + found.stderr.strip())
    assert found.returncode == 0, found.stderr
    return {"PATH": found.stdout.strip() + os.pathsep + os.environ["PATH"]}


def installed(name, *requirements):
    """Returns the directory of a virtual environment with these requirements. Creates it if necessary."""
    place = ROOT / ".build" / name
    place.parent.mkdir(exist_ok=True)
    # Several tests may need the same program at the same time.
    with open(place.with_name(f"{name}.lock"), "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        return install(place, requirements)


def install(place, requirements):
    requirement = " ".join(requirements)
    mark = place / "installed"
    if mark.exists() and mark.read_text() == requirement:
        return place
    shutil.rmtree(place, ignore_errors=True)
    output = ""
    # The system's pip saves the seconds that installing one in each environment takes.
    pip = ["/usr/bin/python3", "-m", "pip", "--python", place / "bin" / "python"]
    for command in (
        ["/usr/bin/python3", "-m", "venv", "--without-pip", place],
        # Python compiles the few modules that a test imports. Compiling all of them would take longer than the test.
        [*pip, "install", "--quiet", "--no-compile", *requirements],
    ):
        try:
            done = subprocess.run(command, capture_output=True, text=True, timeout=INSTALL_WITHIN)
        except subprocess.TimeoutExpired:
            raise AssertionError(
                f"{requirement} was not installed within {INSTALL_WITHIN} s; check the connection to PyPI"
            ) from None
        output += done.stdout + done.stderr
        if done.returncode:
            last = (output.strip().splitlines() or ["no output"])[-1]
            raise AssertionError(
                f"cannot install {requirement} from PyPI, so its checks did not run. Last line of the output: {last}"
            )
    mark.write_text(requirement)
    return place
