import pathlib
import re

from ... import javascript
from ...documents import blocks
from ...node import ROOT


def build(folder):
    return {"swift": [build_product(folder, "Adapter")]}


def build_product(project, product, port=8080, program=None):
    """Builds `Adapter` or `Shop` in the guide's package. `Shop` is `program` or the guide's own, for a node at this port."""
    manual = ROOT / "docs/guides/swift.md"
    shown = {block.words[0]: "\n".join(block.lines) for block in blocks(manual) if block.words}
    # SwiftPM does not notice a new file in a dependency, unless the manifest changes too.
    sources = sorted(path.name for path in (ROOT / "Sources/Clients/Swift/Sources").rglob("*.swift"))
    files = {
        "Package.swift": shown["Package.swift"].replace("tidings-swift", f"{ROOT}/Sources/Clients/Swift")
        + '\npackage.targets.append(.executableTarget(name: "Adapter", dependencies: ["Tidings"]))'
        + f"\n// {sources}",
        "Sources/Shop/main.swift": (program or shown["main.swift"]).replace(":8080", f":{port}"),
    } | {f"Sources/Adapter/{path.name}": path.read_text() for path in pathlib.Path(__file__).parent.glob("*.swift")}
    for name, text in files.items():
        path = project / name
        path.parent.mkdir(parents=True, exist_ok=True)
        if not path.exists() or path.read_text() != text:
            path.write_text(text)
    own_folders = [word for name in ("cache", "config", "security") for word in (f"--{name}-path", project / name)]
    options = ("--package-path", project, "--product", product, *own_folders, "-debug-info-format", "none")
    output = javascript.run("swift", "build", *options)
    assert not re.search(r"\.swift:\d+:\d+: \S*warning:", output), output
    return project / ".build" / "debug" / product
