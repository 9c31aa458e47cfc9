"""What a transaction of PostgreSQL publishes is stored once, and a subscriber continues exactly after the data that it has loaded."""

import collections
import contextlib
import json
import pathlib

import psycopg
import pytest

from harness import mqtt_packets
from harness.clock import Clock
from harness.cluster import Cluster
from harness.node import Node, free_port, until
from harness.postgres import PASSWORD, Postgres, Writers, notice, pooled
from harness.python_client import tidings
from harness.splitting import split
from harness.sse import SSEStream
from harness.stored import read, run
from harness.websocket import WebSocket


@pytest.fixture
def postgres():
    with Postgres() as server:
        server.install()
        yield server


def data(events):
    return [event.get("data") for event in events]


@pytest.mark.slow
def test_the_log_equals_the_committed_rows(postgres):
    """32 writers behind PgBouncer with TLS, while the nodes that read, the brokers and the database are killed, and the log is split"""

    def count(connection, generator):
        connection.execute(
            "WITH counted AS (UPDATE counters SET value = value + 1 WHERE id = %s RETURNING *) SELECT tidings.publish('counters/' || id, to_jsonb(value)) FROM counted",
            (generator.randrange(64),),
        )

    def restart(node):
        node.kill()
        writers.wait_for(100)
        node.start()

    postgres.query("CREATE TABLE counters AS SELECT id, 0 AS value FROM generate_series(0, 63) AS id")
    with pooled(postgres) as url, Cluster(shards=1, edge_options=postgres.options("counters/+", url)) as cluster:
        with Writers(postgres, 32, count) as writers:
            for failure in [
                lambda: restart(cluster.edges[0]),
                lambda: restart(cluster.leader_of(0)),
                lambda: (postgres.crash(), postgres.start()),
                lambda: split(cluster.brokers[0], to=4),
                lambda: restart(cluster.edges[1]),
                lambda: restart(cluster.leader_of(1)),
                lambda: (postgres.crash(), restart_while_down(cluster.edges), postgres.start()),
            ]:
                writers.wait_for(300)
                failure()
            writers.wait_for(300)
        postgres.wait_for_nodes()
        stored = collections.defaultdict(list)
        for event in read(cluster.edges[0], "counters/+"):
            stored[event["topic"]].append(event.get("data"))
        assert stored == {
            f"counters/{id}": list(range(1, value + 1)) for id, value in postgres.query("SELECT * FROM counters")
        }


def restart_while_down(nodes):
    for node in nodes:
        node.kill()
        node.start()


def test_an_outage_that_outlasts_the_keys_repeats_nothing(postgres, tmp_path):
    node, clock = Node(*postgres.options()), Clock(tmp_path)
    command = node.command
    node.command = lambda: [*clock.prefix, *command()]
    with node:
        postgres.wait_for_nodes()
        node.publish("a", "keyed", {"Idempotency-Key": "k"})
        with postgres.connect() as holder:
            # The node can publish the row, but not delete it.
            holder.execute("LOCK tidings.position IN SHARE MODE")
            postgres.publish("b", 1)
            until(lambda: read(node, "b"), 30, "the message")
            node.kill()
            holder.execute(
                "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE application_name = 'tidings'"
            )
        assert postgres.query("SELECT count(*) FROM tidings.outbox") == [(1,)]
        clock.set(3600)
        postgres.options(url="postgresql://127.0.0.1:1/away")
        node.start()
        until(
            lambda: node.publish("a", "x") and not node.publish("a", "keyed", {"Idempotency-Key": "k"})["duplicate"],
            30,
            "the keys to expire",
        )
        postgres.options()
        postgres.wait_for_nodes()
        assert data(read(node, "b")) == [1]


def test_a_cursor_continues_after_its_snapshot_on_every_transport(postgres, tmp_path):
    mqtt = free_port()
    with Node("--mqtt", f"127.0.0.1:{mqtt}", *postgres.options()) as node, contextlib.ExitStack() as stack:
        postgres.publish("sum/old", "loaded")
        postgres.wait_for_nodes()
        node.kill()
        # The row of the open transaction lies between two that the page has loaded.
        with postgres.connect() as slow:
            postgres.publish("sum/a", "loaded")
            slow.execute("""SELECT tidings.publish('sum/a', '"first"')""")
            postgres.publish("sum/a", "loaded")
            [(cursor,)] = postgres.query("SELECT tidings.cursor()")
        postgres.publish("sum/a", "second")
        node.start()
        postgres.wait_for_nodes()
        expected, target = ["first", "second"], f"/v1/events?topic=sum/a&cursor={cursor}"

        page = node.json(target + "&limit=1")
        assert data(page["events"] + node.json(f"/v1/events?topic=sum/a&cursor={page['cursor']}")["events"]) == expected
        stream = stack.enter_context(SSEStream(node.port, target))
        events = [stream.message() for _ in expected]
        assert [json.loads(text) for _, _, text in events] == expected
        assert (
            stack.enter_context(SSEStream(node.port, target, {"Last-Event-ID": events[0][0]})).message()[2]
            == '"second"'
        )
        socket = stack.enter_context(contextlib.closing(WebSocket(node.port)))
        socket.send({"op": "subscribe", "id": "s", "topics": ["sum/#"], "cursor": cursor})
        socket.message("subscribed")
        assert [socket.message("event")["data"] for _ in expected] == expected
        socket.send({"op": "subscribe", "id": "t", "topics": ["sum/a"], "since": "earliest"})
        assert "overlaps" in socket.message("error")["detail"]
        device = stack.enter_context(mqtt_packets.Client(mqtt))
        device.subscribe(("sum/#", 0), user_property=[("tidings-cursor", cursor)])
        assert [json.loads(device.receive().payload) for _ in expected] == expected
        with tidings.Client(node.url) as client:
            messages = client.follow("sum/#", lambda: cursor)
            first = next(messages)
            assert [first.data, next(messages).data, next(client.subscribe("sum/#", cursor=first.cursor)).data] == [
                *expected,
                "second",
            ]
        command = ("sub", "sum/a", "--url", node.url, "--cursor-file", str(tmp_path / "cursor"), "--count", "1")
        assert "first" in run(*command, "--cursor", cursor).stdout and "second" in run(*command).stdout


def test_a_live_subscriber_skips_what_it_has_loaded(postgres):
    with Node(*postgres.options()) as node, tidings.Client(node.url) as client:
        postgres.wait_for_nodes()
        with postgres.connect() as holder:
            # It stops the node in its next call.
            holder.execute("LOCK tidings.failures")
            until(lambda: postgres.query("SELECT 1 FROM pg_locks WHERE NOT granted"), 30, "the node to wait")
            postgres.publish("a", "loaded")
            [(cursor,)] = postgres.query("SELECT tidings.cursor()")
            stream, subscription = (
                SSEStream(node.port, f"/v1/events?topic=a&cursor={cursor}"),
                client.subscribe("a", cursor=cursor, timeout=30),
            )
        with stream:
            postgres.publish("a", "new")
            assert (stream.message()[2], next(subscription).data) == ('"new"', "new")


def test_a_message_has_its_type_properties_and_current_value(postgres):
    mqtt = free_port()
    with Node("--mqtt", f"127.0.0.1:{mqtt}", *postgres.options()) as node:
        properties = json.dumps({"by": "ann", "\u00e9": "one character", "e\u0301": "two that look the same"})
        postgres.query(
            """SELECT tidings.publish('lamp', '{"on": "ä"}', type => 'changed', retain => true, properties => %s)""",
            (properties,),
        )
        postgres.wait_for_nodes()
        [event] = node.json("/v1/events?topic=lamp&retained=true")["events"]
        assert (event["data"], event["type"], event["properties"]["by"]) == ({"on": "ä"}, "changed", "ann")
        forged = [{"topic": "a", "data": 1, "properties": {"tidings-commit": event["properties"]["tidings-commit"]}}]
        assert (
            b"reserved"
            in node.request("POST", "/v1/publish", json.dumps(forged), {"Content-Type": "application/json"})[2]
        )
        with mqtt_packets.Client(mqtt) as device:
            device.publish("a", b"1", qos=1, user_property=list(forged[0]["properties"].items()))
            [event] = until(lambda: read(node, "a"), what="the device's message")
        assert "properties" not in event


def test_bad_input_fails_in_the_call(postgres):
    with Node("--max-message", "1KiB", *postgres.options()):
        postgres.wait_for_nodes()
    for arguments in [
        "'', '1'",
        "NULL, '1'",
        "'a/#', '1'",
        "'a/+', '1'",
        "'$SYS/a', '1'",
        "E'a\\nb', '1'",
        "repeat('a', 1025), '1'",
        "'a', NULL",
        "'a', to_jsonb(repeat('x', 1024))",
        "'a', '1', type => 'tidings.closed'",
        "'a', '1', type => E'a\\nb'",
        "'a', '1', properties => '[]'",
        """'a', '1', properties => '{"a": ["b"]}'""",
        """'a', '1', properties => '{"a": "b\\nc"}'""",
        """'a', '1', properties => '{"tidings-key": "b"}'""",
        "'a', '1', properties => (SELECT jsonb_object_agg(each, 'x'::text) FROM generate_series(1, 257) AS each)",
    ]:
        with pytest.raises(psycopg.errors.InvalidParameterValue, match="tidings.publish: "):
            postgres.query(f"SELECT tidings.publish({arguments})")


def test_a_refused_row_holds_up_no_other(postgres):
    with Node("--unstored", "a/typing", *postgres.options("a/#")) as node:
        node.publish("a/closed", "last", {"Tidings-Close": "true"})
        for topic in ("b", "a/closed", "a/typing", "a/open"):
            postgres.publish(topic, 1)
        postgres.wait_for_nodes()
        assert data(read(node, "a/open")) == [1]
        reasons = dict(postgres.query("SELECT topic, reason FROM tidings.failures"))
        assert [
            "--postgres-topics" in reasons["b"],
            "closed" in reasons["a/closed"],
            "--unstored" in reasons["a/typing"],
        ] == [True] * 3
        until(
            lambda: "refused rows: 3" in notice(node) and node.metric("tidings_postgres_refused_rows") == 3,
            what="the status to count them",
        )


def test_the_status_says_what_to_do_and_never_the_password():
    with (
        Postgres() as postgres,
        Node(*postgres.options(url=f"postgresql://shop:{PASSWORD}x@127.0.0.1:{postgres.port}/shop")) as node,
    ):

        def says(text):
            until(lambda: text in notice(node), 30, text)
            node.publish("a", "the node serves its clients")

        says("password authentication failed")
        for url in (
            f"postgresql://shop:{PASSWORD}/1@host/shop",
            f"postgresql://shop:1@{PASSWORD}@host/shop",
            f"postgresql://shop:{PASSWORD}%@host/shop",
            PASSWORD,
            f"postgresql://shop:{PASSWORD}%40host/shop",
            f"postgresql://shop:{PASSWORD}/shop",
            f"postgresql://host?password=1@{PASSWORD}",
        ):
            postgres.options(url=url)
            says("no valid URL")
            pathlib.Path(postgres.folder, "url").unlink()
            says("cannot be read")
        postgres.options()
        says("tidings postgres schema | psql")
        postgres.install()
        says("PostgreSQL is read")
        postgres.query("ALTER TABLE tidings.position ADD CONSTRAINT unwritable CHECK (false) NOT VALID")
        postgres.publish("a", 1)
        says("unwritable")
        postgres.query("ALTER TABLE tidings.position DROP CONSTRAINT unwritable")
        says("PostgreSQL is read")
        postgres.query("UPDATE tidings.source SET version = 3")
        says("the schema has version 3, and this node needs 2")
        postgres.publish("a", "waits for a newer node")
        assert node.metric("tidings_postgres_up") == 0 and PASSWORD not in node.whole_log()
        with pytest.raises(psycopg.Error, match="has version 3, and this release of Tidings has version 2"):
            postgres.install()
        assert postgres.query("SELECT version FROM tidings.source") == [(3,)]
        assert postgres.query("SELECT count(*) FROM tidings.outbox WHERE data::text LIKE '%waits%'") == [(1,)]


def test_the_schema_can_be_installed_again_and_gives_other_roles_nothing(postgres):
    postgres.publish("a", 1)
    with postgres.connect(user="postgres") as root:
        root.execute(
            "CREATE ROLE web LOGIN; GRANT USAGE ON SCHEMA tidings TO web; GRANT EXECUTE ON FUNCTION tidings.publish TO web"
        )
    postgres.install()
    with postgres.connect(user="web", autocommit=True) as web:
        web.execute("SELECT tidings.publish('a', '2')")
        for statement in ("SELECT tidings.relay('{}')", "SELECT tidings.cursor()", "SELECT FROM tidings.outbox"):
            with pytest.raises(psycopg.errors.InsufficientPrivilege):
                web.execute(statement)
    with Node(*postgres.options()) as node:
        postgres.wait_for_nodes()
        assert data(read(node, "a")) == [1, 2]
    assert run("postgres", "install").returncode == 2


def test_after_a_failover_subscribers_learn_of_lost_transactions(postgres):
    with Postgres(standby_of=postgres) as standby:
        url = f"postgresql://shop:{PASSWORD}@127.0.0.1:{standby.port},127.0.0.1:{postgres.port}/shop"
        with Node(*postgres.options(url=url)) as node, tidings.Client(node.url) as client:
            postgres.publish("kept", 1)
            postgres.wait_for_nodes()
            [stored] = postgres.query("SELECT round FROM tidings.position")
            until(
                lambda: standby.query("SELECT round FROM tidings.position")[0] >= stored, what="the standby to catch up"
            )
            with pytest.raises(psycopg.errors.FeatureNotSupported, match="on the primary"):
                standby.query("SELECT tidings.cursor()")
            standby.crash()
            postgres.publish("lost", 1)
            postgres.wait_for_nodes()
            [(before,)] = postgres.query("SELECT tidings.cursor()")
            postgres.crash()
            standby.start()
            standby.run("pg_ctl", "promote")
            standby.publish("kept", 2)
            until(lambda: len(read(node, "lost")) == 2, 30, "the notice")
            standby.wait_for_nodes()
            assert (data(read(node, "kept")), [event.get("type") for event in read(node, "lost")]) == (
                [1, 2],
                [None, "tidings.reverted"],
            )

            def load():
                if not loads:
                    loads.append(before)
                else:
                    loads.append(standby.query("SELECT tidings.cursor()")[0][0])
                    standby.publish("lost", "new")
                return loads[-1]

            loads = []
            assert (next(client.follow("lost", load)).data, len(loads)) == ("new", 2)


def test_the_cursor_of_a_quiet_database_does_not_expire(postgres):
    with Node("--retention", "1s", *postgres.options()) as node:
        postgres.wait_for_nodes()
        node.publish("other", "x")
        until(lambda: not read(node, "other"), 30, "the message to expire")
        until(
            lambda: (
                "gap" not in node.json(f"/v1/events?topic=%23&cursor={postgres.query('SELECT tidings.cursor()')[0][0]}")
            ),
            30,
            "a new cursor",
        )


def test_an_old_snapshot_does_not_slow_down_the_polls(postgres):
    with postgres.connect() as old:
        old.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT pg_current_xact_id()")
        with Node(*postgres.options()):
            postgres.query(
                "SELECT count(tidings.publish('a/' || mod(number, 100), '1')) FROM generate_series(1, 30000) AS number"
            )
            postgres.wait_for_nodes()
        assert postgres.pages_read("SELECT tidings.cursor()") < 30
        assert (
            postgres.pages_read("""SELECT tidings.relay('{"version": 2, "maxMessage": 1048576, "count": true}')""") < 30
        )
