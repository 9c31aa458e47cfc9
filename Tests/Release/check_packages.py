#!/usr/bin/python3 -B
"""Checks that cluster/maintainers/release packs a program into files that work.

usage: TIDINGS_BINARY=.build/release/tidings Tests/Release/check_packages.py [PYTEST-OPTION…]

Tests/run cannot check this, because its quick build is never packed.
"""

import json
import os
import pathlib
import re
import subprocess
import sys

import pytest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness.node import BINARY, ROOT, Node


def run(*command, **options):
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def release(tmp_path_factory):
    """The files that need no Docker. check_install.py installs them in a fresh Debian."""
    folder = tmp_path_factory.mktemp("release") / "files"
    run(
        ROOT / "cluster/maintainers/release",
        "tarball",
        "deb",
        "wheel",
        "clients",
        "compose",
        "chart",
        "--binary",
        BINARY,
        "--out",
        folder,
    )
    return folder


@pytest.fixture(scope="module")
def prefix(release, tmp_path_factory):
    folder = tmp_path_factory.mktemp("prefix")
    run("tar", "-xzf", next(release.glob("*-linux-*.tar.gz")), "-C", folder, "--strip-components=1")
    return folder


def test_checksums(release):
    """Every file has a checksum, and the bill of materials names the libraries in the tarball"""
    assert (
        len(run("sha256sum", "--check", "SHA256SUMS", cwd=release).splitlines())
        == len(list(release.iterdir())) - 1
        == 12
    )
    files = {
        each["name"]: each["components"]
        for each in json.loads(next(release.glob("*.cdx.json")).read_text())["components"]
    }
    assert {"swift-runtime", "libisal2", "libssl3", "zlib1g"} <= {each["name"] for each in files["tidings-tarball"]}


def test_modes(release):
    """Other users can read every file"""
    assert [file.name for file in release.iterdir() if file.stat().st_mode & 0o777 != 0o644] == []


def test_licences(release, prefix):
    """Both wheels have the licence, and the tarball has the texts to which the notices of its libraries point"""
    for wheel in release.glob("*.whl"):
        assert ".dist-info/LICENSE" in run("/usr/bin/python3", "-m", "zipfile", "--list", wheel)
    folder = prefix / "share/doc/tidings/licenses"
    texts = run("grep", "-rohE", "common-licenses/[[:alnum:].-]*[[:alnum:]]", folder).split()
    assert texts and [text for text in texts if not (folder / text).exists()] == []


def test_wheel_tag(release, prefix):
    """The wheel asks for the glibc that its symbols need, so pip takes it wherever it runs"""
    symbols = run("nm", "--dynamic", "--undefined-only", prefix / "bin/tidings", *(prefix / "lib/tidings").iterdir())
    newest = max(int(minor) for minor in re.findall(r"@GLIBC_2\.(\d+)", symbols))
    assert f"-manylinux_2_{newest}_" in next(release.glob("*manylinux*.whl")).name


def test_tarball(prefix):
    """The program in the tarball serves, and loads only the C and C++ runtimes from the system"""
    loaded = re.findall(r"(\S+) => (\S+)", run("ldd", prefix / "bin/tidings"))
    assert [
        name
        for name, path in loaded
        if not path.startswith(str(prefix)) and not re.match(r"lib(c|m|resolv|gcc_s|stdc\+\+)\.so", name)
    ] == []
    node = Node()
    node.program = prefix / "bin/tidings"
    with node:
        node.publish("packed", "works")


def test_debian_package(release):
    """The Debian package depends on the system's OpenSSL, and its unit starts its program"""
    package = next(release.glob("*.deb"))
    assert "libssl3" in run("dpkg-deb", "--field", package, "Depends")
    contents = run("dpkg-deb", "--contents", package)
    assert "./usr/bin/tidings\n" in contents and "libssl" not in contents
    assert "\nExecStart=/usr/bin/tidings serve\n" in run(
        "sh", "-c", 'dpkg-deb --fsys-tarfile "$0" | tar -xO ./lib/systemd/system/tidings.service', package
    )
    assert "./lib/systemd/system/tidings-backup.service\n" in contents
    # It will hold the credentials of the store.
    assert next(line for line in contents.splitlines() if line.endswith("/backup.env")).startswith("-rw------- ")


def test_wheel(release, tmp_path):
    """The Python library starts the program in its wheel, although that is not on the PATH"""
    run("/usr/bin/python3", "-m", "venv", "--system-site-packages", "--without-pip", tmp_path)
    run(tmp_path / "bin/python", "-m", "pip", "install", "--no-index", next(release.glob("*manylinux*.whl")))
    program = "import tidings, tidings.testing\nwith tidings.testing.start_node() as url, tidings.Client(url) as client: client.publish('packed', 'works')"
    run(tmp_path / "bin/python", "-c", program, cwd=tmp_path, env={"PATH": os.devnull})


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("tidings stat", "status"),
        ("tidings serve --drain-w", "--drain-window"),
        ("tidings consumers res", "reset"),
        ("tidings subscribe --verb", "--verbose"),
    ],
)
def test_completions(prefix, line, expected):
    """The completions know the commands, their actions and their options"""
    script = 'source "$0"; COMP_WORDS=($1); COMP_CWORD=$((${#COMP_WORDS[@]} - 1)); _tidings; echo "${COMPREPLY[@]}"'
    assert run("bash", "-c", script, prefix / "share/bash-completion/completions/tidings", line).split() == [expected]
    fish = run(
        "fish",
        "--no-config",
        "-c",
        "source $argv[1]; complete -C $argv[2]",
        prefix / "share/fish/vendor_completions.d/tidings.fish",
        line,
    )
    assert fish.split()[0] == expected
    zsh = prefix / "share/zsh/site-functions/_tidings"
    run("zsh", "-n", zsh)
    assert expected in zsh.read_text()


def test_version(tmp_path):
    """One command changes the version in all packages, and a program of another version is not packed"""
    names = [
        "Sources/Node/Node/TidingsNode.swift",
        "Sources/Clients/Python/pyproject.toml",
        "Sources/Clients/JavaScript/package.json",
        "Sources/Clients/Java/pom.xml",
        "Sources/Clients/Dart/pubspec.yaml",
        "docker/.env",
        "docs/openapi.yaml",
    ]
    run("cp", "--recursive", "--dereference", "--parents", "cluster", *names, tmp_path, cwd=ROOT)
    run(tmp_path / "cluster/maintainers/version", "98.7.6")
    for name in (*names, "cluster/chart/Chart.yaml"):
        assert "98.7.6" in (tmp_path / name).read_text(), name
    done = subprocess.run(
        [tmp_path / "cluster/maintainers/release", "chart", "--binary", BINARY], capture_output=True, text=True
    )
    assert done.returncode == 1 and "cluster/maintainers/version" in done.stderr, done.stderr


def test_used_folder(release):
    """A folder that has files is refused"""
    done = subprocess.run(
        [ROOT / "cluster/maintainers/release", "tarball", "--binary", BINARY, "--out", release],
        capture_output=True,
        text=True,
    )
    assert done.returncode == 1 and "not an empty folder" in done.stderr


if __name__ == "__main__":
    sys.exit(pytest.main(["-q", "-c", str(ROOT / "Tests/System/pytest.ini"), __file__, *sys.argv[1:]]))
