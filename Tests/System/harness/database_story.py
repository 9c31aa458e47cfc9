"""A random story of a database, its writers and its pages. After each act, every page must equal the database, and every current value must be right or cleared.

A page loads some sums, and adds each message to them. So it is wrong for ever if it misses a message, gets one twice, or keeps a transaction that the database has lost.
"""

import contextlib
import http.server
import json
import random
import threading
import time

import psycopg

from .javascript import NodeJS, transports
from .node import Node, until
from .postgres import Postgres, Writers, notice
from .stored import read

BUSY = ["sums/1", "sums/2"]
QUIET = "sums/quiet"  # Only transactions that no node has seen write to it.
BRIEF = "sums/brief"  # Its messages expire at once.
# Each refuses the row, and then the notice.
REFUSING = ["sums/closed", "sums/unstored", "forbidden/1"]
TOPICS = [*BUSY, QUIET, BRIEF, *REFUSING]
# A subscription to a closed topic ends, so only a wildcard reads that one.
FILTERS = [*(topic for topic in TOPICS if topic != "sums/closed"), "+/closed", "sums/#"]
ADD = """WITH changed AS (UPDATE sums SET value = value + 1 WHERE name = %s RETURNING *)
  SELECT tidings.publish(name, jsonb_build_object('sum', value), retain => true) FROM changed"""
PATIENCE = 60  # seconds

OPEN_PAGES = """
  const { connect } = await import("tidings");
  globalThis.WebSocket = Socket;
  for (const transport of transports) {
    const client = connect(node, { transports: [transport] });
    clients.push(client);
    for (const filter of filters) {
      const page = { transport, filter, loads: 0, sums: null };
      pages.push(page);
      const load = async () => {
        const { cursor, sums } = await (await fetch(application)).json();
        Object.assign(page, { sums, loads: page.loads + 1 });
        return cursor;
      };
      // A cleared value has no data. A load fails while the database is away.
      client.subscribe(filter, ({ topic, data }) => data && page.sums[topic]++, { load, onError() {} });
    }
  }"""


def topics_of(filter):
    return {"+/closed": ["sums/closed"], "sums/#": [each for each in TOPICS if each.startswith("sums/")]}.get(
        filter, [filter]
    )


class Story(contextlib.ExitStack):
    """The names of the acts are in `ACTS`. `project` is from `javascript.install`."""

    def __init__(self, seed, project):
        super().__init__()
        self.random, self.project = random.Random(seed), project
        self.transports = transports()
        self.session = None

    def begin(self):
        self.first = self.primary = self.enter_context(Postgres())
        self.primary.install()
        self.primary.query("CREATE TABLE sums AS SELECT name, 0 AS value FROM unnest(%s::text[]) AS name", (TOPICS,))
        rules = "--topic-retention", f"{BRIEF}=1s", "--unstored", "sums/unstored"
        # A gap must reach the pages of each shard.
        self.node = self.enter_context(Node(*rules, *self.first.options("sums/#"), shards=self.random.choice([1, 3])))
        self.node.publish("sums/closed", "", {"Tidings-Close": "true"})
        self.application = self.serve_loads()
        self.javascript = self.enter_context(NodeJS(self.project))
        self.javascript.run("Object.assign(globalThis, { pages: [], clients: [] })")
        self.callback(self.close_pages)

    def play(self, acts):
        self.begin()
        for act in acts:
            print(f"{time.strftime('%T')} {act}", flush=True)
            self.primary.wait_for_nodes()
            self.open_pages()
            name, *arguments = act
            getattr(self, name)(*arguments)
            self.judge()
            self.close_pages()

    # The application and its pages

    def connect(self):
        return self.primary.connect()

    def load(self):
        """A new session for each load would take most of the story's time."""
        if self.session is None or self.session.closed:
            self.session = self.primary.connect(autocommit=True)
            self.callback(self.session.close)
        return self.session.execute("SELECT tidings.cursor(), json_object_agg(name, value) FROM sums").fetchone()

    def serve_loads(self):
        story = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                try:
                    cursor, sums = story.load()
                except psycopg.OperationalError:
                    return self.send_error(503)
                self.send_response(200)
                self.end_headers()
                self.wfile.write(json.dumps({"cursor": cursor, "sums": sums}).encode())

            def log_message(self, *_):
                pass

        class Server(http.server.HTTPServer):
            request_queue_size = 128

        server = self.enter_context(Server(("127.0.0.1", 0), Handler))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.callback(server.shutdown)
        return f"http://127.0.0.1:{server.server_port}"

    def open_pages(self):
        names = {
            "node": self.node.url,
            "application": self.application,
            "transports": self.transports,
            "filters": FILTERS,
        }
        self.javascript.run(f"const {{ {', '.join(names)} }} = {json.dumps(names)}; {OPEN_PAGES}")
        self.javascript.until("pages.every((page) => page.sums)", PATIENCE)

    def close_pages(self):
        self.javascript.run("for (const client of clients.splice(0)) client.close(); pages.length = 0")

    def add(self, topic):
        self.primary.query(ADD, (topic,))

    @contextlib.contextmanager
    def writing(self):
        def write(connection, generator):
            connection.execute(ADD, (generator.choice(BUSY),))

        with Writers(self, 2, write, pause=0.05) as writers:
            writers.wait_for(self.random.randint(2, 8))
            yield writers
            writers.wait_for(self.random.randint(2, 8))

    def load_ahead_of_the_node(self):
        """Pages load a transaction that the node does not see before the database goes away."""
        holder = self.primary.connect()
        self.callback(holder.close)
        holder.execute("LOCK tidings.failures")
        self.add(QUIET)
        self.open_pages()

    def move_to(self, server):
        """The primary dies, and `server` takes its place."""
        self.primary.crash()
        until(lambda: "PostgreSQL is not read" in notice(self.node), PATIENCE, "the status to say so")
        self.primary = server
        self.first.options(url=server.url)

    def judge(self):
        self.primary.wait_for_nodes()
        sums = dict(self.primary.query("SELECT * FROM sums"))
        wrong = []

        def are_right():
            wrong[:] = [
                page
                for page in self.javascript.evaluate("pages")
                if any(page["sums"][topic] != sums[topic] for topic in topics_of(page["filter"]))
            ]
            return not wrong

        try:
            until(are_right, PATIENCE, "the pages to equal the database")
        except AssertionError as error:
            raise AssertionError(f"The database has {sums}, but {len(wrong)} pages differ: {wrong[:3]}") from error
        for topic in TOPICS:
            status, _, body = self.node.get(f"/v1/topics/{topic}")
            assert status != 200 or json.loads(body) == {"sum": sums[topic]}, f"{topic} has {body}, not {sums[topic]}"

    def check_that_no_page_has_loaded_again(self):
        self.judge()
        assert {page["loads"] for page in self.javascript.evaluate("pages")} == {1}

    # Acts that lose nothing

    def restart(self):
        with self.writing():
            self.load_ahead_of_the_node()
            self.primary.crash()
            self.primary.start()
        self.check_that_no_page_has_loaded_again()

    def synchronous_failover(self):
        standby = self.enter_context(Postgres(standby_of=self.primary))
        self.primary.wait_for_standby()
        self.primary.wait_for_nodes()
        with self.writing():
            self.load_ahead_of_the_node()
            self.primary.crash()
            standby.run("pg_ctl", "promote")
            self.primary = standby
            self.first.options(url=standby.url)
        self.check_that_no_page_has_loaded_again()

    def second_cluster(self):
        with Node("--postgres-file", str(self.first.folder / "url"), "--postgres-topics", "#") as staging:
            with self.writing():
                until(lambda: "belongs to the cluster" in notice(staging), PATIENCE, "the owner")
            assert not read(staging, "#")
        self.check_that_no_page_has_loaded_again()

    # Acts that make pages wrong

    def refused_rows(self):
        with self.writing():
            for topic in self.random.sample(REFUSING, len(REFUSING)):
                self.add(topic)
        until(lambda: "tidings.failures" in notice(self.node), PATIENCE, "the status to say so")

    def repaired_rows(self):
        self.primary.query(f"{ADD % repr(BUSY[0])}; UPDATE tidings.outbox SET type = 'tidings.reserved'")
        self.judge()
        with self.writing():
            self.primary.query("UPDATE tidings.failures SET type = NULL; SELECT tidings.publish_failures()")

    def lose(self, way, fate):
        """The database returns to an earlier state. `fate` is that of the lost messages, besides one that the node never sees."""
        # Messages that the node finds in the log would tell it of the loss.
        with self.writing() if fate == "published" else contextlib.nullcontext():
            server = getattr(self, way)()
        if fate == "published":
            self.add(BUSY[0])
        elif fate == "expired":
            self.add(BRIEF)
            self.primary.wait_for_nodes()
            until(lambda: not read(self.node, BRIEF), PATIENCE, "the message to expire")
        self.primary.wait_for_nodes()
        self.load_ahead_of_the_node()
        if not server.is_running:
            server.start()
        if way == "lagging_standby":
            server.run("pg_ctl", "promote")
        until(lambda: server.query("SELECT NOT pg_is_in_recovery()")[0][0], PATIENCE, "the end of the recovery")
        with self.writing():
            self.move_to(server)

    # Each way returns a server with the present state of the database.

    def lagging_standby(self):
        standby = self.stopped_copy()
        standby.configure("primary_conninfo = 'host=127.0.0.1 port=1'")
        return standby

    def recovery(self):
        server = self.stopped_copy()
        (server.folder / "data/standby.signal").rename(server.folder / "data/recovery.signal")
        server.configure("restore_command = 'false'")
        return server

    def copy_of_the_disk(self):
        """To PostgreSQL, its start is that after a crash."""
        server = self.stopped_copy()
        (server.folder / "data/standby.signal").unlink()
        return server

    def dump(self):
        server = self.enter_context(Postgres(has_own_identifier=True))
        server.restore(self.primary.dump())
        return server

    def stopped_copy(self):
        return self.enter_context(Postgres(standby_of=self.primary, starts=False))


FATES = ["published", "expired", "unseen"]
ACTS = [
    ("restart",),
    ("synchronous_failover",),
    ("second_cluster",),
    ("refused_rows",),
    ("repaired_rows",),
    *(("lose", way, fate) for way in ("lagging_standby", "recovery", "dump") for fate in FATES),
    # Only the log can show this loss. Without a trace there, it needs tidings.reload_pages().
    ("lose", "copy_of_the_disk", "published"),
    ("lose", "copy_of_the_disk", "expired"),
]


def draw_acts(seed, count):
    """Each kind of act comes once, in a random order, before any comes again."""
    generator, acts = random.Random(seed), []
    kinds = list(dict.fromkeys(act[:2] for act in ACTS))
    while len(acts) < count:
        for kind in generator.sample(kinds, len(kinds)):
            acts.append(generator.choice([act for act in ACTS if act[:2] == kind]))
    return acts[:count]
