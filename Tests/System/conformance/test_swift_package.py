"""The Swift client as a package: its reference, and its repository. test_clients.py tests what it does."""

import json
import subprocess

from harness.documents import blocks
from harness.javascript import run
from harness.node import ROOT

SOURCES = ROOT / "Sources/Clients/Swift/Sources/Tidings"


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
