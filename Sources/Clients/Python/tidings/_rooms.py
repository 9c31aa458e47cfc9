"""Decides what a subscription asks for next, and what the application gets. There is no clock, task or socket here.

A room is one filter of the subscription, from `subscribe` or `add` until it is removed or lost.

    add ──▶ WAITING ──its grant──▶ READY ──tidings.started──▶ KEPT ◀── subscribe
               ▲                     │                          │
               └───────── a refusal that may pass ──────────────┘

The kept rooms share the subscription's cursor. A room that has joined, and is not kept now, is *set aside*: it has a
cursor of its own, and returns with that as `addedCursor`. So one room without a grant holds up no other.
"""

import copy
import dataclasses
import enum
import re
from collections.abc import Collection, Iterable, Mapping

from ._connection import ConnectionState, Event
from ._errors import (
    AuthenticationError,
    ForbiddenError,
    InvalidRequestError,
    RemovedError,
    TidingsError,
    TooLargeError,
    UnavailableError,
)
from ._filters import Filters, has_wildcard
from ._inbox import Inbox, Item
from ._messages import CLOSED, Gap, Message
from ._transport import refusal_of_filter

MAX_FILTERS = 1_024  # in one request; this is the limit of a node
MAX_STATE_BYTES = 64 << 20  # of the current values that one state, or the start of a request, may hold


class RoomState(enum.Enum):
    WAITING = enum.auto()  # for its grant, or for the end of a backoff
    READY = enum.auto()  # to be named in `added`
    KEPT = enum.auto()  # The subscription's cursor is for this room.
    GONE = enum.auto()


@dataclasses.dataclass(eq=False, slots=True)
class Room:
    filter: str
    state: RoomState
    start: Mapping[str, object]
    """The parameters with which a request adds it."""
    is_initial: bool = False
    """It is an argument of `subscribe`, and not of `add`."""
    result: str | BaseException | None = None
    """Of that call: the cursor at which the room has joined, or why it has not."""
    joined_at: int = 0
    aside_at: int = 0
    """Both are on the clock of `Rooms`, or 0."""
    is_renewed: bool = False
    """A node has refused it once, and has not accepted it since."""
    failures: int = 0
    failure: TidingsError | None = None

    @property
    def is_waiting(self) -> bool:
        return self.state is RoomState.WAITING

    @property
    def is_kept(self) -> bool:
        return self.state is RoomState.KEPT

    @property
    def is_set_aside(self) -> bool:
        return self.joined_at > 0 and not self.is_kept

    @property
    def is_awaited(self) -> bool:
        """Only a request is missing until the application's call returns."""
        return self.state is RoomState.READY and not self.joined_at


@dataclasses.dataclass(frozen=True, slots=True)
class Proof:
    """The credentials of a request."""

    token: str | None = None
    has_token_function: bool = False
    grants: Mapping[str, str | None] = dataclasses.field(default_factory=dict)
    """For each filter that needs one. It is empty if the application has none, and None if it has not answered in time."""


@dataclasses.dataclass(eq=False, slots=True)
class Plan:
    """One request. The kept rooms catch up first, and then the node sends the start of the added ones.

    That start is held back until it is complete, or until a checkpoint. So a stream can break anywhere, and nothing must be undone.
    """

    kept: dict[str, Room]
    added: dict[str, Room]
    filters: list[str]
    query: dict[str, object]
    is_alone: bool
    """The inbox is full, so the kept rooms are not in the request."""
    proof: Proof = Proof()
    refusals: dict[str, TidingsError] = dataclasses.field(default_factory=dict)
    is_accepted: bool = False
    """All refusals have arrived."""
    held: list[Item] | None = None
    """The start, while it arrives."""
    held_size: int = 0
    is_outdated: bool = False
    """The stream has a filter that the application has removed."""
    is_over: bool = False
    """The stream must end now."""


@dataclasses.dataclass(frozen=True, slots=True)
class Prepare:
    """Back off after the failure, if there is one. Then get the grants, and call `receive_grants`."""

    rooms: list[Room]
    failure: TidingsError | None


@dataclasses.dataclass(frozen=True, slots=True)
class Discard:
    """Forget credentials that a node has refused."""

    token: str | None
    grants: dict[str, str]


@dataclasses.dataclass(frozen=True, slots=True)
class Settle:
    """End the call that waits for the room, with its result."""

    room: Room


@dataclasses.dataclass(frozen=True, slots=True)
class Options:
    start: Mapping[str, object]
    """For the filters of `subscribe`, as long as there is no cursor."""
    newest: bool = False
    include_closed: bool = False
    is_consumer: bool = False
    skips_refused: bool = False
    deletions: bool = False


class Rooms:
    """After each call, the caller performs `actions`, and ends the stream if its plan is over."""

    def __init__(self, filters: Iterable[str], added: Collection[str], cursor: str, options: Options) -> None:
        self.inbox = Inbox(cursor)
        self.actions: list[Prepare | Discard | Settle] = []
        self.rooms = {filter: Room(filter, RoomState.KEPT, {}, is_initial=True) for filter in filters}
        self.plan: Plan | None = None
        self.cursor = cursor
        """Of the kept rooms, after the last item in the inbox."""
        self.is_finished = False
        self.error: BaseException | None = None
        """Why it is finished, unless all topics are closed or the application has closed it."""
        self._options = options
        # The transactions that the application has loaded from PostgreSQL. The IDs of events lack this part of a cursor.
        self._snapshot = found[0] if (found := re.search(r"~db(-\d+){3,}", cursor)) else ""
        self._visible_cursor = cursor
        self._aside: set[Room] = set()
        self._clock = 0  # orders the joining and the setting aside of rooms
        self._cursor_at = 0  # The rooms that have joined until this time have their start at or before the cursor.
        self._is_open_ended = (
            not self.rooms
        )  # The application adds and removes rooms, so the subscription outlives them.
        self._is_stalled = False  # The inbox was full, and is not empty yet.
        self._is_paused = False  # The application has left its loop.
        self._are_all_closed = False
        if cursor:
            self._prepare([room for room in self.rooms.values() if room.filter in added], None)

    # The application

    def add(self, filter: str, start: Mapping[str, object]) -> Room:
        if self.is_finished:
            raise InvalidRequestError("The subscription has ended. Start a new one.")
        if filter not in self.rooms:
            if len(self.rooms) >= MAX_FILTERS:
                raise InvalidRequestError(f"A subscription can have {MAX_FILTERS:,} filters. Use a second one.")
            self.rooms[filter] = Room(filter, RoomState.WAITING, start)
            self._prepare([self.rooms[filter]], None)
        self._is_open_ended = True
        self.resume()
        return self.rooms[filter]

    def remove(self, filter: str) -> None:
        self._is_open_ended = True
        if room := self.rooms.get(filter):
            if self.plan and (filter in self.plan.kept or filter in self.plan.added):
                self.plan.is_outdated = True
            self._drop(room, RemovedError(f"The filter '{filter}' was removed before it had started."))
            self.inbox.keep_only(Filters(self.joined_filters))

    def pause(self) -> None:
        self._is_paused = True
        self._reconsider()

    def resume(self) -> None:
        self._is_paused = False

    def finish(self, error: BaseException | None) -> None:
        """Ends the subscription after the items in its inbox."""
        if self.is_finished:
            return
        self.is_finished, self.error = True, error
        if self.plan:
            self.plan.is_over = True
        for room in self.rooms.values():
            self._settle(room, error or RemovedError(f"The subscription has ended before '{room.filter}' had started."))

    @property
    def joined_filters(self) -> list[str]:
        return [room.filter for room in list(self.rooms.values()) if room.joined_at]

    # The grants

    def receive_grants(self, rooms: list[Room], error: Exception | None) -> None:
        rooms = [room for room in rooms if room.is_waiting]
        if error is None:
            for room in rooms:
                room.state, room.failure = RoomState.READY, None
            self._reconsider()
        elif isinstance(error, UnavailableError):
            self._prepare(rooms, error)
        else:
            for room in rooms:
                self.lose(room, error)

    def _prepare(self, rooms: list[Room], failure: TidingsError | None) -> None:
        for room in rooms:
            self._withdraw(room)
            room.state, room.failure = RoomState.WAITING, failure
            room.failures += failure is not None
        if rooms:
            self.actions.append(Prepare(rooms, failure))

    # The requests

    def make_plan(self) -> Plan | None:
        """Returns None if the subscription needs no stream at the moment."""
        self.plan = None
        is_awaited = any(room.is_awaited for room in self.rooms.values())
        self._is_stalled = not self.inbox.is_empty if self._is_stalled else self.inbox.is_full and is_awaited
        if self._is_paused and not is_awaited:
            return None
        added = self._next_added()
        kept = [] if self._is_stalled else self._kept()
        if not self._is_stalled and not kept and added and added[0].is_set_aside:
            # Without other rooms, their cursor can be that of the subscription.
            kept, added, self._are_all_closed = added, [], False
            self._keep(kept, "")
            self._move_to(str(kept[0].start["addedCursor"]))
            self._cursor_at = kept[0].aside_at
        if not added and (not kept or self._are_all_closed):
            return None
        query: dict[str, object] = {"newest": self._options.newest, "skipRefused": not self._options.is_consumer}
        if self._options.deletions:
            query["notify"] = ["live", "stale"]
        if kept and self.cursor:
            query["cursor"] = self.cursor
        if added:
            query.update(added[0].start, added=[room.filter for room in added])
        elif not self.cursor:
            query |= self._options.start
        filters = [room.filter for room in (*kept, *added)]
        self.plan = Plan(_by_filter(kept), _by_filter(added), filters, query, is_alone=self._is_stalled)
        if not (added or self.cursor or self._options.is_consumer):
            self.plan.held = []  # A stream that breaks before its first cursor sends all current values again.
        self._are_all_closed = False
        return self.plan

    @property
    def state_without_stream(self) -> ConnectionState:
        if self._is_stalled or self._is_paused:
            return "catching-up"
        rooms = self.rooms.values()
        is_missing = any(not room.is_kept and (room.joined_at or room.is_initial) for room in rooms)
        return "connecting" if is_missing else "live"

    def _next_added(self) -> list[Room]:
        """Returns the first room that is ready, and all others with the same start."""
        if not self.cursor and self._kept():
            return []  # A request has only one start, and the filters of `subscribe` still need theirs.
        ready = [
            room
            for room in self.rooms.values()
            if room.is_awaited or (room.state is RoomState.READY and not self._is_stalled)
        ]
        return [room for room in ready if room.start == ready[0].start]

    def _reconsider(self) -> None:
        """Ends a stream that no longer has the right filters.

        One that is adding rooms finishes that first, or frequent calls of `add` would keep each other from succeeding.
        """
        if (plan := self.plan) and not plan.added:
            plan.is_over |= plan.is_outdated or plan.is_alone or self._is_paused or bool(self._next_added())

    def _withdraw(self, room: Room) -> None:
        """Takes a room out of the present request."""
        if plan := self.plan:
            plan.kept.pop(room.filter, None)
            # Unless the node has refused it, the node would still send its messages.
            if plan.added.pop(room.filter, None) and room.filter not in plan.refusals:
                plan.is_outdated = True

    def handle_open(self, plan: Plan) -> None:
        if self._options.is_consumer:  # Its stream may stay silent.
            self._keep(plan.kept.values(), "")

    def handle_all_closed(self, plan: Plan) -> None:
        self._keep(plan.kept.values(), self.cursor)
        self._are_all_closed = True
        if not self._is_open_ended and len(plan.kept) == len(self.rooms):
            self.finish(None)

    def handle_refused_request(self, plan: Plan, error: TidingsError) -> TidingsError | None:
        """Returns a failure after which the next request must back off."""
        if not error._refusals.keys().isdisjoint(plan.filters):
            plan.refusals = dict(error._refusals)
            return self._apply_refusals(plan)
        if "added" in plan.query and isinstance(error, (UnavailableError, InvalidRequestError)):
            # The kept rooms have worked without the added ones.
            returning = [room for room in plan.added.values() if room.is_set_aside and error.status == 429]
            self._prepare(returning, error)
            for room in list(plan.added.values()):
                self.lose(room, error)
        else:
            self.finish(error)
        return None

    def _apply_refusals(self, plan: Plan) -> TidingsError | None:
        """Decides about each room that a node has left out. Returns a failure after which the next request must back off."""
        renewed: list[Room] = []
        delayed: list[Room] = []
        lost: dict[Room, TidingsError] = {}
        backoff = None
        for filter, error in plan.refusals.items():
            if not (room := plan.kept.get(filter) or plan.added.get(filter)):
                continue
            grant = plan.proof.grants.get(filter, "")
            is_about_access = isinstance(error, (AuthenticationError, ForbiddenError))
            is_temporary = isinstance(error, UnavailableError) or (is_about_access and grant is None)
            if not is_temporary:
                can_renew = plan.proof.has_token_function or filter in plan.proof.grants
                if room.is_renewed or not (is_about_access and can_renew):
                    lost[room] = error
                    continue
                room.is_renewed = True
                self.actions.append(Discard(plan.proof.token, {filter: grant or ""}))
            if room.is_kept:
                # The filters of `subscribe` begin together, and a refusal is the result of that call.
                if not self.cursor or (room.result is None and not is_temporary):
                    self._withdraw(room)
                    backoff = error if is_temporary else backoff
                    continue
                self._set_aside(room, self.cursor)
            (delayed if isinstance(error, UnavailableError) else renewed).append(room)
        self._prepare(renewed, None)
        self._prepare(delayed, plan.refusals[delayed[0].filter] if delayed else None)
        for room, error in lost.items():
            self.lose(room, error)
        if lost and isinstance(self.error, ForbiddenError) and not self._options.skips_refused:
            self.error.topics = tuple(room.filter for room in lost)
        return backoff

    # The events

    def handle(self, plan: Plan, event: Event) -> None:
        """Raises an `UnavailableError` if the request must be repeated after a backoff."""
        if event.notice == "tidings.refused":
            plan.refusals[event.fields["topic"]] = refusal_of_filter("The node", event.fields)
            return
        if not plan.is_accepted:
            self._accept(plan)
        if plan.is_over:
            return
        item = self._item_of(event)
        if event.notice == "tidings.starting":
            plan.held = []
        elif event.notice == "tidings.checkpoint":
            self._pass_checkpoint(plan, event.fields["addedCursor"])
        elif event.notice == "tidings.started":
            self._complete_added(plan, event.fields["cursor"])
        elif plan.held is None:
            if not plan.is_alone:
                self._deliver(plan, item, event.id)
        elif "added" in plan.query or not event.id:
            self._hold(plan, item)
        else:
            self._move_to(event.id)
            self.inbox.put(plan.held, event.id)
            self._keep(plan.kept.values(), event.id)
            plan.held = None
            self._deliver(plan, item, event.id)
            self._reconsider()

    def must_wait(self, plan: Plan) -> bool:
        """Whether the next event must wait until the application has taken items."""
        return self.inbox.is_full and not plan.held and not plan.is_alone

    def stall(self, plan: Plan, has_waited: bool) -> None:
        """Ends the stream of a full inbox if the application takes nothing, or if it may be waiting for `add`."""
        if has_waited or any(room.is_awaited for room in self.rooms.values()):
            self._is_stalled = plan.is_over = True

    def _accept(self, plan: Plan) -> None:
        """This happens at the first event after the refusals."""
        plan.is_accepted = True
        backoff = self._apply_refusals(plan)
        for room in (*plan.kept.values(), *plan.added.values()):
            room.is_renewed, room.failures = False, 0
        if backoff:
            raise backoff
        if any(room.filter not in plan.kept and room.result is None for room in self._kept()):
            plan.is_over = True  # A filter of `subscribe` gets its second chance, together with the others.
        elif self.cursor and not plan.is_over:
            self._keep(plan.kept.values(), self.cursor)
        self._reconsider()

    def _item_of(self, event: Event) -> Item | None:
        if event.notice == "tidings.gap":
            return Item(Gap(event.fields["reason"], event.fields.get("skipped"), "", tuple(event.fields["topics"])))
        # The deletion of a filter without wildcards always comes as an event.
        if event.notice == "tidings.stale" and any(map(has_wildcard, event.fields["topics"])):
            return Item(Gap("stale", None, "", tuple(event.fields["topics"])))
        if event.message and (event.notice != CLOSED or self._options.include_closed):
            return Item(event.message, event.size)
        return None

    def _deliver(self, plan: Plan, item: Item | None, cursor: str) -> None:
        if cursor:
            self._move_to(cursor)
        is_wanted = item and (not plan.is_outdated or item.narrow_to(Filters(plan.kept)))
        self.inbox.put((item,) if item and is_wanted else (), self._visible_cursor)

    def _hold(self, plan: Plan, item: Item | None) -> None:
        """Keeps a part of a start. If that is too large, the room with the most bytes fails."""
        if not item or plan.held is None:
            return
        plan.held.append(item)
        plan.held_size += item.content._size if isinstance(item.content, Message) else 0
        if plan.held_size <= MAX_STATE_BYTES:
            return

        def size_of(room: Room) -> int:
            held = (each for each in plan.held or () if isinstance(each.content, Message))
            return sum(each.size for each in held if each.narrow_to(Filters([room.filter])))

        if not plan.is_outdated and (starting := plan.added if "added" in plan.query else plan.kept):
            largest = max(starting.values(), key=size_of)
            self.lose(largest, too_large(largest.filter, MAX_STATE_BYTES))
        plan.is_over = True

    def _pass_checkpoint(self, plan: Plan, cursor: str) -> None:
        """Rooms that return have come as far as this cursor, so their messages need not all be held."""
        self.inbox.put(self._release_held(plan), self._visible_cursor)
        for room in plan.added.values():
            room.start = {"addedCursor": cursor}

    def _complete_added(self, plan: Plan, cursor: str) -> None:
        """The new cursor counts only after the last item of the start."""
        items = self._release_held(plan)
        if plan.is_alone:
            for room in plan.added.values():
                self._set_aside(room, cursor)
        else:
            self._keep(plan.added.values(), cursor)
            self._move_to(cursor)
            self._cursor_at = self._clock
        self.inbox.put(items, self._visible_cursor)
        plan.kept, plan.added, plan.held = plan.kept | plan.added, {}, None
        self._reconsider()

    def _release_held(self, plan: Plan) -> list[Item]:
        # A room that was set aside must not repeat what an overlapping room has delivered meanwhile.
        aside_at = max((room.aside_at for room in plan.added.values()), default=0)
        overlapping = Filters(room.filter for room in self._kept() if room.joined_at <= aside_at)
        added = Filters(plan.added)
        items = [
            Item(item.content, item.size, self._visible_cursor)
            for item in plan.held or ()
            if item.narrow_to(added)
            and not (isinstance(item.content, Message) and overlapping.match(item.content.topic))
        ]
        plan.held, plan.held_size = [], 0
        return items

    # The states of a room

    def _kept(self) -> list[Room]:
        return [room for room in self.rooms.values() if room.is_kept]

    def _keep(self, rooms: Iterable[Room], cursor: str) -> None:
        """Makes rooms a part of the cursor."""
        self._clock += 1
        for room in rooms:
            room.state, room.joined_at = RoomState.KEPT, room.joined_at or self._clock
            self._aside.discard(room)
            self._settle(room, cursor)

    def _set_aside(self, room: Room, cursor: str) -> None:
        """Lets the other rooms go on without this one, which can later continue at the cursor."""
        was_kept = room.is_kept
        self._keep([room], cursor)
        self._aside.add(room)
        room.state, room.start = RoomState.READY, {"addedCursor": cursor}
        # The cursor of a kept room is before the rooms that have joined while the inbox was full.
        room.aside_at = max(self._cursor_at, room.joined_at) if was_kept else self._clock

    def _move_to(self, cursor: str) -> None:
        """While a room is set aside, the application keeps an older cursor. Resuming at the new one would lose that room's messages."""
        self.cursor = cursor if self._snapshot in cursor else cursor + self._snapshot
        if not self._aside:
            self._visible_cursor = self.cursor

    def lose(self, room: Room, error: Exception) -> None:
        """Gives up a room for good."""
        if room.state is RoomState.GONE or self.is_finished:
            return
        if not room.joined_at and not room.is_initial:
            self._drop(room, error)
        elif self._is_open_ended or (self._options.skips_refused and len(self.rooms) > 1):
            loss = ForbiddenError(f"Cannot read '{room.filter}': {error!r}.")
            loss = copy.copy(error) if isinstance(error, ForbiddenError) else loss
            loss.topics = (room.filter,)
            self.inbox.put([Item(loss)], self._visible_cursor)
            self._drop(room, "")
        else:
            self.finish(error)

    def _drop(self, room: Room, result: str | Exception) -> None:
        del self.rooms[room.filter]
        self._aside.discard(room)
        room.state, self._are_all_closed = RoomState.GONE, False
        self._settle(room, result)
        self._withdraw(room)
        self._reconsider()

    def _settle(self, room: Room, result: str | BaseException) -> None:
        if room.result is None:
            room.result = result
            self.actions.append(Settle(room))


def _by_filter(rooms: list[Room]) -> dict[str, Room]:
    return {room.filter: room for room in rooms}


def too_large(filter: str, limit: int) -> TooLargeError:
    return TooLargeError(f"The current values of '{filter}' take more than {limit:,} bytes. Use a narrower filter.")
