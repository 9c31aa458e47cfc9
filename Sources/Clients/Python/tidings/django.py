# mypy: disable-error-code="import"
"""Loads the data of a page from PostgreSQL with Django, together with the cursor that continues after it."""

import contextlib
from collections.abc import Iterator

from django.db import DEFAULT_DB_ALIAS, connections, transaction


@contextlib.contextmanager
def snapshot(using: str = DEFAULT_DB_ALIAS) -> Iterator[str]:
    """Lets all queries in the `with` block see one state of the database, and yields the cursor after that state.

    The block cannot write. A query set is lazy, so evaluate it inside the block.
    """
    connection = connections[using]
    # Django lets only the transaction of a `TestCase` surround a durable block. No node sees what a test writes there.
    is_in_test = connection.in_atomic_block
    with contextlib.ExitStack() as stack:
        try:
            stack.enter_context(transaction.atomic(using, durable=True))
        except RuntimeError as error:
            raise RuntimeError(
                "A snapshot must be a transaction of its own. Move it out of transaction.atomic. "
                "With ATOMIC_REQUESTS, decorate the view with transaction.non_atomic_requests."
            ) from error
        with connection.cursor() as statement:
            if not is_in_test:
                statement.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY")
            statement.execute("SELECT tidings.cursor()")
            (cursor,) = statement.fetchone()
        yield cursor
