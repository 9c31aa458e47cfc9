"""What is specific to the Go library. test_clients.py has the shared cases, and test_docs.py runs the guide."""

import re

from harness.adapters.go import LIBRARY, go
from harness.node import Node


def test_go_test():
    """The library's own tests and examples pass, with the race detector"""
    written = re.findall(r"(?m)^func ((?:Test(?!Main)|Example)\w*)", "".join(map(read, LIBRARY.glob("*_test.go"))))
    with Node() as node:
        output = go("test", "-v", "-count=1", "-vet=all", cwd=LIBRARY, TIDINGS_URL=node.url)
    assert sorted(re.findall(r"(?m)^--- PASS: (\w+)", output)) == sorted(written)


def test_reference():
    """Every exported function, method and type has a comment, except for the methods of `error`"""
    sources = "".join(read(path) for path in LIBRARY.glob("*.go") if not path.name.endswith("_test.go"))
    declarations = re.findall(r"(?m)^(.*)\n(?:type |func (?:\(\w* ?\*?[A-Z]\w*\) )?)([A-Z]\w*)", sources)
    assert len(declarations) > 30
    assert [name for above, name in declarations if not above.startswith("//") and name != "Error"] == []
    assert "func (c *Client) Subscribe(" in go("doc", "-all", cwd=LIBRARY)


def read(path):
    return path.read_text()
