"""Runs the items of search_items.py until the time is over, and remembers between runs how far it came and what has failed."""

import contextlib
import dataclasses
import fcntl
import hashlib
import json
import os
import pathlib
import random
import re
import resource
import shlex
import shutil
import signal
import subprocess
import sys
import time

from machine import PYTEST, ROOT, previous_release
from search_items import SIMULATOR, UNIT_TESTS

from harness.processes import kill_all_with

PROGRAMS = ("tidings", "tidings-lab", UNIT_TESTS)
# An item hangs after this many seconds. A seed may wait for a processor as long as it must, so its limit is CPU time.
HANG_SECONDS = 3600
CLEANUP_SECONDS = 10
PROBE_SECONDS = 0.5
# The harness gives each worker of pytest its own ports. Tests/run uses the first four.
WORKER = "gw9"


@dataclasses.dataclass
class Progress:
    """What the next run needs to know."""

    last_item: str | None = None
    failures: list = dataclasses.field(default_factory=list)
    failure_count: int = 0
    # The others count from this release on.
    since: str = ""
    seconds: float = 0
    finished: list = dataclasses.field(default_factory=list)

    @classmethod
    def load(cls, folder):
        file = folder / "progress.json"
        progress = cls(**json.loads(file.read_text())) if file.exists() else cls()
        if progress.since != (release := previous_release()):
            progress.since, progress.seconds, progress.finished = release, 0, []
        return progress

    def save(self, folder):
        (folder / "progress.new").write_text(json.dumps(dataclasses.asdict(self), indent=2))
        (folder / "progress.new").replace(folder / "progress.json")

    def describe_failures(self):
        return "".join(describe(failure) for failure in self.failures)


def describe(failure):
    return (
        f"FAILED, number {failure['number']}: {failure['item']}, on {failure['date']} at commit {failure['commit']}{failure['note']}\n"
        f"  log: {failure['log']}\n  to repeat it: {failure['command']}\n"
    )


@contextlib.contextmanager
def locked(folder):
    folder.mkdir(parents=True, exist_ok=True)
    with open(folder / "lock", "w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit(f"search: another search is using {folder}. Wait for it, or end it with Ctrl-C.")
        yield


def forget(folder, numbers):
    with locked(folder):
        progress = Progress.load(folder)
        if unknown := set(numbers) - {failure["number"] for failure in progress.failures}:
            sys.exit(f"search: there is no failure number {min(unknown)}. Tests/search --status lists the failures.")
        progress.failures = [failure for failure in progress.failures if failure["number"] not in numbers]
        progress.save(folder)


def become_idle():
    """Makes a new session use only the time that other work leaves, and limits its CPU time."""
    resource.setrlimit(resource.RLIMIT_CPU, (HANG_SECONDS, HANG_SECONDS))
    # Many kernels first divide the time among sessions. Others lack this file, and all refuse more than ten writes a second.
    with contextlib.suppress(OSError), open("/proc/self/autogroup", "w") as session:
        session.write("19")
    os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))


def start_idle(command, **options):
    return subprocess.Popen(["bash", "-c", command], start_new_session=True, preexec_fn=become_idle, **options)


def has_free_processor():
    """Whether a new job would get most of a processor. Real nodes that get less miss their timeouts."""
    with start_idle("while :; do :; done") as probe:
        time.sleep(PROBE_SECONDS)
        ticks = sum(map(int, pathlib.Path(f"/proc/{probe.pid}/stat").read_text().split()[13:15]))
        probe.kill()
    return ticks / os.sysconf("SC_CLK_TCK") > 0.6 * PROBE_SECONDS


def place(name):
    """Orders the items so that the kinds are mixed, and a new item moves no other."""
    return hashlib.sha256(name.encode()).digest()


class Job:
    """One run of an item, in a session of its own."""

    def __init__(self, item, folder, slot):
        self.item, self.seed, self.began = item, random.randrange(1, 1 << 31), time.monotonic()
        self.log, self.left_out, self.mark = folder / f"{slot}.log", folder / f"{slot}.left-out", f"{folder} {slot}"
        self.left_out.write_text("")
        kill_all_with(f"TEST_SEARCH={self.mark}")  # Those of a search that was killed.
        # A variable such as TIDINGS_LIBRARIES would change the test, but be missing from the command that repeats it.
        variables = {name: value for name, value in os.environ.items() if not name.startswith("TIDINGS_")}
        variables |= {"TEST_SEARCH": self.mark, "TEST_LEFT_OUT": str(self.left_out), "PYTEST_XDIST_WORKER": WORKER}
        with open(self.log, "w") as log:
            command = item.command_line(folder / "programs", self.seed)
            self.process = start_idle(
                command, cwd=ROOT, env=variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    @property
    def seconds(self):
        return time.monotonic() - self.began

    @property
    def is_over(self):
        return self.process.poll() is not None or (self.item is not SIMULATOR and self.seconds > HANG_SECONDS)

    def end(self):
        """Interrupts the job if it still runs, so that it can remove its disks and networks, and then kills what is left."""
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGINT)
            with contextlib.suppress(subprocess.TimeoutExpired):
                self.process.wait(CLEANUP_SECONDS)
        kill_all_with(f"TEST_SEARCH={self.mark}")
        self.process.wait()

    def command_to_repeat(self, programs):
        """For a file of system tests, it names only the tests that have failed."""
        command = self.item.command_line(programs, self.seed)
        failed = re.findall(r"(?m)^(?:FAILED|ERROR) \S+?\.py(::[\w:]+)", self.log.read_text(errors="replace"))
        if PYTEST not in command or not failed:
            return command
        command, _, file = command.rpartition(" -m searched ")
        return f"{command} {shlex.join(file + test for test in dict.fromkeys(failed))}"


class Search:
    """One item runs at a time. The other processors simulate fresh seeds."""

    def __init__(self, items, programs, folder, waits_for_processor=True):
        self.programs, self.folder, self.waits_for_processor = programs, folder, waits_for_processor
        self.items = sorted((item for item in items if item is not SIMULATOR), key=lambda item: place(item.name))
        processors = len(os.sched_getaffinity(0))
        self.seed_slots = max(1, processors - bool(self.items)) if SIMULATOR in items else 0
        self.jobs, self.left_out, self.lacks = {}, {}, {}
        self.passed = self.passed_seeds = self.failed = 0
        self.next_probe, self.has_waited, self.is_interrupted = 0, False, False

    def run(self, seconds):
        """Returns the exit code."""
        with locked(self.folder):
            self.progress = Progress.load(self.folder)
            self.copy_programs()
            for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
                signal.signal(number, lambda *_: setattr(self, "is_interrupted", True))
            end = time.monotonic() + seconds
            self.leave_out_what_cannot_run()
            try:
                while (self.items or self.seed_slots) and time.monotonic() < end and not self.is_interrupted:
                    began = time.monotonic()
                    self.start_jobs()
                    time.sleep(0.1)
                    self.collect_jobs()
                    self.progress.seconds += time.monotonic() - began
            finally:
                self.progress.save(self.folder)
                for job in self.jobs.values():
                    job.end()
            print(self.summary())
        return 1 if self.progress.failures or not self.passed + self.passed_seeds else 0

    def copy_programs(self):
        """A build may replace the originals during the search."""
        copy = self.folder / "programs"
        shutil.rmtree(copy, ignore_errors=True)
        copy.mkdir()
        for name in PROGRAMS:
            if (self.programs / name).exists():
                shutil.copy(self.programs / name, copy)
        git = subprocess.run(["git", "describe", "--always", "--dirty"], cwd=ROOT, capture_output=True, text=True)
        self.commit = git.stdout.strip() or "unknown"

    def leave_out_what_cannot_run(self):
        for item in [*self.items, *[SIMULATOR] * bool(self.seed_slots)]:
            if item.needs not in self.lacks:
                self.lacks[item.needs] = item.needs.prepare()
            unbuilt = [] if (self.folder / "programs" / item.program).exists() else [f"the program {item.program}"]
            if lacks := self.lacks[item.needs] + unbuilt:
                self.left_out[item.name] = " and ".join(lacks)
        self.items = [item for item in self.items if item.name not in self.left_out]
        if SIMULATOR.name in self.left_out:
            self.seed_slots = 0

    def next_item(self):
        if self.progress.last_item is None:
            self.progress.last_item = random.choice(self.items).name
        return next((item for item in self.items if place(item.name) > place(self.progress.last_item)), self.items[0])

    def may_start_item(self):
        if self.waits_for_processor and time.monotonic() < self.next_probe:
            return False
        if self.waits_for_processor and not has_free_processor():
            self.next_probe, self.has_waited = time.monotonic() + 5, True
            return False
        return True

    def start_jobs(self):
        if self.items and "item" not in self.jobs and self.may_start_item():
            item = self.next_item()
            if item.is_timed and self.jobs:
                return  # The seeds finish first.
            # If this item is interrupted, the next run continues after it. A long item could otherwise block all short runs.
            self.progress.last_item = item.name
            self.progress.save(self.folder)
            print(f"running {item.name}", flush=True)
            self.jobs["item"] = Job(item, self.folder, "item")
        if "item" not in self.jobs or not self.jobs["item"].item.is_timed:
            for slot in {f"seed-{number}" for number in range(self.seed_slots)} - self.jobs.keys():
                self.jobs[slot] = Job(SIMULATOR, self.folder, slot)

    def collect_jobs(self):
        for slot, job in list(self.jobs.items()):
            if job.is_over:
                hangs = job.process.poll() is None
                self.jobs.pop(slot).end()
                self.record(job, hangs)
                self.progress.save(self.folder)

    def record(self, job, hangs):
        name, lacks = job.item.name, " and ".join(sorted(set(job.left_out.read_text().splitlines())))
        if hangs or job.process.returncode != 0:
            self.record_failure(job, hangs)
        elif lacks:
            self.left_out[name] = f"{lacks} for a part"
            return
        elif job.item is SIMULATOR:
            self.passed_seeds += 1
        else:
            self.passed += 1
            print(f"passed  {name}, in {job.seconds:.0f} s", flush=True)
        self.progress.finished = sorted({name, *self.progress.finished})

    def record_failure(self, job, hangs):
        self.failed += 1
        self.progress.failure_count += 1
        log = self.folder / "failures" / f"{self.progress.failure_count}.log"
        log.parent.mkdir(exist_ok=True)
        shutil.copy(job.log, log)
        note = f"; it hung, and was ended after {HANG_SECONDS} s" if hangs else ""
        if job.item.program == "tidings" and not has_free_processor():
            note += "; the machine was busy, which can explain a timeout"
        failure = {
            "number": self.progress.failure_count,
            "item": job.item.name,
            "date": time.strftime("%Y-%m-%d"),
            "commit": self.commit,
            "note": note,
            "log": str(log),
            "command": job.command_to_repeat(self.programs),
        }
        self.progress.failures.append(failure)
        print(describe(failure), end="", flush=True)

    def summary(self):
        lines = [""]
        for lacks in sorted(set(self.left_out.values())):
            names = sorted(name for name in self.left_out if self.left_out[name] == lacks)
            lines.append(f"Left out, because this machine lacks {lacks}: {' '.join(names)}")
        if any("Debian packages" in lacks for lacks in self.left_out.values()):
            lines.append("With --install, the search installs the packages.")
        names = [item.name for item in self.items] + [SIMULATOR.name] * bool(self.seed_slots)
        unreached = sorted(set(names) - {*self.progress.finished, *self.left_out})
        if unreached:
            lines.append(f"Not reached since release {self.progress.since}: {' '.join(unreached)}")
        if self.has_waited:
            lines.append("Other work used the processors for some of the time. Meanwhile only the simulator ran.")
        if self.progress.failures:
            lines.append(
                f"{self.progress.describe_failures()}When you have dealt with one: Tests/search --forget NUMBER"
            )
        earlier = len(self.progress.failures) - self.failed
        lines.append(
            f"{self.passed} items and {self.passed_seeds} seeds passed, {self.failed} failed ({earlier} more in earlier runs), "
            f"{len(self.left_out)} left out, {len(unreached)} not reached"
        )
        return "\n".join(lines)
