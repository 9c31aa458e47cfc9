"""What Tests/search runs: the simulator with fresh seeds, and in turn all tests that .ci/run leaves out."""

import dataclasses
import re
import shlex
import subprocess
import sys

from machine import PYTEST, ROOT, SYSTEM_PACKAGES, Needs

sys.path.insert(0, str(ROOT / "Tests/System"))
from harness.search import is_imported_by

UNIT_TESTS = "tidingsPackageTests.xctest"
SYSTEM = Needs(SYSTEM_PACKAGES)
NETWORK = Needs(f"{SYSTEM_PACKAGES} iproute2 nftables", root=True)


@dataclasses.dataclass(frozen=True)
class Item:
    name: str
    command: str  # For bash, in the root of the repository. It can contain {programs} and {seed}.
    needs: Needs = Needs()
    program: str = "tidings"  # The file that it needs among the programs.
    is_timed: bool = False  # It bounds wall time, so no seed runs beside it.

    def command_line(self, programs, seed):
        programs = shlex.quote(str(programs))
        command = self.command.replace("{programs}", programs).replace("{seed}", str(seed))
        if self.program != "tidings":
            return command
        return f"{self.needs.variables}TIDINGS_BINARY={programs}/tidings TEST_SEARCH_SEED={seed} {command}"


SIMULATOR = Item("simulator", "{programs}/tidings-lab sim --seed {seed} --duration 30s", program="tidings-lab")


def script(name, command, needs=SYSTEM, is_timed=False):
    return Item(name, f"Tests/Searches/{command}", needs, is_timed=is_timed)


def failure(name, needs, options=""):
    return script(f"failures/{name}", f"failures/{name} {options}".strip(), needs, is_timed=True)


SCRIPTS = [
    script("requests", "check_requests.py 300 --seed {seed}"),
    script("oracle", "check_oracle.py 2 --seed {seed}"),
    script("postgres", "check_postgres.py 1 --seed {seed}"),
    script("rules", "check_rules.py 60 60 --seed {seed}"),
    script("recipes", "check_recipes.py"),
    script("runs", "check_runs.py", Needs(SYSTEM_PACKAGES, tools="traefik"), is_timed=True),
    script("databases", "check_databases.py", Needs(f"{SYSTEM_PACKAGES} influxdb clickhouse-server")),
    failure("all-power-lost", Needs(SYSTEM_PACKAGES, root=True), "--power-cut"),
    failure("disk-full", Needs(SYSTEM_PACKAGES, root=True)),
    failure("broker-cut-off", NETWORK),
    failure("edge-cut-off", NETWORK),
    failure("status-during-cut", NETWORK),
    failure("distant-edge", NETWORK),
    failure("behind-proxies", dataclasses.replace(NETWORK, tools="traefik")),
    failure("edge-bursts", SYSTEM),
    failure("leader-killed", SYSTEM),
]


def system_items():
    """One item for each file with tests that conftest.py marks as `searched`. It only reads the files, so it needs no package."""
    for path in sorted(ROOT.glob("Tests/System/*/test_*.py")):
        text, file = path.read_text(), path.relative_to(ROOT)
        marks = re.findall(r"(?m)^(?: *@|.*(?:pytestmark|marks) ?= ?\[?)pytest\.mark\.(slow|alone|sampled)\b", text)
        if marks or is_imported_by(path):
            is_timed = "alone" in marks or "time_limit(" in text
            yield Item(f"{path.parent.name}/{path.name}", f"{PYTEST} -m searched {file}", SYSTEM, is_timed=is_timed)


def slow_unit_tests():
    return re.findall(r"(?m)^About.*", (ROOT / "Tests/slow-unit-tests").read_text())


def sampled_suites():
    """Returns the Swift suites of which .ci/run takes only some seeds or cases. Each name is `Target.Suite/`."""
    suites = []
    for target in re.findall(r'tests\(\s*"((?:Unit|Simulation)/[\w/]+)"', (ROOT / "Package.swift").read_text()):
        for path in sorted((ROOT / "Tests" / target).rglob("*.swift")):
            if re.search(r"(?<!func )\b(seeds|cases)ToRun\(", text := path.read_text()):
                names = re.findall(r"(?:struct|extension) (\w+(?:Tests|Scenarios|Sweep))\b", text)
                suites += [f"About{target.split('/')[-1]}.{name}/" for name in names]
    return sorted(set(suites))


def unit_items():
    suites = sampled_suites()
    for name in suites + [name for name in slow_unit_tests() if not name.startswith(tuple(suites))]:
        options = f"--testing-library swift-testing --filter {shlex.quote('^' + re.escape(name))}"
        command = f"TIDINGS_SEEDS=all {{programs}}/{UNIT_TESTS} {options}"
        yield Item(f"unit/{name.rstrip('/(')}", command, program=UNIT_TESTS)


def list_unit_tests(programs):
    command = [programs / UNIT_TESTS, "--testing-library", "swift-testing", "--list-tests"]
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.splitlines()


def all_items():
    return [SIMULATOR, *SCRIPTS, *system_items(), *unit_items()]
