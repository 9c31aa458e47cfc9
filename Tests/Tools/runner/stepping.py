"""Runs the steps of Tests/gate and Tests/check, and remembers which have passed."""

import argparse
import dataclasses
import hashlib
import json
import os
import subprocess
import time

from machine import ROOT, Needs, previous_release

# A step exits with this code if it finds that the machine lacks something. The last line of its log says what.
LEFT_OUT = 77


@dataclasses.dataclass(frozen=True)
class Step:
    about: str
    script: str  # For bash, in the root of the repository, with the functions of cluster/lib.sh. `$out` is the folder of the run.
    needs: Needs = Needs()
    after: tuple = ()  # The steps that build what it uses.
    # The files that it reads, as pathspecs of Git, or as patterns that begin with `$out/`. Without any, it runs whenever it is asked for.
    uses: tuple = ()


class Run:
    def __init__(self, steps, out, root=ROOT):
        self.steps, self.out, self.root, self.results = steps, out, root, {}
        out.mkdir(parents=True, exist_ok=True)

    def fingerprint(self, step):
        """A hash of the step's script, and of the files that it uses."""
        paths = [
            path for use in step.uses if use.startswith("$out/") for path in self.out.glob(use.removeprefix("$out/"))
        ]
        if pathspecs := [use for use in step.uses if not use.startswith("$out/")]:
            command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", "--", *pathspecs]
            names = subprocess.run(command, cwd=self.root, check=True, stdout=subprocess.PIPE, text=True).stdout
            paths += [self.root / name for name in names.split("\0") if name]
        digest = hashlib.sha256(step.script.encode())
        for path in sorted(path for path in paths if path.is_file()):
            digest.update(f"{path} {path.stat().st_mode}".encode() + hashlib.sha256(path.read_bytes()).digest())
        return digest.hexdigest()

    def record(self, name):
        """Returns what the step's last run has left if it passed, and otherwise nothing."""
        file = self.out / f"{name}.passed"
        return json.loads(file.read_text()) if file.exists() else {}

    def execute(self, name):
        step, log = self.steps[name], self.out / f"{name}.log"
        step.needs.install_packages()
        if lacks := step.needs.prepare():
            return f"left out: it needs {' and '.join(lacks)}"
        # These would select another build.
        variables = {key: value for key, value in os.environ.items() if not key.startswith("TIDINGS_")}
        variables |= {"root": str(self.root), "out": str(self.out)}
        script = f"set -euo pipefail; source {ROOT}/cluster/lib.sh; {step.needs.variables}\n{step.script}"
        with open(log, "w") as output:
            done = subprocess.run(
                ["bash", "-c", script, name],
                cwd=self.root,
                env=variables,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        last_lines = log.read_text(errors="replace").splitlines()[-20:]
        if done.returncode == LEFT_OUT:
            return f"left out: {last_lines[-1]}"
        if done.returncode != 0:
            print(*last_lines, sep="\n")
            return f"FAILED: see {log}"
        return "passed"

    def outcome(self, name, again):
        step = self.steps[name]
        for build in step.after:
            if not self.results[build].startswith("passed"):
                return f"{self.results[build].partition(':')[0]}: it needs the step {build}"
        # It is taken before the step, so a file that changes meanwhile makes the step run again.
        fingerprint = self.fingerprint(step)
        if step.uses and not again and self.record(name).get("fingerprint") == fingerprint:
            return "passed earlier, with the same files"
        (self.out / f"{name}.passed").unlink(missing_ok=True)
        result = self.execute(name)
        if result == "passed":
            (self.out / f"{name}.passed").write_text(
                json.dumps({"fingerprint": fingerprint, "since": previous_release()})
            )
        return result

    def run(self, names, again=False):
        """Runs these steps and the builds that they need. Returns a line for each."""
        lines = []
        for name in names:
            if name in self.results:
                continue
            lines += self.run(self.steps[name].after)
            began = time.monotonic()
            self.results[name] = self.outcome(name, again)
            lines.append(f"{name:12}{time.monotonic() - began:6.0f} s  {self.results[name]}")
            print(lines[-1], flush=True)
        return lines

    def count(self, outcome):
        return sum(result.startswith(outcome) for result in self.results.values())


def main(command, description, steps, default, remarks=lambda: []):
    """The command line of Tests/gate and Tests/check. `default` names the steps that run if none is named."""
    parser = argparse.ArgumentParser(
        prog=f"Tests/{command}",
        description=description,
        epilog="steps:\n" + "".join(f"  {name:12}{step.about}\n" for name, step in steps.items()),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "steps", nargs="*" if default else "+", metavar="STEP", help="run these, and the builds that they need"
    )
    parser.add_argument("--again", action="store_true", help="run them also if they have passed with the same files")
    arguments = parser.parse_args()
    if unknown := set(arguments.steps) - set(steps):
        parser.error(f"unknown step '{min(unknown)}'; choose from {', '.join(steps)}")
    run = Run(steps, ROOT / ".build" / command)
    (run.out / "summary.txt").unlink(missing_ok=True)
    lines = run.run(arguments.steps or default, arguments.again)
    left_out = run.count("left out") + len(set(default) - set(run.results))
    end = [*remarks(), f"{run.count('passed')} passed, {run.count('FAILED')} failed, {left_out} left out"]
    (run.out / "summary.txt").write_text("\n".join([*lines, *end, ""]))
    print("", *end, sep="\n")
    return 1 if run.count("FAILED") or run.count("left out") else 0
