"""Checks a page with axe-core. Debian has no package of it, but Debian's Chromium contains it, for Lighthouse."""

import functools
import subprocess

RESOURCES = "/usr/lib/chromium/resources.pak"

# The file is a table of offsets, followed by the resources. Lighthouse is one of the largest, compressed with Brotli
# behind a header of 8 bytes, and has axe-core as one template string.
EXTRACT = r"""
  const file = require("fs").readFileSync(process.argv[1]);
  const offset = (index) => file.readUInt32LE(14 + 6 * index);
  for (let index = 0; index < file.readUInt16LE(8); index += 1) {
    const resource = file.subarray(offset(index), offset(index + 1));
    if (resource.length < 100_000 || resource.readUInt16BE(0) !== 0x1e9b) continue;
    const text = require("zlib").brotliDecompressSync(resource.subarray(8)).toString();
    const [literal] = text.match(/`\/\*! axe v[^`\\]*(?:\\[^][^`\\]*)*`/) ?? [];
    if (literal) process.stdout.write(eval(literal));
  }
"""

CHECK = """
  const { violations } = await axe.run({ resultTypes: ["violations"], preload: false });
  return violations.flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.target}: ${node.failureSummary}`));
"""


@functools.cache
def axe_core():
    source = subprocess.run(
        ["node", "--eval", EXTRACT, RESOURCES], stdout=subprocess.PIPE, text=True, check=True
    ).stdout
    assert source, f"{RESOURCES} no longer contains axe-core in the expected form"
    return source


def violations(page, schemes=("light", "dark")):
    """Returns the violations of axe-core's default rules: WCAG 2 A and AA, and its best practices."""
    if not page.evaluate("'axe' in window"):
        page.evaluate(axe_core() + "\n;true")
    found = []
    for scheme in schemes:
        # Otherwise the contrast of a new message would depend on how far its highlight has faded.
        media = {"prefers-color-scheme": scheme, "prefers-reduced-motion": "reduce"}
        page.call("Emulation.setEmulatedMedia", features=[{"name": name, "value": media[name]} for name in media])
        found += [f"{scheme}: {violation}" for violation in page.run(CHECK)]
    return found
