import os
import pathlib
import subprocess

from ... import tools
from ...node import ROOT

LIBRARY = ROOT / "Sources/Clients/Go"


def variables():
    """Everything is compiled with the race detector, which needs cgo. A race ends the program."""
    return tools.toolchain("go") | {
        "GOCACHE": str(ROOT / ".build/go-cache"),
        "GOFLAGS": "-race -buildvcs=false",
        "GORACE": "halt_on_error=1",
        "GOPROXY": "off",
        "CGO_ENABLED": "1",
        "CC": "clang",
    }


def go(*arguments, cwd, **more):
    done = subprocess.run(
        ["go", *arguments], cwd=cwd, env=os.environ | variables() | more, capture_output=True, text=True
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def build(folder):
    go("build", "-o", folder / "adapter", ".", cwd=pathlib.Path(__file__).parent)
    return {"go": ["env", "GORACE=halt_on_error=1", folder / "adapter"]}
