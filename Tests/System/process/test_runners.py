"""Tests/search, Tests/gate and Tests/list keep their promises. The searches here have imitations as their items and programs."""

import re
import signal
import subprocess
import sys

import pytest
from stepping import Run, Step

from harness.node import ROOT


def search(folder, items, interrupt_after):
    """Searches through these items until the output has a line with the given text. Returns the exit code and the output."""
    script = f"""
import pathlib, sys
from machine import Needs
from search_items import SIMULATOR, Item
import searching
folder = pathlib.Path(sys.argv[1])
# At idle priority, the tests beside this one could starve the search.
searching.become_idle = lambda: None
sys.exit(searching.Search([{items}], folder, folder / "state", waits_for_processor=False).run(300))
"""
    (folder / "tidings").touch()
    command = [sys.executable, "-B", "-c", script, folder]
    with subprocess.Popen(command, cwd=ROOT / "Tests/Tools/runner", stdout=subprocess.PIPE, text=True) as process:
        output = ""
        for line in process.stdout:
            # Only once: the summary repeats the text, and a signal that meets the exiting interpreter would change the code.
            if interrupt_after in line and interrupt_after not in output:
                process.send_signal(signal.SIGINT)
            output += line
    return process.returncode, output


def test_a_failure_can_be_repeated_and_is_not_forgotten(tmp_path):
    """The printed command has the seed that failed, and later runs fail until someone forgets the failure"""
    (tmp_path / "tidings-lab").write_text('#!/bin/sh\necho "seed $3"; exit $(($3 % 2))\n')
    (tmp_path / "tidings-lab").chmod(0o755)
    code, output = search(tmp_path, "SIMULATOR", "to repeat it")
    log, command = re.search(r"log: (.*)\n  to repeat it: (.*)", output).groups()
    again = subprocess.run(command, shell=True, capture_output=True, text=True)
    assert (code, again.returncode, again.stdout) == (1, 1, (tmp_path / log).read_text())

    code, output = search(tmp_path, "Item('good', 'true')", "passed  good")
    assert code == 1 and command in output
    numbers = re.findall(r"FAILED, number (\d+)", output)
    subprocess.run([ROOT / "Tests/search", "--state", tmp_path / "state", "--forget", *numbers], check=True)
    assert search(tmp_path, "Item('good', 'true')", "passed  good")[0] == 0


def test_an_interrupted_search_continues_with_the_next_item(tmp_path):
    """An item that was cut short counts as not reached"""
    outputs = [search(tmp_path, "*(Item(name, 'sleep 300') for name in 'abc')", "running")[1] for _ in range(3)]
    assert sorted(output.splitlines()[0] for output in outputs) == ["running a", "running b", "running c"]
    assert re.search(r"Not reached .*: a b c\n0 items .* 0 failed", outputs[-1])


def test_what_the_machine_lacks_never_counts_as_passed(tmp_path):
    items = """SIMULATOR, Item('packaged', 'true', Needs('no-such-package')),
        Item('compiled', 'echo the compiler go >$TEST_LEFT_OUT; echo >>{programs}/ran; [ $(wc -l <{programs}/ran) = 1 ] || kill -INT $PPID')"""
    code, output = search(tmp_path, items, "never printed")
    for lacks, name in [("tidings-lab", "simulator"), ("no-such-package", "packaged"), ("go for a part", "compiled")]:
        assert f"{lacks}: {name}\n" in output
    assert code == 1 and "0 items and 0 seeds passed, 0 failed (0 more in earlier runs), 3 left out" in output


@pytest.fixture
def gate(tmp_path, monkeypatch):
    """Runs a gate with a build and two checks. Returns the results of the steps that ran."""
    monkeypatch.setattr("machine.Needs.install_packages", lambda _: None)
    subprocess.run(["git", "init", "-q", tmp_path], check=True)
    for name in ("source", "chart"):
        (tmp_path / name).write_text("good\n")
    steps = {
        "build": Step("", 'head -n 1 source >"$out/program"; grep -qv broken source', uses=("source",)),
        "drill": Step("", 'grep good "$out/program"', after=("build",), uses=("$out/program",)),
        "chart": Step("", "grep good chart", uses=("chart",)),
    }

    def run():
        run = Run(steps, tmp_path / "out", tmp_path)
        run.run(["drill", "chart"])
        return {name: result.partition(":")[0] for name, result in run.results.items() if "earlier" not in result}

    return run


def test_a_step_of_the_gate_runs_again_only_if_its_files_have_changed(gate, tmp_path):
    assert gate() == {"build": "passed", "drill": "passed", "chart": "passed"}
    for file, text, expected in [
        ("changelog", "new", {}),
        ("source", "good\nand a comment", {"build": "passed"}),
        ("source", "as good", {"build": "passed", "drill": "passed"}),
        ("chart", "bad", {"chart": "FAILED"}),
        ("source", "broken", {"build": "FAILED", "drill": "FAILED", "chart": "FAILED"}),
    ]:
        (tmp_path / file).write_text(text)
        assert gate() == expected, (file, text)


def test_every_test_is_run_by_some_command():
    done = subprocess.run([ROOT / "Tests/list", "NOTHING"], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
