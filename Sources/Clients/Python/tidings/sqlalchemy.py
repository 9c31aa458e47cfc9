# mypy: disable-error-code="import"
"""Loads the data of a page from PostgreSQL with SQLAlchemy, together with the cursor that continues after it."""

import contextlib
from collections.abc import Iterator

from sqlalchemy import text
from sqlalchemy.engine import Connection
from sqlalchemy.orm import Session


@contextlib.contextmanager
def snapshot(session: Session | Connection) -> Iterator[str]:
    """Lets all queries in the `with` block see one state of the database, and yields the cursor after that state.

    The block cannot write. Its end expires the objects of a session, so read their attributes inside it.
    """
    if session.in_transaction():
        raise RuntimeError("A snapshot must be a transaction of its own. Commit or roll back before it.")
    with session.begin():
        if isinstance(session, Session):
            # Otherwise a query would return objects as an earlier transaction has seen them.
            session.expire_all()
        session.execute(text("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY"))
        cursor, level = session.execute(text("SELECT tidings.cursor(), current_setting('transaction_isolation')")).one()
        if level != "repeatable read":
            raise RuntimeError("A snapshot needs a transaction. Use a connection without AUTOCOMMIT.")
        yield cursor
