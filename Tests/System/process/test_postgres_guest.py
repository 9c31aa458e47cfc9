"""Tidings does no harm in a database: it controls its own transactions, leaves the rows of another cluster alone, and installs its schema at any time."""

import contextlib
import json
import re
import subprocess

import psycopg
import pytest

from harness.node import BINARY, Node, until
from harness.postgres import PASSWORD, Postgres, Writers, notice, pooled
from harness.stored import read, succeed

SESSIONS = "FROM pg_stat_activity WHERE application_name = 'tidings'"


@pytest.fixture
def postgres():
    with Postgres() as server:
        server.install()
        yield server


def data(node, filter):
    return [event.get("data") for event in read(node, filter)]


def state(node):
    return node.json("/v1/cluster")["cluster"]["state"]


def cursor(postgres):
    return postgres.query("SELECT tidings.cursor()")[0][0]


def after(node, cursor):
    return [event["data"] for event in node.json(f"/v1/events?topic=a&cursor={cursor}")["events"]]


@pytest.mark.parametrize("is_pooled", [False, True], ids=["direct", "pgbouncer"])
def test_the_defaults_of_the_database_do_not_apply_to_a_node(postgres, is_pooled):
    """At SERIALIZABLE, a node's reads would conflict with each call of tidings.publish"""
    postgres.query("""
        CREATE TABLE levels (isolation text, timeout text);
        CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
          INSERT INTO public.levels VALUES (current_setting('transaction_isolation'), current_setting('statement_timeout'));
          RETURN NULL;
        END $$;
        CREATE TRIGGER note AFTER INSERT ON tidings.position EXECUTE FUNCTION note();
        ALTER DATABASE shop SET default_transaction_isolation = serializable""")
    with contextlib.ExitStack() as stack:
        url = stack.enter_context(pooled(postgres)) if is_pooled else None
        node = stack.enter_context(Node(*postgres.options(url=url)))
        with Writers(
            postgres, 8, lambda connection, _: connection.execute("SELECT tidings.publish('a', '1')")
        ) as writers:
            writers.wait_for(200)
        postgres.wait_for_nodes()
        assert len(data(node, "a")) == writers.commits
        assert postgres.query("SELECT DISTINCT * FROM levels") == [("read committed", "20s")]
        assert "could not serialize" not in (postgres.folder / "log").read_text()
        # Behind PgBouncer, this is the session that the node has used.
        with psycopg.connect(url) if url else postgres.connect() as connection:
            assert connection.execute("SHOW statement_timeout").fetchone() == ("0",)


def test_a_blocked_node_keeps_one_session_and_says_how_long_rows_have_waited(postgres):
    with Node(*postgres.options()) as node:
        postgres.wait_for_nodes()
        session = postgres.query(f"SELECT pid {SESSIONS}")
        with postgres.connect() as holder:
            holder.execute("LOCK tidings.position")
            postgres.publish("a", 1)
            until(lambda: f"locked it, in the process {holder.info.backend_pid}" in notice(node), 30, "the reason")
            until(lambda: state(node) == "degraded", 30, "the status")
            assert node.metric("tidings_postgres_lag_seconds") >= 8
            assert postgres.query(f"SELECT pid {SESSIONS}") == session
        postgres.wait_for_nodes()
        until(lambda: state(node) == "healthy" and "is read; lag: 0 ms" in notice(node), 30, "the recovery")
        with postgres.connect() as holder:
            holder.execute("LOCK tidings.outbox")
            until(lambda: node.metric("tidings_postgres_lag_seconds") >= 1, 30, "the longest possible wait")


def test_a_node_gives_way_in_a_deadlock(postgres):
    with Node(*postgres.options()), postgres.connect() as migration:
        postgres.wait_for_nodes()
        migration.execute("LOCK tidings.outbox")
        until(lambda: postgres.query("SELECT 1 FROM pg_locks WHERE NOT granted"), 30, "the node to wait")
        migration.execute("SET lock_timeout = '10s'; LOCK tidings.source")


def test_a_frozen_node_stops_no_other(postgres):
    """The node freezes while it stores a round, and the next rows are more than its socket can hold"""
    url = f"postgresql:///shop?host={postgres.folder}&port={postgres.port}&user=shop"
    postgres.query("""
        CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0 AS $$ BEGIN
          PERFORM pg_advisory_xact_lock(1);
          RETURN NULL;
        END $$;
        CREATE TRIGGER hold AFTER INSERT ON tidings.position EXECUTE FUNCTION hold()""")
    with Node(*postgres.options(url=url)) as node:
        postgres.wait_for_nodes()
        with postgres.connect() as holder:
            holder.execute("SELECT pg_advisory_xact_lock(1)")
            postgres.publish("a", 1)
            until(lambda: postgres.query("SELECT 1 FROM pg_locks WHERE NOT granted"), 30, "the node to store")
            node.pause()
            postgres.publish("a", "x" * 1_000_000)
        postgres.query("SET lock_timeout = '10s'; LOCK tidings.position IN EXCLUSIVE MODE")
        node.resume()
        postgres.wait_for_nodes()


def test_the_status_names_a_missing_privilege_and_a_standby(postgres):
    with postgres.connect(user="postgres") as root:
        root.execute(f"CREATE ROLE node LOGIN PASSWORD '{PASSWORD}'")
    with (
        Postgres(standby_of=postgres) as standby,
        Node(*postgres.options(url=f"postgresql://shop:{PASSWORD}@127.0.0.1:{standby.port}/shop")) as node,
    ):
        postgres.publish("a", 1)
        until(lambda: re.search("read-only.*must name the primary", notice(node)), 30, "the standby")
        postgres.options(url=f"postgresql://node:{PASSWORD}@127.0.0.1:{postgres.port}/shop")
        until(lambda: "Grant the role USAGE" in notice(node), 30, "the privilege")
        postgres.query("GRANT USAGE ON SCHEMA tidings TO node; GRANT EXECUTE ON FUNCTION tidings.relay TO node")
        postgres.wait_for_nodes()
        assert data(node, "a") == [1]


def take_over(postgres, node):
    """Runs the command that the node's status shows."""
    command = until(lambda: re.search(r'run: (psql .*");', notice(node)), 30, "the command")[1]
    subprocess.run(command, shell=True, check=True, env=postgres.variables | {"PATH": "/usr/bin"}, capture_output=True)


def test_a_database_belongs_to_one_cluster(postgres):
    with Node(*postgres.options()) as production:
        postgres.wait_for_nodes()
        owner = cursor(postgres).split("~")[1]
        with Node("--max-message", "1KiB", *postgres.options()) as staging:
            until(lambda: f"belongs to the cluster {owner}" in notice(staging), 30, "the owner")
            for number in range(50):
                postgres.publish("a", number)
            postgres.publish("large", "x" * 2000)
            postgres.wait_for_nodes()
            assert (data(production, "a"), data(staging, "#")) == (list(range(50)), [])

            take_over(postgres, staging)
            until(lambda: "belongs to the cluster" in notice(production), 30, "the former owner to notice")
            postgres.publish("b", 1)
            postgres.wait_for_nodes()
            assert (data(production, "b"), data(staging, "#")) == ([], [1])
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="twelve hexadecimal digits"):
        postgres.query("SELECT tidings.take_over('staging')")


def test_a_node_that_needs_another_schema_is_refused(postgres):
    with pytest.raises(psycopg.Error, match="the schema has version 2, and this node needs 3"):
        postgres.query("SELECT tidings.relay(%s)", (json.dumps({"version": 3}),))


def test_a_restored_cluster_takes_the_database_over(postgres, tmp_path):
    with Node(*postgres.options()) as node:
        postgres.publish("a", "saved")
        postgres.wait_for_nodes()
        succeed("backup", tmp_path / "backup", "--url", node.url)
        before = cursor(postgres)
    postgres.publish("a", "waited")
    succeed("restore", "--replace", tmp_path / "backup", "--data", tmp_path / "data")
    with Node(*postgres.options(), data=str(tmp_path / "data")) as node:
        take_over(postgres, node)
        postgres.wait_for_nodes()
        assert data(node, "a") == ["saved", "waited"]
        assert node.json(f"/v1/events?topic=a&cursor={before}")["gap"]["reason"] == "restored"
        loaded = cursor(postgres)
        postgres.publish("a", "new")
        postgres.wait_for_nodes()
        assert after(node, loaded) == ["new"]


@pytest.mark.parametrize(
    "damage",
    [
        "TRUNCATE tidings.source, tidings.position",  # as in a dump of the structure
        "DROP TABLE tidings.failures; DROP INDEX tidings.outbox_xid_idx",
        "DROP TABLE tidings.source, tidings.position, tidings.outbox CASCADE",
    ],
)
def test_installing_mends_a_partial_schema(postgres, damage):
    objects = "SELECT relname FROM pg_class WHERE relnamespace = 'tidings'::regnamespace ORDER BY 1"
    whole = postgres.query(objects)
    postgres.query(damage)
    with Node(*postgres.options()) as node:
        [words] = until(lambda: re.findall(r": tidings (postgres schema \| .*) URL", notice(node)), 30, "the advice")
        subprocess.run(["sh", "-c", f'"$0" {words} "$1"', BINARY, postgres.url], check=True)
        postgres.publish("a", 1)
        postgres.wait_for_nodes()
        assert (data(node, "a"), postgres.query(objects)) == ([1], whole)


def test_the_schema_is_installed_again_while_the_application_writes(postgres):
    with Node(*postgres.options()) as node:
        postgres.wait_for_nodes()
        before = cursor(postgres)
        with postgres.connect() as application:
            application.execute("""SELECT tidings.cursor(), tidings.publish('a', '"new"')""")
            postgres.install()  # It would wait for ever if it needed a lock that the application has.
        postgres.wait_for_nodes()
        assert after(node, before) == ["new"]


def test_a_large_open_transaction_does_not_slow_down_a_load(postgres):
    with Node(*postgres.options()):
        postgres.wait_for_nodes()
    with postgres.connect() as large:
        large.execute("SELECT count(tidings.publish('b', '1')) FROM generate_series(1, 30000)")
        postgres.query("CREATE TABLE later ()")
        assert postgres.pages_read("SELECT tidings.cursor()") < 30
        postgres.publish("a", 1)
        large.execute("SELECT count(tidings.publish('b', '1')) FROM generate_series(1, 10000)")
        assert postgres.pages_read("SELECT tidings.cursor()") < 30


def test_a_cursor_lists_only_the_open_transactions_that_have_published(postgres):
    with Node(*postgres.options()) as node, contextlib.ExitStack() as stack:
        postgres.wait_for_nodes()
        node.kill()
        connections = [stack.enter_context(postgres.connect()) for _ in range(40)]
        for connection in connections:
            connection.execute("SELECT pg_current_xact_id()")
        early, ended, late = connections[:3]
        early.execute("""SELECT tidings.publish('a', '"early"')""")
        ended.execute("""SELECT tidings.publish('a', '"ended"')""")
        postgres.publish("a", "loaded")
        with postgres.connect() as page:
            page.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT")
            ended.commit()
            [loaded] = page.execute("SELECT tidings.cursor()").fetchone()
        assert re.search(r"~db(-\d+){5}$", loaded)
        late.execute("""SELECT tidings.publish('a', '"late"')""")
        stack.close()
        node.start()
        postgres.wait_for_nodes()
        assert after(node, loaded) == ["early", "ended", "late"]
