"""What Tests/Nightly compiles is not part of the package. These tests notice when a change leaves it behind."""

import json
import pathlib
import re
import runpy
import shutil
import subprocess

import pytest
import yaml

from harness.node import BINARY
from long_run import steps_of, with_builds
from long_steps import STEPS

ROOT = pathlib.Path(__file__).resolve().parents[3]


def test_patches_apply(tmp_path):
    """Each patch says what its bug is, and all still apply together"""
    patches = sorted((ROOT / "Tests/Nightly/bugs").glob("*.patch"))
    assert patches
    for patch in patches:
        assert patch.read_text().splitlines()[0].endswith("."), f"{patch.name} must begin with a sentence"
        assert not re.search(r"^@@ -\d+,0 ", patch.read_text(), re.M), (
            f"{patch.name} only inserts, which applies anywhere; let it replace a line too"
        )
        assert "BUG" in patch.read_text(), f"{patch.name} must put its bug under the condition BUG"
    runpy.run_path(str(ROOT / "Tests/Nightly/bugs/run"))["write_sources"](tmp_path)


def test_planted_errors_apply(tmp_path):
    """The parsers still have the conditions in which the check of bounds plants its errors"""
    runpy.run_path(str(ROOT / "Tests/Nightly/bounds/run"))["write_sources"](tmp_path)


def test_rehearsal_applies(tmp_path):
    """The patch for the rehearsal of an upgrade still applies"""
    runpy.run_path(str(ROOT / "Tests/Nightly/rehearsal/build"))["write_project"](tmp_path)


def test_fuzz_targets_compile():
    """The fuzz targets fit the modules"""
    result = subprocess.run(
        [ROOT / "Tests/Nightly/fuzz/run", "--check", BINARY.parent / "Modules"], capture_output=True, text=True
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
        [ROOT / "Tests/Nightly/costs/run", "--play", json.dumps(sequence)], capture_output=True, text=True
    )
    assert re.fullmatch(r"stall \d+ ms, memory [1-9]\d* MiB, written .* for 38\d{3} KiB .*\n", done.stdout), (
        done.stdout + done.stderr
    )


def test_nightly_is_complete():
    """The nightly command runs every check of Tests/Nightly, and the workflow runs all its steps"""
    named = set(re.findall(r"Tests/Nightly/\S+", " ".join(step.script for step in STEPS.values())))
    programs = [path for path in (ROOT / "Tests/Nightly").rglob("*") if path.is_file() and path.stat().st_mode & 0o100]
    others = ("nightly", "gate", "steps.py")
    assert named == {str(path.relative_to(ROOT)) for path in programs if not path.name.startswith(others)}
    jobs = yaml.safe_load((ROOT / ".github/workflows/nightly.yml").read_text())["jobs"]
    assert with_builds(" ".join(jobs["long"]["strategy"]["matrix"]["steps"]).split()) == set(STEPS)


def test_gate_has_its_builds():
    """No step of the gate needs a build that only the nightly makes"""
    assert with_builds(steps_of("gate")) == steps_of("gate")


@pytest.fixture
def shell(tmp_path):
    """Runs commands in a repository whose steps do nothing. The build fails if BROKEN is set, and the seeds run MEANWHILE."""

    def run(script):
        script = f'commit() {{ git add . && git -c user.name=Test -c user.email=test@example.com commit -qm Test; }}; {script}; echo "exit $?"'
        return subprocess.run(["bash", "-c", script], cwd=tmp_path, stdout=subprocess.PIPE, text=True).stdout

    shutil.copytree(ROOT / "Tests/Nightly", tmp_path / "Tests/Nightly")
    shutil.copy(ROOT / ".gitignore", tmp_path)
    (tmp_path / "cluster").mkdir()
    (tmp_path / "cluster/lib.sh").write_text("""
        need_packages() { :; }; choose_build() { :; }; Tests/Nightly/fuzz/run() { :; }; Tests/Nightly/seeds() { echo "$1 seeds"; ${MEANWHILE:-}; }
        build_optimised() { echo 'no compiler'; [ -z "${BROKEN:-}" ]; }""")
    run("git init -q && commit")
    return run


def test_failed_step(shell):
    """A step that fails is reported, and stops only the steps that need it"""
    output = shell("BROKEN=1 Tests/Nightly/gate seeds fuzz")
    assert (
        output.startswith("no compiler\n")
        and f"The gate of commit {shell('git rev-parse HEAD').split()[0]}\n" in output
    )
    assert re.search(
        r"builds.*\n  simulator .* FAILED.*\n  fuzzers .* passed\nchecks.*\n  seeds .* needs the step simulator\n  fuzz .* passed\n2 passed .* 2 failed.*\nexit 1",
        output,
    )
    assert re.search(r"1 passed .* 0 failed.*\nexit 0", shell("Tests/Nightly/gate --alone seeds"))
    assert "4 passed (2 in earlier runs)" in shell("Tests/Nightly/gate seeds fuzz")


@pytest.mark.parametrize(
    ("machine", "need"),
    [
        ("command() { return 1; }", "the emulator of the package qemu-user-static"),
        ("command() { :; }; apt-get() { [ $1 = indextargets ] && echo mirror; }", "the packages swiftlang and gcc"),
    ],
)
def test_left_out(shell, tmp_path, machine, need):
    """On a machine that lacks something for arm64, the gate says what, and counts the steps as left out"""
    with open(tmp_path / "cluster/lib.sh", "a") as library:
        library.write(f"\nneed_swift() {{ :; }}; uname() {{ echo x86_64; }}; {machine}")
    for _ in range(2):
        output = shell("commit; Tests/Nightly/gate --alone for-arm64 arm64")
        assert re.search(
            rf"for-arm64 .* left out: it needs {need}.*\n.*\n  arm64 .* left out: it needs the step", output
        )
        assert f"0 passed (0 in earlier runs), 0 failed, {len(steps_of('gate'))} left out\nexit 0" in output


def test_resuming(shell):
    """A step is skipped only if it has passed at the same depth, on the same commit and with the same builds"""
    for script, skipped in (
        ("Tests/Nightly/gate seeds", 0),
        ("Tests/Nightly/gate seeds", 2),
        ("Tests/Nightly/nightly seeds", 0),
        ("Tests/Nightly/gate --again seeds", 1),
        ("Tests/Nightly/gate --again simulator; Tests/Nightly/gate seeds", 1),
        ("touch a; commit; Tests/Nightly/gate seeds", 0),
        ("touch b; Tests/Nightly/gate seeds", 0),
        ("Tests/Nightly/gate seeds", 0),
        ("rm b; MEANWHILE='touch b' Tests/Nightly/gate seeds", 0),
        ("rm b; Tests/Nightly/gate seeds", 1),
    ):
        assert f"2 passed ({skipped} in earlier runs)" in shell(script), script
    assert "The gate of no commit" in shell("touch b; Tests/Nightly/gate seeds")
    assert shell("cat .build/{gate,nightly}/seeds.log") == "60 seeds\n2000 seeds\nexit 0\n"


def test_actions_are_pinned():
    """Workflows name each action by its commit, because its owner can move a tag"""
    used = [
        action
        for path in (ROOT / ".github/workflows").iterdir()
        for action in re.findall(r"uses: (\w\S+)", path.read_text())
    ]
    assert used and [action for action in used if not re.fullmatch(r"[\w/-]+@[0-9a-f]{40}", action)] == []
