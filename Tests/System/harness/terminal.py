"""Runs the `tidings` command as a person does: on a terminal."""

import contextlib
import os
import pty
import subprocess

from .node import BINARY

# Commands must not find the saved contexts of the person who runs the tests.
VARIABLES = {**os.environ, "XDG_CONFIG_HOME": os.devnull, "TERM": "xterm", "NO_COLOR": ""}


def on_terminal(*words, typed="", **variables):
    """Returns the exit code and all that the terminal shows, which must fit into its buffer of 4 KiB."""
    ours, theirs = pty.openpty()
    with open(ours, "r+b", buffering=0) as terminal:
        terminal.write(typed.encode())
        try:
            code = subprocess.run(
                [BINARY, *words], stdin=theirs, stdout=theirs, stderr=theirs, env=VARIABLES | variables, timeout=30
            ).returncode
        finally:
            os.close(theirs)
        shown = b""
        # Linux reports the end of a terminal as an error.
        with contextlib.suppress(OSError):
            while piece := terminal.read(4096):
                shown += piece
    return code, shown.decode().replace("\r\n", "\n")
