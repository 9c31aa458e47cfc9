"""Keeps a map equal to the current values under a filter."""

import asyncio
import dataclasses
import random
import weakref
from collections.abc import AsyncIterator, Callable, ItemsView, Iterator, Mapping, ValuesView
from typing import Any

from ._callbacks import tell
from ._errors import InvalidValueError, TidingsError
from ._joining import too_large
from ._messages import CLEARED, Message, Page, decode_page
from ._polling import EVENTS_PER_POLL, WAIT, Connection, ConnectionState
from ._transport import Transport, log

RELOAD_PAUSE = 0.25  # seconds before a reload, and up to as much again at random. Deleting many topics asks for many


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
        if not message.retain and message.type != CLEARED:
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
        self.unread = dict.fromkeys(topics, False)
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
    ) -> None:
        self._transport = transport
        self._filter = filter
        self._decode = decode
        self._max_bytes = max_bytes
        self._on_complete = on_complete
        self._connection = connection
        self._values = _Values(filter, max_bytes)
        self._shown: dict[str, Change] = {}
        self._timers: dict[str, asyncio.TimerHandle] = {}
        self._readers: weakref.WeakSet[_Reader] = weakref.WeakSet()
        self._is_complete = False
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
        return len(self.snapshot() if self._decode else self._shown)  # Only `decode` can reject a value.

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
                topic = next(iter(reader.unread))
                del reader.unread[topic]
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
            self._loaded.set_exception(self._error or TidingsError("The client is closed. Create a new one."))
        elif self._error and not self._readers:
            log.warning("The state of '%s' has ended: %s", self._filter, self._error)
        for timer in self._timers.values():
            timer.cancel()
        self._set_complete(False)
        self._connection.set("closed")
        for reader in self._readers:
            reader.has_news.set()

    async def _run(self) -> None:
        while True:
            await self._load_and_follow()
            self._set_complete(False)
            self._connection.set("catching-up")
            await asyncio.sleep(RELOAD_PAUSE * random.uniform(1, 2))

    async def _load_and_follow(self) -> None:
        """Returns when the values may have changed in a way that no message shows."""
        loop = asyncio.get_running_loop()
        values = _Values(self._filter, self._max_bytes)
        # The loop's clock stands still while the machine sleeps, so the times to live would be too long afterwards.
        wakes = self._transport.wakes
        cursor = None
        while True:
            page = await self._poll(cursor)
            if page.is_stale or (cursor and page.gap) or self._transport.wakes > wakes:
                return
            cursor = page.cursor
            changed = [message.topic for message in page.messages if values.apply(message, loop.time())]
            if values is self._values:
                self._show(changed)
            elif page.is_live:
                self._values = values
                self._show([*self._shown, *values.entries])
                self._set_complete(True)
                if not self._loaded.done():
                    self._loaded.set_result(None)
            self._connection.set("live" if page.is_live else "catching-up")

    async def _poll(self, cursor: str | None) -> Page:
        def on_failure() -> None:
            self._connection.set("connecting")
            query["wait"] = 0  # A response without a wait shows at once that the connection is back.

        wait = WAIT if cursor and self._connection.state == "live" else 0
        query: dict[str, object] = {
            "topics": [self._filter],
            "notify": ["live", "stale"],
            "limit": EVENTS_PER_POLL,
            "wait": wait,
        }
        if cursor:
            query["cursor"] = cursor
        else:
            query["retained"] = True
        return await self._transport.request(
            "POST",
            "/v1/events",
            decode_page,
            body=query,
            topics=[self._filter],
            wait=wait,
            forever=self._loaded.done(),
            takes_turns=not wait,
            on_failure=on_failure,
        )

    def _show(self, topics: list[str]) -> None:
        """Makes the dictionary equal to the values for these topics, and tells the readers of the differences."""
        loop = asyncio.get_running_loop()
        # Another thread that reads the dictionary must not see half of a reload.
        shown = self._shown.copy() if len(topics) >= len(self._shown) else self._shown
        for topic in dict.fromkeys(topics):
            if timer := self._timers.pop(topic, None):
                timer.cancel()
            message, expiry = self._values.entries.get(topic, (None, None))
            if expiry is not None:
                self._timers[topic] = loop.call_at(expiry, self._expire, topic)
            old = shown[topic].message if topic in shown else None
            if _identity(old) == _identity(message):
                continue
            if message:
                shown[topic] = self._decoded(message)
            else:
                del shown[topic]
            for reader in self._readers:
                if not reader.unread.setdefault(topic, old is not None) and not message:
                    del reader.unread[topic]  # The value has come and gone unseen.
                reader.has_news.set()
        self._shown = shown

    def _expire(self, topic: str) -> None:
        self._values.remove(topic)
        self._show([topic])

    def _decoded(self, message: Message) -> Change:
        try:
            return Change(message.topic, self._decode(message.data) if self._decode else message.data, message)
        except Exception as cause:
            error = InvalidValueError(f"The value of '{message.topic}' cannot be decoded: {cause!r}.")
            error.__cause__ = cause
            return Change(message.topic, None, message, error)

    def _set_complete(self, is_complete: bool) -> None:
        if is_complete != self._is_complete:
            self._is_complete = is_complete
            tell("on_complete", self._on_complete, is_complete)


def _identity(message: Message | None) -> object:
    """After a restore, another message can have the same position."""
    return message and (message.position, message.time, message.data)
