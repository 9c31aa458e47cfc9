"""A small file system for a data directory."""

import contextlib
import os
import pathlib
import subprocess
import tempfile


class SmallDisk:
    """A tmpfs in the mount namespace of a helper process, so that it needs no root and disappears with that process."""

    def __init__(self, megabytes, inodes=100_000):
        self.folder = tempfile.mkdtemp(prefix="tidings-disk-")
        script = (
            f"mount -t tmpfs -o size={megabytes}m,nr_inodes={inodes} none {self.folder} && echo mounted && exec cat"
        )
        self.helper = subprocess.Popen(
            ["unshare", "--map-root-user", "--mount", "sh", "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        assert self.helper.stdout.readline() == b"mounted\n", "cannot mount a tmpfs in a user namespace"
        self.root = pathlib.Path(f"/proc/{self.helper.pid}/root{self.folder}")
        self.data = str(self.root / "data")

    def fill(self):
        """Takes all free space, as another program would."""
        with open(self.root / "other", "ab", buffering=0) as file, contextlib.suppress(OSError):
            while file.write(bytes(1 << 16)):
                pass

    def use_all_inodes(self):
        """Returns the empty files that have taken them."""
        files = []
        with contextlib.suppress(OSError):
            while True:
                (file := self.root / f"empty-{len(files)}").touch()
                files.append(file)
        return files

    def release(self):
        (self.root / "other").unlink()

    def __enter__(self):
        return self

    def __exit__(self, *error):
        self.helper.communicate()
        os.rmdir(self.folder)
