"""What the kernel knows about the threads of a process."""

import contextlib
import os
import pathlib


def thread_files(pid, name):
    """The text of this file of each thread, by its path. The threads of a checkpoint can end at any moment."""
    texts = {}
    for thread in os.listdir(f"/proc/{pid}/task"):
        path = pathlib.Path(f"/proc/{pid}/task/{thread}/{name}")
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            texts[path] = path.read_text()
    return texts
