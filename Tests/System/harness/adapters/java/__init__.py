import hashlib
import pathlib
import shutil

from ...javascript import run
from ...node import ROOT

LIBRARY = ROOT / "Sources/Clients/Java"
JARS = [f"/usr/share/java/{name}.jar" for name in ("okhttp", "okio", "gson")]
ANNOTATIONS = "/usr/share/java/org.jetbrains.annotations-java8.jar"
# These programs are short, and share two cores with a cluster.
QUICK_START = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xshare:auto"]


def sources(library=LIBRARY):
    return sorted((library / "src/main/java").rglob("*.java"))


def class_path(*folders):
    return ":".join(map(str, [*folders, *JARS]))


def java(*folders):
    """Returns the command that starts a JVM with these folders of classes."""
    return ["java", *QUICK_START, "-cp", class_path(*folders)]


def compile_into(classes, files, *options, using=()):
    """Fails for any warning, unless Debian's jars cause it. It does nothing if the files are unchanged."""
    inputs = [*files, *(folder / "compiled" for folder in using)]
    digest = hashlib.sha256(repr([options, [file.read_bytes() for file in inputs]]).encode()).hexdigest()
    mark = classes / "compiled"
    if not mark.exists() or mark.read_text() != digest:
        shutil.rmtree(classes, ignore_errors=True)
        strict = ["-Werror", "-Xlint:all,-classfile,-path,-try", "-encoding", "UTF-8", "-proc:none", *options]
        quick = [f"-J{option}" for option in QUICK_START]
        run("javac", *quick, *strict, "-cp", class_path(*using, ANNOTATIONS), "-d", classes, *files)
        mark.write_text(digest)
    return classes


def build_library(folder, library=LIBRARY):
    return compile_into(
        folder / "library", sources(library), "--release", "8", "-Xlint:-options", "-Xdoclint:all,-missing"
    )


def build(folder, library=LIBRARY):
    classes = build_library(folder, library)
    adapter = compile_into(folder / "adapter", [pathlib.Path(__file__).with_name("Adapter.java")], using=[classes])
    return {"java": [*java(classes, adapter), "Adapter"]}
