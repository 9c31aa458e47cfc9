"""What is specific to the Java library: its threads, its package, and its guide. test_clients.py has the shared cases."""

import os
import pathlib
import re
import secrets
import shutil
import subprocess
import zipfile

import pytest

from harness import adapters, tools
from harness.access import create_token
from harness.adapters import java
from harness.clients import PATIENCE, website
from harness.documents import blocks
from harness.node import ROOT, Node, until

CHECKS = pathlib.Path(java.__file__).with_name("Checks.java")
SECRET = secrets.token_hex(32)
RULES = """anyone status, publish #, subscribe joined/#, writes unlimited
users subscribe messages/{user}
"""


def cases():
    return re.findall(r"(?m)^  static void (\w+)\(\) throws", CHECKS.read_text())


@pytest.fixture(scope="module")
def library():
    with adapters.build_folder("java") as folder:
        return java.build_library(folder)


@pytest.fixture(scope="module")
def checks(library):
    with adapters.build_folder("java") as folder:
        return java.compile_into(folder / "checks", [CHECKS], using=[library])


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    folder = tmp_path_factory.mktemp("access")
    (folder / "secret").write_text(SECRET)
    (folder / "rules").write_text(RULES + "".join(f"anyone subscribe {case}\n" for case in cases()))
    with Node("--jwt-secret-file", f"{folder}/secret", "--access", f"{folder}/rules") as node:
        yield node


def run(*command, **options):
    if command[0] == "java":  # Compilers may take longer.
        command = ("timeout", str(2 * PATIENCE), *command)
    done = subprocess.run(command, capture_output=True, text=True, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.parametrize("case", cases())
def test_library(case, library, checks, node):
    """Each case also checks that its program ends by itself, and fits into a heap of 16 MiB"""

    def check(url):
        environment = os.environ | {"TOKEN": create_token(SECRET.encode(), "ann", 600)}
        run(*java.java(library, checks), "-Xmx16m", "Checks", url, case, env=environment)

    if "NodesLimit" not in case:
        return check(node.url)
    with Node("--max-message", "4KiB") as strict:
        check(strict.url)


@pytest.mark.slow
def test_package(tmp_path):
    """Maven builds Java 8 bytecode, with the licence, the sources and the Javadoc"""
    project = shutil.copytree(java.LIBRARY, tmp_path / "tidings-java", ignore=shutil.ignore_patterns("target"))
    shutil.copy(ROOT / "LICENSE", project)
    debian = [f"-D{name}.version=debian" for name in ("okhttp", "gson", "annotations")]
    repository = shutil.copytree("/usr/share/maven-repo", tmp_path / "repository", copy_function=os.symlink)
    environment = os.environ | {"JAVA_TOOL_OPTIONS": " ".join(java.QUICK_START)}
    options = ["--offline", "--batch-mode", f"-Dmaven.repo.local={repository}", *debian]
    run("mvn", *options, "package", cwd=project, env=environment)

    reference, sources, classes = map(zipfile.ZipFile, sorted(project.glob("target/*.jar")))
    assert b"Cancelling one stops its retries" in reference.read("tidings/TidingsClient.html")
    assert "tidings/TidingsClient.java" in sources.namelist()
    assert "META-INF/LICENSE" in classes.namelist()
    java_8 = 52
    assert {classes.read(name)[7] for name in classes.namelist() if name.endswith(".class")} == {java_8}


def test_everything_public_has_a_comment():
    declaration = r"(?m)^ *(\S.*)\n((?: *@\w+\n)*) *((?:public|default) .*)"
    found = [each for path in java.sources() for each in re.findall(declaration, path.read_text())]
    assert len(found) > 100
    assert [
        line
        for before, annotations, line in found
        if not before.endswith("*/") and "@Override" not in before + annotations
    ] == []


def save_programs(suffix, folder, addresses):
    """Writes the guide's programs into a folder, and returns their paths."""
    for block in blocks(ROOT / "docs/guides/java.md"):
        if block.words and block.words[0].endswith(suffix):
            text = re.sub(r"http://127.0.0.1:(\d+)", lambda match: addresses[match[1]], "\n".join(block.lines))
            (folder / block.words[0]).write_text(text)
    return sorted(folder.glob(f"*{suffix}"))


@pytest.fixture(scope="module")
def fresh_node():
    """Like the guide's, it has no access control."""
    with Node() as node:
        yield node


@pytest.fixture(scope="module")
def programs(library, fresh_node, tmp_path_factory):
    folder = tmp_path_factory.mktemp("guide")
    files = save_programs(".java", folder, {"8080": fresh_node.url})
    return java.java(library, java.compile_into(folder / "classes", files, using=[library]))


def test_guide_first_message(programs):
    assert run(*programs, "Shop") == "orders/42 2\n"


def test_guide_state(programs):
    assert run(*programs, "Auction") == "lots/7 110\n"


def test_guide_rooms(programs, fresh_node):
    fresh_node.publish("rooms/7", "hello")
    assert run(*programs, "Chat") == "rooms/7: hello\nonline: [ann]\n"


def test_guide_worker(programs, fresh_node, tmp_path):
    """The worker prints the pages that were waiting, rejects an empty one, and ends on SIGTERM"""
    failures = "/v1/history?topic=$tidings/failures"
    (tmp_path / "token.secret").write_text(SECRET + "\n")
    for text in ("", "a letter"):
        fresh_node.publish("pages", text)
    with subprocess.Popen([*programs, "Printer"], cwd=tmp_path, stdout=subprocess.PIPE, text=True) as worker:
        try:
            assert worker.stdout.readline() == "printing a letter\n"
            until(lambda: b"The page is empty." in fresh_node.get(failures)[2], PATIENCE, "the dead letter")
            worker.terminate()
            worker.wait(PATIENCE)
        finally:
            worker.kill()


@pytest.mark.slow
def test_guide_flow(library, node, tmp_path):
    """The Kotlin program signs in, ends when its flow is cancelled, and continues at its stored cursor"""
    environment = os.environ | tools.toolchain("kotlinc") | {"JAVA_OPTS": " ".join([*java.QUICK_START, "-Xmx512m"])}
    compiler = pathlib.Path(shutil.which("kotlinc", path=environment["PATH"])).resolve()
    # The script of conda-forge finds the compiler through this variable.
    prefix = environment["CONDA_PREFIX"] = compiler.parents[1]
    jars = [next(prefix.rglob(name)) for name in ("kotlin-stdlib.jar", "kotlinx-coroutines-core-jvm.jar")]
    with website(lambda _: (200, {}, create_token(SECRET.encode(), "ann", 600))) as application:
        files = save_programs(".kt", tmp_path, {"8080": node.url, "8000": application.url})
        classes = tmp_path / "classes"
        run(
            compiler,
            "-Werror",
            "-cp",
            java.class_path(library, java.ANNOTATIONS, *jars),
            "-d",
            classes,
            *files,
            env=environment,
        )
        for number in range(1, 201):  # More than the flow buffers.
            node.publish("messages/ann", str(number))
        outputs = [run(*java.java(library, classes, *jars), "InboxKt", cwd=tmp_path) for _ in range(2)]
    assert outputs == ["1\n2\n", "3\n4\n"]
