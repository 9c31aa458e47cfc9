#!/usr/bin/python3 -B
"""Measures a node that publishes what PostgreSQL commits: the time to a subscriber, the most rows, what the application loses, and an idle database.
usage: Tests/Benchmarks/measure_postgres.py [SECONDS [MILLISECONDS]]

The application is pgbench with 32 connections. PostgreSQL waits 5 ms, or MILLISECONDS, before each sync, as on a network disk.
"""

import json
import pathlib
import random
import re
import statistics
import subprocess
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness.node import Node
from harness.postgres import PROGRAMS, Postgres
from harness.sse import SSEStream

UPDATE = "\\set id random(1, 10000)\nBEGIN;\nUPDATE orders SET state = state + 1 WHERE id = :id;\n{}\nCOMMIT;\n"
PUBLISH = "SELECT tidings.publish('orders/' || :id, jsonb_build_object('state', 'paid'));"


def commits(postgres, statement, seconds):
    (postgres.folder / "script").write_text(UPDATE.format(statement))
    command = [PROGRAMS / "pgbench", "-n", "-M", "prepared", "-c32", f"-T{seconds}", "-f", postgres.folder / "script"]
    return float(
        re.search(
            r"tps = ([\d.]+)",
            subprocess.run(command, env=postgres.variables, check=True, capture_output=True, text=True).stdout,
        )[1]
    )


def idle_time(postgres):
    [(process,)] = postgres.query("SELECT pid FROM pg_stat_activity WHERE application_name = 'tidings'")
    return int(pathlib.Path(f"/proc/{process}/schedstat").read_text().split()[0]) / 1e9


def measure(seconds=10, milliseconds=5):
    with Postgres(f"commit_delay={1000 * milliseconds}", "commit_siblings=0") as postgres:
        postgres.install()
        postgres.query(
            "CREATE TABLE orders (id integer PRIMARY KEY, state integer); INSERT INTO orders SELECT generate_series(1, 10000), 0"
        )
        with Node("--shards", "1", *postgres.options()) as node, postgres.connect(autocommit=True) as connection:
            postgres.wait_for_nodes()
            with SSEStream(node.port, "/v1/events?topic=ping") as stream:
                stream.wait_for_start()
                delays = []
                for _ in range(20 * seconds):
                    time.sleep(random.random() * 0.04)
                    connection.execute("SELECT tidings.publish('ping', %s)", (json.dumps(0),))
                    committed = time.monotonic()
                    stream.message()
                    delays.append(1000 * (time.monotonic() - committed))
            print(
                f"COMMIT to subscriber: median {statistics.median(delays):.0f} ms, maximum {max(delays):.0f} ms",
                flush=True,
            )

            before = (
                idle_time(postgres),
                node.processor_time(),
                postgres.query("SELECT pg_current_wal_lsn()::text")[0][0],
            )
            time.sleep(seconds)
            [(written,)] = postgres.query("SELECT pg_current_wal_lsn() - %s::pg_lsn", before[2:])
            shares = (idle_time(postgres) - before[0]) / seconds, (node.processor_time() - before[1]) / seconds
            print(
                f"idle, at a poll every 20 ms: {shares[0]:.1%} of a core in the database, {shares[1]:.1%} in the node, {written} bytes of WAL",
                flush=True,
            )

            for _ in range(2):
                print(
                    f"commits per second: {commits(postgres, '', seconds):.0f} without, {commits(postgres, PUBLISH, seconds):.0f} with publishing",
                    flush=True,
                )
            postgres.wait_for_nodes()

            connection.execute(
                "SELECT count(tidings.publish('orders/' || mod(id, 10000), to_jsonb(repeat('x', 100)))) FROM generate_series(1, 200000) AS id"
            )
            began, published = time.monotonic(), node.metric("tidings_postgres_published_total")
            while postgres.query("SELECT tidings.cursor() LIKE '%~db-%'")[0][0]:
                time.sleep(0.25)
            print(
                f"a backlog of 200,000 rows: {(node.metric('tidings_postgres_published_total') - published) / (time.monotonic() - began):,.0f} per second"
            )


if __name__ == "__main__":
    measure(*map(int, sys.argv[1:]))
