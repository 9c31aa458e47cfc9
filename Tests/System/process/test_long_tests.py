"""What Tests/Long compiles is not part of the package. These tests notice when a change leaves it behind."""

import json
import pathlib
import re
import runpy
import shutil
import subprocess

import yaml

from harness.node import BINARY

ROOT = pathlib.Path(__file__).resolve().parents[3]


def test_patches_apply(tmp_path):
    """Each patch says what its bug is, and all still apply together"""
    patches = sorted((ROOT / "Tests/Long/bugs").glob("*.patch"))
    assert patches
    for patch in patches:
        assert patch.read_text().splitlines()[0].endswith("."), f"{patch.name} must begin with a sentence"
        assert not re.search(r"^@@ -\d+,0 ", patch.read_text(), re.M), f"{patch.name} only inserts, which applies anywhere; let it replace a line too"
        assert "BUG" in patch.read_text(), f"{patch.name} must put its bug under the condition BUG"
    runpy.run_path(str(ROOT / "Tests/Long/bugs/run"))["write_sources"](tmp_path)


def test_fuzz_targets_compile():
    """The fuzz targets fit the modules"""
    result = subprocess.run([ROOT / "Tests/Long/fuzz/run", "--check", BINARY.parent / "Modules"], capture_output=True, text=True)
    assert result.returncode == 0, result.stderr


def test_costs_are_measured():
    """The fuzzer for costs can prepare a node, and sees the memory of unfinished messages"""
    request = {"op": "ping", "ref": {"repeat": 990_000, "text": "", "pad": "x"}}
    sequence = {
        "role": "user", "protocol": "websocket", "pace": "burst", "compress": False, "tls": False, "unfinished": True,
        "connections": {"repeat": 40, "of": [request]}}
    done = subprocess.run([ROOT / "Tests/Long/costs/run", "--play", json.dumps(sequence)], capture_output=True, text=True)
    assert re.fullmatch(r"stall \d+ ms, memory [1-9]\d* MiB, written .* for 38\d{3} KiB .*\n", done.stdout), done.stdout + done.stderr


def test_nightly_is_complete():
    """The nightly command runs every check of Tests/Long, and the workflow runs all its steps"""
    steps = runpy.run_path(str(ROOT / "Tests/Long/nightly"))["STEPS"]
    named = set(re.findall(r"Tests/Long/\S+", " ".join(step.script for step in steps.values())))
    programs = [path for path in (ROOT / "Tests/Long").rglob("*") if path.is_file() and path.stat().st_mode & 0o100]
    others = ("measure_", "count_", "nightly", "steps.py")
    assert named == {str(path.relative_to(ROOT)) for path in programs if not path.name.startswith(others)}
    jobs = yaml.safe_load((ROOT / ".github/workflows/nightly.yml").read_text())["jobs"]
    scheduled = [*" ".join(jobs["long"]["strategy"]["matrix"]["steps"]).split(), jobs["kubernetes"]["steps"][-1]["run"].split()[-1]]
    assert {needed for name in scheduled for needed in (name, *steps[name].after)} == set(steps)


def test_nightly_failure(tmp_path):
    """A step that fails is reported, and stops only the steps that need it"""
    (tmp_path / "Tests/Long").mkdir(parents=True)
    (tmp_path / "cluster").mkdir()
    shutil.copy(ROOT / "Tests/Long/nightly", tmp_path / "Tests/Long")
    (tmp_path / "cluster/lib.sh").write_text(
        "cluster/scenarios/all() { :; }; need_packages() { :; }; build_optimised() { echo 'no compiler'; return 1; }; cluster/release() { :; }")
    done = subprocess.run([tmp_path / "Tests/Long/nightly", "scenarios", "files"], capture_output=True, text=True)
    assert done.returncode == 1, done.stderr
    assert re.fullmatch(r"no compiler\nprograms .* FAILED.*\nscenarios .* needs the step programs\nfiles .* passed\n1 passed, 2 failed\n", done.stdout), done.stdout
    done = subprocess.run([tmp_path / "Tests/Long/nightly", "--alone", "scenarios"], capture_output=True, text=True)
    assert re.fullmatch(r"scenarios .* passed\n1 passed, 0 failed\n", done.stdout), done.stdout


def test_actions_are_pinned():
    """Workflows name each action by its commit, because its owner can move a tag"""
    used = [action for path in (ROOT / ".github/workflows").iterdir() for action in re.findall(r"uses: (\S+)", path.read_text())]
    assert used and [action for action in used if not re.fullmatch(r"[\w/-]+@[0-9a-f]{40}", action)] == []
