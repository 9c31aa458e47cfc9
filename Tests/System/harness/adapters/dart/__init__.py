import os
import pathlib
import shutil
import subprocess

from ... import tools
from ...documents import TIMEOUT
from ...node import ROOT

LIBRARY = ROOT / "Sources/Clients/Dart"
PUBSPEC = "name: app\nenvironment: {sdk: ^3.8.0}\ndependencies: {tidings: {path: tidings}}\n"


def variables():
    return tools.toolchain("dart") | {"PUB_CACHE": str(ROOT / ".build/dart-cache"), "DASH__SUPPRESS_ANALYTICS": "true"}


def dart(*arguments, cwd):
    """Returns the output and the errors."""
    options = {"cwd": cwd, "env": os.environ | variables(), "text": True, "timeout": TIMEOUT}
    done = subprocess.run(["dart", *arguments], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, **options)
    assert done.returncode == 0, done.stdout
    return done.stdout


def create_project(folder, *programs):
    """A project with a copy of the library, because the tools write into the folders of a package."""
    shutil.copytree(LIBRARY, folder / "tidings")
    (folder / "pubspec.yaml").write_text(PUBSPEC)
    for program in programs:
        shutil.copy(program, folder)
    dart("pub", "get", "--offline", cwd=folder)


def build(folder):
    adapter, compiled = pathlib.Path(__file__).with_name("adapter.dart"), folder / "adapter.dill"
    program = shutil.which("dart", path=variables()["PATH"])
    inputs = [adapter, pathlib.Path(program), *LIBRARY.rglob("*.dart")]
    if not compiled.exists() or compiled.stat().st_mtime < max(path.stat().st_ctime for path in inputs):
        shutil.rmtree(folder / "project", ignore_errors=True)
        create_project(folder / "project", adapter)
        dart("compile", "kernel", adapter.name, "--output", compiled, cwd=folder / "project")
    return {"dart": [program, "--enable-asserts", compiled]}
