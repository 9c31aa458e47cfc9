#!/usr/bin/python3 -B
"""Measures what it costs when clients come back to a long log, and checks every message that they get. PostgreSQL does the same reads in the same run.

  Tests/Long/measure_returning.py                                          single clients and 200 members, after a week
  Tests/Long/measure_returning.py --days 365 --away 1 --members 10000 --keep year --without-postgres
  Tests/Long/measure_returning.py --cluster --kill-leader
  Tests/Long/measure_returning.py --plot docs/images/returning.svg --beside PATH_OF_AN_EARLIER_RELEASE

Tests/System/harness/traffic.py describes the log.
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
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness import traffic
from harness.cluster import Cluster
from harness.node import BINARY, Node
from harness.postgres import Postgres
from harness.returning import Bystander, Crowd, Meter, is_quiet, processor_seconds, wait_until_alone

# Enough for the check of the files of two weeks, which a node begins at its start.
SETTLING_SECONDS = 120


class KeptCluster(Cluster):
    def stop(self):
        for node in self.nodes:
            node.stop()


class Site:
    """One node or a cluster, with some days of traffic. `starts` has the cursor at the beginning of each day."""

    def __init__(self, stack, options, program=BINARY):
        self.options, self.log, self.starts = options, traffic.Log(), []
        self.record = options.keep and options.keep / "days.json"
        if options.keep:
            if self.record.exists():
                self.starts = json.loads(self.record.read_text())
            elif options.keep.exists() and any(options.keep.iterdir()):
                sys.exit(f"{options.keep} is not empty, and has no complete log. Delete it, or choose another folder.")
            options.keep.mkdir(exist_ok=True)
        if options.cluster:
            kind = KeptCluster if options.keep else Cluster
            self.cluster = kind(broker_options=traffic.OPTIONS, edge_options=("--memory", "2GiB"), folder=options.keep)
            stack.enter_context(self.cluster)
            self.nodes, self.edges = self.cluster.nodes, self.cluster.edges
        else:
            node = Node(*traffic.OPTIONS, data=options.keep and str(options.keep / "node"))
            node.program = program
            self.nodes = self.edges = [stack.enter_context(node)]
        while self.days < len(self.starts):
            self.log.add(traffic.day(self.days))

    @property
    def days(self):
        return self.log.count // traffic.MESSAGES_PER_DAY

    @property
    def size(self):
        return self.nodes[0].metric("tidings_journal_bytes")

    def write(self, days):
        """Adds traffic until the log has this many days."""
        while self.days < days:
            # A day that is interrupted would be stored twice.
            if self.record:
                self.record.unlink(missing_ok=True)
            self.starts.append(traffic.cursor_at_end(self.edges[0]))
            traffic.publish(self.edges[0], self.log.add(traffic.day(self.days)))
            if self.record:
                self.record.write_text(json.dumps(self.starts))

    def settle(self):
        """Waits for the end of background work, because the kernel counts its bytes too."""
        began = time.monotonic()
        while not is_quiet(*self.nodes):
            if time.monotonic() - began > SETTLING_SECONDS:
                meter = Meter(*self.nodes)
                time.sleep(5)
                print(
                    f"The figures below include background work, which reads {meter.bytes / meter.seconds / 1e6:.1f} MB a second."
                )
                return

    def start_meter(self):
        if self.options.cold:
            os.sync()
            for path in (path for node in self.nodes if node.data for path in pathlib.Path(node.data).rglob("*")):
                with contextlib.suppress(FileNotFoundError, IsADirectoryError), open(path, "rb") as file:
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        return Meter(*self.nodes)

    def missed(self, filters, away):
        return self.log.matching(filters, (self.days - away) * traffic.MESSAGES_PER_DAY)

    def crowd(self, clients, away):
        return Crowd(self.edges, self.starts[-away], clients)

    def return_alone(self, filters, away):
        """Returns the number of missed messages, and the bytes and processor seconds for them."""
        missed, meter = self.missed(filters, away), self.start_meter()
        with self.crowd([(filters, missed)], away) as crowd:
            crowd.catch_up(lambda: meter.seconds > self.options.patience)
        assert crowd.current, f"{filters[:3]} got only {crowd.received} of {crowd.missed} messages"
        return len(missed), meter.bytes, meter.processor_seconds


class Table:
    """What users would take instead: the same messages in one table of PostgreSQL, with an index by topic."""

    EXACT = "SELECT id, topic, data FROM messages WHERE topic = ANY(%s) AND id >= %s ORDER BY id"
    PREFIX = "SELECT id, topic, data FROM messages WHERE topic >= %s AND topic < %s AND id >= %s ORDER BY id"

    def __init__(self, stack, days):
        self.days = days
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

    def _read(self, filters, away):
        first = (self.days - away) * traffic.MESSAGES_PER_DAY
        if filters[0].endswith("/#"):
            # "0" is the character after "/".
            query, values = self.PREFIX, (filters[0][:-1], filters[0][:-2] + "0", first)
        else:
            query, values = self.EXACT, (filters, first)
        return [row[0] for row in self.connection.execute(query, values, prepare=True)]

    def cost(self, clients, away):
        """Returns the processor seconds for these clients, one after the other. A first round fills the cache and prepares the query."""
        for _ in range(2):
            before = processor_seconds(self.connection.info.backend_pid)
            for filters, missed in clients:
                assert self._read(filters, away) == missed
        return processor_seconds(self.connection.info.backend_pid) - before


def print_row(*cells):
    print(f"{cells[0]:<30}" + "".join(f"{cell:>14}" for cell in cells[1:]), flush=True)


def print_costs(name, messages, read, seconds, seconds_in_postgres):
    count = max(messages, 1)
    postgres = "" if seconds_in_postgres is None else f"{1e6 * seconds_in_postgres / count:,.1f}"
    print_row(
        name, f"{messages:,}", f"{read / 1e6:,.2f}", f"{read / count:,.0f}", f"{1e6 * seconds / count:,.1f}", postgres
    )


def describe(bystander):
    waits = [1000 * wait for wait in bystander.waits]
    failures = f"{len(bystander.failures)} of {len(waits)} failed {', '.join(sorted(set(bystander.failures)))}".strip()
    return f"median {statistics.median(waits):.1f} ms, at most {max(waits):.1f} ms, {failures}"


def measure_crowd(site, table, options):
    """Returns whether all members and the bystander were served."""
    members = [(filters, site.missed(filters, options.away)) for filters in map(traffic.member, range(options.members))]
    with Bystander(site.edges[0], site.log) as usual:
        time.sleep(3)
    leader = options.kill_leader and site.cluster.leader_of(0)
    meter = site.start_meter()
    with Bystander(site.edges[0], site.log) as bystander, site.crowd(members, options.away) as crowd:
        if leader:
            crowd.catch_up(lambda: crowd.received > crowd.missed / 10 or meter.seconds > options.patience)
            print(f"{leader.name} is killed after {crowd.received:,} messages and {meter.bytes / 1e6:,.0f} MB.")
            leader.kill()
        crowd.catch_up(lambda: meter.seconds > options.patience)
        seconds, read, processor = meter.seconds, meter.bytes, meter.processor_seconds
        state = site.edges[0].json("/v1/cluster")["cluster"]["state"]
    afterwards = read_after_leaving(site)
    in_postgres = table and table.cost(members, options.away) * crowd.received / crowd.missed
    print_costs(f"{options.members:,} members", crowd.received, read, processor, in_postgres)
    print(
        f"\nAfter {seconds:.1f} s, {crowd.current:,} members were current, and {crowd.ended:,} streams had ended. They had missed {crowd.missed:,} messages."
    )
    print(
        f"The status was {state}. The largest node had at most {max(node.peak_memory() for node in running(site)) >> 20:,} MiB."
    )
    print(f"A bystander's last={Bystander.LAST}, usually: {describe(usual)}")
    print(f"The same during the return, whose figures include it: {describe(bystander)}")
    print(f"Read after the last member had left: {afterwards}", flush=True)
    if not crowd.waiting:
        with site.crowd(members, options.away) as impatient:
            impatient.catch_up(lambda: impatient.received > 0)
        print(f"The same if all leave at the first message: {read_after_leaving(site)}")
    return crowd.current == options.members and not crowd.ended and not bystander.failures


def running(site):
    return [node for node in site.nodes if node.process.poll() is None]


def read_after_leaving(site):
    wait_until_alone(*site.edges)
    meter = Meter(*site.nodes)
    while not is_quiet(*site.nodes):
        if meter.seconds > site.options.patience:
            return f"{meter.bytes / 1e6:,.1f} MB in {meter.seconds:.0f} s, and the reading went on"
    return f"{meter.bytes / 1e6:,.1f} MB"


def measure(options):
    with contextlib.ExitStack() as stack:
        site = Site(stack, options)
        site.write(options.days)
        options.away = min(options.away or site.days, site.days)
        table = None if options.without_postgres else Table(stack, site.days)
        print(
            f"The log has {site.days} days in {site.size / 1e6:,.0f} MB. Clients return after {options.away} days.",
            flush=True,
        )
        site.settle()
        print_row("", "messages", "MB read", "bytes read", "µs of CPU", "in PostgreSQL")
        print_row("", "", "", "for each", "for each", "")
        for name, filters in traffic.CLIENTS.items():
            costs = site.return_alone(filters, options.away)
            print_costs(
                name, *costs, table and table.cost([(filters, site.missed(filters, options.away))], options.away)
            )
        if options.members and not measure_crowd(site, table, options):
            sys.exit("Not everybody was served.")


def measure_growth(options, program):
    """Lets each client return to a growing log, always from its beginning. Returns their points: the size of the log, and the bytes read."""
    curves = {name: [] for name in traffic.CLIENTS}
    with contextlib.ExitStack() as stack:
        site = Site(stack, options, program)
        for days in sorted({options.days, *(2**power for power in range(options.days.bit_length()))}):
            site.write(days)
            site.settle()
            print(f"{program}, {days} days in {site.size / 1e6:,.0f} MB")
            for name, filters in traffic.CLIENTS.items():
                messages, read, seconds = site.return_alone(filters, days)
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


def parse_options():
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
        "--keep", type=pathlib.Path, metavar="FOLDER", help="write the log there, or use the one that is there"
    )
    parser.add_argument("--without-postgres", action="store_true", help="PostgreSQL loads its table again in each run")
    parser.add_argument(
        "--plot", type=pathlib.Path, metavar="FILE", help="only draw the bytes read against the size of the log"
    )
    parser.add_argument("--beside", type=pathlib.Path, metavar="PROGRAM", help="add an earlier release to the plot")
    options = parser.parse_args()
    if options.kill_leader and not options.cluster:
        parser.error("--kill-leader needs --cluster")
    if options.plot and (options.keep or options.cluster or options.days < 2):
        parser.error("--plot needs a new log of at least two days, on one node")
    return options


if __name__ == "__main__":
    chosen = parse_options()
    (plot if chosen.plot else measure)(chosen)
