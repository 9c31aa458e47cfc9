"""What Tests/Long compiles is not part of the package. These tests notice when a change leaves it behind."""

import pathlib
import re
import subprocess

from harness.node import BINARY

ROOT = pathlib.Path(__file__).resolve().parents[3]


def test_patches_apply():
    """Each patch says what its bug is, and still applies"""
    patches = sorted((ROOT / "Tests/Long/bugs").glob("*.patch"))
    assert patches
    for patch in patches:
        assert patch.read_text().splitlines()[0].endswith("."), f"{patch.name} must begin with a sentence"
        assert not re.search(r"^@@ -\d+,0 ", patch.read_text(), re.M), f"{patch.name} only inserts, which applies anywhere; let it replace a line too"
        command = ["patch", "--strip=1", "--batch", "--forward", "--dry-run", "--input", patch]
        result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
        assert result.returncode == 0, f"Update {patch.name}:\n{result.stdout}{result.stderr}"


def test_fuzz_targets_compile():
    """The fuzz targets fit the modules"""
    result = subprocess.run([ROOT / "Tests/Long/fuzz/run", "--check", BINARY.parent / "Modules"], capture_output=True, text=True)
    assert result.returncode == 0, result.stderr
