"""A wrong system clock for a node, which tests can set while the node runs."""

import glob
import os


class Clock:
    """Starts a node's command with libfaketime: `node.prefix = clock.prefix`. Monotonic time stays correct, as on a real machine."""

    def __init__(self, folder, ahead=0):
        self.path = folder / "clock"
        self.set(ahead)

    def set(self, ahead):
        """Sets the clock to `ahead` seconds ahead of the correct time, effective immediately."""
        written = self.path.with_suffix(".new")
        written.write_text(f"{ahead:+}s\n")
        os.replace(written, self.path)

    @property
    def prefix(self):
        [library] = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
        # libfaketime changes the environment and restarts the process. The inner `env` absorbs that, so that the node keeps its arguments.
        return (
            "env",
            f"LD_PRELOAD={library}",
            "DONT_FAKE_MONOTONIC=1",
            f"FAKETIME_TIMESTAMP_FILE={self.path}",
            "FAKETIME_NO_CACHE=1",
            "env",
        )
