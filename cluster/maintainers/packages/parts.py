"""The files of a release. Each function writes its files into the folder `out`."""

import base64
import hashlib
import os
import platform
import shutil
import zipfile

from .program import ROOT, UNITS, ReleaseError, run, write

CLIENTS = ROOT / "Sources/Clients"
DEBIAN = ROOT / "cluster/maintainers/packages/debian"
COMPOSE_FILES = [
    ".env",
    "compose*.yaml",
    "recover",
    "recover-volumes",
    "settings.json5",
    "setup",
    "upgrade",
    "backup/env",
    "balancer/Dockerfile",
    "balancer/*.cfg",
    "balancer/*.lua",
    "balancer/start",
    "caddy/Caddyfile",
    "caddy/env",
    "observability/**/*",
    "postgres/env",
    "secure/env",
    "secure/rules",
]


def archive(folder, file):
    run(
        "tar",
        "--sort=name",
        "--owner=0",
        "--group=0",
        "--numeric-owner",
        "-czf",
        file,
        "-C",
        folder.parent,
        folder.name,
    )


def copy_sources(source, target):
    """Copies a folder of the repository without what builds have left in it, and adds the licence."""
    built = shutil.ignore_patterns(".build", ".swiftpm", ".dart_tool", "pubspec.lock", "target", "__pycache__")
    shutil.copytree(source, target, ignore=built)
    write(target / "LICENSE", ROOT / "LICENSE")
    return target


def tarball(program, out):
    prefix = program.new_folder() / f"tidings-{program.version}-linux-{program.architecture}"
    program.install(prefix, is_self_contained=True)
    for unit in UNITS:
        write(prefix / "lib/systemd/system" / unit.name, unit)
    archive(prefix, out / f"{prefix.name}.tar.gz")


def dependencies(program):
    """Returns the Debian packages that the program needs, with their lowest versions."""
    folder = program.new_folder()
    write(folder / "debian/control", "")
    found = run("dpkg-shlibdeps", "-O", "--ignore-missing-info", program.binary, cwd=folder)
    return [*found.strip().removeprefix("shlibs:Depends=").split(", "), "ca-certificates"]


def deb(program, out):
    root = program.new_folder()
    program.install(root / "usr", is_self_contained=False)
    (root / "usr/share/zsh/site-functions").rename(root / "usr/share/zsh/vendor-completions")
    for unit in UNITS:
        write(root / "lib/systemd/system" / unit.name, unit.read_text().replace("/usr/local/bin/", "/usr/bin/"))
    write(root / "etc/tidings/tidings.env", DEBIAN / "tidings.env")
    # It will hold the credentials of the store.
    write(root / "etc/tidings/backup.env", DEBIAN / "backup.env", 0o600)
    size = sum(file.stat().st_size for file in root.rglob("*")) // 1024
    write(
        root / "DEBIAN/control",
        (DEBIAN / "control")
        .read_text()
        .format(
            version=program.version,
            architecture=program.architecture,
            size=size,
            depends=", ".join([*dependencies(program), "passwd"]),
        ),
    )
    write(root / "DEBIAN/conffiles", "/etc/tidings/tidings.env\n/etc/tidings/backup.env\n")
    for script in ("postinst", "prerm", "postrm"):
        write(root / "DEBIAN" / script, DEBIAN / script, 0o755)
    run(
        "dpkg-deb",
        "--root-owner-group",
        "-Zgzip",
        "-z6",
        "--build",
        root,
        out / f"tidings_{program.version}_{program.architecture}.deb",
    )


def library_wheel(program):
    """Builds the wheel that contains only the Python library."""
    folder = program.new_folder()
    sources = copy_sources(CLIENTS / "Python", program.new_folder() / "tidings")
    run("/usr/bin/python3", "-B", "-m", "build", "--wheel", "--no-isolation", "--outdir", folder, sources)
    return next(folder.iterdir())


def wheel(program, out):
    """The Python library and the program. Installers prefer this wheel to the library's where it fits the machine."""
    root, name = program.new_folder(), f"tidings-{program.version}"
    with zipfile.ZipFile(library_wheel(program)) as library:
        library.extractall(root)
    # Installers copy `scripts` to the environment's bin, and `data` to the folder above it.
    data = root / f"{name}.data/data"
    program.install(data, is_self_contained=True)
    (data / "bin").rename(data.with_name("scripts"))
    major, minor = program.glibc
    tag = f"py3-none-manylinux_{major}_{minor}_{platform.machine()}"
    write(
        root / f"{name}.dist-info/WHEEL",
        f"Wheel-Version: 1.0\nGenerator: tidings\nRoot-Is-Purelib: false\nTag: {tag}\n",
    )
    record = f"{name}.dist-info/RECORD"
    (root / record).unlink()
    lines = []
    with zipfile.ZipFile(out / f"{name}-{tag}.whl", "w", zipfile.ZIP_DEFLATED) as result:
        for file in sorted(
            filter(os.path.isfile, root.rglob("*")), key=lambda file: (".dist-info" in file.parent.name, file)
        ):
            result.write(file, file.relative_to(root))
            digest = base64.urlsafe_b64encode(hashlib.sha256(file.read_bytes()).digest()).decode().rstrip("=")
            lines.append(f"{file.relative_to(root)},sha256={digest},{file.stat().st_size}\n")
        write(root / record, "".join(lines) + f"{record},,\n")
        result.write(root / record, record)


def check_docker():
    try:
        run("docker", "info")
    except ReleaseError:
        raise ReleaseError("the image needs a running Docker engine; start one, or name the other parts") from None


def image(program, out):
    context, name = program.new_folder(), f"tidings:{program.version}"
    program.install(context / "program", is_self_contained=False)
    write(context / "Dockerfile", ROOT / "docker/Dockerfile")
    run(
        "docker",
        "build",
        "--build-arg",
        "PROGRAM=packed",
        "--label",
        f"org.opencontainers.image.version={program.version}",
        "--tag",
        name,
        context,
        env=os.environ | {"DOCKER_BUILDKIT": "1"},
    )
    # Fails if the Dockerfile lacks a library.
    run("docker", "run", "--rm", name, "--version")
    saved = out / f"tidings-{program.version}-image-{program.architecture}.tar"
    run("docker", "save", "--output", saved, name)
    saved.chmod(0o644)  # Docker lets only the owner read it, and the workflow uploads it as another user.
    run("gzip", saved)


def clients(program, out):
    library = library_wheel(program)
    write(out / library.name, library)
    run(CLIENTS / "JavaScript/pack", out)
    for language in ("Swift", "Java", "Dart", "Go"):
        # Swift's package manager identifies a package by the name of its folder, and the guides name these folders.
        archive(
            copy_sources(CLIENTS / language, program.new_folder() / f"tidings-{language.lower()}"),
            out / f"tidings-{program.version}-{language.lower()}.tar.gz",
        )


def compose(program, out):
    folder = program.new_folder() / "tidings-compose"
    # Compose also runs in the repository's folder, where its users leave certificates and keys.
    for file in (file for pattern in COMPOSE_FILES for file in (ROOT / "docker").glob(pattern) if file.is_file()):
        write(folder / file.relative_to(ROOT / "docker"), file, 0o755 if os.access(file, os.X_OK) else 0o644)
    write(folder / "LICENSE", ROOT / "LICENSE")
    archive(folder, out / f"tidings-{program.version}-compose.tar.gz")


def chart(program, out):
    # `helm package` would name it like the JavaScript package.
    archive(
        copy_sources(ROOT / "cluster/chart", program.new_folder() / "tidings"),
        out / f"tidings-{program.version}-chart.tgz",
    )
