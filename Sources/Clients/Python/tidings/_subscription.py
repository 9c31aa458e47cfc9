"""Reads messages with polls.

A subscription causes requests only while the application waits for its next item. So one that is no longer iterated holds no connection and needs no cleanup.

The inbox has one cursor for its filters. A filter that was just added, or that waits for its grant, is set aside with a cursor of its own. When the
application next waits, one request brings both cursors to the same place, and the filter joins the inbox.
"""

import asyncio
import collections
import dataclasses
import math
import threading
import time
import urllib.parse
import weakref
from collections.abc import Callable, Mapping, Sequence

from ._errors import AuthenticationError, ForbiddenError, InvalidRequestError, RemovedError, TidingsError
from ._filters import matches
from ._joining import Joiner
from ._messages import CLOSED, Gap, Message, Page, Snapshot, split_notes, with_cursors
from ._polling import MAX_FILTERS, Connection, ConnectionState, Inbox, OnConnectionState, Poller, all_of
from ._transport import MissingGrantsError, log

RECENT = (
    1  # seconds after catching up in which a subscription can join a shared poll, which has to go back to its cursor
)
FULL_EVENTS = 1_000  # a node ends a response after this many events, unless the poll has a higher limit
LARGE_PAGE = 262_144  # bytes. A node also ends a response before the event that would exceed 1 MiB, so this one or the next is large

OnRefused = Callable[[str, ForbiddenError], object]


@dataclasses.dataclass(slots=True)
class _Aside:
    """A filter that is not in the inbox."""

    cursor: str
    waiting: asyncio.Task[None] | None = None
    """Runs until the filter has a grant that a node accepts."""
    is_far_behind: bool = False
    """Whether the filter must first read alone, because a node sends at most 4 MiB to a filter that joins."""


class AsyncSubscription:
    """Yields each message once and in order, through disconnects. It ends when all its topics are closed.

    Iterate it from one task at a time; any task can call `add` and `remove`. Cancelling the iteration loses no item.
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
        on_connection_state: OnConnectionState | None = None,
    ) -> None:
        if on_refused and consumer is not None:
            raise InvalidRequestError(
                "A consumer cannot skip a topic that is refused. Pass either consumer or on_refused."
            )
        self.cursor = ""
        """Subscribe with this cursor to continue after the last item that this subscription has returned."""
        self._poller = poller
        self._joiner = Joiner(poller.transport)
        self._consumer = consumer
        self._include_closed = include_closed
        self._timeout = timeout
        self._on_refused = on_refused
        self._refusals: collections.deque[tuple[str, ForbiddenError]] = collections.deque()
        self._inbox = Inbox(list(dict.fromkeys(filters)), newest, Connection(on_connection_state))
        self._adding: dict[str, asyncio.Task[str]] = {}
        self._aside: dict[str, _Aside] = {}
        self._is_open_ended = not filters and consumer is None
        self._failure: Exception | None = None
        self._changes = 0  # of the filters. A response to a request from before a change is not used
        self._has_changed = asyncio.Event()
        self._was_short = False
        self._seen = Snapshot("")
        self._lock = asyncio.Lock()
        self._items_lock = threading.Lock()  # A plain subscription takes its items on another thread.
        poller.connections.add(self._inbox.connection)
        weakref.finalize(self, setattr, self._inbox, "is_abandoned", True)

    def __aiter__(self) -> "AsyncSubscription":
        return self

    async def __anext__(self) -> Message | Gap:
        while not (item := self._take()):
            if self._has_ended:
                raise StopAsyncIteration
            await self._fill()
        return item

    @property
    def filters(self) -> list[str]:
        """The filters that the subscription has now, without those whose `add` has not finished."""
        return [*self._inbox.filters, *self._aside]

    @property
    def connection_state(self) -> ConnectionState:
        """What the last request has shown. A subscription makes requests only while you wait for an item."""
        return self._inbox.connection.state

    async def add(self, filter: str, *, last: int | None = None, retained: bool = False) -> str:
        """Adds a filter, which starts with new messages, its `last` messages, or its current values. The other filters miss nothing.

        It returns when the filter has started, with the cursor for `history(up_to=…)`. If it raises, the other filters continue.
        From now on, the subscription does not end by itself: `on_refused` is told of a filter that it loses, or else the log.
        """
        if self._consumer is not None:
            raise InvalidRequestError("The topics of a consumer are fixed. Use another subscription for this filter.")
        if self._has_ended:
            raise InvalidRequestError("The subscription has ended. Start a new one.")
        self._is_open_ended = True
        if filter in self._aside:
            return self._aside[filter].cursor
        if filter in self._inbox.filters:
            return self._settled_end()
        if filter not in self._adding:
            if len(self._inbox.filters) + len(self._aside) + len(self._adding) >= MAX_FILTERS:
                raise InvalidRequestError(f"A subscription can have {MAX_FILTERS:,} filters. Use a second one.")
            self._adding[filter] = self._poller.transport.spawn(self._add(filter, {"last": last, "retained": retained}))
        adding = self._adding[filter]
        try:
            await asyncio.wait([adding])
        except asyncio.CancelledError:
            if not adding.cancelling():  # Otherwise it is removed already, and may have been added again.
                self.remove(filter)
            raise
        if adding.cancelled():
            self._poller.transport.check_open()
            raise RemovedError(f"The filter '{filter}' was removed before it had started.")
        return adding.result()

    def remove(self, filter: str) -> None:
        """Removes a filter at once, without a request. The subscription yields no further message that only this filter matches."""
        if self._consumer is not None:
            raise InvalidRequestError("The topics of a consumer are fixed. Use a subscription without a consumer.")
        self._is_open_ended |= not self._has_ended
        if adding := self._adding.pop(filter, None):
            adding.cancel()
        self._drop(filter)
        others = self.filters

        def is_wanted(item: Message | Gap) -> bool:
            if isinstance(item, Gap):
                return any(topic in others for topic in item.topics)
            return not matches(filter, item.topic) or any(matches(other, item.topic) for other in others)

        with self._items_lock:
            self._inbox.items = collections.deque(item for item in self._inbox.items if is_wanted(item))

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
        inbox = self._inbox
        # Only the first request names the consumer. The node would answer the others from the last acknowledgement again.
        consumer = {} if self._consumer is None else {"consumer": self._consumer, "ack": "explicit"}
        self.cursor = str(start.get("cursor") or "")
        self._seen = Snapshot(self.cursor)
        new = [filter for filter in inbox.filters if filter in added and self.cursor and not consumer]
        for filter in new:
            inbox.filters.remove(filter)
        while inbox.filters or consumer:
            try:
                self._receive(await self._request(inbox.filters, {**start, **consumer}, has_started=False))
                break
            except ForbiddenError as error:
                self._lose_refused(error, keeps_one=not new)
            except MissingGrantsError as error:
                if refusal := await self._try_each(error.topics):
                    self._lose_refused(refusal, keeps_one=not new)
        failures = await asyncio.gather(*(self._add(filter, {}) for filter in new), return_exceptions=True)
        for filter, failure in zip(new, failures):
            if isinstance(failure, ForbiddenError) and self._on_refused and self.filters:
                self._refusals.append((filter, failure))
            elif isinstance(failure, BaseException):
                raise failure
        if not self.filters and not consumer:
            inbox.connection.set("live")

    async def _try_each(self, filters: list[str]) -> TidingsError | None:
        """Gets a definite answer for each of these filters. Returns an error that lists those which are refused."""
        results = await asyncio.gather(*(self._joiner.join(filter, {}) for filter in filters), return_exceptions=True)
        refusals: dict[str, TidingsError] = {}
        for filter, result in zip(filters, results):
            if isinstance(result, ForbiddenError):
                refusals[filter] = result
            elif isinstance(result, BaseException):
                raise result
        return all_of(refusals) if refusals else None

    # The items. These run on the application's thread, where `on_refused` can use a plain client without a deadlock.

    def _take(self) -> Message | Gap | None:
        while self._on_refused and self._refusals:
            self._on_refused(*self._refusals.popleft())
        with self._items_lock:
            while self._inbox.items:
                item = self._inbox.items.popleft()
                self._move_cursor(item.cursor)
                if isinstance(item, Gap) or not (
                    self._seen.has(item) or (item.type == CLOSED and not self._include_closed)
                ):
                    return item if self.cursor == item.cursor else dataclasses.replace(item, cursor=self.cursor)
        return None

    def _move_cursor(self, cursor: str) -> None:
        """The cursor must not pass the messages of a filter that is set aside."""
        if not self._aside:
            self.cursor = self._seen.add_to(cursor)

    @property
    def _has_ended(self) -> bool:
        return self._inbox.is_closed and not (self._inbox.items or self._aside or self._is_open_ended)

    # The requests

    async def _fill(self) -> None:
        """Waits until there is an item or a refusal to report, or until none can follow."""
        inbox = self._inbox
        try:
            async with asyncio.timeout(self._timeout), self._lock:
                while not (inbox.items or self._refusals or self._has_ended):
                    if self._failure:
                        raise self._failure
                    try:
                        await self._advance()
                    except MissingGrantsError as error:
                        self._set_aside(error.topics)
                    except (AuthenticationError, ForbiddenError) as error:
                        self._lose_refused(error, keeps_one=not self._is_open_ended)
        except TimeoutError:
            # The cursor of a quiet subscription moves as well, so that retention does not pass it.
            if inbox.poll and not inbox.items:
                self._move_cursor(self._settled_end())
            raise TimeoutError(
                f"No message has arrived on {', '.join(self.filters)} within {self._timeout} s."
            ) from None
        except TidingsError:
            inbox.connection.set("closed")
            raise

    async def _advance(self) -> None:
        inbox = self._inbox
        ready = next((aside for aside in self._aside.values() if not aside.waiting), None)
        if ready:
            await self._bring_in(ready)
        elif inbox.is_closed or not inbox.filters:
            await self._wait_for_change()
        elif inbox.poll:
            await inbox.poll.wait(inbox)
        elif time.monotonic() - inbox.caught_up_at < RECENT:
            self._poller.join(inbox)
        else:
            changes = self._changes
            page = await self._request(inbox.filters, {"cursor": self._seen.add_to(inbox.end)})
            if changes == self._changes:
                self._receive(page)

    async def _wait_for_change(self) -> None:
        self._has_changed.clear()
        self._inbox.connection.set("catching-up" if self._aside else "live")
        await self._poller.transport.run(self._has_changed.wait())

    async def _request(self, filters: list[str], parameters: Mapping[str, object], has_started: bool = True) -> Page:
        options: dict[str, object] = {"newest": self._inbox.newest, "skipRefused": self._consumer is None, **parameters}
        return await self._poller.request(list(filters), options, self._inbox.connection, has_started)

    def _receive(self, page: Page) -> None:
        inbox = self._inbox
        start, messages = with_cursors(page.messages, page.cursor, page.origins)
        if page.gap:
            inbox.items.append(dataclasses.replace(page.gap, cursor=start))
        else:  # The cursor must not pass a gap that the application has not seen.
            self._move_cursor(start)
        inbox.items.extend(messages)
        self._continue_after(page)

    def _continue_after(self, page: Page) -> None:
        inbox = self._inbox
        inbox.end = page.cursor
        inbox.notes = split_notes(page.cursor)[1]
        inbox.last_split = max(page.origins, default=0)
        inbox.is_closed = page.is_closed
        if page.is_closed and not (self._is_open_ended or self._aside):
            inbox.connection.set("closed")
        else:
            inbox.connection.set("live" if page.is_live or page.is_closed else "catching-up")
        # A busy topic never has an empty response. Two short ones in a row show as well that the end of the log is near.
        is_short = len(page.messages) < FULL_EVENTS and page.size < LARGE_PAGE and "~values:" not in page.cursor
        if is_short and (self._was_short or not page.messages):
            inbox.caught_up_at = time.monotonic()
        self._was_short = is_short

    def _settled_end(self) -> str:
        if self._inbox.poll:
            self._inbox.poll.settle(self._inbox)
        return self._inbox.end

    # The filters

    async def _add(self, filter: str, start: Mapping[str, object]) -> str:
        try:
            started = await self._joiner.join(filter, start)
        finally:
            if self._adding.get(filter) is asyncio.current_task():
                del self._adding[filter]
        self._aside[filter] = _Aside(started.cursor)
        self.cursor = self.cursor or ("" if started.items or self._inbox.items else started.cursor)
        self._inbox.items.extend(started.items)
        self._note_change()
        return started.cursor

    async def _bring_in(self, first: _Aside) -> None:
        """Takes one step to move the filters that were set aside at this cursor into the inbox."""
        inbox = self._inbox
        group = {
            filter: aside for filter, aside in self._aside.items() if aside.cursor == first.cursor and not aside.waiting
        }
        changes = self._changes
        if not inbox.filters:
            inbox.end, inbox.is_closed = first.cursor, False
            return self._keep(group)
        if first.is_far_behind:
            page = await self._request(list(group), {"cursor": self._seen.add_to(first.cursor)})
            if changes == self._changes:
                for aside in group.values():
                    aside.cursor, aside.is_far_behind = page.cursor, not (page.is_live or page.is_closed)
                inbox.items.extend(self._unseen(page.items))
            return
        both = {"cursor": self._seen.add_to(inbox.end), "added": list(group), "addedCursor": first.cursor}
        page = await self._request([*inbox.filters, *group], both)
        if changes != self._changes:
            return
        if any(isinstance(item, Gap) and item.reason == "truncated" for item in page.start):
            first.is_far_behind = True
        elif not page.has_started:
            self._receive(page)
        else:
            items = page.items + self._unseen(page.start)
            # These items have no common order, so only the last of them can move the cursor.
            cursors = [*[self.cursor] * (len(items) - 1), page.cursor]
            inbox.items.extend(dataclasses.replace(item, cursor=cursor) for item, cursor in zip(items, cursors))
            self._keep(group)
            if not items:
                self._move_cursor(page.cursor)
            self._continue_after(page)

    def _unseen(self, items: list[Message | Gap]) -> list[Message | Gap]:
        """Leaves out the messages that a filter of the inbox matches too, and therefore delivers."""
        wildcards = [filter for filter in self._inbox.filters if "+" in filter or "#" in filter]
        return [
            item
            for item in items
            if isinstance(item, Gap)
            or not (item.topic in self._inbox.filters or any(matches(filter, item.topic) for filter in wildcards))
        ]

    def _keep(self, group: Mapping[str, _Aside]) -> None:
        self._note_change()
        for filter in group:
            del self._aside[filter]
            self._inbox.filters.append(filter)

    def _set_aside(self, filters: list[str]) -> None:
        """Lets the other filters continue while these wait for their grants."""
        self._note_change()
        for filter in filters:
            if filter in self._inbox.filters:
                self._inbox.filters.remove(filter)
                self._aside[filter] = _Aside(self._inbox.end)
            if (aside := self._aside.get(filter)) and not aside.waiting:
                aside.waiting = self._poller.transport.spawn(self._wait_for_grant(filter, aside))

    async def _wait_for_grant(self, filter: str, aside: _Aside) -> None:
        try:
            await self._joiner.join(filter, {}, forever=True)
        except Exception as error:
            if self._is_open_ended or (
                self._on_refused and isinstance(error, ForbiddenError) and len(self.filters) > 1
            ):
                aside.waiting = None
                self._lose(filter, error)
            else:
                self._failure = error
        else:
            aside.waiting = None
        self._note_change()

    @property
    def _can_skip(self) -> bool:
        return self._is_open_ended or self._on_refused is not None

    def _lose_refused(self, error: TidingsError, keeps_one: bool) -> None:
        """Continues without the filters that are refused, or raises the error."""
        refused = {filter: each for filter, each in error._refusals.items() if each.status in (401, 403)}
        if isinstance(error, ForbiddenError):
            error.topics = tuple(refused) or error.topics
            refused = refused or dict.fromkeys(error.topics, error)
        lost = [filter for filter in self.filters if filter in refused]
        if keeps_one:
            lost = lost[: len(self.filters) - 1]
        if not self._can_skip or not (lost or (refused and not refused.keys() & set(self.filters))):
            raise error
        for filter in lost:
            self._lose(filter, refused[filter])

    def _lose(self, filter: str, cause: Exception) -> None:
        self._drop(filter)
        error = cause if isinstance(cause, ForbiddenError) else ForbiddenError(f"Cannot read '{filter}': {cause!r}.")
        error.topics = (filter,)
        if self._on_refused:
            self._refusals.append((filter, error))
        else:
            log.warning("The subscription continues without '%s'. %s", filter, error)

    def _drop(self, filter: str) -> None:
        self._note_change()
        if filter in self._inbox.filters:
            self._inbox.filters.remove(filter)
        if (aside := self._aside.pop(filter, None)) and aside.waiting:
            aside.waiting.cancel()

    def _note_change(self) -> None:
        """Call this before the filters of the inbox change."""
        self._changes += 1
        self._has_changed.set()
        if self._inbox.poll:
            self._inbox.poll.remove(self._inbox)
        self._inbox.caught_up_at = -math.inf
