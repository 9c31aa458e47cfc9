"""The Python library has correct types, and its wheel works."""

import ast
import graphlib
import inspect
import os
import pathlib
import re
import subprocess
import sys
import tempfile
import unittest
import zipfile

from harness.documents import PYTHON_CLIENT
from harness.node import BINARY, ROOT
from harness.python_client import tidings

APPLICATION_TESTS = """
import pytest, tidings

@pytest.fixture
def tidings_options():
    return ["--max-message", "2KiB"]

@pytest.mark.parametrize("round", [1, 2])
def test_node(tidings_client, round):
    tidings_client.publish("new", "", if_match="0")
    with pytest.raises(tidings.InvalidRequestError):
        tidings_client.publish("large", bytes(3000))
"""


class PackageTests(unittest.TestCase):
    def setUp(self):
        self.folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))

    def run_module(self, *arguments, cwd=PYTHON_CLIENT, **variables):
        done = subprocess.run(
            [sys.executable, "-B", "-m", *arguments],
            cwd=cwd,
            env=os.environ | variables,
            capture_output=True,
            text=True,
        )
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        return done.stdout

    def test_types(self):
        """Python: the library passes mypy --strict"""
        # Debian's mypy 1.0 is older than typed keyword arguments (PEP 692).
        self.run_module(
            "mypy", "--strict", "--enable-incomplete-feature=Unpack", "--cache-dir", ROOT / ".build" / "mypy", "tidings"
        )

    def test_no_import_cycle(self):
        """Python: no two modules import each other, not even for their types"""
        imports = {
            file.stem: {each.module for each in ast.walk(ast.parse(file.read_text())) if getattr(each, "level", 0)}
            for file in (PYTHON_CLIENT / "tidings").glob("*.py")
        }
        self.assertIn("_transport", imports["_client"])
        graphlib.TopologicalSorter(imports).prepare()

    def test_same_interface(self):
        """Python: the plain client has the methods, parameters and defaults of the one for asyncio"""

        def methods(kind):
            return {
                name.replace("aclose", "close"): [
                    (each.name, each.kind, each.default) for each in inspect.signature(method).parameters.values()
                ]
                for name, method in inspect.getmembers(kind, inspect.isfunction)
                if name == "__init__" or not name.startswith("_")
            }

        expected = methods(tidings.AsyncClient)
        # A deadline would move a plain `load` to another thread, so its caller must ask for one.
        expected["follow"] = [
            (name, kind, None if name == "load_timeout" else default) for name, kind, default in expected["follow"]
        ]
        self.assertEqual(methods(tidings.Client), expected)

    def test_wheel(self):
        """Python: the wheel has the server's version and its types, and gives pytest a new node for each test"""
        self.run_module("build", "--wheel", "--no-isolation", "--outdir", self.folder)
        version = re.search(
            r"\d+\.\d+\.\d+", subprocess.run([BINARY, "--version"], capture_output=True, text=True).stdout
        )[0]
        with zipfile.ZipFile(self.folder / f"tidings-{version}-py3-none-any.whl") as wheel:
            self.assertIn("tidings/py.typed", wheel.namelist())
            wheel.extractall(self.folder / "installed")
        (self.folder / "test_application.py").write_text(APPLICATION_TESTS)
        output = self.run_module(
            "pytest",
            "test_application.py",
            cwd=self.folder,
            PYTHONPATH=str(self.folder / "installed"),
            TIDINGS_BINARY=str(BINARY),
        )
        self.assertIn("2 passed", output)


if __name__ == "__main__":
    unittest.main()
