"""Shared by the checks of a release: progress, commands, and the pages whose blocks are marked `long`."""

import contextlib
import os
import pathlib
import platform
import signal
import subprocess
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness import documents
from harness.node import free_port

BEGAN = time.monotonic()
documents.TIMEOUT = 1800
# Raise an exception on these signals, so that a check removes what it has started.
for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
    signal.signal(number, signal.default_int_handler)


def log(text):
    print(f"{time.monotonic() - BEGAN:7.1f} s  {text}", flush=True)


def run(*command, input="", **options):
    """Runs a command and returns its standard output."""
    done = subprocess.run(command, input=input, capture_output=True, text=True, timeout=documents.TIMEOUT, **options)
    assert done.returncode == 0, (
        f"'{' '.join(map(str, command))}' exited with code {done.returncode}:\n{(done.stdout + done.stderr)[-3000:]}"
    )
    return done.stdout.strip()


def succeeds(*command):
    return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True).returncode == 0


@contextlib.contextmanager
def object_store(folder, host):
    """Yields the variables for a MinIO at an address that containers can reach. It has the bucket `backups`."""
    address, keys = f"{host}:{free_port()}", {"MINIO_ROOT_USER": "the-key-id", "MINIO_ROOT_PASSWORD": "the-right-key"}
    (folder / "store/backups").mkdir(parents=True)
    words = ["minio", "server", "--quiet", "--address", address, folder / "store"]
    with subprocess.Popen(words, env=os.environ | keys | {"MINIO_BROWSER": "off"}, stdout=subprocess.DEVNULL) as store:
        try:
            yield {
                "AWS_ENDPOINT_URL": f"http://{address}",
                "AWS_ACCESS_KEY_ID": "the-key-id",
                "AWS_SECRET_ACCESS_KEY": "the-right-key",
            }
        finally:
            store.terminate()


class Page(documents.Document):
    """Runs the blocks of a page that are marked `long`. Commands run in `folder`, until one of them changes the directory."""

    def __init__(self, path, folder, replacements=None, variables=None):
        super().__init__(path)
        self.blocks = [block for block in documents.blocks(path) if "long" in block.words]
        self.directory = self.folder = folder
        self.replacements = {
            "amd64": run("dpkg", "--print-architecture"),
            "x86_64": platform.machine(),
            **(replacements or {}),
        }
        self.variables = variables or {}

    def localize(self, text):
        for written, actual in self.replacements.items():
            text = text.replace(written, actual)
        return text

    def text(self, output):
        text = output.read_text(errors="replace")
        for written, actual in self.replacements.items():
            text = text.replace(actual, written)
        return text if text.endswith("\n") or not text else text + "\n"

    def output_of(self, command):
        """Runs another command with the page's directory and variables."""
        process, output = self.start(command)
        assert process.wait(documents.TIMEOUT) == 0, f"{command}\n{self.text(output)}"
        return self.text(output)

    def shell(self):
        """The words before a script that run it."""
        return ["bash", "-c"]

    def start(self, command):
        output, state = self.folder / f".output-{len(self.groups)}", self.folder / ".state"
        script = f'set -a; [ ! -f {state} ] || {{ . {state}; cd "$PWD"; }}; {self.localize(command)}\ncode=$?; export -p >{state}; exit $code'
        plain = {name: value for name, value in os.environ.items() if not name.startswith(("TIDINGS_", "COMPOSE_"))}
        with open(output, "wb") as sink:
            process = subprocess.Popen(
                [*self.shell(), script],
                stdin=subprocess.DEVNULL,
                stdout=sink,
                stderr=subprocess.STDOUT,
                cwd=self.folder,
                env=plain | self.variables,
            )
        self.groups.append(process.pid)
        return process, output
