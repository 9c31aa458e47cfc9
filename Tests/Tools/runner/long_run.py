"""Runs the steps of long_steps.py, for Tests/check and Tests/gate."""

import argparse
import concurrent.futures
import os
import pathlib
import queue
import subprocess
import time

from long_steps import BUILDS, CHECKS, STEPS

ROOT = pathlib.Path(__file__).resolve().parents[3]
SIDE_BY_SIDE = 2
# A step exits with this code if the machine cannot have what it needs. The last line of its log says what that is.
LEFT_OUT = 77
HELP = """
It needs root on Debian 12 with Swift, micromamba, and Docker with Compose and BuildKit. A step that fails stops only those that need it.
A step for which the machine lacks something, such as the emulator for arm64, says so and is left out.
A step that has passed on this commit is not run again, so the same command resumes a run. The logs and the summary are in .build/{mode}.
"""


def git(*words):
    return subprocess.run(["git", *words], cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def clean_commit():
    """Returns None if a file differs from the commit."""
    return None if git("status", "--porcelain") else git("rev-parse", "HEAD")


def steps_of(mode):
    return {name for name, step in STEPS.items() if getattr(step, mode) is not None}


def with_builds(names):
    return {needed for name in names for needed in (name, *with_builds(STEPS[name].after))}


class Run:
    def __init__(self, mode, wanted):
        self.mode, self.wanted = mode, wanted
        self.out = ROOT / ".build" / mode
        self.out.mkdir(parents=True, exist_ok=True)
        self.commit = clean_commit()
        self.failed, self.left_out, self.resumed, self.lines = set(), set(), set(), {}
        # The harness gives each worker of pytest its own ports. Steps that run side by side need that too.
        self.workers = queue.SimpleQueue()
        for number in range(SIDE_BY_SIDE):
            self.workers.put(f"gw{number}")

    def record(self, name):
        """The file with the commit on which the step has passed, and the seconds that it took."""
        return self.out / f"{name}.passed"

    def recorded_seconds(self, name):
        """Returns None unless the step and its builds have passed on this commit."""
        if not self.record(name).exists() or any(self.recorded_seconds(build) is None for build in STEPS[name].after):
            return None
        commit, seconds = self.record(name).read_text().split()
        return float(seconds) if commit == self.commit else None

    def script(self, step):
        lines = ["set -euo pipefail", "root=$PWD", f"out=$root/.build/{self.mode}", "source cluster/lib.sh"]
        # apt-get fails while another one runs.
        lines += ["exec 9>.build/packages.lock", "flock 9", f'need_packages "${{build_packages[@]}}" {step.packages}']
        if step.tools:
            prefix = f'"$root/.build/tools/{"_".join(step.tools.replace("=", "-").split())}"'
            lines += [
                f"[ -e {prefix}/complete ] || micromamba create --yes --quiet --prefix {prefix} --channel conda-forge {step.tools}",
                f"touch {prefix}/complete",
                f'PATH={prefix}/bin:"$PATH"',
            ]
        return "\n".join([*lines, "exec 9>&-", f"{step.script} {getattr(step, self.mode)}"])

    def execute(self, name):
        """Returns the result of the step, for the summary."""
        # These would select another build.
        variables = {key: value for key, value in os.environ.items() if key not in ("TIDINGS_MODULE", "TIDINGS_BUILD")}
        worker, log = self.workers.get(), self.out / f"{name}.log"
        if name in CHECKS:
            variables |= {"TIDINGS_BINARY": str(self.out / "unpacked/bin/tidings"), "PYTEST_XDIST_WORKER": worker}
        with open(log, "w") as output:
            done = subprocess.run(
                ["bash", "-c", self.script(STEPS[name]), name],
                cwd=ROOT,
                env=variables,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        self.workers.put(worker)
        if done.returncode == 0:
            return "passed"
        last_lines = log.read_text(errors="replace").splitlines()[-20:]
        if done.returncode == LEFT_OUT and STEPS[name].is_optional:
            return f"left out: {last_lines[-1]}"
        print(*last_lines, sep="\n")
        return f"FAILED: see .build/{self.mode}/{name}.log"

    def outcome(self, name):
        """Returns the seconds and the result of a step, which it runs if necessary."""
        if (seconds := self.recorded_seconds(name)) is not None:
            self.resumed.add(name)
            return seconds, "passed in an earlier run"
        if missing := self.failed.intersection(STEPS[name].after):
            return 0, f"FAILED: it needs the step {min(missing)}"
        if missing := self.left_out.intersection(STEPS[name].after):
            return 0, f"left out: it needs the step {min(missing)}"
        # What was checked with an earlier build says nothing about the new one.
        for stale in (other for other in STEPS if name in with_builds([other])):
            self.record(stale).unlink(missing_ok=True)
        began = time.monotonic()
        result = self.execute(name)
        seconds = time.monotonic() - began
        if clean_commit() != self.commit:
            self.commit = None
        if result == "passed" and self.commit:
            self.record(name).write_text(f"{self.commit} {seconds:.0f}\n")
        return seconds, result

    def step(self, name):
        seconds, result = self.outcome(name)
        if result.startswith("FAILED"):
            self.failed.add(name)
        elif result.startswith("left out"):
            self.left_out.add(name)
        self.lines[name] = f"  {name:12}{seconds:6.0f} s  {result}"
        print(self.lines[name], flush=True)

    def phase(self, title, steps):
        """Runs the wanted ones of these steps, and returns their part of the summary."""
        names, began = [name for name in steps if name in self.wanted], time.monotonic()
        for name in names:
            if not steps[name].shares:
                self.step(name)
        with concurrent.futures.ThreadPoolExecutor(SIDE_BY_SIDE) as pool:
            list(pool.map(self.step, [name for name in names if steps[name].shares]))
        return [
            f"{title}: {(time.monotonic() - began) / 60:.0f} min in this run",
            *(self.lines[name] for name in names),
        ]

    def complete(self):
        """Returns the summary."""
        lines = self.phase("builds", BUILDS) + self.phase("checks", CHECKS)
        subject = f"commit {self.commit}" if self.commit else "no commit, because files have changed"
        counts = (
            f"{len(self.wanted - self.failed - self.left_out)} passed ({len(self.resumed)} in earlier runs), {len(self.failed)} failed, "
            f"{len(steps_of(self.mode) - self.wanted | self.left_out)} left out"
        )
        return "\n".join([f"The {self.mode} of {subject}", *lines, counts]) + "\n"


def main(mode, description):
    known = steps_of(mode)
    listed = [
        f"{title}:\n" + "".join(f"  {name:12}{step.about}\n" for name, step in steps.items() if name in known)
        for title, steps in (("builds", BUILDS), ("checks", CHECKS))
    ]
    parser = argparse.ArgumentParser(
        prog=f"Tests/{mode}",
        description=f"{description}\n{HELP.format(mode=mode)}",
        epilog="\n".join(listed),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "steps", nargs="*", metavar="STEP", help="run only these, and the builds that they need (default: all)"
    )
    parser.add_argument("--again", action="store_true", help="run these also if they have passed on this commit")
    parser.add_argument(
        "--alone", action="store_true", help="use the builds that earlier runs have left, also those of other commits"
    )
    arguments = parser.parse_args()
    chosen = set(arguments.steps or known)
    if unknown := chosen - known:
        parser.error(f"unknown step '{min(unknown)}'; choose from {', '.join(sorted(known))}")
    run = Run(mode, chosen if arguments.alone else with_builds(chosen))
    (run.out / "summary.txt").unlink(missing_ok=True)
    if arguments.again:
        for name in chosen:
            run.record(name).unlink(missing_ok=True)
    summary = run.complete()
    (run.out / "summary.txt").write_text(summary)
    print("\n" + summary, end="")
    return 1 if run.failed else 0
