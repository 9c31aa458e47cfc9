"""A wrong system clock for a node, which tests can set while the node runs."""

import glob
import os


class Clock:
    """Starts a node's command with libfaketime: `node.prefix = clock.prefix`. Monotonic time stays correct, as on a real machine."""

    variables = ("DONT_FAKE_MONOTONIC=1", "FAKETIME_NO_CACHE=1")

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
        return ("env", f"LD_PRELOAD={library}", f"FAKETIME_TIMESTAMP_FILE={self.path}", *self.variables, "env")


class SkippingClock(Clock):
    """Moves monotonic time too, so the node believes that the time has passed. It notices a change within a second."""

    variables = ("DONT_FAKE_MONOTONIC=0", "FAKETIME_CACHE_DURATION=1")
