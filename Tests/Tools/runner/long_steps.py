"""The steps of Tests/check and Tests/gate. Each says what both of them run, so no check is left out of a release unnoticed.

The scripts run with bash in the root of the repository, with the functions of cluster/lib.sh. `$out` is the folder of the run. In a check,
TIDINGS_BINARY is the program out of the released tarball.
"""

import dataclasses


@dataclasses.dataclass
class Step:
    about: str
    script: str
    _: dataclasses.KW_ONLY
    nightly: str  # What the nightly appends to the script.
    gate: str | None  # What the gate appends, to take a sample. With None, only the nightly runs the step.
    after: tuple = ("files",)  # The builds that it uses.
    packages: str = "$(grep -v '^#' Tests/System/packages)"  # From Debian.
    tools: str = ""  # From conda-forge.
    is_optional: bool = False  # It can report that the machine lacks something, and is then left out.
    shares: bool = (
        False  # It often leaves a processor idle. Such steps run side by side, after the others of their phase.
    )


def build(about, script, *, gate="", after=(), packages="", shares=True, **more):
    return Step(about, script, nightly="", gate=gate, after=after, packages=packages, shares=shares, **more)


FILES = """
    rm -rf "$out"/{dist,unpacked} && mkdir "$out/unpacked"
    cluster/maintainers/release --out "$out/dist"
    tar -xzf "$out"/dist/tidings-*-linux-*.tar.gz -C "$out/unpacked" --strip-components=1
    cp .build/release/tidings-lab "$out/unpacked/bin"
"""
NEXT = """
    Tests/Checks/rehearsal/build
    rm -rf "$out/next"
    .build/rehearsal/cluster/maintainers/release image --binary .build/rehearsal/.build/quick/release/tidings --out "$out/next"
    cp .build/rehearsal/.build/quick/release/tidings "$out/next"
"""
# A tag never changes, so its build is kept. Release 0.5.0 was not published, and has only its commit.
PREVIOUS = """
    rm -f "$out"/previous{,-dist}
    tag=$(git tag --list 'v*' --merged HEAD --no-contains HEAD --sort=-version:refname | sed -n 1p)
    tag=${tag:-18c7a1d8}
    mkdir -p ".build/$tag" && git archive "$tag" | tar -xC ".build/$tag" && cd ".build/$tag"
    [ -d .build/dist ] || "$(find cluster -name release -type f)" tarball image compose chart
    tar -xzf .build/dist/tidings-*-linux-*.tar.gz --strip-components=1
    ln -s "$PWD/bin/tidings" "$out/previous"
    ln -s "$PWD/.build/dist" "$out/previous-dist"
"""
KUBERNETES = {
    "packages": "containerd runc containernetworking-plugins nftables iproute2 openssl python3-websockets",
    "tools": "kubernetes-server=1.34 kubernetes-client kubernetes-helm etcd coredns minio-server",
}
# Decoders for clients, peers and disks that need only a few small modules. The other targets would compile the whole server once more.
SMALL_FUZZERS = "http_request websocket_frame mqtt_packet json cursor gossip_packet journal_recovery"

BUILDS = {
    "programs": build("compiles the programs as for a release", "build_optimised --static-swift-stdlib", shares=False),
    "files": build("packs the files of a release into the folder dist", FILES, after=("programs",), shares=False),
    "next": build("a program and an image as the next release might be", NEXT, gate=None, packages="patch rsync"),
    "sanitized": build("the program with ThreadSanitizer", "Tests/Checks/threads/run --build", packages=Step.packages),
    "simulator": build("the simulator with assertions", "choose_build checked; build_optimised --product tidings-lab"),
    "previous": build("the previous release", PREVIOUS),
    "with-bugs": build(
        "the simulator with the known bugs", "Tests/Checks/bugs/run --build", gate=None, packages="patch rsync"
    ),
    "fuzzers": build("the targets for libFuzzer", "Tests/Checks/fuzz/run --build", gate=SMALL_FUZZERS),
    "for-arm64": build("the program for arm64", "Tests/Checks/arm64/build", is_optional=True),
}

CHECKS = {
    "upgrade": Step(
        "upgrades a cluster of the previous release under load from all protocols",
        'Tests/Checks/rehearsal/run "$out/previous" "$TIDINGS_BINARY"',
        nightly="",
        gate="",
        after=("files", "previous"),
    ),
    "rehearsal": Step(
        "upgrades a cluster in the same way to what the next release might be",
        'Tests/Checks/rehearsal/run "$TIDINGS_BINARY" "$out/next/tidings"',
        nightly="",
        gate=None,
        after=("files", "next"),
    ),
    "used": Step(
        "upgrades an old log, a full one, and everything that the previous release can store, goes back, and finishes",
        'Tests/Release/check_upgrade.py "$out/previous"',
        nightly="10000000",
        gate="300000 --seed 1",
        after=("files", "previous"),
    ),
    "system": Step(
        "the tests with real processes",
        "cd Tests/System && REPEATED_SEEDS=5 /usr/bin/python3 -B -m pytest -q --numprocesses 4 --dist loadscope",
        # These need the modules of Tests/run all, or compile a program of their own.
        nightly="--ignore=process/test_{long_tests,up}.py",
        # Each protocol, each library that the tarball carries, the allocations, the data of all releases, repeated seeds,
        # and the limits on every operation.
        gate="process/test_{allocations,backup,http2,link_tls,mqtt,postgres,pusher,releases,simulation,stored_bytes}.py "
        "conformance/test_{durable_streams,mercure,redis,resuming,websocket_deflate}.py",
    ),
    "arm64": Step(
        "runs the program for arm64 under QEMU: each protocol with TLS, kills, and data and clusters of both processors",
        "Tests/Checks/arm64/run",
        nightly="--all",
        gate="",
        after=("files", "for-arm64"),
    ),
    "checked": Step(
        "the unit tests and scenarios, optimised and with checks of exclusive access in all modules",
        "TIDINGS_BUILD=checked Tests/run all unit",
        nightly="",
        gate=None,
        after=("simulator",),
        packages="",
    ),
    "swift-test": Step(
        "plain 'swift build' and 'swift test' pass, with no variable set",
        'unset TIDINGS_BINARY TIDINGS_BUILD; swift build --scratch-path "$out/plain" && swift test --scratch-path "$out/plain"',
        nightly="",
        gate="",
        after=(),
        packages="",
    ),
    "scenarios": Step(
        "breaks real clusters under load",
        "Tests/Searches/failures/all",
        nightly="",
        gate="all-power-lost broker-cut-off distant-edge edge-bursts",
        packages=f"{Step.packages} iproute2 nftables",
    ),
    "oracle": Step(
        "judges what real clients get, also the libraries of earlier releases, while they sleep and messages are lost",
        "Tests/Searches/check_oracle.py",
        nightly="40",
        gate="2 --seed 4",
    ),
    "rules": Step(
        "changes the retention rules as fast as it can, on a large log with slow syncs",
        "Tests/Searches/check_rules.py",
        nightly="300 300",
        gate="30 30",
    ),
    "postgres": Step(
        "compares pages with their database, after failovers, recoveries, dumps and refused rows",
        "Tests/Searches/check_postgres.py",
        nightly="10",
        gate="1 --seed 2",
    ),
    "seeds": Step(
        "simulates new clusters with failures",
        "Tests/search",
        nightly="2000",
        gate="60",
        after=("simulator",),
        packages="",
    ),
    "bugs": Step(
        "finds the known bugs with the simulator",
        "Tests/Checks/bugs/run",
        nightly="",
        gate=None,
        after=("with-bugs",),
        packages="",
    ),
    "coverage": Step(
        "reports which lines the short run executes",
        "Tests/Checks/power/coverage",
        nightly="",
        gate=None,
        after=(),
    ),
    "mutants": Step(
        "lists the random mistakes that the short run does not find",
        "Tests/Checks/power/mutants",
        nightly='--count 60 --seed "$(date +%Y%m%d)"',
        gate=None,
        after=(),
    ),
    "bounds": Step(
        "plants off-by-one errors in parsers, which a release must stop",
        "Tests/Checks/bounds/run",
        nightly="",
        gate=None,
        after=(),
        packages="",
    ),
    "fuzz": Step(
        "fuzzes the decoders, and a node",
        'Tests/Checks/fuzz/run --jobs "$(nproc)"',
        nightly="--seconds 600",
        gate=f"--seconds 10 {SMALL_FUZZERS}",
        after=("fuzzers",),
        packages="",
    ),
    "threads": Step(
        "looks for data races in real nodes",
        "Tests/Checks/threads/run",
        nightly="",
        after=("sanitized",),
        # Nearly all of these have one node, and so pass on a busy machine too.
        gate="Tests/System/process/test_{access.py,access_application.py,event_loops.py,unstored.py,link_tls.py::test_pre_shared_key,webhooks.py::test_only_stored_messages} "
        "Tests/System/conformance/test_{mqtt_publishing,mqtt_sharing,publishing,socket_protocol}.py",
    ),
    "costs": Step(
        "searches for requests that cost a node too much",
        "Tests/Searches/costs/run",
        nightly="--minutes 30",
        gate="--minutes 1",
    ),
    "sizing": Step(
        "fills a node with each kind of state that sizing.md promises",
        "Tests/Searches/check_sizing.py",
        nightly="",
        gate="'current values' consumers",
    ),
    "bad-device": Step(
        "lets one device publish bad readings on 10,000 topics, for a webhook, a consumer and a group",
        "Tests/Searches/check_bad_device.py",
        nightly="",
        gate="",
    ),
    "attacks": Step(
        "runs the attacks on the limits beside honest users, on nodes with 256 and 512 MiB",
        "Tests/Searches/check_attacks.py",
        nightly="",
        gate="--memory 256",
    ),
    "chat-users": Step(
        "lets 100,000 users write under a limit for each, on a node with 256 MiB",
        "Tests/Searches/check_chat_users.py",
        nightly="",
        gate="--rooms 5",
    ),
    "returning": Step(
        "lets a crowd return to a long log, while its leader is killed",
        "Tests/Searches/check_returning.py",
        nightly="--days 70 --members 10000",
        gate="--days 2 --members 2000",
    ),
    "crowd": Step(
        "times the turns of a crowded cluster, during each event",
        "Tests/Searches/check_crowd.py",
        nightly="100000",
        gate="5000",
    ),
    "dashboard": Step(
        "daily tasks in the dashboard of a large cluster",
        "Tests/Searches/check_dashboard.py",
        nightly="",
        gate="--clients 500 --topics 5000 --seconds 20",
    ),
    "kubernetes": Step(
        "runs the chart and the image on a real Kubernetes",
        'Tests/Release/kubernetes/run "$out/dist" "$out/next"',
        nightly="",
        gate=None,
        after=("files", "next"),
        **KUBERNETES,
    ),
    "old-chart": Step(
        "upgrades the chart and the image of the previous release on a real Kubernetes, goes back, and finishes",
        'Tests/Release/kubernetes/run "$out/previous-dist" "$out/dist" install releases',
        nightly="",
        gate="",
        after=("files", "previous"),
        **KUBERNETES,
    ),
    "old-compose": Step(
        "upgrades the Compose files and the image of the previous release, goes back, and finishes",
        'Tests/Release/check_compose.py "$out/previous-dist" "$out/dist" releases',
        nightly="",
        gate="",
        after=("files", "previous"),
    ),
    "compose": Step(
        "runs the Compose pages; scales, upgrades and breaks a cluster",
        'Tests/Release/check_compose.py "$out/dist" "$out/next"',
        nightly="",
        gate=None,
        after=("files", "next"),
        tools="caddy=2.11 minio-server",
        shares=True,
    ),
    "runs": Step(
        "answers of models behind all proxies, with real pauses",
        "Tests/Searches/check_runs.py",
        nightly="",
        gate="",
        tools="traefik",
        shares=True,
    ),
    "recipes": Step(
        "the recipes for jobs, Turbo, htmx and Datastar in a browser",
        "Tests/Searches/check_recipes.py",
        nightly="",
        gate="",
        shares=True,
    ),
    "databases": Step(
        "webhooks write to InfluxDB and ClickHouse",
        "Tests/Searches/check_databases.py",
        nightly="",
        gate=None,
        packages=f"{Step.packages} influxdb clickhouse-server",
        shares=True,
    ),
    "packages": Step(
        "packs the program, and checks the contents of each file",
        'TIDINGS_BINARY="$root/.build/release/tidings" Tests/Release/check_packages.py',
        nightly="",
        gate="",
        packages=f"{Step.packages} fish zsh",
    ),
    "install": Step(
        "installs each package in a fresh Debian",
        'Tests/Release/check_install.py "$out/dist"',
        nightly="",
        gate="tarball deb wheel",
        packages="debootstrap",
    ),
    "drill": Step(
        "loses every disk under load, and restores from a continuous backup in MinIO",
        "Tests/Release/disaster_drill.py",
        nightly="",
        gate="--megabytes 200 --seconds 30 --idle-minutes 1",
        tools="minio-server",
    ),
    "chart": Step(
        "renders the Helm chart",
        "Tests/Release/check_chart.py",
        nightly="",
        gate="",
        after=(),
        packages="prometheus python3-pip python3-venv python3-yaml",
        tools="kubernetes-helm kubernetes-client",
    ),
}
STEPS = BUILDS | CHECKS
