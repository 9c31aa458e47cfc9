import hashlib
import pathlib
import shutil

from ... import javascript


def build(folder):
    """The library counts once for each of its transports."""
    sources = sorted(pathlib.Path(__file__).parent.glob("*.js"))
    files = [*sources, *sorted(javascript.PACKAGE.glob("*.js*"))]
    # Each version has its own project, because a test in another process may be starting its adapter.
    project = folder / hashlib.sha256(b"".join(file.read_bytes() for file in files)).hexdigest()[:12]
    if not (project / "adapter.js").exists():
        for old in folder.iterdir():
            shutil.rmtree(old)
        javascript.install_into(project)
        for source in sources:
            shutil.copy(source, project)
    return {f"js-{name}": ["node", project / "adapter.js", name] for name in javascript.transports()}
