"""What a node logs when it crashes, and the way out if brokers crash on one entry at every start.

The program has no switch that makes it crash. So these tests strip a copy as the packages do, and overwrite the start of one function in it.
"""

import contextlib
import json
import os
import pathlib
import platform
import re
import signal
import struct
import subprocess

import pytest

from harness.cluster import Cluster
from harness.continuous_backup import Backup
from harness.documents import blocks
from harness.node import BINARY, ROOT, Node, until
from harness.search import time_limit

# Brokers call this function when they apply an entry that changes a consumer, and at no other time. A release can inline it into its
# protocol witness, so both get the fault.
SYMBOL = r"\$s9Consumers13ConsumerTableV\w*5apply_\w+tF(?:TW)?"
FUNCTION = r"(?=.*\.apply\().*Consumers\.ConsumerTable"
# An optimised build stops a failed precondition with the same instruction as any other trap.
FAULTS = {
    "x86_64": {
        "trap": ("0f0b", signal.SIGILL),  # ud2
        "wild pointer": ("31c0 8900", signal.SIGSEGV),  # xor eax, eax; mov [rax], eax
        "wild call": ("31c0 ffd0", signal.SIGSEGV),  # xor eax, eax; call rax
        "stack overflow": ("e8fbffffff", signal.SIGSEGV),  # a call of itself
    },
    "aarch64": {
        "trap": ("200020d4", signal.SIGTRAP),  # brk 1
        "wild pointer": ("000080d2 000000f9", signal.SIGSEGV),  # mov x0, 0; str x0, [x0]
        "wild call": ("000080d2 00003fd6", signal.SIGSEGV),  # mov x0, 0; blr x0
        "stack overflow": ("fd7bbfa9 ffffff17", signal.SIGSEGV),  # stp x29, x30, [sp, -16]!; b -4
    },
}[platform.machine()]
PRIVATE = "a-private-name"


@pytest.fixture(scope="module")
def stripped(tmp_path_factory):
    """Returns the bytes of the packed program, and where the function begins in them."""
    path = tmp_path_factory.mktemp("stripped") / "tidings"
    subprocess.run(["strip", "--strip-debug", "-o", path, BINARY], check=True)
    addresses = re.findall(rf"(?m)^(\w+) [tT] {SYMBOL}$", subprocess.check_output(["nm", "-p", path], text=True))
    sections = subprocess.check_output(["objdump", "--section-headers", path], text=True)
    start, place = re.search(r" \.text +\w+ +(\w+) +\w+ +(\w+)", sections).groups()
    program = path.read_bytes()
    path.unlink()
    return program, [int(address, 16) - int(start, 16) + int(place, 16) for address in addresses]


@pytest.fixture
def planted(stripped, tmp_path):
    """Returns a function that writes the program with a fault. With `has_sections=False`, the report crashes too."""
    path = tmp_path / "bin" / "tidings"

    def plant(fault, has_sections=True):
        program, places = bytearray(stripped[0]), stripped[1]
        code = bytes.fromhex(FAULTS[fault][0])
        for place in places:
            program[place : place + len(code)] = code
        if not has_sections:
            struct.pack_into("<Q", program, 0x28, 1 << 62)  # e_shoff, which the loader ignores
        path.parent.mkdir()
        path.write_bytes(program)
        path.chmod(0o755)
        return path

    yield plant
    path.unlink(missing_ok=True)


def create_consumer(node):
    with contextlib.suppress(OSError):
        node.get(f"/v1/events?topic={PRIVATE}&consumer={PRIVATE}", {"Cookie": PRIVATE}, timeout=5)


def crash(program, *options):
    """Returns the exit code and the log of a node that has run into the fault."""
    node = Node(*options)
    node.program = program
    with node:
        node.publish("orders", PRIVATE)
        create_consumer(node)
        return node.process.wait(30), node.whole_log()


def reports_in(log):
    return [line for line in map(json.loads, log.splitlines()) if line["event"] == "crashed"]


@pytest.mark.parametrize("fault", FAULTS)
def test_the_report_names_the_function(planted, fault):
    code, log = crash(planted(fault))
    [report] = reports_in(log)
    expected = FAULTS[fault][1]
    assert (code, report["signal"], report["level"]) == (-expected, expected.name, "error")
    assert subprocess.check_output([BINARY, "--version"], text=True) == f"tidings {report['version']}\n"
    assert report["thread"].startswith("loop")
    assert re.match(FUNCTION, report["backtrace"][0])
    assert PRIVATE not in log


def test_the_report_as_text(planted):
    _, log = crash(planted("trap"), "--log-format", "text")
    first, *frames = log[log.index(" ERROR crashed: ") :].splitlines()
    assert re.search(r' signal="SIG\w+" thread="\S+" shard=0 offset=\d+ entryTime="\S+Z"$', first)
    assert re.match(f"    at {FUNCTION}", frames[0]) and any("Committer" in frame for frame in frames)


def test_a_crash_inside_the_report_leaves_a_shorter_one(planted):
    code, log = crash(planted("trap", has_sections=False))
    [report] = reports_in(log)
    assert (code, report["shard"], report["backtrace"]) == (-FAULTS["trap"][1], 0, [])


def test_a_crash_elsewhere_names_no_entry():
    with Node("--event-loops", "1") as node:
        node.publish("orders", "applied")
        node.get("/healthz")
        threads = pathlib.Path(f"/proc/{node.process.pid}/task")
        [loop] = (path.parent.name for path in threads.glob("*/comm") if path.read_text().startswith("loop"))
        # The signal goes to this thread, if the thread does not block it.
        os.kill(int(loop), signal.SIGABRT)
        assert node.process.wait(30) == -signal.SIGABRT
        [report] = reports_in(node.whole_log())
    assert report["thread"].startswith("loop") and report["backtrace"] and "offset" not in report


@pytest.mark.parametrize("log", ["closed", "blocked"])
def test_a_log_that_takes_nothing_does_not_keep_the_process_alive(planted, log):
    node, (reader, writer) = Node(), os.pipe()
    node.program = planted("trap")
    with contextlib.ExitStack() as stack:
        stack.callback(node.stop)
        stack.callback(os.close, writer)
        if log == "closed":
            os.close(reader)
        else:
            stack.callback(os.close, reader)
            os.set_blocking(writer, False)
            with contextlib.suppress(BlockingIOError):
                while os.write(writer, bytes(4096)):
                    pass
            os.set_blocking(writer, True)
        node.process = subprocess.Popen(node.command(), stdin=subprocess.DEVNULL, stderr=writer)
        node.wait_ready()
        create_consumer(node)
        assert node.process.wait(time_limit(2)) == -FAULTS["trap"][1]


# -- The manual's way out


def restore_as_documented(program, folder, data, report):
    """Runs the manual's commands with the faulty program. Returns whether the backup had ended before the entry."""
    [block] = (each for each in blocks(ROOT / "docs/operate/operations.md") if "entry_time=" in "".join(each.lines))
    script = re.sub(r"entry_time=\S+", f"entry_time={report['entryTime']}", "\n".join(block.lines))
    script = script.replace("/var/lib/tidings", data).replace("s3://backups/live", str(folder / "backup"))

    def run(script):
        variables = os.environ | {"PATH": f"{program.parent}:{os.environ['PATH']}"}
        return subprocess.run(["bash", "-ec", script], env=variables, capture_output=True, text=True, timeout=120)

    done = run(script)
    if latest := re.search(r"add --at (\S+Z)", done.stderr):
        done = run(script.replace("$moment", latest[1]))
    assert done.returncode == 0, done.stderr
    return bool(latest)


def crash_report_of(node):
    until(lambda: node.process.poll() is not None, 60, "the broker to crash")
    return reports_in(node.whole_log())[-1]


def entry_of(report):
    return report["shard"], report["offset"], report["entryTime"]


def stored(node):
    return [event["data"] for event in node.json("/v1/events?topic=orders&since=earliest")["events"]]


def test_a_node_that_crashes_at_every_start_is_restored_to_before_the_entry(planted, tmp_path):
    """The backup has the entry and later ones, as when an upgrade has brought the fault"""
    data = tmp_path / "data"
    with Node(data=str(data)) as node, Backup(tmp_path / "backup", node) as backup:
        backup.catch_up()
        before = node.publish("orders", "before")
        backup.catch_up()
        create_consumer(node)
        after = node.publish("orders", "after")
        backup.catch_up()
        backup.kill()
    node = Node(data=str(data))
    node.program = planted("trap")
    first, second = (crash_report_of(node.start(wait=False)) for _ in range(2))
    assert entry_of(first) == entry_of(second) and first["time"] < second["time"]
    assert int(before["position"][2:]) < first["offset"] < int(after["position"][2:])
    assert before["time"] < first["entryTime"] <= after["time"]

    data.rename(tmp_path / "kept")
    assert not restore_as_documented(node.program, tmp_path, str(data), first)
    with node:
        assert stored(node) == ["before"]


@pytest.mark.slow
def test_a_cluster_whose_brokers_all_crash_is_restored_to_before_the_entry(planted, tmp_path):
    cluster, program = Cluster(edges=1, shards=2, options=("--log-format", "json")), planted("trap")
    for node in cluster.nodes:
        node.program = program
    with cluster:
        [edge] = cluster.edges
        with Backup(tmp_path / "backup", edge) as backup:
            edge.publish("orders", "before")
            backup.catch_up()
            create_consumer(edge)

            def restart_crashed_brokers():
                """As systemd does. A follower learns only from the next leader that the entry is committed."""
                for broker in cluster.brokers:
                    if not broker.is_running:
                        broker.start(wait=False)
                return all(len(broker.events("crashed")) > 1 for broker in cluster.brokers)

            until(restart_crashed_brokers, 120, "each broker to crash twice")
            backup.kill()
        for broker in cluster.brokers:
            broker.stop()
            os.rename(broker.data, broker.data + ".kept")
        reports = [report for broker in cluster.brokers for report in reports_in(broker.whole_log())]
        assert len(set(map(entry_of, reports))) == 1

        assert restore_as_documented(program, tmp_path, cluster.brokers[0].data, reports[0])
        for broker in cluster.brokers:
            broker.start(wait=False)
        cluster.wait_healthy(90)
        edge.publish("orders", "after")
        assert stored(edge) == ["before", "after"]
