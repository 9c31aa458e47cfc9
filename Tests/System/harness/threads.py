"""What the kernel knows about the threads of a process."""

import collections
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


def thread_times(pid):
    """The CPU time of each thread so far, in microseconds, by the thread's name. Threads of the same name are added up."""
    names, times = thread_files(pid, "comm"), collections.Counter()
    for path, text in thread_files(pid, "schedstat").items():
        times[names.get(path.with_name("comm"), "new").strip()] += int(text.split()[0]) / 1000
    return times
