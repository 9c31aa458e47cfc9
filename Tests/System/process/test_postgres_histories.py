"""After a failover, a recovery or a dump, the numbers of one history of the database are not compared with those of another."""

import contextlib
import json
import unittest

from harness.javascript import NodeJS, install
from harness.node import Node, until
from harness.postgres import Postgres

ADD = """WITH changed AS (UPDATE sums SET value = value + 1 WHERE name = %s RETURNING *)
  SELECT tidings.publish(name, '1'), tidings.publish('values/' || name, to_jsonb(value), retain => true) FROM changed"""


def add(postgres, name, times=1):
    with postgres.connect(autocommit=True) as connection:
        for _ in range(times):
            connection.execute(ADD, (name,))


class Pages:
    """For each transport and sum, a subscription of tidings.js that loads the sum, and adds each message to it."""

    def __init__(self, javascript, node, postgres):
        self.javascript, self.postgres = javascript, postgres
        javascript.run(f"""
          const {{ connect }} = await import("tidings");
          Object.assign(globalThis, {{ WebSocket: Socket, pages: [], clients: [] }});
          for (const transport of ["websocket", "sse", "longpoll"]) {{
            const client = connect("{node.url}", {{ transports: [transport] }});
            clients.push(client);
            for (const name of ["calm", "busy"]) {{
              const page = {{ name, loads: 0 }};
              pages.push(page);
              client.subscribe(name, ({{ data }}) => (page.sum += data), {{ load: () => new Promise((loaded) => (page.loaded = loaded)) }});
            }}
          }}""")

    def answer_loads(self):
        [(cursor, sums)] = self.postgres.query("SELECT tidings.cursor(), json_object_agg(name, value) FROM sums")
        self.javascript.run(f"""
          for (const page of pages.filter((page) => page.loaded)) {{
            page.loaded("{cursor}");
            Object.assign(page, {{ loaded: null, loads: page.loads + 1, sum: {json.dumps(sums)}[page.name] }});
          }}""")

    def wait_until_right(self):
        def are_right():
            self.answer_loads()
            sums = dict(self.postgres.query("SELECT * FROM sums"))
            return all(page.get("sum") == sums[page["name"]] for page in self.javascript.evaluate("pages"))

        until(are_right, 60, "the pages to equal the database")

    def loads(self, name):
        return {page["loads"] for page in self.javascript.evaluate("pages") if page["name"] == name}

    def wait_for_loads(self, name, after):
        until(lambda: self.answer_loads() or min(self.loads(name)) > after, 60, "the pages to load again")

    def close(self):
        self.javascript.run("for (const client of clients) client.close()")


class HistoryTests(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.project = install(cls)

    def setUp(self):
        self.first = self.enterContext(Postgres())
        self.first.install()
        self.first.query("CREATE TABLE sums AS SELECT name, 0 AS value FROM unnest(ARRAY['calm', 'busy']) AS name")
        self.node = self.enterContext(Node(*self.first.options()))
        add(self.first, "busy")
        self.first.wait_for_nodes()

    @contextlib.contextmanager
    def held_up(self):
        """Rows wait meanwhile, so a cursor has a snapshot."""
        with self.first.connect() as holder:
            holder.execute("LOCK tidings.failures")
            yield

    def open_pages(self):
        self.pages = Pages(self.enterContext(NodeJS(self.project)), self.node, self.first)
        self.addCleanup(self.pages.close)
        with self.held_up():
            add(self.first, "busy")
            self.pages.wait_until_right()
        self.first.wait_for_nodes()

    def move_to(self, postgres):
        self.first.options(url=postgres.url)
        self.first.crash()
        self.pages.postgres = postgres

    def current_value(self, name):
        status, _, body = self.node.get(f"/v1/topics/values/{name}")
        return json.loads(body) if status == 200 else None

    def test_an_asynchronous_failover(self):
        """The promoted standby uses numbers that the snapshots of the pages contain"""
        standby = self.enterContext(Postgres(standby_of=self.first))
        standby.crash()
        add(self.first, "busy", 100)
        self.open_pages()
        self.move_to(standby)
        standby.start()
        standby.run("pg_ctl", "promote")
        add(standby, "calm", 50)
        standby.wait_for_nodes()
        self.pages.wait_until_right()
        self.assertEqual((self.current_value("calm"), self.current_value("busy")), (50, None))
        # These pages could have loaded a transaction that no node has seen.
        self.pages.wait_for_loads("calm", after=1)

    def test_a_restart_makes_no_page_load(self):
        self.open_pages()
        self.first.crash()
        self.first.start()
        add(self.first, "busy", 5)
        self.pages.wait_until_right()
        self.assertEqual(self.pages.loads("busy") | self.pages.loads("calm"), {1})

    def test_a_dump_into_a_new_server_while_rows_wait(self):
        self.first.query(
            "CREATE PROCEDURE age() LANGUAGE plpgsql AS $$ BEGIN FOR i IN 1..2000 LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP; END $$"
        )
        with self.first.connect(autocommit=True) as connection:
            connection.execute("SET synchronous_commit = off")
            connection.execute("CALL age()")
        self.open_pages()
        self.first.options(url="postgresql://127.0.0.1:1/away")
        self.first.query(
            "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE application_name = 'tidings'"
        )
        add(self.first, "busy", 5)
        second = self.enterContext(Postgres(has_own_identifier=True))
        second.restore(self.first.dump())
        add(second, "calm", 5)
        later = Pages(self.enterContext(NodeJS(self.project)), self.node, second)
        self.addCleanup(later.close)
        later.wait_until_right()
        self.move_to(second)
        second.wait_for_nodes()
        for name in ("calm", "busy"):
            add(second, name, 100)
        second.wait_for_nodes()
        self.pages.wait_until_right()
        later.wait_until_right()
        # The old server could have committed more after the dump.
        self.pages.wait_for_loads("calm", after=1)

    def test_a_refused_row_and_its_repair(self):
        self.open_pages()
        with self.held_up():
            # The row passes tidings.publish, and the cluster refuses it.
            self.first.query("""
                UPDATE sums SET value = value + 1 WHERE name = 'busy';
                SELECT tidings.publish('busy', '1'), tidings.publish('values/busy', '3', retain => true);
                UPDATE tidings.outbox SET properties = '{"tidings-key": "reserved"}'""")
        self.first.wait_for_nodes()
        self.assertEqual(self.first.query("SELECT count(*) FROM tidings.failures"), [(2,)])
        self.pages.wait_until_right()
        self.assertIsNone(self.current_value("busy"))
        before = min(self.pages.loads("busy"))
        self.first.query("UPDATE tidings.failures SET properties = NULL; SELECT tidings.publish_failures()")
        # A page that loads before the node has finished its round gets the notice again, so the number of loads varies.
        self.pages.wait_for_loads("busy", after=before)
        self.first.wait_for_nodes()
        self.pages.wait_until_right()
        self.assertEqual(self.pages.loads("calm"), {1})
