"""Notices that the machine has slept. Its connections are then often dead, and nothing tells their sockets."""

import asyncio
import math
import random
import time
from types import TracebackType

CHECK_INTERVAL = 0.5  # seconds between two looks at the clock, while something waits
SHORTEST_INTERVAL = 0.02  # seconds. Waits whose time is up within this span end together
SHORTEST_SLEEP = 5  # seconds. A connection is also kept idle for this long
# Seconds that a wait continues after a sleep. Its answer may have arrived meanwhile, and the random part keeps machines
# that wake together from reconnecting together.
WAKE_GRACE = (0.5, 1.5)


class SleptError(Exception):
    """A wait has ended because the machine has slept."""

    def __str__(self) -> str:
        return "this process was suspended"


class Wait:
    """A block that raises `TimeoutError` when its time is up, and `SleptError` if it still waits shortly after a sleep."""

    def __init__(self, watch: "SleepWatch", seconds: float) -> None:
        self._watch = watch
        self._timeout = asyncio.timeout(None)
        self._has_slept = False
        self.renew(seconds)

    def renew(self, seconds: float) -> None:
        self.deadline = time.monotonic() + seconds

    async def __aenter__(self) -> "Wait":
        await self._timeout.__aenter__()
        self._watch._add(self)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._watch._remove(self)
        try:
            await self._timeout.__aexit__(kind, error, traceback)
        except TimeoutError:
            if self._has_slept:
                raise SleptError from None
            raise

    def note_sleep(self) -> None:
        self._end_in(random.uniform(*WAKE_GRACE), has_slept=True)

    def _end_in(self, seconds: float, has_slept: bool) -> None:
        if self._timeout.when() is None:
            self._has_slept = has_slept
            self.deadline = math.inf
            self._timeout.reschedule(asyncio.get_running_loop().time() + seconds)


class SleepWatch:
    """Compares the time of day with the time that should have passed.

    In a laptop that sleeps, the monotonic clock stands still. In a frozen process or virtual machine it continues, but
    the next check is late. An event loop that was blocked looks the same, which costs one repeated request.

    The same timer ends the waits whose time is up, so that a request or a message needs no timer of its own.
    """

    def __init__(self) -> None:
        self.wakes = 0
        self._checked_at = time.time(), time.monotonic()
        self._waits: set[Wait] = set()
        self._timer: asyncio.TimerHandle | None = None
        self._due = math.inf

    def waiting(self, seconds: float = math.inf) -> Wait:
        return Wait(self, seconds)

    def _add(self, wait: Wait) -> None:
        self._check()
        self._waits.add(wait)
        if not self._timer or wait.deadline < self._due:
            self._set_timer(wait.deadline)

    def _remove(self, wait: Wait) -> None:
        self._check()
        self._waits.remove(wait)

    def _set_timer(self, deadline: float) -> None:
        if self._timer:
            self._timer.cancel()
        now = time.monotonic()
        delay = min(max(deadline - now, SHORTEST_INTERVAL), CHECK_INTERVAL)
        self._due = now + delay
        self._timer = asyncio.get_running_loop().call_later(delay, self._tick)

    def _tick(self) -> None:
        self._timer = None
        self._check()
        for wait in self._waits:
            if wait.deadline <= self._checked_at[1]:
                wait._end_in(0, has_slept=False)
        if self._waits:
            self._set_timer(min(wait.deadline for wait in self._waits))

    def _check(self) -> None:
        wall_time, running_time = self._checked_at
        self._checked_at = time.time(), time.monotonic()
        expected = CHECK_INTERVAL if self._waits else self._checked_at[1] - running_time
        if self._checked_at[0] - wall_time - expected < SHORTEST_SLEEP:
            return
        self.wakes += 1
        for wait in self._waits:
            wait.note_sleep()
