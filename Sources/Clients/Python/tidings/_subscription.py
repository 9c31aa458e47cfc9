"""Reads messages with polls.

A subscription causes requests only while the application waits for its next item. So one that is no longer iterated holds no connection and needs no cleanup.
"""

import asyncio
import collections
import dataclasses
import time
import urllib.parse
import weakref
from collections.abc import Callable, Sequence

from ._errors import ForbiddenError, InvalidRequestError
from ._messages import CLOSED, Gap, Message, Snapshot, split_notes, with_cursors
from ._polling import Inbox, Poller

RECENT = (
    1  # seconds after catching up in which a subscription can join a shared poll, which has to go back to its cursor
)
FULL_EVENTS = 1_000  # a node ends a response after this many events, unless the poll has a higher limit
LARGE_PAGE = 262_144  # bytes. A node also ends a response before the event that would exceed 1 MiB, so this one or the next is large

OnRefused = Callable[[str, ForbiddenError], object]


class AsyncSubscription:
    """Yields each message once and in order, through disconnects. It ends when all its topics are closed.

    Use it from one task at a time. Cancelling that task loses no item.
    """

    def __init__(
        self,
        poller: Poller,
        filters: list[str],
        consumer: str | None = None,
        include_closed: bool = False,
        timeout: float | None = None,
        newest: bool = False,
        on_refused: OnRefused | None = None,
    ) -> None:
        if on_refused and consumer is not None:
            raise InvalidRequestError(
                "A consumer cannot skip a topic that is refused. Pass either consumer or on_refused."
            )
        self.cursor = ""
        """Subscribe with this cursor to continue after the last item that this subscription has returned."""
        self._poller = poller
        self._consumer = consumer
        self._include_closed = include_closed
        self._timeout = timeout
        self._on_refused = on_refused
        self._refusals: collections.deque[tuple[str, ForbiddenError]] = collections.deque()
        self._inbox = Inbox(list(dict.fromkeys(filters)), newest)
        self._was_short = False
        self._seen = Snapshot("")
        self._lock = asyncio.Lock()
        weakref.finalize(self, setattr, self._inbox, "is_abandoned", True)

    def __aiter__(self) -> "AsyncSubscription":
        return self

    async def __anext__(self) -> Message | Gap:
        while self._must_wait():
            await self._fill()
        if not self._has_item():
            raise StopAsyncIteration
        return self._pop()

    async def ack(self, item: Message | Gap) -> None:
        """Acknowledges this item and all earlier ones, so that the consumer does not deliver them again."""
        if self._consumer is None:
            raise ValueError("Only a consumer can acknowledge. Subscribe with consumer=NAME.")
        path = f"/v1/consumers/{urllib.parse.quote(self._consumer)}/ack"
        await self._poller.transport.request(
            "POST",
            path,
            lambda response: str(response.json()["cursor"]),
            body={"cursor": item.cursor},
            topics=self._inbox.filters,
        )

    async def _start(self, start: dict[str, object], added: Sequence[str] = ()) -> None:
        # Only the first request names the consumer. The node would answer the others from the last acknowledgement again.
        consumer = {} if self._consumer is None else {"consumer": self._consumer, "ack": "explicit"}
        self.cursor = str(start.get("cursor") or "")
        self._seen = Snapshot(self.cursor)
        while True:
            # A filter may have been refused meanwhile.
            kept = [filter for filter in added if filter in self._inbox.filters]
            try:
                return await self._poll({**start, **consumer, **({"added": kept} if kept else {})}, forever=False)
            except ForbiddenError as error:
                if not await self._drop_refused(error, forever=False):
                    raise

    def _must_wait(self) -> bool:
        """Also reports the refusals. This runs on the application's thread, where `on_refused` can use a plain client without a deadlock."""
        while self._on_refused and self._refusals:
            self._on_refused(*self._refusals.popleft())
        return not self._has_item() and not self._inbox.is_closed

    async def _fill(self) -> None:
        """Waits until there is an item or a refusal to report, or until none can follow."""
        inbox = self._inbox
        try:
            async with asyncio.timeout(self._timeout), self._lock:
                while not self._has_item() and not inbox.is_closed and not self._refusals:
                    try:
                        await self._advance()
                    except ForbiddenError as error:
                        if not await self._drop_refused(error, forever=True):
                            raise
        except TimeoutError:
            # The cursor of a quiet subscription moves as well, so that retention does not pass it.
            if inbox.poll and not inbox.items:
                inbox.poll.settle(inbox)
                self.cursor = self._seen.add_to(inbox.end)
            raise TimeoutError(
                f"No message has arrived on {', '.join(inbox.filters)} within {self._timeout} s."
            ) from None

    async def _advance(self) -> None:
        inbox = self._inbox
        if inbox.poll:
            await inbox.poll.wait(inbox)
        elif time.monotonic() - inbox.caught_up_at < RECENT:
            self._poller.join(inbox)
        else:
            await self._poll({"cursor": self._seen.add_to(inbox.end)}, forever=True)

    async def _drop_refused(self, error: ForbiddenError, forever: bool) -> bool:
        """Removes the filters that are refused, except for the last one, and returns whether there were any."""
        filters = self._inbox.filters
        if not self._on_refused or len(filters) == 1:
            return False
        listed = {filter: _refusal_of(filter, error) for filter in filters if filter in error.topics}
        refusals = listed or await self._poller.try_each(filters, forever)
        dropped = list(refusals)[: len(filters) - 1]
        for filter in dropped:
            filters.remove(filter)
            self._refusals.append((filter, refusals[filter]))
        return bool(dropped)

    def _has_item(self) -> bool:
        items = self._inbox.items
        while (
            items
            and isinstance(first := items[0], Message)
            and (self._seen.has(first) or (first.type == CLOSED and not self._include_closed))
        ):
            self._pop()
        return bool(items)

    def _pop(self) -> Message | Gap:
        item = self._inbox.items.popleft()
        self.cursor = self._seen.add_to(item.cursor)
        return item if self.cursor == item.cursor else dataclasses.replace(item, cursor=self.cursor)

    async def _poll(self, parameters: dict[str, object], forever: bool) -> None:
        inbox = self._inbox
        page = await self._poller.request(inbox.filters, {"newest": inbox.newest, **parameters}, forever=forever)
        start, messages = with_cursors(page.messages, page.cursor, page.origins)
        if page.gap:
            inbox.items.append(dataclasses.replace(page.gap, cursor=start))
        else:  # The cursor must not pass a gap that the application has not seen.
            self.cursor = start
        inbox.items.extend(messages)
        inbox.end = page.cursor
        inbox.notes = split_notes(page.cursor)[1]
        inbox.last_split = max(page.origins, default=0)
        inbox.is_closed = page.is_closed
        # A busy topic never has an empty response. Two short ones in a row show as well that the end of the log is near.
        is_short = len(page.messages) < FULL_EVENTS and page.size < LARGE_PAGE and "~values:" not in page.cursor
        if is_short and (self._was_short or not page.messages):
            inbox.caught_up_at = time.monotonic()
        self._was_short = is_short


def _refusal_of(filter: str, refusal: ForbiddenError) -> ForbiddenError:
    """The text of the node's refusal is only about the first of its filters."""
    if len(refusal.topics) == 1:
        return refusal
    error = ForbiddenError(
        f"You may not subscribe to '{filter}'. Check the topic, the token and the node's access rules."
    )
    error.status, error.topics = 403, (filter,)
    return error
