#!/usr/bin/python3 -B
"""Runs the commands of docs/install/packages.md, each way to install in its own fresh Debian without Swift.

usage: Tests/Release/check_install.py RELEASE [tarball | deb | wheel | source]…

RELEASE is a folder that cluster/maintainers/release has written. The check needs root, debootstrap and Docker, which isolates the Debian.
"""

import contextlib
import pathlib
import shutil
import sys
import tempfile
import time

from release_checks import Page, log, run, succeeds

from harness.node import ROOT, until

PAGE = ROOT / "docs/install/packages.md"
FRESH = "tidings-fresh-debian"
WITHIN = 60  # seconds from the file to a received message
# What the page expects of the machine. The tarball expects nothing.
PREPARATIONS = {
    "tarball": "true",
    "deb": "apt-get update && apt-get install -y --no-install-recommends systemd && rm -r /var/lib/apt/lists/*",
    "wheel": "apt-get update && apt-get install -y --no-install-recommends pipx && pipx install uv",
}
# PyPI may be reached through a proxy whose authority only this machine knows.
AUTHORITIES = "/etc/ssl/certs/ca-certificates.crt"
VARIABLES = [
    "PIP_CERT=/authorities.pem",
    "SSL_CERT_FILE=/authorities.pem",
    "PIPX_BIN_DIR=/usr/local/bin",
    "DEBIAN_FRONTEND=noninteractive",
    "container=docker",
]
BOOT = "umount --recursive /sys/fs/cgroup && exec /lib/systemd/systemd"
FOR_SYSTEMD = [
    "--cap-add=SYS_ADMIN",
    "--cap-add=SYS_PTRACE",
    "--cgroupns=private",
    "--security-opt=seccomp=unconfined",
    "--security-opt=apparmor=unconfined",
    "--tmpfs=/run",
]


class PageInContainer(Page):
    def __init__(self, folder, container):
        super().__init__(PAGE, folder)
        self.container = container

    def shell(self):
        return ["docker", "exec", "--workdir", self.folder, self.container, "bash", "-c"]


def create_debian():
    if succeeds("docker", "image", "inspect", FRESH):
        return
    log(f"creating a Debian with debootstrap; it stays as the image {FRESH}")
    with tempfile.TemporaryDirectory() as root:
        run("debootstrap", "--variant=minbase", "bookworm", root)
        run("bash", "-o", "pipefail", "-c", f'chmod 755 "$0" && tar -C "$0" -c . | docker import - {FRESH}', root)


@contextlib.contextmanager
def machine(way, folder):
    """Yields a running container in which `folder` is mounted."""
    shutil.copy(AUTHORITIES, folder / "authorities.pem")
    (folder / "Dockerfile").write_text(
        f"FROM {FRESH}\nCOPY authorities.pem /\nENV {' '.join(VARIABLES)}\nRUN {PREPARATIONS[way]}\n"
    )
    run("docker", "build", "--tag", f"{FRESH}:{way}", folder)
    options, command = (FOR_SYSTEMD, BOOT) if way == "deb" else ([], "sleep infinity")
    container = run(
        "docker", "run", "--detach", "--volume", f"{folder}:{folder}", *options, f"{FRESH}:{way}", "sh", "-c", command
    )
    try:
        if way == "deb":
            until(
                lambda: succeeds("docker", "exec", container, "systemctl", "is-active", "basic.target"), 60, "systemd"
            )
        yield container
    finally:
        run("docker", "rm", "--force", container)


def check(way, release):
    with tempfile.TemporaryDirectory(prefix="tidings-install-") as name, machine(way, pathlib.Path(name)) as container:
        shutil.copytree(release, name, dirs_exist_ok=True)
        page = PageInContainer(pathlib.Path(name), container)
        began, seconds = time.monotonic(), None
        for block in page.blocks:
            if way in block.words:
                page.run_console(block)
                if seconds is None and "two coffees" in block.lines:
                    seconds = time.monotonic() - began
        assert seconds is not None and seconds < WITHIN, f"{way}: the first message took {seconds} s"
        log(f"{way}: {len(page.groups)} commands work; {seconds:.1f} s from the file to a received message")


def check_source():
    """Runs the page's command that builds a release. After cluster/maintainers/release, it has nothing to compile."""
    with tempfile.TemporaryDirectory(prefix="tidings-install-") as name:
        page = Page(PAGE, pathlib.Path(name), {"cluster/maintainers/release": f"{ROOT}/cluster/maintainers/release"})
        [block] = [block for block in page.blocks if "source" in block.words]
        page.run_console(block)
    log("source: the command works")


def main():
    ways = sys.argv[2:] or [*PREPARATIONS, "source"]
    if (
        len(sys.argv) < 2
        or not pathlib.Path(sys.argv[1], "SHA256SUMS").exists()
        or not set(ways) <= {*PREPARATIONS, "source"}
    ):
        sys.exit(__doc__.strip())
    create_debian()
    for way in ways:
        if way == "source":
            check_source()
        else:
            check(way, sys.argv[1])


if __name__ == "__main__":
    main()
