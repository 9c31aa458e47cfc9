"""Lets the subscriptions of a client wait in one long-poll, so that they need only one connection.

A subscription reads alone until it has caught up, and then joins a shared poll. It leaves again whenever a response needs an answer of its own: a gap, a
refusal or the end of a topic. So only the plain case is shared, and nobody waits for the old messages of another.
"""

import asyncio
import collections
import copy
import math
import weakref
from collections.abc import Callable
from typing import Any, Literal

from ._callbacks import tell
from ._errors import AuthenticationError, ForbiddenError, InvalidRequestError, TidingsError, UnavailableError
from ._filters import matches
from ._messages import (
    CLOSED,
    Gap,
    Message,
    Page,
    decode_page,
    format_cursor,
    parse_cursor,
    parse_position,
    split_notes,
    with_cursors,
)
from ._transport import Credentials, MissingGrantsError, Transport

WAIT = 25  # seconds that a node may hold a long-poll, which is less than the timeout of common proxies
MAX_FILTERS = 1_024  # in one request; this is the limit of a node
EVENTS_PER_POLL = 1_000_000  # so that only its size of 1 MiB ends a page
MAX_BACKLOG = 1_048_576  # bytes that a shared poll keeps for a slow subscription. The log keeps the rest
JOIN_DELAY = (
    0.05  # seconds for which new members are collected, because a long-poll that is interrupted costs its connection
)

ConnectionState = Literal["connecting", "catching-up", "live", "closed"]
OnConnectionState = Callable[[ConnectionState], object]


class Connection:
    """The connection state of one subscription or state."""

    def __init__(self, listener: OnConnectionState | None) -> None:
        self.state: ConnectionState = "connecting"
        self._listener = listener

    def set(self, state: ConnectionState) -> None:
        if self.state not in (state, "closed"):
            self.state = state
            tell("on_connection_state", self._listener, state)


class Inbox:
    """What a subscription has received and not yet returned, and where it continues."""

    def __init__(self, filters: list[str], newest: bool, connection: Connection) -> None:
        self.filters = filters
        self.connection = connection
        self.newest = newest
        self.items: collections.deque[Message | Gap] = collections.deque()
        self.end = ""
        """The cursor after the items. In a shared poll, `SharedPoll.settle` brings it up to date."""
        self.notes = ""
        """What the node has noted in the last cursor that it made for these filters."""
        self.last_split = 0
        """Cursors from before and after a split name different shards, so they cannot share a poll."""
        self.is_closed = False
        self.is_abandoned = False
        self.caught_up_at = -math.inf
        self.poll: SharedPoll | None = None
        self.backlog = 0


class Poller:
    """The shared polls of a client. It has one, unless their filters do not fit into one request."""

    def __init__(self, transport: Transport) -> None:
        self.transport = transport
        self.max_filters = MAX_FILTERS
        self.connections: weakref.WeakSet[Connection] = weakref.WeakSet()
        self._polls: list[SharedPoll] = []

    def close(self) -> None:
        for connection in list(self.connections):
            connection.set("closed")

    async def request(
        self, filters: list[str], parameters: dict[str, object], connection: Connection, has_started: bool
    ) -> Page:
        """With `skipRefused`, a refusal names all filters that are refused, also if there are very many."""

        async def attempt(url: str, credentials: Credentials) -> Page:
            try:
                page = await self.transport.attempt(url, credentials, "POST", "/v1/events", decode_page, body=body)
                if page.refusals:  # The cursor must not pass their messages before they have had a second chance.
                    raise all_of(page.refusals)
            except UnavailableError as error:
                if error._refusals:  # The node could not check the grants of these filters.
                    raise MissingGrantsError(list(error._refusals)) from error
                raise
            return page

        # Without a limit, the last messages come in one page, however large.
        limit = {"limit": EVENTS_PER_POLL} if parameters.get("last") is None else {}
        body: dict[str, object] = {"topics": filters, "notify": ["live"], **limit, **parameters}
        return await self.transport.retry(
            attempt,
            filters,
            forever=has_started,
            takes_turns=True,
            waits_for_grants=not (has_started and parameters.get("skipRefused")),
            on_failure=lambda: connection.set("connecting"),
        )

    def join(self, inbox: Inbox) -> None:
        cluster, offsets = parse_cursor(inbox.end)
        self._polls = [poll for poll in self._polls if poll.filter_count > 0]
        # With `newest`, the node must see how far behind this one subscription is.
        usable = (
            poll
            for poll in self._polls
            if poll.cluster == cluster and poll.last_split == inbox.last_split and not inbox.newest
        )
        poll = next((poll for poll in usable if poll.filter_count + len(inbox.filters) <= self.max_filters), None)
        if poll is None:
            poll = SharedPoll(self, cluster, inbox.last_split, inbox.newest)
            if not inbox.newest:
                self._polls.append(poll)
        poll.add(inbox, offsets)


def all_of(refusals: dict[str, TidingsError]) -> TidingsError:
    """Returns the first refusal that is not temporary, if there is one, with all others attached."""
    first = copy.copy(min(refusals.values(), key=lambda refusal: refusal.status or 0))
    first._refusals = refusals
    return first


class SharedPoll:
    """Polls with the filters of all its members, from the lowest of their cursors, while at least one of them waits."""

    def __init__(self, poller: Poller, cluster: str, last_split: int, newest: bool) -> None:
        self.cluster = cluster
        self.last_split = last_split
        self.filter_count = 0
        self._poller = poller
        self._newest = newest
        self._joining: dict[Inbox, dict[int, int]] = {}
        # A member is at its own offsets or at those of the poll, whichever are higher. So a response costs nothing for those that it has no message for.
        self._members: dict[Inbox, dict[int, int]] = {}
        self._offsets: dict[int, int] = {}
        self._by_filter: dict[str, list[Inbox]] = {}
        self._wildcards: list[str] = []
        self._has_changed = False
        self._state: ConnectionState | None = None  # that all members were told
        self._waiters: dict[Inbox, asyncio.Future[None]] = {}
        self._interruption: asyncio.Future[None] | None = None
        self._task: asyncio.Task[None] | None = None

    def add(self, inbox: Inbox, offsets: dict[int, int]) -> None:
        inbox.poll = self
        self._joining[inbox] = offsets
        self.filter_count += len(inbox.filters)
        self._has_changed = True
        if self._interruption and not self._interruption.done():
            self._interruption.set_result(None)

    async def wait(self, inbox: Inbox) -> None:
        """Returns when the member may have items, or has been removed."""
        self._poller.transport.check_open()
        waiter = self._waiters[inbox] = asyncio.get_running_loop().create_future()
        if self._task is None or self._task.done():
            self._task = self._poller.transport.spawn(self._run())
            self._task.add_done_callback(self._finish)
        try:
            await waiter
        finally:
            self._waiters.pop(inbox, None)
            if waiter.cancelled() and not self._waiters and self._task:
                self._task.cancel()
                self._task = None

    def settle(self, inbox: Inbox) -> None:
        if (offsets := self._members.get(inbox)) is not None:
            for shard, offset in offsets.items():
                offsets[shard] = max(offset, self._offsets[shard])
            inbox.end = format_cursor(self.cluster, offsets) + inbox.notes

    @property
    def _only_member(self) -> Inbox | None:
        """The notes of one subscription could hide the gap of another. Without them, a gap only dissolves the poll."""
        return next(iter(self._members)) if len(self._members) == 1 else None

    def remove(self, inbox: Inbox) -> None:
        self.settle(inbox)
        self._members.pop(inbox, None)
        self._joining.pop(inbox, None)
        self.filter_count -= len(inbox.filters)
        self._has_changed = True
        inbox.poll = None
        inbox.caught_up_at = -math.inf
        self._wake(inbox)

    def _dissolve(self) -> None:
        for inbox in [*self._members, *self._joining]:
            self.remove(inbox)

    def _wake(self, inbox: Inbox, error: BaseException | None = None) -> None:
        waiter = self._waiters.pop(inbox, None)
        if waiter is None or waiter.done():
            return
        if error:
            waiter.set_exception(error)
        else:
            waiter.set_result(None)

    def _finish(self, task: asyncio.Task[None]) -> None:
        """Nobody may keep waiting for a task that has failed, or that the end of the client has cancelled."""
        if task is self._task:
            for inbox in list(self._waiters):
                self._wake(inbox, None if task.cancelled() else task.exception())

    async def _run(self) -> None:
        wait = WAIT
        while self._waiters:
            self._admit()
            if not self._members:
                return
            try:
                page = await self._request(wait)
            except MissingGrantsError:
                return self._dissolve()
            except (AuthenticationError, ForbiddenError, InvalidRequestError) as error:
                # If the node has not listed the refused filters, the member's own request finds them.
                is_vague = isinstance(error, ForbiddenError) and not error.topics
                if (only := self._only_member) and not self._has_changed and not is_vague:
                    self._wake(only, error)
                elif isinstance(
                    error, InvalidRequestError
                ):  # Each member was accepted alone, so they are too many together.
                    self._poller.max_filters = min(self._poller.max_filters, self.filter_count // 2)
                return self._dissolve()
            # A request without a wait is never interrupted, so a stream of new members cannot keep the others from their messages.
            wait = WAIT if page else 0
            if page and page.gap:
                self._dissolve()
            elif page:
                self._dispatch(page)

    def _admit(self) -> None:
        if not self._has_changed:
            return
        for inbox in list(self._members):
            if inbox.is_abandoned:
                self.remove(inbox)
            else:
                self.settle(inbox)
        self._members |= self._joining
        self._joining = {}
        self._state = None
        self._offsets = {}
        self._by_filter = {}
        for inbox, offsets in self._members.items():
            for shard, offset in offsets.items():
                self._offsets[shard] = min(offset, self._offsets.get(shard, offset))
            for filter in inbox.filters:
                self._by_filter.setdefault(filter, []).append(inbox)
        self._wildcards = [filter for filter in self._by_filter if "+" in filter or "#" in filter]
        self._has_changed = False

    async def _request(self, wait: int) -> Page | None:
        """Returns `None` if new members have interrupted the request."""
        transport = self._poller.transport
        notes = only.notes if (only := self._only_member) else ""
        query = {
            "topics": list(self._by_filter),
            "cursor": format_cursor(self.cluster, self._offsets) + notes,
            "newest": self._newest,
            "limit": EVENTS_PER_POLL,
            "wait": wait,
            "notify": ["live"],
        }

        def on_failure() -> None:
            query["wait"] = 0  # A response without a wait shows at once that the connection is back.
            self._tell_members("connecting")

        # The members must not wait behind subscriptions that are only starting. After a refusal, each of them finds out alone whether it needs new grants.
        request = transport.spawn(
            transport.request(
                "POST",
                "/v1/events",
                decode_page,
                body=query,
                topics=list(self._by_filter),
                renews="all" if only else "token",
                wait=wait,
                forever=True,
                takes_turns=False,
                waits_for_grants=False,
                on_failure=on_failure,
            )
        )
        self._interruption = asyncio.get_running_loop().create_future()
        try:
            either: list[asyncio.Future[Any]] = [request, self._interruption]
            await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
            if not request.done():
                await asyncio.wait([request], timeout=JOIN_DELAY if wait else None)
            return request.result() if request.done() else None
        finally:
            request.cancel()

    def _tell_members(self, state: ConnectionState) -> None:
        if state != self._state:
            self._state = state
            for inbox in self._members:
                inbox.connection.set(state)

    def _dispatch(self, page: Page) -> None:
        self._tell_members("live" if page.is_live else "catching-up")
        received: dict[Inbox, list[Message]] = {}
        for message in page.messages:
            filters = [message.topic, *(filter for filter in self._wildcards if matches(filter, message.topic))]
            # An unstored message has no position.
            shard, offset = parse_position(message.position) if message.position else (-1, 1)
            for inbox in {inbox for filter in filters for inbox in self._by_filter.get(filter, ())}:
                # A member can have left during the request.
                if inbox in self._members and offset > self._members[inbox].get(shard, 0):
                    received.setdefault(inbox, []).append(message)
        if (only := self._only_member) and not self._has_changed:
            only.notes = split_notes(page.cursor)[1]
        reached = parse_cursor(page.cursor)[1]
        new_shards = reached.keys() - self._offsets.keys()
        for shard in new_shards:
            for offsets in self._members.values():
                offsets[shard] = 0
        for shard, offset in reached.items():
            self._offsets[shard] = max(offset, self._offsets.get(shard, 0))
        for inbox, messages in received.items():
            self.settle(inbox)
            inbox.backlog = (inbox.backlog if inbox.items else 0) + page.size * len(messages) // len(page.messages)
            inbox.items.extend(with_cursors(messages, inbox.end, page.origins)[1])
            self._wake(inbox)
            if inbox.backlog >= MAX_BACKLOG or any(
                message.type == CLOSED and message.topic in inbox.filters for message in messages
            ):
                self.remove(inbox)
        # After a split, each member finds out alone which shards it needs.
        if page.is_closed or new_shards:
            self._dissolve()
