"""The built program with its shared libraries, and the folder tree in which all packages install it."""

import dataclasses
import hashlib
import os
import pathlib
import re
import shutil
import subprocess
import tempfile

ROOT = pathlib.Path(__file__).resolve().parents[3]
UNITS = sorted(ROOT.glob("docs/systemd/*.service"))
# Every Linux with glibc has these libraries (PEP 600), and they must match the system's loader.
SYSTEM_PACKAGES = {"libc6", "libgcc-s1", "libstdc++6"}
# The newest symbols in Debian 12's runtimes of GCC, and the glibc of the first systems that have them. RHEL 9 has GCC 11.
COMPILER_RUNTIMES = {
    "GLIBCXX_3.4.29": (2, 34),
    "CXXABI_1.3.13": (2, 34),
    "GLIBCXX_3.4.30": (2, 35),
    "GCC_12.0.0": (2, 35),
}
# Where the shells find their completions below a prefix.
COMPLETIONS = {
    "bash": "share/bash-completion/completions/tidings",
    "zsh": "share/zsh/site-functions/_tidings",
    "fish": "share/fish/vendor_completions.d/tidings.fish",
}


class ReleaseError(Exception):
    """An error with a message for the user."""


def run(*command, **options):
    """Runs a command and returns its output."""
    try:
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, **options)
    except OSError as error:
        raise ReleaseError(f"cannot run {command[0]}: {error.strerror}") from None
    if done.returncode:
        raise ReleaseError(
            "\n".join([f"'{' '.join(map(str, command))}' failed:", *(done.stdout + done.stderr).splitlines()[-20:]])
        )
    return done.stdout


def sha256(file):
    return hashlib.sha256(file.read_bytes()).hexdigest()


def write(file, content, mode=0o644):
    """Creates a file and its folders from a text or another file."""
    file.parent.mkdir(parents=True, exist_ok=True)
    if isinstance(content, str):
        file.write_text(content)
    else:
        shutil.copyfile(content, file)
    file.chmod(mode)


@dataclasses.dataclass(frozen=True)
class Library:
    path: pathlib.Path
    # The Debian package that has installed it. The Swift runtime has none; it is a library only if it was not linked statically.
    package: str | None


def libraries(binary):
    """Returns all shared libraries that a program loads, also through other libraries."""
    found = []
    for name, path in re.findall(r"^\s*(\S+) => (.+?)(?: \(0x\w+\))?$", run("ldd", binary), re.MULTILINE):
        if path == "not found":
            raise ReleaseError(f"{binary} needs {name}, which is not installed")
        found.append(pathlib.Path(path))
    # /lib is a link to /usr/lib, and packages use either. dpkg fails for the names that it does not know.
    names = {path: (str(path).removeprefix("/usr"), "/usr" + str(path).removeprefix("/usr")) for path in found}
    listed = subprocess.run(
        ["dpkg-query", "--search", *(name for both in names.values() for name in both)], capture_output=True, text=True
    ).stdout
    owners = {name: package for package, name in re.findall(r"^([^\s:]+)(?::\w+)?: (/.*)$", listed, re.MULTILINE)}
    return [Library(path, owners.get(short) or owners.get(long)) for path, (short, long) in sorted(names.items())]


def needed_glibc(file):
    """Returns the oldest glibc of a system that has all the symbols which a program or library uses, such as (2, 34)."""
    needs = run("objdump", "--private-headers", file).partition("Version References:")[2]
    versions = [(int(major), int(minor)) for major, minor in re.findall(r"\bGLIBC_(\d+)\.(\d+)", needs)]
    return max(versions + [glibc for name, glibc in COMPILER_RUNTIMES.items() if name in needs.split()], default=(0, 0))


class Program:
    def __init__(self, binary, workspace):
        os.umask(0o022)
        self.workspace = workspace
        binary = binary.resolve()
        said = run(binary, "--version")
        if "(quick build)" in said:
            raise ReleaseError(f"{binary} is the quick build, which is not shipped; leave out --binary")
        version = re.fullmatch(r"tidings (\d+\.\d+\.\d+)\n", said)
        if not version:
            raise ReleaseError(f"{binary} is not the program tidings")
        self.version = version[1]
        self.architecture = run("dpkg", "--print-architecture").strip()
        self.libraries = libraries(binary)
        self.completions = {path: run(binary, "completion", shell) for shell, path in COMPLETIONS.items()}
        self.binary = workspace / "tidings"
        # The symbols stay, for backtraces and profilers.
        run("strip", "--strip-debug", "-o", self.binary, binary)

    @property
    def bundled_libraries(self):
        """The libraries that the tarball and the wheel carry, because they cannot ask a package manager for them."""
        return [library for library in self.libraries if library.package not in SYSTEM_PACKAGES]

    @property
    def glibc(self):
        """The oldest glibc on which the tarball and the wheel run."""
        return max(needed_glibc(file) for file in (self.binary, *(library.path for library in self.bundled_libraries)))

    def new_folder(self):
        folder = pathlib.Path(tempfile.mkdtemp(dir=self.workspace))
        folder.chmod(0o755)
        return folder

    def install(self, prefix, *, is_self_contained):
        """Writes bin, lib and share into `prefix`. Unless it is self-contained, the program uses the system's Debian packages."""
        carried = (
            self.bundled_libraries
            if is_self_contained
            else [library for library in self.libraries if library.package is None]
        )
        write(prefix / "bin/tidings", self.binary, 0o755)
        # RPATH, unlike RUNPATH, also applies to the libraries that these libraries load.
        run(
            "patchelf",
            *(["--force-rpath", "--set-rpath", "$ORIGIN/../lib/tidings"] if carried else ["--remove-rpath"]),
            prefix / "bin/tidings",
        )
        for library in carried:
            write(prefix / "lib/tidings" / library.path.name, library.path)
        for package in {library.package for library in carried} - {None}:
            notice = pathlib.Path("/usr/share/doc", package, "copyright")
            if not notice.exists():
                raise ReleaseError(
                    f"the licence of {package} must be shipped with it, but {notice} is missing; reinstall the package"
                )
            write(prefix / "share/doc/tidings/licenses" / package, notice)
        if is_self_contained:
            # Debian's notices only point to these texts. The LGPL requires a copy, and other systems have none.
            shutil.copytree("/usr/share/common-licenses", prefix / "share/doc/tidings/licenses/common-licenses")
        write(prefix / "share/doc/tidings/copyright", ROOT / "LICENSE")
        for name in ("alerts.yaml", "dashboard.json"):
            write(prefix / "share/tidings" / name, ROOT / "docker/observability" / name)
        for path, text in self.completions.items():
            write(prefix / path, text)
