"""Keeps a map equal to the current values under a filter."""

import asyncio
import collections
import dataclasses
import random
import weakref
from collections.abc import AsyncIterator, Callable, ItemsView, Iterator, Mapping, ValuesView
from typing import Any

from ._callbacks import tell
from ._errors import AddressError, InvalidValueError
from ._rooms import too_large
from ._messages import Message
from ._connection import Connection, ConnectionState, Event, ReconnectError
from ._transport import Credentials, Transport, closed_error, log
from ._updating import decoded

RELOAD_PAUSE = 0.25  # seconds before a reload, and up to as much again at random


@dataclasses.dataclass(frozen=True, slots=True)
class Change:
    """The value of a topic is new, has changed, or is gone."""

    topic: str
    value: Any
    """`None` if the value is gone, or cannot be decoded."""
    message: Message | None
    """The message that has set the value. `None` if the value is gone."""
    error: InvalidValueError | None = None
    """Why `decode` has not accepted the value."""


class _Values:
    """The newest message of each topic that has a value, with the time at which it expires."""

    def __init__(self, filter: str, max_bytes: int) -> None:
        self.entries: dict[str, tuple[Message, float | None]] = {}
        self._filter = filter
        self._max_bytes = max_bytes
        self._size = 0

    def apply(self, message: Message, now: float) -> bool:
        """Returns whether the message concerns its topic's value."""
        if not message.retain and not message._ends_value:
            return False
        self.remove(message.topic)
        if message.retain:
            self._size += message._size
            if self._size > self._max_bytes:
                raise too_large(self._filter, self._max_bytes)
            self.entries[message.topic] = message, None if message.ttl is None else now + message.ttl
        return True

    def remove(self, topic: str) -> None:
        if entry := self.entries.pop(topic, None):
            self._size -= entry[0]._size


class _Reader:
    """The topics whose changes an iteration has not yielded yet, each with whether the iteration knows a value of it."""

    def __init__(self, topics: Mapping[str, object]) -> None:
        # A plain dictionary finds its first key by skipping all that were deleted, which is quadratic for a queue.
        self.unread = collections.OrderedDict.fromkeys(topics, False)
        self.has_news = asyncio.Event()


class _ListedTopic(str):
    """A key from iterating a state, with the value that it had then.

    `dict(state)` and `for topic in state: state[topic]` first get a key, and then ask for its value. Another thread or task can remove the
    value in between. This key then still finds it, whereas a plain string raises `KeyError`.
    """

    __slots__ = ("state", "value")
    state: "AsyncState"
    value: Any

    def __reduce__(self) -> tuple[type[str], tuple[str]]:
        return str, (str(self),)


class AsyncState(Mapping[str, Any]):
    """A read-only dictionary from each topic to its current value. It keeps itself equal to the node's, until you close it."""

    def __init__(
        self,
        transport: Transport,
        filter: str,
        decode: Callable[[Any], Any] | None,
        max_bytes: int,
        on_complete: Callable[[bool], object] | None,
        connection: Connection,
        gives_up: bool = False,
    ) -> None:
        self._gives_up = gives_up
        self._transport = transport
        self._filter = filter
        self._decode = decode
        self._max_bytes = max_bytes
        self._on_complete = on_complete
        self._connection = connection
        self._values = _Values(filter, max_bytes)
        self._loading: _Values | None = None  # replaces the values when it is complete
        self._cursor = ""  # empty if the values must be loaded
        self._wakes = 0  # of the machine, when the last load began
        self._shown: dict[str, Change] = {}
        self._count = 0  # of the shown values without an error
        self._timers: dict[str, asyncio.TimerHandle] = {}
        self._readers: weakref.WeakSet[_Reader] = weakref.WeakSet()
        self._is_complete = False
        self._is_outdated = False  # A gap has come during the load, so another load follows.
        self._error: BaseException | None = None
        self._loaded: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._task = transport.spawn(self._run())
        self._task.add_done_callback(self._end)

    def __getitem__(self, topic: str) -> Any:
        shown = self._shown.get(topic)
        if shown and not shown.error:
            return shown.value
        if isinstance(topic, _ListedTopic) and topic.state is self:
            return topic.value
        raise KeyError(topic) from (shown.error if shown else None)

    def __contains__(self, topic: Any) -> bool:
        shown = self._shown.get(topic)
        return shown is not None and not shown.error

    def get(self, topic: str, default: Any = None) -> Any:
        shown = self._shown.get(topic)
        return shown.value if shown and not shown.error else default

    def __iter__(self) -> Iterator[str]:
        for topic, value in self.snapshot().items():
            listed = _ListedTopic(topic)
            listed.state, listed.value = self, value
            yield listed

    def __len__(self) -> int:
        return self._count

    def __repr__(self) -> str:
        return repr(self.snapshot())

    def items(self) -> ItemsView[str, Any]:
        return self.snapshot().items()

    def values(self) -> ValuesView[Any]:
        return self.snapshot().values()

    def snapshot(self) -> dict[str, Any]:
        """Returns a copy of the values, which does not change any more."""
        return {topic: shown.value for topic, shown in self._shown.copy().items() if not shown.error}

    @property
    def errors(self) -> dict[str, InvalidValueError]:
        """The topics whose values `decode` has not accepted. They are not in the dictionary."""
        return {topic: shown.error for topic, shown in self._shown.copy().items() if shown.error}

    @property
    def is_complete(self) -> bool:
        """`False` while the values are loaded again, as after a gap, and when the state has ended. An outage shows in `connection_state`."""
        return self._is_complete

    @property
    def connection_state(self) -> ConnectionState:
        return self._connection.state

    @property
    def error(self) -> BaseException | None:
        """Why the state has ended by itself, for example `ForbiddenError`."""
        return self._error

    async def changes(self) -> AsyncIterator[Change]:
        """Yields every present value, and then each change. A slow reader gets only the newest change of each topic.

        The iteration ends when the state is closed, and raises `error` if the state has ended by itself.
        """
        reader = _Reader(self._shown)
        self._readers.add(reader)
        while reader.unread or not self._task.done():
            while reader.unread:
                topic, _ = reader.unread.popitem(last=False)
                yield self._shown.get(topic) or Change(topic, None, None)
            reader.has_news.clear()
            if not self._task.done():
                await reader.has_news.wait()
        if not self._task.cancelled():
            self._task.result()

    async def aclose(self) -> None:
        """Stops following the node. The values stay as they are."""
        self._task.cancel()
        await asyncio.wait([self._task])

    async def __aenter__(self) -> "AsyncState":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def _wait_until_loaded(self) -> None:
        try:
            await self._loaded
        except BaseException:
            self._task.cancel()
            raise

    def _end(self, task: asyncio.Task[None]) -> None:
        self._error = None if task.cancelled() else task.exception()
        if not self._loaded.done():
            self._loaded.set_exception(self._error or closed_error())
        elif self._error and not self._readers:
            log.warning("The state of '%s' has ended: %s", self._filter, self._error)
        for timer in self._timers.values():
            timer.cancel()
        self._set_complete(False)
        self._connection.enter("closed")
        for reader in self._readers:
            reader.has_news.set()

    async def _run(self) -> None:
        connection = self._connection
        while True:
            cursor = self._cursor
            try:
                await self._open()
                failure = await connection.read(self._handle)
            finally:
                connection.close()
            if self._loading and not connection.has_caught_up:
                self._cursor = ""  # A stream does not say which values it has not sent yet.
            await connection.recover(failure, has_progressed=not self._loading and self._cursor != cursor)
            if self._has_slept:
                self._forget_cursor()
            if not self._cursor:
                await asyncio.sleep(RELOAD_PAUSE * random.uniform(1, 2))

    async def _open(self) -> None:
        async def attempt(url: str, credentials: Credentials) -> None:
            if not await self._connection.open(
                url, credentials, [self._filter], {"notify": ["live", "stale"], **start}
            ):
                raise AddressError(f"{url} has refused to follow '{self._filter}'. Upgrade the node.")

        start: dict[str, object] = {"cursor": self._cursor} if self._cursor else {"retained": True}
        if not self._cursor:
            self._loading, self._wakes = _Values(self._filter, self._max_bytes), self._transport.wakes
            self._is_outdated = False
        await self._transport.retry(
            attempt, [self._filter], forever=not self._gives_up, on_failure=self._connection.fail
        )

    @property
    def _has_slept(self) -> bool:
        """The loop's clock stands still while the machine sleeps, so the times to live would be too long afterwards."""
        return self._transport.wakes > self._wakes

    def _forget_cursor(self) -> None:
        """The values may have changed in a way that no message shows."""
        self._cursor = ""
        self._set_complete(False)
        if self._connection.state == "live":
            self._connection.enter("catching-up")

    def _handle(self, event: Event) -> None:
        if event.notice in ("tidings.gap", "tidings.stale") or self._has_slept:
            self._is_outdated = True
        if event.notice == "tidings.live" and self._loading:
            self._values, self._loading = self._loading, None
            self._show([*self._shown, *self._values.entries])
            self._set_complete(not self._is_outdated)
            # The result of `values` cannot say that it is incomplete, so that call waits for the next load.
            if not self._loaded.done() and (self._is_complete or not self._gives_up):
                self._loaded.set_result(None)
        elif event.message:
            has_changed = (self._loading or self._values).apply(event.message, asyncio.get_running_loop().time())
            if has_changed and not self._loading:
                self._show([event.message.topic])
        # A load is finished first. Otherwise a row of notices would keep all changes from the application.
        if self._is_outdated and not self._loading:
            self._forget_cursor()
            raise ReconnectError
        self._cursor = event.id or self._cursor

    def _show(self, topics: list[str]) -> None:
        """Makes the dictionary equal to the values for these topics, and tells the readers of the differences."""
        loop = asyncio.get_running_loop()
        # Another thread that reads the dictionary must not see half of a reload.
        shown = self._shown.copy() if len(topics) >= len(self._shown) else self._shown
        count = self._count
        for topic in dict.fromkeys(topics):
            if timer := self._timers.pop(topic, None):
                timer.cancel()
            message, expiry = self._values.entries.get(topic, (None, None))
            if expiry is not None:
                self._timers[topic] = loop.call_at(expiry, self._expire, topic)
            old = shown[topic].message if topic in shown else None
            if _identity(old) == _identity(message):
                continue
            count -= old is not None and not shown[topic].error
            if message:
                shown[topic] = self._decoded(message)
                count += not shown[topic].error
            else:
                del shown[topic]
            for reader in self._readers:
                if not reader.unread.setdefault(topic, old is not None) and not message:
                    del reader.unread[topic]  # The value has come and gone unseen.
                reader.has_news.set()
        self._shown, self._count = shown, count

    def _expire(self, topic: str) -> None:
        self._values.remove(topic)
        self._show([topic])

    def _decoded(self, message: Message) -> Change:
        try:
            return Change(message.topic, decoded(message, self._decode), message)
        except InvalidValueError as error:
            return Change(message.topic, None, message, error)

    def _set_complete(self, is_complete: bool) -> None:
        if is_complete != self._is_complete:
            self._is_complete = is_complete
            tell("on_complete", self._on_complete, is_complete)


def _identity(message: Message | None) -> object:
    """After a restore, another message can have the same position."""
    return message and (message.position, message.time, message.data)
