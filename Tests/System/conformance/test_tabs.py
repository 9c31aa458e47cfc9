"""The manual's front page and its first tutorial show a program in each language, and all of them work."""

import contextlib
import os
import re
import shutil
import subprocess

import pytest

from harness import adapters, javascript
from harness.adapters import dart, go, java, swift
from harness.clients import PATIENCE
from harness.documents import ADDRESS, PYTHON_CLIENT
from harness.node import ROOT, Node, until

FRONT_PAGE, TUTORIAL = ROOT / "docs/README.md", ROOT / "docs/tutorials/start.md"
# The front page has only the statements of these languages.
FRAMES = {
    "go": """package main
        import ("context"; "fmt"; "tidings.example/tidings")
        func main() { ctx := context.Background()\n%s\n}""",
    "java": "import tidings.*; public class Orders { public static void main(String[] args) {\n%s\n} }",
    "dart": "import 'package:tidings/tidings.dart'; Future<void> main() async {\n%s\n}",
}
LANGUAGES = [
    name if name in ("javascript", "python") else pytest.param(name, marks=pytest.mark.slow)
    for name in adapters.selected()
]


def programs(page):
    found = re.findall(r"<summary>(\w+)</summary>.*?^```[^\n]*\n(.*?)^```", page.read_text(), re.MULTILINE | re.DOTALL)
    return {name.lower(): code for name, code in found}


def build(language, code, folder):
    """Returns the command that runs the program in `folder`, and its variables."""

    def save(name):
        (folder / name).write_text(code)
        return folder / name

    match language:
        case "javascript":
            javascript.install_into(folder)
            return ["node", save("orders.mjs")], {}
        case "python":
            return ["/usr/bin/python3", "-uB", save("orders.py")], {"PYTHONPATH": str(PYTHON_CLIENT)}
        case "go":
            module = "tidings.example/tidings"
            (folder / "go.mod").write_text(
                f"module orders\ngo 1.24\nrequire {module} v0.0.0\nreplace {module} => {go.LIBRARY}\n"
            )
            go.go("build", "-o", "orders", save("main.go"), cwd=folder)
            return [folder / "orders"], {}
        case "java":
            with adapters.build_folder("java") as shared:
                library = java.build_library(shared)
            classes = java.compile_into(folder / "classes", [save("Orders.java")], using=[library])
            return [*java.java(library, classes), "Orders"], {}
        case "dart":
            dart.create_project(folder)
            dart.dart("compile", "kernel", save("orders.dart"), cwd=folder)
            return ["dart", "orders.dill"], dart.variables()
        case "swift":
            with adapters.build_folder("swift") as shared:
                program = shutil.copy(swift.build_product(shared, "Shop", program=code), folder)
            return ["stdbuf", "--output=L", program], {}


@contextlib.contextmanager
def running(language, code, node, folder):
    """Yields a function that waits until the program has printed exactly these lines."""

    def expect(*lines):
        until(lambda: output.read_text().count("\n") >= len(lines) or process.poll() is not None, PATIENCE, lines[-1])
        assert output.read_text().splitlines() == list(lines)

    command, variables = build(language, code.replace(ADDRESS, node.address), folder)
    output = folder / "output"
    with (
        output.open("w") as sink,
        subprocess.Popen(command, cwd=folder, env=os.environ | variables, stdout=sink) as process,
    ):
        try:
            yield expect
        finally:
            process.kill()


@pytest.mark.parametrize("page", [FRONT_PAGE, TUTORIAL], ids=lambda page: page.name)
def test_every_library_has_a_tab(page):
    assert sorted(programs(page)) == sorted(adapters.NAMES)


@pytest.mark.parametrize("language", LANGUAGES)
def test_front_page(language, tmp_path):
    """The program prints the current value, its own message, and then a new one"""
    code = FRAMES.get(language, "%s") % programs(FRONT_PAGE)[language]
    with Node() as node, running(language, code, node, tmp_path) as expect:
        expect("4", "Hello")
        node.publish("chat/sales", "Good morning")
        expect("4", "Hello", "Good morning")


@pytest.mark.parametrize("language", LANGUAGES)
def test_tutorial(language, tmp_path):
    """The program prints the stored orders, and the next one after the node was killed"""
    with Node() as node, running(language, programs(TUTORIAL)[language], node, tmp_path) as expect:
        node.publish("orders/42", "two coffees")
        expect("orders/42 two coffees")
        node.kill()
        node.start()
        node.publish("orders/44", "three cakes")
        expect("orders/42 two coffees", "orders/44 three cakes")
