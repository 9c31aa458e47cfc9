"""The version of Tidings. Package managers read only their own files, so these have copies."""

import re

from .program import ROOT, ReleaseError

VERSION = r"\d+\.\d+\.\d+"
# Each file, and what precedes the version on its line.
FILES = {
    "Sources/Node/Node/TidingsNode.swift": '  public static let version = "',
    "Sources/Clients/Python/pyproject.toml": 'version = "',
    "Sources/Clients/JavaScript/package.json": '  "version": "',
    "Sources/Clients/Java/pom.xml": "  <version>",
    "Sources/Clients/Dart/pubspec.yaml": "version: ",
    "cluster/chart/Chart.yaml": "(?:version|appVersion): ",
    "docker/.env": "TIDINGS_IMAGE=tidings:",
    "docs/openapi.yaml": "  version: ",
}


def pattern(name):
    return re.compile(f"^({FILES[name]})({VERSION})", re.MULTILINE)


def current():
    name = next(iter(FILES))
    return pattern(name).search((ROOT / name).read_text())[2]


def check(version):
    for name in FILES:
        if {found for _, found in pattern(name).findall((ROOT / name).read_text())} != {version}:
            raise ReleaseError(
                f"the program has version {version}, but {name} does not; build the program again, or run 'cluster/maintainers/version {version}'"
            )


def write(version):
    for name in FILES:
        (ROOT / name).write_text(pattern(name).sub(rf"\g<1>{version}", (ROOT / name).read_text()))
    check(version)
