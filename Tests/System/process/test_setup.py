"""What `cluster/up`, `Tests/run` and `.ci/run` do before they run anything. The compiler and apt-get are imitations."""

import os
import pathlib
import pty
import re
import shutil
import signal
import subprocess

import pytest

from harness.node import ROOT, free_port, until

SCRIPTS = ["cluster/up", "Tests/run"]
SERVERS = {"nginx", "postgresql", "redis-server", "mosquitto", "prometheus"}


class Clone:
    """The scripts in a folder of their own. All packages are missing, and each build fails."""

    def __init__(self, folder):
        self.folder = folder
        for name in (
            *SCRIPTS,
            ".ci/run",
            "cluster/lib.sh",
            "Package.swift",
            "Tests/short-run",
            "Tests/slow-unit-tests",
            "Tests/System/packages",
        ):
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, folder / name)
        self.environment = {"PATH": f"{folder}/bin:/usr/bin:/bin"}
        self.imitate("bin/dpkg-query", "exit 1")
        self.imitate("bin/sudo", 'shift; exec "$@"')
        # Like a package, it starts its service with the program that it finds on the path that apt-get is told to use.
        self.imitate(
            "bin/apt-get",
            f"""[ $1 = install ] || exit 0
            echo "$@" >>{folder}/installed
            path=$(echo "$@" | sed -n 's/.*DPkg::Path=\\([^ ]*\\).*/\\1/p')
            for program in invoke-rc.d deb-systemd-invoke; do readlink -f "$(PATH=$path command -v $program)"; done >>{folder}/starters""",
        )
        self.compiler()

    def imitate(self, name, script):
        path = self.folder / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(f"#!/bin/sh\n{script}\n")
        path.chmod(0o755)

    def compiler(self, build="exit 1", version="6.3.1"):
        note = f'echo "$TIDINGS_BUILD $*" >>{self.folder}/builds'
        self.imitate("bin/swift", f'[ $1 != --version ] || exec echo "Swift version {version}"; {note}; {build}')

    def start(self, script, *words, stdin=subprocess.DEVNULL):
        if script == "cluster/up":
            port = free_port()
            # The second port is that of Redis. Another address keeps both away from the nodes of other tests.
            words = ("--single", "--http", f"127.0.0.77:{port}", *words)
        return subprocess.Popen(
            [self.folder / script, *words],
            env=self.environment,
            stdin=stdin,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )

    def fails(self, script, *words, **more):
        process = self.start(script, *words, **more)
        output = process.communicate(timeout=60)[0]
        assert process.returncode == 1, output
        return output

    def words_in(self, name):
        path = self.folder / name
        return path.read_text().split() if path.exists() else []


@pytest.fixture
def clone(tmp_path):
    return Clone(tmp_path)


@pytest.mark.parametrize("script", SCRIPTS)
def test_old_compiler(clone, script):
    """A compiler that is too old is refused before anything is installed"""
    clone.compiler(version="5.10")
    assert "Swift 5.10 is too old; install Swift 6.3" in clone.fails(script)
    assert clone.words_in("installed") == []


@pytest.mark.parametrize("script", SCRIPTS)
def test_full_disk(clone, script):
    """If the disk fills up during the build, the last message says so"""
    clone.compiler("echo 'error: No space left on device'; exit 1")
    assert "is full. Free about 1 GB and start again" in clone.fails(script)


@pytest.mark.parametrize("script", SCRIPTS)
def test_interrupted_build(clone, script):
    """Ctrl-C during the build says that nothing is lost"""
    os.mkfifo(clone.folder / "compiling")
    clone.compiler(f"exec sleep 60 3>{clone.folder}/compiling")
    process = clone.start(script)
    with open(clone.folder / "compiling"):
        os.killpg(process.pid, signal.SIGINT)
    output = process.communicate(timeout=30)[0]
    assert "nterrupted. The next" in output and "the build failed" not in output


def test_builds_have_their_own_folders(clone):
    """cluster/up and all tests share the quick build, and a release leaves it alone"""
    for words, build, folder in [
        (["cluster/up"], "quick", ".build/quick"),
        (["Tests/run"], "quick", ".build/quick"),
        (["cluster/up", "--release"], "release", ".build"),
        (["Tests/run", "all"], "quick", ".build/quick"),
    ]:
        clone.fails(*words)
        said = clone.words_in("builds")
        assert (said[0], said[said.index("--scratch-path") + 1]) == (build, str(clone.folder / folder))
        (clone.folder / "builds").unlink()


@pytest.mark.parametrize("words", [["cluster/up"], ["Tests/run"]])
def test_trying_installs_no_server(clone, words):
    """cluster/up and the short run name each package that they install, and none is a server"""
    output = clone.fails(*words)
    packages = {word for word in clone.words_in("installed") if not word.startswith(("-", "DPkg", "install"))}
    assert "libssl-dev" in packages and packages <= set(output.split())
    assert not packages & SERVERS


@pytest.mark.parametrize("answer", ["y", "n", None])
def test_full_run_asks_about_servers(clone, answer):
    """The full run names its servers, asks if it has a terminal, and keeps them from starting as services"""
    keyboard, terminal = pty.openpty()
    with open(keyboard, "w") as keys, open(terminal) as stdin:
        print(answer, file=keys, flush=True)
        output = clone.fails("Tests/run", "all", stdin=stdin if answer else subprocess.DEVNULL)
    assert SERVERS <= set(output.partition("These tests need servers:")[2].splitlines()[0].split())
    assert ("Install them?" in output) == (answer is not None)
    if answer == "n":
        assert clone.words_in("installed") == []
    else:
        assert SERVERS <= set(clone.words_in("installed"))
        assert set(clone.words_in("starters")) == {os.path.realpath("/bin/true")}


def with_unit_tests(clone, script):
    """Lets the build succeed, and gives it one unit test, which runs this shell script."""
    clone.compiler("exit 0")
    (clone.folder / ".build/quick").mkdir(parents=True)
    clone.imitate(
        ".build/quick/release/tidingsPackageTests.xctest",
        f"""[ $3 != --list-tests ] || exec echo 'AboutJournal.RecoveryTests/tornTail()'
        echo '◇ Test "A torn tail is removed" started.'; {script}""",
    )


def test_hanging_test(clone):
    """A unit test that hangs is named, and the run ends by itself"""
    with_unit_tests(clone, "exec sleep 600")
    clone.environment["TEST_GROUP_TIMEOUT"] = "1"
    output = clone.fails("Tests/run", "unit")
    assert "the unit tests of AboutJournal hang" in output
    assert "These had not finished:\n  A torn tail is removed\n" in output


def test_leftover_process(clone):
    """A process that a test leaves running is named and ended, and the run fails"""
    with_unit_tests(
        clone,
        f"""PYTEST_CURRENT_TEST=test_forgetful setsid sh -c 'sleep 600 & echo $! >{clone.folder}/leftover'
        echo '✔ Test run with 1 test passed after 0.1 seconds.'""",
    )
    output = clone.fails("Tests/run", "unit")
    assert " of test_forgetful\n" in output and output.endswith("1 passed, 1 failed\n")
    command = pathlib.Path("/proc", *clone.words_in("leftover"), "cmdline")
    until(lambda: not command.exists() or not command.read_text(), what="the process to end")


def test_costs(clone):
    """The run ends with the CPU time of its build and of each group of tests"""
    with_unit_tests(clone, "echo '✔ Test run with 1 test passed after 0.1 seconds.'")
    output = clone.start("Tests/run", "unit").communicate(timeout=60)[0]
    assert re.search(r"\d  build: quick\n", output) and re.search(r"\d  unit: AboutJournal\n", output)
    assert output.endswith("1 passed, 0 failed\n")


def test_slow_unit_test(clone):
    """A Swift test that is listed as slow runs only with `all`"""
    with_unit_tests(clone, "echo '✔ Test run with 1 test passed after 0.1 seconds.'")
    (clone.folder / "Tests/slow-unit-tests").write_text("# A comment\nAboutJournal.RecoveryTests/tornTail(\n")
    assert "no test matches" in clone.fails("Tests/run", "unit")
    assert clone.start("Tests/run", "all", "unit").communicate(timeout=60)[0].endswith("1 passed, 0 failed\n")


def test_old_temporary_folders(clone):
    """A build removes the compiler's old folders and keeps the new ones, also while another build is removing them"""
    temporary = clone.folder / ".build/tmp"
    old = [temporary / f"TemporaryDirectory.{number}" for number in range(3000)]
    in_use = temporary / "TemporaryDirectory.in-use"
    in_use.mkdir(parents=True)
    for folder in old:
        folder.mkdir()
        os.utime(folder, (0, 0))
    clone.compiler(build="exit 0")
    command = ["bash", "-c", "set -euo pipefail; root=$PWD; source cluster/lib.sh; package build"]
    with subprocess.Popen(["rm", "-rf", *old[1:]]):
        subprocess.run(command, cwd=clone.folder, env=clone.environment, check=True)
    assert list(temporary.glob("TemporaryDirectory.*")) == [in_use]


@pytest.mark.parametrize(
    "short_run, full_run, last_line",
    [
        ("echo 5 passed, 0 failed", "echo 20 passed, 0 failed", "26 passed, 0 failed"),
        ("echo 5 passed, 0 failed", "echo 18 passed, 2 failed; exit 1", "24 passed, 2 failed"),
        ("echo 4 passed, 1 failed; exit 1", "echo 20 passed, 0 failed", "25 passed, 1 failed"),
        ("echo 5 passed, 0 failed", "kill -9 $$", "6 passed, 1 failed"),
        ("kill -9 $$", "echo 20 passed, 0 failed", "21 passed, 1 failed"),
    ],
)
def test_ci_counts_everything(clone, short_run, full_run, last_line):
    """The last line of CI counts the format check and both runs, and fails if one of them dies"""
    clone.imitate("cluster/maintainers/format", "exit 0")
    clone.imitate("cluster/maintainers/tool", "exit 0")
    clone.imitate("Tests/run", f'if [ "$1" = rest ]; then {full_run}; else {short_run}; fi')
    process = clone.start(".ci/run")
    assert process.communicate(timeout=30)[0].splitlines()[-1] == last_line
    assert (process.returncode == 0) == last_line.endswith(" 0 failed")


def test_ci_compares_its_cpu_time_with_its_build(clone):
    """CI ends with the ratio, and passes however high that is"""
    clone.imitate("cluster/maintainers/format", "exit 0")
    clone.imitate("cluster/maintainers/tool", "exit 0")
    clone.imitate(
        "Tests/run",
        f"""mkdir -p {clone.folder}/.build/test-logs/short
        printf '0.0001\\t1\\tbuild\\tquick\\n' >{clone.folder}/.build/test-logs/short/costs.tsv
        seq 3000000 | tail -n 1; echo 1 passed, 0 failed""",
    )
    ratio, counts = clone.start(".ci/run").communicate(timeout=30)[0].splitlines()[-2:]
    assert float(re.search(r"a ratio of (\d+)", ratio)[1]) > 3 and counts == "3 passed, 0 failed"
