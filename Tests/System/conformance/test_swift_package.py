"""The Swift client as a package: its reference, and its repository. test_clients.py tests what it does."""

import json
import re
import subprocess

import pytest

from harness.documents import blocks
from harness.javascript import run
from harness.node import ROOT

SOURCES = ROOT / "Sources/Clients/Swift/Sources/Tidings"

# Apple's frameworks are not on Linux, so these are lists: all top-level types of Combine, and the short names of SwiftUI,
# SwiftData and Observation.
COMBINE = """AnyCancellable AnyPublisher AnySubscriber AsyncPublisher AsyncThrowingPublisher Cancellable CombineIdentifier
ConnectablePublisher CurrentValueSubject CustomCombineIdentifierConvertible Deferred Empty Fail Future ImmediateScheduler Just
ObservableObject ObservableObjectPublisher PassthroughSubject Published Publisher Publishers Record Scheduler
SchedulerTimeIntervalConvertible Subject Subscriber Subscribers Subscription Subscriptions TopLevelDecoder TopLevelEncoder"""
SWIFTUI = """Alert Alignment Anchor Angle Animation App Attribute Axis Bindable Binding Button Canvas Capsule Circle Color
Commands Divider Edge Ellipse Entry Environment Font Form Gauge Gesture Glass Gradient Grid Group Image Label Layout Link List
Material Menu Model Namespace Observable Observations Path Picker Preview Query Rectangle Relationship Scene Schema Section
Settings Shader Shape Slider Spacer Spring State Stepper Subview Tab Table Text Toggle Transaction Transition View Visibility
Widget Window"""


def test_no_name_is_ambiguous_in_an_app(tmp_path):
    """An app imports the library beside Foundation, Combine and SwiftUI"""
    source = "".join(path.read_text() for path in SOURCES.glob("*.swift"))
    ours = set(re.findall(r"^public (?:final )?(?:actor|class|enum|protocol|struct|typealias) (\w+)", source, re.M))
    assert "TidingsClient" in ours
    assert ours & {*COMBINE.split(), *SWIFTUI.split()} == set()
    # The compiler knows the names of Foundation and of the standard library. It must find none of ours, but Date.
    uses = "".join(f"typealias Own{name} = {name}\n" for name in [*ours, "Date"])
    (tmp_path / "names.swift").write_text(f"import Foundation\nimport FoundationNetworking\n{uses}")
    command = ["swiftc", "-typecheck", "-module-cache-path", ROOT / ".build/swift-reference", tmp_path / "names.swift"]
    errors = subprocess.run(command, capture_output=True, text=True).stderr
    assert set(re.findall(r"cannot find type '(\w+)'", errors)) == ours


@pytest.mark.slow
def test_reference(tmp_path):
    """Every public declaration has a comment, and DocC builds them without a warning"""
    graphs = tmp_path / "graphs"
    graphs.mkdir()
    run(
        "swiftc",
        *SOURCES.glob("*.swift"),
        "-module-name",
        "Tidings",
        "-swift-version",
        "6",
        "-module-cache-path",
        ROOT / ".build/swift-reference",
        "-emit-module",
        "-emit-symbol-graph",
        "-emit-symbol-graph-dir",
        graphs,
        cwd=tmp_path,
    )
    # What the compiler has generated has no location.
    declared = [
        symbol
        for symbol in json.loads((graphs / "Tidings.symbols.json").read_text())["symbols"]
        if "location" in symbol
    ]
    assert declared
    assert [symbol["pathComponents"] for symbol in declared if "docComment" not in symbol] == []
    run(
        "docc",
        "convert",
        SOURCES / "Tidings.docc",
        "--additional-symbol-graph-dir",
        graphs,
        "--warnings-as-errors",
        "--output-path",
        tmp_path / "reference",
    )


@pytest.mark.slow
def test_by_url(tmp_path, monkeypatch):
    """The manual's project gets the published client by its URL, and a version cannot be published twice"""
    (tmp_path / "gitconfig").write_text("[user]\nname = Test\nemail = test@example.com\n")
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", str(tmp_path / "gitconfig"))
    repository, project = tmp_path / "tidings-swift.git", tmp_path / "shop"
    run("git", "init", "--bare", repository)
    publish = [ROOT / "cluster/maintainers/publish-swift", repository.as_uri()]
    dependency = run(*publish).strip()
    assert subprocess.run(publish, capture_output=True).returncode == 1

    (manifest,) = [
        "\n".join(block.lines) for block in blocks(ROOT / "docs/guides/swift.md") if "Package.swift" in block.words
    ]
    (project / "Sources/Shop").mkdir(parents=True)
    (project / "Sources/Shop/main.swift").touch()
    (project / "Package.swift").write_text(
        manifest.replace('.package(name: "Tidings", path: "tidings-swift")', dependency).replace(
            '["Tidings"]', '[.product(name: "Tidings", package: "tidings-swift")]'
        )
    )
    own_folders = [word for name in ("cache", "config", "security") for word in (f"--{name}-path", tmp_path / name)]
    (found,) = json.loads(run("swift", "package", *own_folders, "show-dependencies", "--format", "json", cwd=project))[
        "dependencies"
    ]
    assert dependency == f'.package(url: "{repository.as_uri()}", from: "{found["version"]}")'
    run("diff", "--recursive", SOURCES, f"{found['path']}/Sources/Tidings")
