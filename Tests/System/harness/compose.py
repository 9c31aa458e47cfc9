"""The commands for Compose that the documentation and the headers of the Compose files print."""

import re

from .node import ROOT

DOCKER = ROOT / "docker"
SINGLE_NODE = "-f compose.single.yaml"
# The documentation shows that this is refused.
FORGETFUL = "-f compose.yaml"
# The one command that lets a secured cluster start without access control.
OPEN = "docker compose run --rm setup touch open-to-everyone"


def additions():
    """Returns, for each file that adds to compose.yaml, the command in its header that changes .env."""
    files = {path.name.split(".")[1]: path for path in sorted(DOCKER.glob("compose.*.yaml"))}
    del files["single"]
    return {name: choices_in(path.read_text())[0][0] for name, path in files.items()}


def choices_in(text):
    """Returns how each command chooses the Compose files: its change of .env, and its options for Compose."""
    found = []
    for line in text.splitlines():
        change = re.search(r'\b(?:cat|echo|printf|sed|cp|mv) (?:[^&|;`"]|"[^"]*")*[ >]\.env\b', line)
        call = re.search(r"docker[ -]compose((?: -\S+ \S+)*) [a-z]", line)
        if change or call:
            found.append((change[0] if change else "", call[1].strip() if call else ""))
    return found


def choices_of_files():
    """Returns the different choices of all commands that we print."""
    paths = [ROOT / "README.md", *ROOT.glob("docs/**/*.md"), *DOCKER.glob("*.yaml"), *DOCKER.glob("*/env")]
    return sorted({choice for path in paths for choice in choices_in(path.read_text())} - {("", FORGETFUL)})
