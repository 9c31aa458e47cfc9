"""A cluster whose nodes stay alive while their disks are slow, frozen or failing, or while they cannot reach each other. See faults.c."""

import pathlib
import struct
import subprocess

from .cluster import Cluster

# The fields of `struct faults`, as indices of its integers.
SYNC_MILLISECONDS, SYNCS_REACH_DISK, IS_FROZEN, SYNC_ERROR, CUT_PORTS = range(5)
MAXIMUM_PORTS = 8


class FaultyCluster(Cluster):
    """It starts without faults. A fault stays when its node restarts, and a frozen node can be killed."""

    def __init__(self, **options):
        super().__init__(**options)
        library = self.folder / "faults.so"
        subprocess.run(
            ["clang", "-shared", "-fPIC", "-o", library, pathlib.Path(__file__).with_suffix(".c")], check=True
        )
        for node in self.nodes:
            self._file(node).write_bytes(bytes(4 * (CUT_PORTS + MAXIMUM_PORTS)))
            node.prefix = ("env", f"LD_PRELOAD={library}", f"FAULTS={self._file(node)}")

    def _file(self, node):
        return self.folder / f"{node.name}.faults"

    def _set(self, node, field, *numbers):
        with open(self._file(node), "r+b") as file:
            file.seek(4 * field)
            file.write(struct.pack(f"{len(numbers)}i", *numbers))

    def slow_down_syncs(self, milliseconds, reach_disk=False):
        for broker in self.brokers:
            self._set(broker, SYNC_MILLISECONDS, milliseconds)
            self._set(broker, SYNCS_REACH_DISK, reach_disk)

    def fail_syncs(self, error):
        """`error` is a number from `errno`, or 0 to end the fault."""
        for broker in self.brokers:
            self._set(broker, SYNC_ERROR, error)

    def freeze_disk(self, broker):
        self._set(broker, IS_FROZEN, 1)

    def thaw_disk(self, broker):
        self._set(broker, IS_FROZEN, 0)

    def cut_from_edges(self, broker):
        """Nothing passes between the broker and any edge, in either direction."""
        assert len(self.edges) <= MAXIMUM_PORTS
        self._set(broker, CUT_PORTS, *(edge.cluster_port for edge in self.edges))
        for edge in self.edges:
            self._set(edge, CUT_PORTS, broker.cluster_port)
