"""The helpers for Django and SQLAlchemy yield the cursor that fits the data of their block."""

import os
import subprocess
import sys

import pytest

from harness.documents import PYTHON_CLIENT
from harness.node import Node
from harness.postgres import Postgres

# A transaction commits between the cursor and the query. The page must get it either with its data or as a message.
COMMON = """
import os, psycopg, pytest, tidings

def add():
    with psycopg.connect() as other:
        other.execute("UPDATE counter SET value = value + 1; SELECT tidings.publish('counter', to_jsonb(value)) FROM counter")

def check(value, cursor):
    add()
    with tidings.Client(os.environ["NODE"]) as client:
        assert next(client.subscribe("counter", cursor=cursor, timeout=30)).data == value + 1
"""
DJANGO = """
import django.conf
django.conf.settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "shop"}})
from django.db import InternalError, connection, transaction
from tidings.django import snapshot

with snapshot() as cursor, connection.cursor() as statement:
    add()
    statement.execute("SELECT value FROM counter")
    [value] = statement.fetchone()
check(value, cursor)
with pytest.raises(InternalError, match="read-only"), snapshot():
    connection.cursor().execute("SELECT tidings.publish('counter', '0')")
with pytest.raises(RuntimeError, match="non_atomic_requests"), transaction.atomic(), snapshot():
    pass
"""
SQLALCHEMY = """
import sqlalchemy, sqlalchemy.orm
from tidings.sqlalchemy import snapshot

class Counter(sqlalchemy.orm.declarative_base()):
    __tablename__ = "counter"
    id = sqlalchemy.Column(sqlalchemy.Integer, primary_key=True)
    value = sqlalchemy.Column(sqlalchemy.Integer)

engine = sqlalchemy.create_engine("postgresql://")
with engine.connect() as connection, snapshot(connection) as cursor:
    add()
    value = connection.scalar(sqlalchemy.select(Counter.value))
check(value, cursor)
with sqlalchemy.orm.Session(engine, expire_on_commit=False) as session:
    earlier = session.get(Counter, 1)
    with pytest.raises(RuntimeError, match="Commit or roll back"), snapshot(session):
        pass
    session.commit()
    add()
    with snapshot(session) as cursor:
        add()
        value = session.get(Counter, 1).value
check(value, cursor)
with engine.execution_options(isolation_level="AUTOCOMMIT").connect() as connection:
    with pytest.raises(RuntimeError, match="AUTOCOMMIT"), snapshot(connection):
        pass
"""


@pytest.mark.parametrize("script", [DJANGO, SQLALCHEMY], ids=["django", "sqlalchemy"])
def test_a_commit_during_the_load_arrives_once(script):
    with Postgres() as postgres:
        postgres.install()
        postgres.query("CREATE TABLE counter AS SELECT 1 AS id, 0 AS value")
        with Node(*postgres.options()) as node:
            postgres.wait_for_nodes()
            variables = os.environ | postgres.variables | {"NODE": node.url, "PYTHONPATH": str(PYTHON_CLIENT)}
            done = subprocess.run(
                [sys.executable, "-B", "-c", COMMON + script], env=variables, capture_output=True, text=True
            )
            assert done.returncode == 0, done.stderr
