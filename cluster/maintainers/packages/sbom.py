"""The bill of materials, in the format CycloneDX: the software of others that each file of a release contains."""

import json
import re
import urllib.parse

from .program import run

LIST_PACKAGES = ["--show", "--showformat", r"${Package} ${Version} ${Architecture} ${source:Package}\n"]
APACHE = [{"license": {"id": "Apache-2.0"}}]


def debian_components(listing):
    components = []
    for name, version, architecture, source in map(str.split, listing.splitlines()):
        # Scanners look up vulnerabilities by the source package.
        qualifiers = urllib.parse.urlencode({"arch": architecture, "distro": "debian-12", "upstream": source})
        purl = f"pkg:deb/debian/{urllib.parse.quote(name)}@{urllib.parse.quote(version)}?{qualifiers}"
        components.append({"type": "library", "name": name, "version": version, "purl": purl})
    return components


def write(program, parts, out):
    version = re.search(r"Swift version (\S+)", run("swift", "--version"))[1]
    swift = {
        "type": "library",
        "name": "swift-runtime",
        "version": version,
        "licenses": [{"expression": "Apache-2.0 WITH Swift-exception"}],
    }
    packages = sorted(
        {f"{library.package}:{program.architecture}" for library in program.bundled_libraries if library.package}
    )
    bundled = debian_components(run("dpkg-query", *LIST_PACKAGES, *packages))
    contents = {"tarball": bundled, "deb": [], "wheel": bundled}
    if "image" in parts:
        contents["image"] = debian_components(
            run("docker", "run", "--rm", "--entrypoint", "dpkg-query", f"tidings:{program.version}", *LIST_PACKAGES)
        )
    document = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {
            "component": {"type": "application", "name": "tidings", "version": program.version, "licenses": APACHE}
        },
        "components": [
            {
                "type": "container" if part == "image" else "application",
                "name": f"tidings-{part}",
                "version": program.version,
                "components": [swift, *inside],
            }
            for part, inside in contents.items()
            if part in parts
        ],
    }
    (out / f"tidings-{program.version}-{program.architecture}.cdx.json").write_text(
        json.dumps(document, indent=2) + "\n"
    )
