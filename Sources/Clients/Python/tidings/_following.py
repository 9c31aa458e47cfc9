"""Starts a subscription after the state that the application has loaded."""

import itertools
import threading
from collections.abc import Awaitable, Callable

from ._callbacks import call, failure_of, is_network_error, within_deadline
from ._errors import UnavailableError
from ._messages import REVERTED, Gap, Message
from ._subscription import AsyncSubscription
from ._transport import Transport, log

LOAD_TIMEOUT = 30  # seconds after which `load` counts as failed, and is called again
RELOAD_PAUSE = 1  # seconds before `follow` loads again, because the next cursor can have a gap too


class PlainLoad:
    """Calls a plain `load` function on another thread, which cannot be cancelled after its deadline."""

    def __init__(self, function: Callable[[], str]) -> None:
        self.is_overtaken = False
        """Whether an abandoned call has ended after the newest one began. It may have put an older state back."""
        self._function = function
        self._calls = 0

    async def __call__(self) -> str:
        def load(number: int) -> str:
            cursor = self._function()
            if number < self._calls:
                self.is_overtaken = True
            return cursor

        self._calls += 1
        self.is_overtaken = False
        cursor: str = await call(load, self._calls)
        return cursor


def load_on_this_thread(load: Callable[[], str]) -> str:
    """Nothing can interrupt the calling thread, so a `load` that hangs is only reported."""
    warning = "The load function has not returned within %g s, and no messages arrive meanwhile. Pass load_timeout to retry slow loads."
    timer = threading.Timer(LOAD_TIMEOUT, log.warning, (warning, LOAD_TIMEOUT))
    timer.daemon = True
    timer.start()
    try:
        return checked_cursor(load())
    finally:
        timer.cancel()


def as_change(item: Message | Gap) -> Message | None:
    """Returns `None` if the item says that the loaded state may be wrong."""
    return None if isinstance(item, Gap) or item.type == REVERTED else item


def checked_cursor(cursor: object) -> str:
    """Without a cursor, the subscription would begin with new messages, and miss those since the load."""
    if not isinstance(cursor, str) or not cursor:
        raise TypeError(f"The load function must return a cursor, but has returned {cursor!r:.60}.")
    return cursor


async def subscribe_after_load(
    transport: Transport,
    load: Callable[[], Awaitable[str]],
    timeout: float | None,
    subscribe: Callable[[str], Awaitable[AsyncSubscription]],
) -> AsyncSubscription:
    """Tries until the application and a node have answered."""
    failures = itertools.count(1)
    while True:
        try:
            cursor = await transport.run(within_deadline("load", load(), timeout))
        except Exception as error:
            if not (isinstance(error, UnavailableError) or is_network_error(error)):
                raise
            await transport.back_off(failure_of("load", error), next(failures))
        else:
            return await subscribe(checked_cursor(cursor))
