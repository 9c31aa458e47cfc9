"""What a test needs from the machine, and whether this machine has it."""

import dataclasses
import os
import pathlib
import re
import shutil
import subprocess

ROOT = pathlib.Path(__file__).resolve().parents[3]
# Only Debian's Python finds the packages from Debian.
PYTEST = "/usr/bin/python3 -B -m pytest -q"
SYSTEM_PACKAGES = " ".join(re.findall(r"(?m)^[^#\n]+", (ROOT / "Tests/System/packages").read_text()))


def library(command, **options):
    """Runs a command that uses the functions of cluster/lib.sh."""
    return subprocess.run(["bash", "-c", f"root=$PWD; source cluster/lib.sh; {command}"], cwd=ROOT, **options)


def succeeds(*command):
    return bool(shutil.which(command[0])) and subprocess.run(command, capture_output=True).returncode == 0


def previous_release():
    """Returns the newest release in the changelog, other than the version that is being built."""
    version = re.search(r"(?m)^appVersion: (\S+)", (ROOT / "cluster/chart/Chart.yaml").read_text())[1]
    released = re.findall(r"(?m)^## ([\d.]+), \d{4}-", (ROOT / "docs/changelog.md").read_text())
    return next((each for each in released if each != version), version)


@dataclasses.dataclass(frozen=True)
class Needs:
    packages: str = ""  # From Debian.
    tools: str = ""  # From conda-forge.
    root: bool = False
    docker: bool = False

    @property
    def tools_folder(self):
        return pathlib.Path(".build/tools", "_".join(self.tools.replace("=", "-").split()))

    @property
    def variables(self):
        """Shell words that put the tools on the PATH."""
        return f'PATH="$PWD/{self.tools_folder}/bin:$PATH" ' if self.tools else ""

    def install_packages(self):
        """Says why if it fails. `prepare` then reports the packages as missing."""
        library(f'need_packages "${{build_packages[@]}}" {self.packages}', stdin=subprocess.DEVNULL)

    def prepare(self):
        """Fetches the tools into .build/tools. Returns the names of what the machine lacks."""
        lacks = []
        if self.root and os.geteuid() != 0:
            lacks.append("root")
        if self.docker and not succeeds("docker", "info"):
            lacks.append("Docker")
        if self.packages:
            missing = library(f"missing_packages {self.packages}", capture_output=True, text=True).stdout.split()
            if missing:
                more = f" and {len(missing) - 3} more" if len(missing) > 3 else ""
                lacks.append(f"the Debian packages {' '.join(missing[:3])}{more}")
        if self.tools and not lacks and not self._fetch_tools():
            lacks.append(f"{self.tools}, which micromamba fetches from conda-forge")
        return lacks

    def _fetch_tools(self):
        folder = ROOT / self.tools_folder
        create = [
            "micromamba",
            "create",
            "--yes",
            "--prefix",
            folder,
            "--override-channels",
            "--channel",
            "conda-forge",
        ]
        if not (folder / "complete").exists() and succeeds(*create, *self.tools.split()):
            (folder / "complete").touch()
        return (folder / "complete").exists()
