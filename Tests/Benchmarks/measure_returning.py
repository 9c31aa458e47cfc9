#!/usr/bin/python3 -B
"""Measures what it costs when clients come back to a long log, and checks every message that they get. PostgreSQL does the same reads in the same run.

  Tests/Benchmarks/measure_returning.py                                          single clients and 200 members, after a week
  Tests/Benchmarks/measure_returning.py --days 365 --away 1 --members 10000 --keep year
  Tests/Benchmarks/measure_returning.py --days 365 --away 1 --members 10000 --keep year --cold --slow-disk 1
  Tests/Benchmarks/measure_returning.py --days 365 --away 1 --members 10000 --coarse --cluster --kill-leader
  Tests/Benchmarks/measure_returning.py --topics 1000000
  Tests/Benchmarks/measure_returning.py --plot docs/images/returning.svg --beside PATH_OF_AN_EARLIER_RELEASE

Tests/System/harness/traffic.py describes the log. The exit code is 1 if a stream has ended, a client was not served, or too much was read or downloaded.
"""

import argparse
import contextlib
import json
import math
import os
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness import downloads, traffic
from harness.cluster import Cluster
from harness.node import BINARY, Node, until
from harness.postgres import Postgres
from harness.returning import (
    BYTES_AFTER_LEAVING,
    Bystander,
    Crowd,
    Meter,
    allowed,
    allowed_with_wildcards,
    is_quiet,
    processor_seconds,
    wait_until_alone,
)

# The days that no client has missed repeat one week, whose requests are made only once. Their messages have numbers of their own.
OLD_DAYS, FIRST_OLD_NUMBER = 7, 900_000_000
# With --coarse, they have this many messages of this size, which take as many bytes.
COARSE_MESSAGES, COARSE_SIZE = 4000, 7760
# A node waits for this much before it indexes the end of its log.
UNINDEXED_END = 16 << 10
# The check of the disk reads the bytes of at most this time at once.
CHECK_STEP_SECONDS = 0.2
# A known fault: after a cursor near the end of a segment, the broker scans a whole page without the index. For a client
# with wildcards that has missed only one day, this page alone is more than the bound.
SCANNED_PAGE_BYTES = 4 << 20
# PostgreSQL serves one client after the other, so more would show nothing new.
CLIENTS_OF_POSTGRES = 500


class PrefixedNode(Node):
    prefix = ()

    def command(self):
        return [*self.prefix, *super().command()]


def slow_disk(stack, milliseconds):
    """Returns the words before a node's command that give it such a disk."""
    library = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()), "slow_reads.so")
    source = pathlib.Path(__file__).with_name("slow_reads.c")
    subprocess.run(
        ["clang", "-shared", "-fPIC", f"-DMICROSECONDS={round(1000 * milliseconds)}", "-o", library, source], check=True
    )
    return "env", f"LD_PRELOAD={library}"


class KeptCluster(Cluster):
    def stop(self):
        for node in self.nodes:
            node.stop()


class Site:
    """One node or a cluster, with some days of traffic. Clients return to `cursor`, and `log` has what follows it."""

    def __init__(self, stack, options, program=BINARY):
        self.options, self.log = options, traffic.Log()
        # What the nodes read each second without any client.
        self.background = 0
        prefix = slow_disk(stack, options.slow_disk) if options.slow_disk else ()
        if options.cluster:
            kind = KeptCluster if options.keep else Cluster
            self.cluster = kind(broker_options=traffic.OPTIONS, edge_options=("--memory", "2GiB"), folder=options.keep)
            self.nodes, self.edges = self.cluster.nodes, self.cluster.edges
        else:
            self.nodes = self.edges = [PrefixedNode(*traffic.OPTIONS, data=options.keep and str(options.keep / "node"))]
        for node in self.nodes:
            node.program, node.prefix = program, prefix
        stack.enter_context(self.cluster if options.cluster else self.nodes[0])
        self.cursor = traffic.cursor_at_end(self.edges[0])

    @property
    def size(self):
        return self.nodes[0].metric("tidings_journal_bytes")

    def write_old(self, days):
        """Adds traffic that the clients have not missed."""
        count, size = (COARSE_MESSAGES, COARSE_SIZE) if self.options.coarse else (traffic.MESSAGES_PER_DAY, 100)
        week = [
            list(traffic.requests(list(enumerate(traffic.day(-1 - day)[:count], FIRST_OLD_NUMBER)), size=size))
            for day in range(min(days, OLD_DAYS))
        ]
        for day in range(days):
            traffic.send(self.edges[0], week[day % OLD_DAYS])
        self.cursor = traffic.cursor_at_end(self.edges[0])

    def write(self, days, is_stored=False):
        """Adds traffic until the clients have missed this many days."""
        for day in range(self.log.count // traffic.MESSAGES_PER_DAY, days):
            messages = self.log.add(traffic.day(day))
            if not is_stored:
                traffic.publish(self.edges[0], messages)

    def settle(self):
        """Waits for the index, and measures the paced check of the disk, which takes half an hour for a year."""
        while any(node.metric("tidings_journal_unindexed_bytes") >= UNINDEXED_END for node in self.nodes):
            time.sleep(1)
        meter = Meter(*self.nodes)
        time.sleep(3)
        self.background = meter.bytes / meter.seconds

    def start_meter(self):
        if self.options.cold:
            os.sync()
            for path in (path for node in self.nodes if node.data for path in pathlib.Path(node.data).rglob("*")):
                with contextlib.suppress(FileNotFoundError, IsADirectoryError), open(path, "rb") as file:
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        return Meter(*self.nodes)

    def crowd(self, clients):
        return Crowd(self.edges, self.cursor, clients)

    def return_alone(self, filters):
        """Returns the number of missed messages, and the bytes and processor seconds for them."""
        missed, meter = self.log.matching(filters), self.start_meter()
        with self.crowd([(filters, missed)]) as crowd:
            crowd.catch_up(lambda: meter.seconds > self.options.patience)
        assert crowd.current, f"{filters[:3]} got only {crowd.received} of {crowd.missed} messages"
        return len(missed), meter.bytes, meter.processor_seconds


class Table:
    """What users would take instead: one table of PostgreSQL, with an index by topic. To its advantage, it has only the missed days."""

    EXACT = "SELECT id, topic, data FROM messages WHERE topic = ANY(%s) AND id >= %s ORDER BY id"
    PREFIX = "SELECT id, topic, data FROM messages WHERE topic >= %s AND topic < %s AND id >= %s ORDER BY id"

    def __init__(self, stack, days):
        postgres = stack.enter_context(
            Postgres("shared_buffers=512MB", "max_parallel_workers_per_gather=0", "jit=off", "fsync=off")
        )
        self.connection = stack.enter_context(postgres.connect(autocommit=True))
        self.connection.execute("CREATE TABLE messages (id bigint, topic text, data text)")
        with self.connection.cursor().copy("COPY messages FROM STDIN") as copy:
            for day in range(days):
                rows = enumerate(traffic.day(day), day * traffic.MESSAGES_PER_DAY)
                copy.write("".join([f"{number}\t{topic}\t{traffic.payload(number)}\n" for number, topic in rows]))
        self.connection.execute("CREATE INDEX ON messages (topic, id)")
        self.connection.execute("VACUUM ANALYZE messages")

    def _read(self, filters):
        if filters[0].endswith("/#"):
            # "0" is the character after "/".
            query, values = self.PREFIX, (filters[0][:-1], filters[0][:-2] + "0", 0)
        else:
            query, values = self.EXACT, (filters, 0)
        return [row[0] for row in self.connection.execute(query, values, prepare=True)]

    def cost(self, clients):
        """Returns the processor seconds for each message of these clients. A first round fills the cache and prepares the query."""
        for _ in range(2):
            before = processor_seconds(self.connection.info.backend_pid)
            for filters, missed in clients:
                assert self._read(filters) == missed
        return (processor_seconds(self.connection.info.backend_pid) - before) / sum(
            len(missed) for _, missed in clients
        )


def print_row(*cells):
    print(f"{cells[0]:<30}" + "".join(f"{cell:>14}" for cell in cells[1:]), flush=True)


def print_costs(name, messages, read, seconds, each_in_postgres):
    count = max(messages, 1)
    postgres = "" if each_in_postgres is None else f"{1e6 * each_in_postgres:,.1f}"
    print_row(
        name, f"{messages:,}", f"{read / 1e6:,.2f}", f"{read / count:,.0f}", f"{1e6 * seconds / count:,.1f}", postgres
    )


def describe(bystander):
    waits = [1000 * wait for wait in bystander.waits]
    failures = f"{len(bystander.failures)} of {len(waits)} failed {', '.join(sorted(set(bystander.failures)))}".strip()
    return f"median {statistics.median(waits):.1f} ms, at most {max(waits):.1f} ms, {failures}"


def measure_crowd(site, table, options):
    """Yields what has gone wrong."""
    members = [(filters, site.log.matching(filters)) for filters in map(traffic.member, range(options.members))]
    site.start_meter()
    with Bystander(site.edges[0], site.log) as usual:
        time.sleep(3)
    leader = options.kill_leader and site.cluster.leader_of(0)
    memory_before = largest(site, Node.memory)
    meter = site.start_meter()
    with Bystander(site.edges[0], site.log) as bystander, site.crowd(members) as crowd:
        if leader:
            crowd.catch_up(lambda: crowd.received > crowd.missed / 10 or meter.seconds > options.patience)
            print(f"{leader.name} is killed after {crowd.received:,} messages and {meter.bytes / 1e6:,.0f} MB.")
            leader.kill()
        crowd.catch_up(lambda: meter.seconds > options.patience)
        seconds, read, processor = meter.seconds, meter.bytes, meter.processor_seconds
        state = site.edges[0].json("/v1/cluster")["cluster"]["state"]
    in_postgres = table and table.cost(members[:CLIENTS_OF_POSTGRES])
    print_costs(f"{options.members:,} members", crowd.received, read, processor, in_postgres)
    print(
        f"\nAfter {seconds:.1f} s, {crowd.current:,} members were current, and {crowd.ended:,} streams had ended. They had missed {crowd.missed:,} messages."
    )
    print(f"A bystander's last={Bystander.LAST}, usually: {describe(usual)}")
    print(f"The same during the return, whose figures include it: {describe(bystander)}", flush=True)
    afterwards = read_after_leaving(site, members)
    print(f"If all leave at their first message, {afterwards / 1e6:,.1f} MB are read afterwards.")
    time.sleep(options.rest)
    print(
        f"The status was {state}. The largest node had {memory_before} MiB before, at most {largest(site, Node.peak_memory)}, and {largest(site, Node.memory)} after a rest."
    )
    if crowd.current < options.members or crowd.ended or bystander.failures:
        yield "Not everybody was served."
    if read > allowed(crowd.missed, options.members) or afterwards > BYTES_AFTER_LEAVING:
        yield "Too much was read for the crowd."


def largest(site, measure):
    return f"{max(measure(node) for node in site.nodes if node.process.poll() is None) >> 20:,}"


def read_after_leaving(site, members):
    wait_until_alone(*site.edges)
    site.nodes = [node for node in site.nodes if node.process.poll() is None]
    site.settle()
    began = time.monotonic()
    with site.crowd(members) as impatient:
        impatient.catch_up(lambda: impatient.received > 0 or time.monotonic() - began > site.options.patience)
    wait_until_alone(*site.edges)
    meter = Meter(*site.nodes)
    time.sleep(3)
    return max(0, meter.bytes - site.background * meter.seconds)


def measure_downloads():
    """Shows the bytes that a client receives when it catches up. Yields what has gone wrong."""
    print()
    print_row("kB downloaded", "gzip -1", "poll", "poll, gzip", "WebSocket", "with pages")
    with Node() as node:
        for name, story in downloads.STORIES.items():
            downloads.publish(node, story(name))
            events, plain = downloads.by_polls(node, name)
            _, gzipped = downloads.by_polls(node, name, {"Accept-Encoding": "gzip"})
            _, single = downloads.by_websocket(node, name, len(events), "tidings.v1")
            _, paged = downloads.by_websocket(node, name, len(events), downloads.PAGES)
            best = downloads.size_with_gzip(events)
            sizes = (f"{size / 1000:,.0f}" for size in (best, plain, gzipped, single, paged))
            print_row(f"{name} of {len(events):,} messages", *sizes)
            if max(gzipped, paged) > downloads.ALLOWED_FACTOR * best:
                yield f"Too much was downloaded for the {name}."


def open_site(stack, options):
    """Writes the log, unless the folder of --keep has it."""
    shape = {name: getattr(options, name) for name in ("days", "away", "coarse", "cluster")}
    record = options.keep and options.keep / "log.json"
    kept = json.loads(record.read_text()) if record and record.exists() else {}
    if options.keep:
        options.keep.mkdir(exist_ok=True)
        if kept.get("shape") != shape and any(options.keep.iterdir()):
            sys.exit(
                f"{options.keep} is not empty, and has no complete log with {shape}. Delete it, or choose another folder."
            )
    site = Site(stack, options)
    if kept:
        site.cursor = kept["cursor"]
    else:
        site.write_old(options.days - options.away)
    site.write(options.away, is_stored=bool(kept))
    if record:
        record.write_text(json.dumps({"shape": shape, "cursor": site.cursor}))
    site.settle()
    return site


def measure(options):
    failures = []
    with contextlib.ExitStack() as stack:
        table = None if options.without_postgres else Table(stack, options.away)
        site = open_site(stack, options)
        index = sum(path.stat().st_size for path in pathlib.Path(site.nodes[0].data).rglob("*.topics"))
        print(
            f"The log has {options.days} days in {site.size / 1e6:,.0f} MB, and {index / 1e6:,.0f} MB of index files. Clients return after {options.away} days."
        )
        print(f"The figures include the check of the disk, which reads {site.background / 1e6:.1f} MB a second.")
        print_row("", "messages", "MB read", "bytes read", "µs of CPU", "in PostgreSQL")
        print_row("", "", "", "for each", "for each", "")
        for name, filters in traffic.CLIENTS.items():
            began = time.monotonic()
            messages, read, seconds = site.return_alone(filters)
            if read > allowed(messages) + site.background * (time.monotonic() - began + CHECK_STEP_SECONDS):
                failures.append(f"Too much was read for {name}.")
            print_costs(name, messages, read, seconds, table and table.cost([(filters, site.log.matching(filters))]))
        for name, filters in traffic.WILDCARD_CLIENTS.items():
            began = time.monotonic()
            messages, read, seconds = site.return_alone(filters)
            checked = site.background * (time.monotonic() - began + CHECK_STEP_SECONDS)
            bound = allowed_with_wildcards(site.size * options.away / options.days) + checked
            if bound < read <= bound + SCANNED_PAGE_BYTES and options.away == 1:
                print(f"Expected failure, a scanned page: {name} may read only {bound / 1e6:.1f} MB.")
            elif read > bound:
                failures.append(f"Too much was read for {name}.")
            print_costs(name, messages, read, seconds, None)
        if options.members:
            failures += measure_crowd(site, table, options)
    failures += measure_downloads()
    sys.exit("\n".join(failures) or None)


def measure_wildcards(options):
    """Shows what `users/N/#` costs among few topics and among many."""
    users, clients = 1000, 300
    with contextlib.ExitStack() as stack:
        site = Site(stack, options)
        node, starts = (
            site.nodes[0],
            {"current values": "retained=true", "last=1": "last=1", "resume": f"cursor={site.cursor}"},
        )
        print_row("µs of CPU for users/N/#", *starts)
        for first, end in ((0, 2 * users), (2 * users, options.topics)):
            traffic.publish(
                node, [(number, f"users/{number // 2}/{number % 2}") for number in range(first, end)], "PUT"
            )
            site.settle()
            costs = []
            for start in starts.values():
                meter = Meter(node)
                for user in range(clients):
                    body = node.get(f"/v1/events?topic=users/{user}/%23&{start}")[2]
                    assert traffic.numbers_in(body) == [2 * user, 2 * user + 1], body
                costs.append(f"{1e6 * meter.processor_seconds / clients:,.0f}")
            print_row(f"among {end:,} topics", *costs)


def measure_growth(options, program):
    """Lets each client return to a growing log, always from its beginning. Returns their points: the size of the log, and the bytes read."""
    curves = {name: [] for name in traffic.CLIENTS}
    with contextlib.ExitStack() as stack:
        site = Site(stack, options, program)
        for days in sorted({options.days, *(2**power for power in range(options.days.bit_length()))}):
            site.write(days)
            until(lambda: is_quiet(*site.nodes), 600, "the check of the disk to end")
            print(f"{program}, {days} days in {site.size / 1e6:,.0f} MB")
            for name, filters in traffic.CLIENTS.items():
                messages, read, seconds = site.return_alone(filters)
                print_costs(name, messages, read, seconds, None)
                curves[name].append((site.size, read))
    return curves


PLOT = """<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 860 400" role="img" aria-labelledby="title"
  font-family="system-ui, 'DejaVu Sans', sans-serif" font-size="13">
  <title id="title">The bytes that a node reads for a client that has missed the whole log, against the size of that log.</title>
  <style>
    :root { --ink: #1b222c; --line: #c6cdd8; --page: #ffffff; --c0: #2f61d8; --c1: #14845a; --c2: #b45c10; --c3: #a03bb5; --c4: #667181; }
    @media (prefers-color-scheme: dark) {
      :root { --ink: #e6eaf0; --line: #3a4350; --page: #11161d; --c0: #7ea6ff; --c1: #4cc596; --c2: #f0a35a; --c3: #d58ee6; --c4: #929dac; }
    }
    text { fill: var(--ink); } path { fill: none; stroke: var(--line); } .curve { stroke-width: 2; } .earlier { stroke-dasharray: 5 4; }
  </style>
  <rect width="860" height="400" rx="12" fill="var(--page)"/>
  PARTS
</svg>
"""


def draw(curves, earlier_curves, earlier_name):
    """Returns a picture in SVG. Both axes are logarithmic."""
    left, right, top, bottom, legend = 80, 570, 44, 340, 600
    points = [point for each in (curves, earlier_curves) for curve in each.values() for point in curve]
    sizes = [size for size, _ in next(iter(curves.values()))]
    lowest = math.floor(math.log10(min(read for _, read in points)))
    highest = math.ceil(math.log10(max(read for _, read in points)))

    def x(size):
        return round(left + (right - left) * math.log(size / sizes[0]) / math.log(sizes[-1] / sizes[0]))

    def y(read):
        return round(bottom - (bottom - top) * (math.log10(read) - lowest) / (highest - lowest))

    def text(across, down, words, anchor="start"):
        return f'<text x="{across}" y="{down}" text-anchor="{anchor}">{words}</text>'

    def line(corners, colour, kind):
        return f'<path class="{kind}" style="stroke: var(--{colour})" d="M{"L".join(f"{across} {down}" for across, down in corners)}"/>'

    def legend_entry(row, words, colour, kind):
        down = top + 26 * row
        return [line([(legend, down), (legend + 28, down)], colour, kind), text(legend + 36, down + 4, words)]

    parts = [
        text(20, 24, "read for one client"),
        text((left + right) // 2, bottom + 44, "size of the log, all of which the client has missed", "middle"),
    ]
    for power in range(lowest, highest + 1):
        unit = ("B", "kB", "MB", "GB", "TB")[power // 3]
        parts += [
            f'<path d="M{left} {y(10**power)}H{right}"/>',
            text(left - 10, y(10**power) + 4, f"{10 ** (power % 3)} {unit}", "end"),
        ]
    parts += [text(x(size), bottom + 22, f"{size / 1e6:,.0f} MB", "middle") for size in sizes]
    for index, name in enumerate(curves):
        parts += legend_entry(index, name, f"c{index}", "curve")
        parts.append(line([(x(size), y(read)) for size, read in curves[name]], f"c{index}", "curve"))
        if earlier_curves:
            parts.append(
                line([(x(size), y(read)) for size, read in earlier_curves[name]], f"c{index}", "curve earlier")
            )
    if earlier_curves:
        parts += legend_entry(len(curves) + 1, earlier_name, "ink", "curve earlier") + legend_entry(
            len(curves) + 2, "this version", "ink", "curve"
        )
    return PLOT.replace("PARTS", "\n  ".join(parts))


def plot(options):
    curves, earlier_curves, earlier_name = measure_growth(options, BINARY), {}, None
    if options.beside:
        earlier_curves = measure_growth(options, options.beside)
        earlier_name = subprocess.run(
            [options.beside, "--version"], capture_output=True, text=True, check=True
        ).stdout.strip()
    options.plot.write_text(draw(curves, earlier_curves, earlier_name))


def parse_options(arguments=None):
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--days", type=int, default=7, help="the length of the log; a day has 32 MB")
    parser.add_argument("--away", type=int, help="the days that the clients have missed; by default all")
    parser.add_argument(
        "--members", type=int, default=200, help="the size of the crowd; 0 measures only single clients"
    )
    parser.add_argument("--patience", type=int, default=60, help="the seconds after which clients leave")
    parser.add_argument("--cluster", action="store_true", help="three brokers and two edges, instead of one node")
    parser.add_argument("--kill-leader", action="store_true", help="while the crowd returns to a cluster")
    parser.add_argument("--cold", action="store_true", help="remove the log from the page cache before each return")
    parser.add_argument(
        "--slow-disk", type=float, metavar="MS", help="add this time to each read that misses the page cache"
    )
    parser.add_argument(
        "--coarse",
        action="store_true",
        help="fill the days that nobody has missed with few large messages, which is much faster",
    )
    parser.add_argument("--rest", type=int, default=90, help="the seconds after which the memory is measured again")
    parser.add_argument(
        "--keep", type=pathlib.Path, metavar="FOLDER", help="write the log there, or use the one that is there"
    )
    parser.add_argument("--without-postgres", action="store_true", help="PostgreSQL loads its table again in each run")
    parser.add_argument(
        "--plot", type=pathlib.Path, metavar="FILE", help="only draw the bytes read against the size of the log"
    )
    parser.add_argument("--beside", type=pathlib.Path, metavar="PROGRAM", help="add an earlier release to the plot")
    parser.add_argument("--topics", type=int, help="only measure a wildcard among this many topics")
    options = parser.parse_args(arguments)
    options.away = options.away or options.days
    if not 1 <= options.away <= options.days:
        parser.error("--away must be between 1 and --days")
    if options.kill_leader and not options.cluster:
        parser.error("--kill-leader needs --cluster")
    if options.plot and (options.keep or options.cluster or options.days < 2):
        parser.error("--plot needs a new log of at least two days, on one node")
    return options


if __name__ == "__main__":
    chosen = parse_options()
    (plot if chosen.plot else measure_wildcards if chosen.topics else measure)(chosen)
