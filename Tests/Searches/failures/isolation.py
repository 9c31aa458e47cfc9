"""Separate disks and networks for a scenario. They are in namespaces, so they disappear when the scenario's processes end."""

import collections
import contextlib
import ctypes
import fcntl
import multiprocessing
import os
import pathlib
import select
import shutil
import signal
import struct
import subprocess
import sys
import time

CLONE_NEWNS, CLONE_NEWNET = 0x20000, 0x40000000
MS_REC, MS_PRIVATE = 0x4000, 0x40000
EXT4_IOC_SHUTDOWN, WITHOUT_FLUSHING_THE_LOG = 0x8004587D, 2
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000

# Prefix of a node's command: the node is killed when the scenario ends. Otherwise it would keep the namespace alive.
KILL_WITH_PARENT = ("setpriv", "--pdeathsig", "KILL")


def run(*command):
    done = subprocess.run(command, capture_output=True, text=True)
    if done.returncode:
        raise OSError(f"{' '.join(command)}: {done.stderr.strip()}")
    return done.stdout


def enter_namespaces(network=False):
    """Moves this process to its own mount namespace and, with `network`, to its own network, which has only loopback."""
    if os.geteuid():
        sys.exit("this scenario creates namespaces and mounts file systems: run it as root")
    libc = ctypes.CDLL(None, use_errno=True)
    for failed in (
        libc.unshare(CLONE_NEWNS | (CLONE_NEWNET if network else 0)),
        libc.mount(b"none", b"/", None, MS_REC | MS_PRIVATE, None),
    ):
        if failed:
            sys.exit(f"cannot create a namespace: {os.strerror(ctypes.get_errno())}")
    if network:
        run("ip", "link", "set", "lo", "up")


class Network:
    """A network with one namespace per node. This process runs the clients and routes between the nodes.

    Interrupted connections only affect the nodes: clients still reach all of them.
    """

    def __init__(self, cluster):
        if not (shutil.which("ip") and shutil.which("nft")):
            sys.exit("this scenario needs ip and nft: run it as root, with the packages iproute2 and nftables")
        enter_namespaces(network=True)
        pathlib.Path("/run/netns").mkdir(exist_ok=True)
        run("mount", "-t", "tmpfs", "none", "/run/netns")
        pathlib.Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        run("nft", "add table inet cuts; add chain inet cuts forward { type filter hook forward priority 0; }")
        secret = cluster.folder / "secret"
        secret.write_text("the cluster secret of a scenario\n")
        for number, node in enumerate(cluster.nodes, 1):
            space = f"tidings-{number}"
            run("ip", "netns", "add", space)
            run("ip", "link", "add", f"to{number}", "type", "veth", "peer", "name", "eth0", "netns", space)
            run("ip", "addr", "add", f"10.77.{number}.1/30", "dev", f"to{number}")
            run("ip", "link", "set", f"to{number}", "up")
            node.host = f"10.77.{number}.2"
            run("ip", "-n", space, "addr", "add", f"{node.host}/30", "dev", "eth0")
            run("ip", "-n", space, "link", "set", "eth0", "up")
            run("ip", "-n", space, "link", "set", "lo", "up")
            run("ip", "-n", space, "route", "add", "default", "via", f"10.77.{number}.1")
            node.prefix = (*KILL_WITH_PARENT, "ip", "netns", "exec", space)
            node.options = (*node.options, "--auth", "none", "--cluster-secret-file", str(secret))
        self.numbers = {node: number for number, node in enumerate(cluster.nodes, 1)}
        cluster.join[:] = [broker.cluster_address for broker in cluster.brokers]

    def cut(self, sources, destinations):
        """Drops all packets from the sources to the destinations."""
        for source in sources:
            for destination in destinations:
                if source is not destination:
                    run("nft", f"add rule inet cuts forward ip saddr {source.host} ip daddr {destination.host} drop")

    def heal(self):
        run("nft", "flush chain inet cuts forward")

    @contextlib.contextmanager
    def without(self, node):
        """The node's machine drops all packets, also those of clients. Unlike a killed process, it sends no reset."""
        nft = ("ip", "netns", "exec", f"tidings-{self.numbers[node]}", "nft")
        chains = (
            f"add chain ip gone {hook} {{ type filter hook {hook} priority 0; policy drop; }}"
            for hook in ("input", "output")
        )
        run(*nft, "; ".join(["add table ip gone", *chains]))
        try:
            yield
        finally:
            run(*nft, "delete table ip gone")

    def move_away(self, far, seconds):
        """Delays each packet between one node and the others. Not every kernel has netem, so a process holds them."""
        device = os.open("/dev/net/tun", os.O_RDWR)
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"far", IFF_TUN | IFF_NO_PI))
        # With large packets, that process needs little of the processors.
        run("ip", "link", "set", "far", "mtu", "32000", "txqueuelen", "10000", "up")
        run("ip", "route", "add", "default", "dev", "far", "table", "1")
        for name in ("all", "far"):
            pathlib.Path(f"/proc/sys/net/ipv4/conf/{name}/rp_filter").write_text("0")
        for node, number in self.numbers.items():
            run("ip", "link", "set", f"to{number}", "mtu", "32000")
            run("ip", "-n", f"tidings-{number}", "link", "set", "eth0", "mtu", "32000")
            if node is not far:
                run("ip", "rule", "add", "iif", f"to{number}", "to", far.host, "table", "1")
                run("ip", "rule", "add", "iif", f"to{self.numbers[far]}", "to", node.host, "table", "1")
        multiprocessing.get_context("fork").Process(target=delay_packets, args=(device, seconds), daemon=True).start()


def delay_packets(device, seconds):
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    held = collections.deque()
    while True:
        if select.select([device], [], [], max(0, held[0][0] - time.monotonic()) if held else None)[0]:
            held.append((time.monotonic() + seconds, os.read(device, 1 << 16)))
        while held and held[0][0] <= time.monotonic():
            os.write(device, held.popleft()[1])


class Disk:
    """A small ext4 file system in a file. It can be filled, and it can lose power."""

    def __init__(self, path, megabytes):
        self.path = pathlib.Path(path)
        self.image = self.path.with_suffix(".img")
        self.path.mkdir(parents=True)
        with open(self.image, "wb") as image:
            image.truncate(megabytes << 20)
        run("mkfs.ext4", "-q", "-F", "-m", "0", str(self.image))
        self.mount()

    def mount(self):
        run("mount", "-o", "loop", str(self.image), str(self.path))

    def unmount(self):
        run("umount", str(self.path))

    def remove(self):
        self.unmount()
        self.image.unlink(missing_ok=True)

    def cut_power(self):
        """Simulates a power failure: data that was not synced is lost, and all further operations on the file system fail."""
        directory = os.open(self.path, os.O_RDONLY)
        try:
            fcntl.ioctl(directory, EXT4_IOC_SHUTDOWN, struct.pack("I", WITHOUT_FLUSHING_THE_LOG))
        finally:
            os.close(directory)

    def free(self):
        place = os.statvfs(self.path)
        return place.f_bavail * place.f_frsize

    @property
    def ballast(self):
        return self.path / "ballast"

    def fill(self):
        """Fills the file system until no byte is free."""
        with open(self.ballast, "ab", buffering=0) as ballast:
            for size in (1 << 20, 4096, 1):
                try:
                    while True:
                        ballast.write(bytes(size))
                except OSError:
                    continue

    def make_space(self):
        self.ballast.unlink()
