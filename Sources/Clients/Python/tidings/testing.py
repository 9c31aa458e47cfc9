"""Starts a node for the tests of an application."""

import contextlib
import importlib.metadata
import os
import pathlib
import re
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator

START_WITHIN = 30  # seconds


def _installed_program() -> str | None:
    """Returns the program that came with this package. Its environment need not be on the `PATH`."""
    for distribution in importlib.metadata.distributions(name="tidings"):
        for file in distribution.files or []:
            if file.parts[-2:] == ("bin", "tidings"):
                return shutil.which(str(file.locate()))
    return None


@contextlib.contextmanager
def start_node(*options: str) -> Iterator[str]:
    """Runs `tidings serve` with these options, on a free port and with empty data. Yields its address.

    The program is `$TIDINGS_BINARY`, or the one in this package's wheel for Linux, or `tidings` on the `PATH`.
    """
    program = shutil.which(os.environ.get("TIDINGS_BINARY") or _installed_program() or "tidings")
    if program is None:
        raise FileNotFoundError(
            "Cannot find the program 'tidings'. Add it to the PATH, or set TIDINGS_BINARY to its path."
        )
    # The variables of the developer's own node must not configure this one.
    environment = {name: value for name, value in os.environ.items() if not name.startswith("TIDINGS_")}
    with tempfile.TemporaryDirectory(prefix="tidings-") as folder:
        log = pathlib.Path(folder, "log")
        command = [
            program,
            "serve",
            "--data",
            f"{folder}/data",
            "--http",
            "127.0.0.1:0",
            "--mqtt",
            "off",
            "--log-format",
            "json",
            *options,
        ]
        with log.open("wb") as sink:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=sink, stderr=sink, env=environment)
        try:
            deadline = time.monotonic() + START_WITHIN
            while not (
                started := re.search(r'"event":"started".*"http":"([^",]+)[",]', log.read_text(errors="replace"))
            ):
                if process.poll() is not None or time.monotonic() > deadline:
                    raise RuntimeError(f"The node did not start. Its log:\n{log.read_text(errors='replace')}")
                time.sleep(0.01)
            yield f"http://{started[1]}"
        finally:
            process.kill()
            process.wait()
