"""The steps of Tests/gate, which checks what is shipped, and of Tests/check, whose checks need a build of their own."""

from machine import PYTEST, SYSTEM_PACKAGES, Needs
from stepping import Step

SYSTEM = Needs(SYSTEM_PACKAGES)
COMPOSE = Needs(SYSTEM_PACKAGES, tools="caddy=2.11 minio-server", root=True, docker=True)
KUBERNETES = Needs(
    "containerd runc containernetworking-plugins nftables iproute2 openssl python3-websockets",
    tools="kubernetes-server=1.34 kubernetes-client kubernetes-helm etcd coredns minio-server",
    root=True,
)
HARNESS = ("Tests/System/harness", "Tests/System/conftest.py", "Tests/Release/release_checks.py")
PROGRAM = "$out/unpacked/bin/tidings"
RELEASE_BUILD = "$root/.build/release/tidings"

FILES = Step(
    "compiles the program, and packs the files of a release into the folder dist",
    """
    rm -rf "$out"/{dist,unpacked} && mkdir "$out/unpacked"
    cluster/maintainers/release --out "$out/dist"
    tar -xzf "$out"/dist/tidings-*-linux-*.tar.gz -C "$out/unpacked" --strip-components=1
    """,
    Needs(docker=True),
    uses=("Package.swift", "Sources", "cluster", "docker", "docs/systemd", "LICENSE"),
)


def shipped(about, script, needs, *uses):
    """A step of the gate. Its tests run the program out of the tarball."""
    return Step(about, f'export TIDINGS_BINARY="{PROGRAM}"; {script}', needs, ("files",), (PROGRAM, *HARNESS, *uses))


SAMPLES = "Tests/System/process/test_releases.py"
# Each protocol, and each library of Debian that the tarball carries.
PROTOCOLS = [
    *(f"Tests/System/process/test_{name}.py" for name in ("backup", "http2", "link_tls", "mqtt", "postgres", "pusher")),
    *(f"Tests/System/conformance/test_{name}.py" for name in ("mercure", "redis", "resuming", "websocket_deflate")),
]

GATE = {
    "files": FILES,
    "packages": shipped(
        "checks the contents of each file",
        f'TIDINGS_BINARY="{RELEASE_BUILD}" Tests/Release/check_packages.py',
        Needs(f"{SYSTEM_PACKAGES} fish zsh"),
        *FILES.uses,
        "Tests/Release/check_packages.py",
    ),
    "install": shipped(
        "installs the tarball, the Debian package and the wheel, each in a fresh Debian",
        'Tests/Release/check_install.py "$out/dist"',
        Needs("debootstrap", root=True, docker=True),
        "$out/dist/*.deb",
        "$out/dist/*-linux-*.tar.gz",
        "$out/dist/*linux*.whl",
        "docs/install/packages.md",
        "Tests/Release/check_install.py",
    ),
    "production": shipped(
        "sets up three machines as the page for production says, and replaces one",
        'Tests/Release/check_production.py "$out/dist"',
        Needs("debootstrap", tools="minio-server", root=True, docker=True),
        "$out/dist/*.deb",
        "docs/install/production.md",
        "Tests/Release/check_install.py",
        "Tests/Release/check_production.py",
    ),
    "protocols": shipped(
        "tests each protocol on the program of the tarball",
        f"{PYTEST} -m 'not slow and not alone' --numprocesses 4 --dist loadscope {' '.join(PROTOCOLS)}",
        SYSTEM,
        *PROTOCOLS,
    ),
    "samples": shipped(
        "opens the data that earlier releases have stored",
        f"{PYTEST} {SAMPLES}",
        SYSTEM,
        SAMPLES,
        "Tests/System/releases",
    ),
    "image": shipped(
        "runs the image with the Compose files: the README's commands, and a secured cluster",
        'Tests/Release/check_compose.py "$out/dist" "$out/dist" readme secured volumes',
        COMPOSE,
        "docker",
        "README.md",
        "docs/install/docker.md",
        "Tests/Release/check_compose.py",
    ),
    "chart": Step(
        "renders the Helm chart",
        "Tests/Release/check_chart.py",
        Needs("iproute2 prometheus python3-pip python3-venv python3-yaml", tools="kubernetes-helm kubernetes-client"),
        uses=("cluster/chart", "docker/observability", "Tests/Release/check_chart.py", *HARNESS),
    ),
    "kubernetes": shipped(
        "installs the chart and the image on a real Kubernetes",
        'Tests/Release/kubernetes/run "$out/dist" "$out/dist" install',
        KUBERNETES,
        "cluster/chart",
        "docker/Dockerfile",
        "docs/install/kubernetes.md",
        "Tests/Release/kubernetes",
    ),
    "drill": shipped(
        "loses every disk under load, and restores from a continuous backup in MinIO",
        "Tests/Release/disaster_drill.py --megabytes 200 --seconds 30 --idle-minutes 1",
        Needs(SYSTEM_PACKAGES, tools="minio-server"),
        "Tests/Release/disaster_drill.py",
    ),
}


def on_release_build(about, script):
    """A check that bounds time or memory, which only a release build can meet."""
    return Step(about, f'export TIDINGS_BINARY="{RELEASE_BUILD}"; {script}', SYSTEM, ("release",))


def with_next_release(about, script, needs):
    return Step(about, f'export TIDINGS_BINARY="{PROGRAM}"; {script}', needs, ("files", "next"))


BUILDS = {
    "release": Step("builds the programs as for a release", "build_optimised --static-swift-stdlib"),
    "files": FILES,
    "next": Step(
        "builds a program and an image as the next release might be",
        """
        Tests/Checks/rehearsal/build
        rm -rf "$out/next"
        .build/rehearsal/cluster/maintainers/release image --binary .build/rehearsal/.build/quick/release/tidings --out "$out/next"
        cp .build/rehearsal/.build/quick/release/tidings "$out/next"
        """,
        Needs("patch rsync", docker=True),
    ),
}

CHECKS = {
    "checked": Step(
        "the unit tests, the scenarios and some seeds, with checks of exclusive access in all modules",
        "TIDINGS_BUILD=checked Tests/run all unit seeds",
    ),
    "swift-test": Step(
        "plain 'swift build' and 'swift test' pass, with no variable set",
        'unset TIDINGS_BUILD; swift build --scratch-path "$out/plain" && swift test --scratch-path "$out/plain"',
    ),
    "threads": Step(
        "looks for data races in real nodes, with ThreadSanitizer",
        "Tests/Checks/threads/run --minutes=20 Tests/System",
        SYSTEM,
    ),
    "fuzz": Step("fuzzes the decoders", 'Tests/Checks/fuzz/run --jobs "$(nproc)" --seconds 120'),
    "bounds": Step("plants off-by-one errors in parsers, which a release must stop", "Tests/Checks/bounds/run"),
    "bugs": Step("plants the known bugs, which the simulator must find", "Tests/Checks/bugs/run", Needs("patch rsync")),
    "coverage": Step("reports which lines the short run executes", "Tests/Checks/power/coverage", SYSTEM),
    "mutants": Step(
        "lists the random mistakes that the short run does not find",
        'Tests/Checks/power/mutants --seed "$(date +%Y%m%d)"',
        SYSTEM,
    ),
    "arm64": on_release_build(
        "compiles for arm64, and tests that program under QEMU",
        "Tests/Checks/arm64/build; Tests/Checks/arm64/run --all",
    ),
    "costs": on_release_build("searches for requests that cost a node too much", "Tests/Checks/costs/run --minutes 10"),
    "sizing": on_release_build(
        "fills a node with each kind of state that sizing.md promises", "Tests/Checks/check_sizing.py"
    ),
    "attacks": on_release_build("runs the attacks on the limits beside honest users", "Tests/Checks/check_attacks.py"),
    "bad-device": on_release_build(
        "lets one device publish bad readings on 10,000 topics", "Tests/Checks/check_bad_device.py"
    ),
    "chat-users": on_release_build(
        "lets 100,000 users write, on a node with 256 MiB", "Tests/Checks/check_chat_users.py"
    ),
    "returning": on_release_build(
        "lets a crowd return to a long log, while its leader is killed",
        "Tests/Checks/check_returning.py --days 70 --members 10000",
    ),
    "crowd": on_release_build("times the turns of a crowded cluster", "Tests/Checks/check_crowd.py 100000"),
    "dashboard": on_release_build(
        "does daily tasks in the dashboard of a large cluster", "Tests/Checks/check_dashboard.py"
    ),
    "rehearsal": with_next_release(
        "upgrades a cluster under load to what the next release might be",
        'Tests/Checks/rehearsal/run "$TIDINGS_BINARY" "$out/next/tidings"',
        SYSTEM,
    ),
    "compose": with_next_release(
        "runs the Compose page; scales, upgrades and breaks a cluster",
        'Tests/Release/check_compose.py "$out/dist" "$out/next"',
        COMPOSE,
    ),
    "kubernetes": with_next_release(
        "runs the Kubernetes page; scales, upgrades and breaks a cluster",
        'Tests/Release/kubernetes/run "$out/dist" "$out/next"',
        KUBERNETES,
    ),
}
