"""Notices that the machine has slept. Its connections are then often dead, and nothing tells their sockets."""

import asyncio
import contextlib
import random
import time
from collections.abc import AsyncIterator, Callable

CHECK_INTERVAL = 0.5  # seconds between two looks at the clock, while something waits
SHORTEST_SLEEP = 5  # seconds. After a shorter one, httpx would use an idle connection again anyway
# Seconds that a wait continues after a sleep. Its answer may have arrived meanwhile, and the random part keeps machines
# that wake together from reconnecting together.
WAKE_GRACE = (0.5, 1.5)


class SleptError(Exception):
    """A wait has ended because the machine has slept."""


class SleepWatch:
    """Compares the time of day with the time that should have passed.

    In a laptop that sleeps, the monotonic clock stands still. In a frozen process or virtual machine it continues, but
    the next check is late. An event loop that was blocked looks the same, which costs one repeated request.
    """

    def __init__(self, on_wake: Callable[[], None]) -> None:
        self.wakes = 0
        self._on_wake = on_wake
        self._checked_at = time.time(), time.monotonic()
        self._waits: set[asyncio.Timeout] = set()
        self._timer: asyncio.TimerHandle | None = None

    @contextlib.asynccontextmanager
    async def interrupting(self) -> AsyncIterator[None]:
        """Raises `SleptError` if the block still waits shortly after a sleep."""
        self._check()
        wait = asyncio.timeout(None)
        try:
            async with wait:
                self._waits.add(wait)
                self._timer = self._timer or asyncio.get_running_loop().call_later(CHECK_INTERVAL, self._tick)
                try:
                    yield
                finally:
                    self._check()
                    self._waits.remove(wait)
                    if not self._waits and self._timer:
                        self._timer.cancel()
                        self._timer = None
        except TimeoutError:
            if wait.expired():
                raise SleptError from None
            raise

    def _tick(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(CHECK_INTERVAL, self._tick)
        self._check()

    def _check(self) -> None:
        wall_time, running_time = self._checked_at
        self._checked_at = time.time(), time.monotonic()
        expected = CHECK_INTERVAL if self._waits else self._checked_at[1] - running_time
        if self._checked_at[0] - wall_time - expected < SHORTEST_SLEEP:
            return
        self.wakes += 1
        self._on_wake()
        for wait in self._waits:
            if wait.when() is None:
                wait.reschedule(asyncio.get_running_loop().time() + random.uniform(*WAKE_GRACE))
