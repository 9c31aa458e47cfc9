"""The development container has what the scripts would install, so a contributor can build and test in it at once."""

import json
import re
import subprocess

from harness.node import ROOT

FOLDER = ROOT / ".devcontainer"


def words_of(script):
    done = subprocess.run(["bash", "-ec", script], cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True)
    return set(done.stdout.split())


def test_packages():
    """It installs exactly the packages of cluster/up and of the short run"""
    build = json.loads((FOLDER / "devcontainer.json").read_text())["build"]
    dockerfile = (FOLDER / build["dockerfile"]).read_text().replace("\\\n", "")
    source, copy = re.search(r"^COPY (\S+) (\S+)", dockerfile, re.MULTILINE).groups()
    listed = re.search(r"apt-get install -y --no-install-recommends (.*)", dockerfile)[1]
    installed = words_of(f"echo {listed.replace(copy, str(FOLDER / build['context'] / source))}")

    of_up = re.findall(r"^ *need_packages (.*)", (ROOT / "cluster/up").read_text(), re.MULTILINE)
    reader = re.search(r"^packages_below\(\).*", (ROOT / "Tests/run").read_text(), re.MULTILINE)[0]
    script = f"root=$PWD; source cluster/lib.sh; echo {' '.join(of_up)}; {reader}; packages_below 'For the short run'"
    assert of_up and installed == words_of(script)


def test_compiler():
    """It has the compiler and the Debian with which the image is built"""
    image = re.search(r"^ARG SWIFT=(\S+)", (ROOT / "docker/Dockerfile").read_text(), re.MULTILINE)[1]
    assert f"\nFROM {image}\n" in (FOLDER / "Dockerfile").read_text()
