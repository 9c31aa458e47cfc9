"""A subscription as the application sees it."""

import asyncio
import contextlib
import dataclasses
import functools
import urllib.parse
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence

from ._connection import Connection, ConnectionState, OnConnectionState
from ._errors import ForbiddenError, InvalidRequestError
from ._messages import Gap, Message
from ._reader import Reader
from ._rooms import Options, Rooms
from ._transport import Transport, log

OnRefused = Callable[[str, ForbiddenError], object]


class AsyncSubscription:
    """Yields each message once and in order, through disconnects. It ends when all its topics are closed.

    Iterate it from one task at a time; any task can call `add` and `remove`. Cancelling the iteration loses no item.
    It has one connection, which it closes when you leave the loop. A later loop continues with the next item.
    """

    def __init__(
        self,
        transport: Transport,
        reader: Reader,
        consumer: str | None,
        timeout: float | None,
        on_refused: OnRefused | None,
    ) -> None:
        self._transport = transport
        self._reader = reader
        self._rooms = reader.rooms
        self._consumer = consumer
        self._timeout = timeout
        self._on_refused = on_refused
        self._is_closed = False
        self._soon = functools.partial(_call_soon, asyncio.get_running_loop())
        weakref.finalize(self, self._soon, reader.finish).atexit = False

    def __aiter__(self) -> AsyncIterator[Message | Gap]:
        return _Loop(self)

    async def __anext__(self) -> Message | Gap:
        while not (item := self._take()):
            if self._has_ended():
                raise StopAsyncIteration
            await self._fill()
        return item

    async def __aenter__(self) -> "AsyncSubscription":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def aclose(self) -> None:
        """Ends the subscription and its iteration. Dropping the last reference to it does the same."""
        self._is_closed = True
        self._reader.finish()

    @property
    def cursor(self) -> str:
        """Subscribe with this cursor to continue after the last item that this subscription has returned."""
        return self._rooms.inbox.cursor

    @property
    def filters(self) -> list[str]:
        """The filters that the subscription has now, without those whose `add` has not finished."""
        return self._rooms.joined_filters

    @property
    def connection_state(self) -> ConnectionState:
        return self._reader.connection.state

    async def add(self, filter: str, *, last: int | None = None, retained: bool = False) -> str:
        """Adds a filter, which starts with new messages, its `last` messages, or its current values. The other filters miss nothing.

        It returns when the filter has started, with the cursor for `history(up_to=…)`. If it raises, the other filters continue.
        From now on, the subscription does not end by itself: `on_refused` is told of a filter that it loses, or else the log.
        """
        if self._consumer is not None:
            raise InvalidRequestError("The topics of a consumer are fixed. Use another subscription for this filter.")
        self._transport.check_open()
        return await self._reader.add(filter, {"last": last, "retained": retained})

    def remove(self, filter: str) -> None:
        """Removes a filter at once. The subscription yields no further message that only this filter matches."""
        if self._consumer is not None:
            raise InvalidRequestError("The topics of a consumer are fixed. Use a subscription without a consumer.")
        self._reader.remove(filter)

    async def ack(self, item: Message | Gap) -> None:
        """Acknowledges this item and all earlier ones, so that the consumer does not deliver them again."""
        if self._consumer is None:
            raise ValueError("Only a consumer can acknowledge. Subscribe with consumer=NAME.")
        path = f"/v1/consumers/{urllib.parse.quote(self._consumer)}/ack"
        await self._transport.request(
            "POST",
            path,
            lambda response: str(response.json()["cursor"]),
            body={"cursor": item.cursor},
            topics=self.filters,
        )

    # These three run on the application's thread, where `on_refused` can use a plain client without a deadlock.

    def _take(self) -> Message | Gap | None:
        while not self._is_closed and (item := self._rooms.inbox.take()):
            content = item.content
            if not isinstance(content, ForbiddenError):
                return content if content.cursor == item.cursor else dataclasses.replace(content, cursor=item.cursor)
            if self._on_refused:
                self._on_refused(content.topics[0], content)
            else:
                log.warning("The subscription continues without '%s'. %s", content.topics[0], content)
        return None

    def _has_ended(self) -> bool:
        """Raises the error that has ended the subscription, after its last item."""
        if self._is_closed:
            return True
        has_ended = self._rooms.is_finished and self._rooms.inbox.is_empty
        if has_ended and self._rooms.error:
            raise self._rooms.error
        return has_ended

    def _leave_loop(self) -> None:
        self._soon(self._reader.pause)

    async def _fill(self) -> None:
        """Waits until there is an item, or until none can follow."""
        if self._timeout is None:
            return await self._reader.wait_for_item()
        try:
            async with asyncio.timeout(self._timeout):
                await self._reader.wait_for_item()
        except TimeoutError:
            raise TimeoutError(
                f"No message has arrived on {', '.join(self.filters)} within {self._timeout} s."
            ) from None


class _Loop:
    """Python tells an iterator nothing of a `break`, but it drops the iterator."""

    def __init__(self, subscription: AsyncSubscription) -> None:
        self._subscription = subscription

    def __aiter__(self) -> "_Loop":
        return self

    def __anext__(self) -> Awaitable[Message | Gap]:
        return self._subscription.__anext__()

    def __del__(self) -> None:
        self._subscription._leave_loop()


async def subscribe(
    transport: Transport,
    filters: list[str],
    start: Mapping[str, object],
    *,
    added: Sequence[str] = (),
    consumer: str | None = None,
    include_closed: bool = False,
    timeout: float | None = None,
    newest: bool = False,
    deletions: bool = False,
    on_refused: OnRefused | None = None,
    on_connection_state: OnConnectionState | None = None,
) -> AsyncSubscription:
    transport.check_open()
    if consumer is not None:
        if on_refused:
            raise InvalidRequestError(
                "A consumer cannot skip a topic that is refused. Pass either consumer or on_refused."
            )
        if not filters:
            raise InvalidRequestError("A consumer needs its topics. Pass them as the filters.")
        # A poll creates the consumer, because its stream does not say when it exists.
        named = {"consumer": consumer, "ack": "explicit"}
        query = {"topics": filters, "limit": 1, "newest": newest, **start, **named}
        await transport.request(
            "POST", "/v1/events", lambda each: str(each.json()["cursor"]), body=query, topics=filters, forever=True
        )
        start = named
    options = Options(start, newest, include_closed, consumer is not None, on_refused is not None, deletions)
    rooms = Rooms(filters, set(added), str(start.get("cursor") or ""), options)
    reader = Reader(transport, rooms, Connection(transport, on_connection_state))
    try:
        await reader.wait_for_start()
    except BaseException:
        reader.finish()
        raise
    return AsyncSubscription(transport, reader, consumer, timeout, on_refused)


def _call_soon(loop: asyncio.AbstractEventLoop, function: Callable[[], None]) -> None:
    """An object can be dropped on any thread, and after the end of its event loop."""
    with contextlib.suppress(RuntimeError):
        loop.call_soon_threadsafe(function)
