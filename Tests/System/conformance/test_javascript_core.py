"""The modules of tidings.js, without a node."""

import pathlib
import re
import unittest

from harness import search
from harness.javascript import DEBIAN_MODULES, PACKAGE, run


class ModuleTests(unittest.TestCase):
    def test_core(self):
        """JavaScript: the core hands over each stored message once, in any order of events, gaps and reconnects"""
        run("env", f"FIRST_SEED={search.seed()}", "node", pathlib.Path(__file__).with_name("javascript_core.test.js"))

    def test_bundle(self):
        """JavaScript: the file that nodes serve is made of the present modules"""
        run(PACKAGE / "bundle", "--check")

    def test_declarations(self):
        """JavaScript: the modules and the hooks implement the declarations, and read no option that is not declared"""
        run("tsc", "--project", PACKAGE / "src/jsconfig.json", "--baseUrl", DEBIAN_MODULES / "@types")

    def test_layers(self):
        """JavaScript: the core imports only itself and has no clock, and a transport knows no subscription"""
        for path in (PACKAGE / "src/core").iterdir():
            self.assertNotRegex(path.read_text(), r'from "\.\./|\b(Date|setTimeout|globalThis|async|random)\b', path)
        for path in (PACKAGE / "src/transports").iterdir():
            imports = re.findall(r'from "(.*)";', path.read_text())
            self.assertNotRegex(" ".join(imports), "reader|subscription|registry|room|connection|client", path)


if __name__ == "__main__":
    unittest.main()
