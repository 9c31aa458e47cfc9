"""What Tests/Checks compiles is not part of the package. These tests notice when a change leaves it behind."""

import json
import pathlib
import re
import runpy
import subprocess

from harness.node import BINARY

ROOT = pathlib.Path(__file__).resolve().parents[3]


def test_patches_apply(tmp_path):
    """Each patch says what its bug is, and all still apply together"""
    patches = sorted((ROOT / "Tests/Checks/bugs").glob("*.patch"))
    assert patches
    for patch in patches:
        assert patch.read_text().splitlines()[0].endswith("."), f"{patch.name} must begin with a sentence"
        assert not re.search(r"^@@ -\d+,0 ", patch.read_text(), re.M), (
            f"{patch.name} only inserts, which applies anywhere; let it replace a line too"
        )
        assert "BUG" in patch.read_text(), f"{patch.name} must put its bug under the condition BUG"
    runpy.run_path(str(ROOT / "Tests/Checks/bugs/run"))["write_sources"](tmp_path)


def test_planted_errors_apply(tmp_path):
    """The parsers still have the conditions in which the check of bounds plants its errors"""
    runpy.run_path(str(ROOT / "Tests/Checks/bounds/run"))["write_sources"](tmp_path)


def test_rehearsal_applies(tmp_path):
    """The patch for the rehearsal of an upgrade still applies"""
    runpy.run_path(str(ROOT / "Tests/Checks/rehearsal/build"))["write_project"](tmp_path)


def test_fuzz_targets_compile():
    """The fuzz targets fit the modules"""
    result = subprocess.run(
        [ROOT / "Tests/Checks/fuzz/run", "--check", BINARY.parent / "Modules"], capture_output=True, text=True
    )
    assert result.returncode == 0, result.stderr


def test_costs_are_measured():
    """The fuzzer for costs can prepare a node, and sees the memory of unfinished messages"""
    request = {"op": "ping", "ref": {"repeat": 990_000, "text": "", "pad": "x"}}
    sequence = {
        "role": "user",
        "protocol": "websocket",
        "pace": "burst",
        "compress": False,
        "tls": False,
        "unfinished": True,
        "connections": {"repeat": 40, "of": [request]},
    }
    done = subprocess.run(
        [ROOT / "Tests/Checks/costs/run", "--play", json.dumps(sequence)], capture_output=True, text=True
    )
    assert re.fullmatch(r"stall \d+ ms, memory [1-9]\d* MiB, written .* for 38\d{3} KiB .*\n", done.stdout), (
        done.stdout + done.stderr
    )


def test_actions_are_pinned():
    """Workflows name each action by its commit, because its owner can move a tag"""
    used = [
        action
        for path in (ROOT / ".github/workflows").iterdir()
        for action in re.findall(r"uses: (\w\S+)", path.read_text())
    ]
    assert used and [action for action in used if not re.fullmatch(r"[\w/-]+@[0-9a-f]{40}", action)] == []
