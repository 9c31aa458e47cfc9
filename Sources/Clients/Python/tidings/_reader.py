"""Reads the streams of one subscription, and does what its `Rooms` decide."""

import asyncio
import contextlib
import itertools
import time
from collections.abc import Awaitable, Coroutine, Mapping
from typing import Any

from ._connection import Connection, Event, ReconnectError
from ._errors import TidingsError, UnavailableError
from ._rooms import Discard, Plan, Prepare, Proof, Room, Rooms, Settle
from ._transport import Credentials, Transport, closed_error

STALL_TIMEOUT = 2  # seconds for which a full inbox keeps its connection, if the application takes nothing
RETRIES_AT_LIMIT = 3  # of a request that adds rooms and gets 429. The kept rooms get nothing meanwhile


class Reader:
    """It does not know the application's subscription, so that dropping that object can close it."""

    def __init__(self, transport: Transport, rooms: Rooms, connection: Connection) -> None:
        self.rooms = rooms
        self.connection = connection
        self._transport = transport
        self._has_changed = asyncio.Event()  # wakes the task that reads
        self._has_news = asyncio.Event()  # wakes the application's iteration
        self._waiting = 0  # iterations
        self._calls: dict[Room, asyncio.Event] = {}
        self._tasks: set[asyncio.Task[Any]] = set()
        self._following: asyncio.Task[None] | None = None
        self._spawn(self._run()).add_done_callback(self._end)
        self._act()

    # The application

    async def wait_for_start(self) -> None:
        for room in list(self.rooms.rooms.values()):
            await self._result_of(room, gives_up=False)

    async def add(self, filter: str, start: Mapping[str, object]) -> str:
        room = self.rooms.add(filter, start)
        self._act()
        try:
            return await self._result_of(room, gives_up=True)
        except asyncio.CancelledError:
            if room.result is None:  # Otherwise it has joined, or is removed already and may have been added again.
                self.remove(filter)
            raise

    def remove(self, filter: str) -> None:
        self.rooms.remove(filter)
        self._act()

    def pause(self) -> None:
        if not self._waiting:  # Otherwise the next loop has begun already.
            self.rooms.pause()
            self._act()

    def finish(self, error: BaseException | None = None) -> None:
        self.rooms.finish(error)
        self._act()

    async def wait_for_item(self) -> None:
        """Also returns when no item can follow."""
        self.rooms.resume()
        self._has_changed.set()
        self._waiting += 1
        try:
            while self.rooms.inbox.is_empty and not self.rooms.is_finished:
                self._has_news.clear()
                await self._has_news.wait()
        finally:
            self._waiting -= 1

    async def _result_of(self, room: Room, gives_up: bool) -> str:
        def give_up() -> None:
            if room.result is None:
                failure = room.failure or self.connection.failure
                failure = failure or UnavailableError(f"The filter '{room.filter}' has not started.")
                self.rooms.lose(room, self._transport.given_up(failure))
                self._act()

        if room.result is None:
            patience = max(self._transport.retry_for, self._transport.timeout)
            timer = asyncio.get_running_loop().call_later(patience, give_up) if gives_up else None
            try:
                await self._calls.setdefault(room, asyncio.Event()).wait()
            finally:
                if timer:
                    timer.cancel()
        if isinstance(room.result, BaseException):
            raise room.result
        return room.result or ""

    # The decisions

    def _act(self) -> None:
        rooms = self.rooms
        actions, rooms.actions = rooms.actions, []
        for action in actions:
            match action:
                case Prepare(waiting, failure):
                    self._spawn(self._prepare(waiting, failure))
                case Discard(token, grants):
                    self._transport.discard(token, grants)
                case Settle(room) if room in self._calls:
                    self._calls.pop(room).set()
        if rooms.is_finished:
            for task in self._tasks:
                task.cancel()
            self.connection.enter("closed")
        elif rooms.plan and rooms.plan.is_over and self._following:
            self._following.cancel()
        self._has_changed.set()
        self._has_news.set()

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        def forget(task: asyncio.Task[None]) -> None:
            self._tasks.discard(task)
            if not task.cancelled() and task.exception():  # The application's token function can raise anything.
                self.finish(task.exception())

        task = self._transport.spawn(work)
        self._tasks.add(task)
        task.add_done_callback(forget)
        return task

    def _end(self, _: object) -> None:
        """Unless the subscription is finished already, its client was closed."""
        self.finish(closed_error())

    async def _prepare(self, rooms: list[Room], failure: TidingsError | None) -> None:
        """The rooms of each call of the application's function continue on their own."""

        async def fetch(room: Room) -> Exception | None:
            try:
                await self._transport.grants([room.filter], "subscribe")
            except Exception as error:
                return error
            return None

        if failure:
            await self._transport.back_off(failure, max(room.failures for room in rooms))
        pending = {self._transport.spawn(fetch(room)): room for room in rooms if room.is_waiting}
        while pending:
            await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
            by_result: dict[str, tuple[list[Room], Exception | None]] = {}
            for task in [task for task in pending if task.done()]:
                by_result.setdefault(repr(task.result()), ([], task.result()))[0].append(pending.pop(task))
            for each in by_result.values():
                self.rooms.receive_grants(*each)
            self._act()

    # The streams

    async def _run(self) -> None:
        while not self.rooms.is_finished:
            if plan := self.rooms.make_plan():
                if plan.is_alone:
                    self.connection.enter("catching-up")
                self._following = self._spawn(self._follow(plan))
                await asyncio.wait([self._following])
            else:
                self._has_changed.clear()
                self.connection.enter(self.rooms.state_without_stream)
                await self._has_changed.wait()

    async def _follow(self, plan: Plan) -> None:
        """Reads the stream of a plan to its end, and waits until the next one is due."""
        rooms, cursor = self.rooms, self.rooms.cursor
        failure = None
        try:
            opened = await self._open(plan)
            if opened is True:
                rooms.handle_open(plan)
                self._act()
                failure = await self.connection.read(lambda event: self._handle(plan, event))
            elif opened is False:
                rooms.handle_all_closed(plan)
            else:
                failure = rooms.handle_refused_request(plan, opened)
        finally:
            self.connection.close()
        self._act()
        if opened is True:
            await self.connection.recover(failure, has_progressed=rooms.cursor != cursor)
        elif failure:
            await self.connection.back_off(failure)

    async def _open(self, plan: Plan) -> bool | TidingsError:
        """Returns whether there is a stream, or else a refusal that the rooms must decide about."""
        transport = self._transport
        # Then a room without a grant can be set aside, and the others need not wait for it.
        is_prompt = plan.query["skipRefused"] and (plan.query.get("cursor") or plan.added)
        is_growing = any(not room.is_initial for room in plan.added.values())
        at_limit = itertools.count()

        async def attempt(url: str, credentials: Credentials) -> bool | TidingsError:
            if is_prompt:
                await transport.await_grants(plan.filters)
            grants = transport.known_grants(plan.filters, credentials.token)
            plan.proof = Proof(credentials.token, transport.has_token_function, grants)
            try:
                signed = Credentials(credentials.token, tuple(filter(None, grants.values())))
                return await self.connection.open(url, signed, plan.filters, plan.query)
            except TidingsError as error:
                if error._refusals or (is_growing and error.status == 429 and next(at_limit) >= RETRIES_AT_LIMIT):
                    return error
                raise

        try:
            return await transport.retry(
                attempt,
                () if is_prompt else plan.filters,
                forever=True,
                on_failure=self.connection.fail,
            )
        except TidingsError as error:
            return error

    def _handle(self, plan: Plan, event: Event) -> Awaitable[None] | None:
        rooms = self.rooms
        rooms.handle(plan, event)
        if rooms.actions:
            self._act()
        self._has_news.set()
        if plan.is_over:
            raise ReconnectError
        return self._wait_for_room(plan) if rooms.must_wait(plan) else None

    async def _wait_for_room(self, plan: Plan) -> None:
        deadline = time.monotonic() + STALL_TIMEOUT
        while self.rooms.inbox.is_full:
            self.rooms.stall(plan, has_waited=time.monotonic() >= deadline)
            if plan.is_over:
                raise ReconnectError
            self._has_changed.clear()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(deadline - time.monotonic()):
                    await self._has_changed.wait()
