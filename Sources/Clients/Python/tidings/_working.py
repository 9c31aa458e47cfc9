"""A worker of a consumer group. It runs on the library's own loop, so a handler that blocks does not stop the extensions."""

import asyncio
import collections
import contextlib
import dataclasses
import functools
import logging
import math
import operator
import random
import secrets
import time
import urllib.parse
from collections.abc import Callable, Coroutine
from typing import Any

from ._http import Response, Stream
from ._errors import ConflictError, TidingsError, UnavailableError
from ._handlers import Call, Handlers
from ._messages import Message, decode_message, parse_json
from ._transport import Credentials, Transport

ACK_WAIT = 30
ATTEMPTS = 10
RETRY_DELAY = 1
LONGEST_BACKOFF = 300  # seconds, unless the first delay is longer
LONGEST_WAIT = 43_200  # seconds; a node's limit for `ack_wait` and for a delay
MOST_JOBS = 256  # that a node gives to one worker
MOST_ATTEMPTS = 1_000
MOST_POSITIONS = 1_024  # in one acknowledgement
ACK_PATIENCE = 0.25  # seconds for which acknowledgements wait for the answer to earlier ones, whose node may hang
CANCEL_WITHIN = 1  # seconds after which a cancelled handler counts as stuck
RECONNECT_WITHIN = 0.25  # seconds, while the worker has jobs. The group may keep them for only 2 s
LONGEST_REASON = 500  # characters
HEALTHY_STREAM = 10  # seconds after which the end of a stream no longer adds to the backoff
LEAVE_WITHIN = 5  # seconds after which a worker that stops just closes its stream
LEAVE_AGAIN = 0.25  # seconds. The request can arrive before the worker has joined
NDJSON = "application/x-ndjson"
NOT_JOBS = ("tidings.closed", "tidings.cleared")

_Reader = Callable[[Response], None]

log = logging.getLogger("tidings")


@dataclasses.dataclass(frozen=True, slots=True)
class Job(Message):
    """A message that a worker has received. Its `cursor` is empty."""

    attempt: int = 1
    """1 for the first delivery."""


class DeadLetter(Exception):
    """A handler raises this for a job that can never succeed. The job moves to the dead-letter queue, with this text."""


@dataclasses.dataclass(frozen=True, slots=True)
class Options:
    concurrency: int
    ack_wait: float
    attempts: int
    since: str
    retry_delay: float
    time_limit: float | None

    def __post_init__(self) -> None:
        limits = {
            "concurrency": (1, MOST_JOBS),
            "ack_wait": (1, LONGEST_WAIT),
            "attempts": (0, MOST_ATTEMPTS),
            "retry_delay": (0, LONGEST_WAIT),
        }
        for name, (lowest, highest) in limits.items():
            if not lowest <= getattr(self, name) <= highest:
                raise ValueError(f"{name} must be from {lowest} to {highest}.")
        if self.time_limit is not None and not self.time_limit > 0:
            raise ValueError("time_limit must be more than 0 seconds, or None for no limit.")

    def delay_after(self, attempt: int) -> float:
        """The random part keeps jobs that fail together from returning together."""
        delay = min(self.retry_delay * 2.0 ** min(attempt - 1, 64), max(self.retry_delay, LONGEST_BACKOFF))
        return min(delay * random.uniform(1, 1.25), LONGEST_WAIT)


@dataclasses.dataclass(eq=False, slots=True)
class _Held:
    """A job that waits or runs here."""

    job: Job
    releases: int
    """How often workers have released this attempt. A release names that number, so that it is safe to repeat."""
    lost: Job | None = None
    """The delivery that the group no longer counts as this worker's."""


class _NotJoiningError(Exception):
    pass


class Worker:
    def __init__(self, transport: Transport, group: str, filter: str, handlers: Handlers, options: Options) -> None:
        self._transport = transport
        self._group = group
        self._filter = filter
        quote = functools.partial(urllib.parse.quote, safe="")
        self._path = f"/v1/groups/{quote(group)}/{{}}?topic={quote(filter)}"
        self._handlers = handlers
        self._options = options
        self._ack_wait = math.ceil(options.ack_wait)
        self._held: dict[str, _Held] = {}  # by position
        self._waiting: collections.deque[_Held] = collections.deque()
        self._running = 0
        self._stuck = 0  # handlers that still run after their time limit
        self._finished: list[str] = []  # the positions that wait to be acknowledged
        self._is_acknowledging = False
        self._tasks: set[asyncio.Task[object]] = set()  # the handlers, and the requests with their outcomes
        self._stream_id: str | None = None  # from the request of a stream to its end
        self._stream_limit = 0
        self._has_places = asyncio.Event()
        self._has_places.set()
        self._stopping = asyncio.Event()
        self._stopped = asyncio.Event()

    async def run(self) -> None:
        receiving = self._transport.spawn(self._receive())
        stopping = self._transport.spawn(self._stopping.wait())
        self._transport.spawn(self._keep_jobs())
        try:
            await asyncio.wait([receiving, stopping], return_when=asyncio.FIRST_COMPLETED)
            self._stopping.set()
            await self._leave(receiving)
            self._release_waiting()
            while self._tasks:
                await asyncio.wait(self._tasks)
            if receiving.done() and not receiving.cancelled():
                receiving.result()
        finally:
            self._handlers.close()
            await self._transport.close()
            self._stopped.set()

    async def stop(self) -> None:
        """Returns when the running jobs have finished."""
        self._stopping.set()
        await self._stopped.wait()

    def _spawn(self, work: Coroutine[Any, Any, object]) -> asyncio.Task[object]:
        task = self._transport.spawn(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    # -- The stream

    @property
    def _places(self) -> int:
        return self._options.concurrency - self._stuck

    async def _receive(self) -> None:
        failures = 0
        while not self._stopping.is_set():
            await self._has_places.wait()
            try:
                stream = await self._transport.retry(self._join, (), forever=True)
            except _NotJoiningError:
                continue
            began = time.monotonic()
            self._spawn(self._adjust_limit())
            failure = await self._read(stream)
            self._release_waiting()
            # This keeps the jobs if joining takes long.
            self._transport.spawn(self._extend_all())
            if self._stopping.is_set():
                return
            if self._stream_limit != self._places:
                continue
            failures = 1 if time.monotonic() - began > HEALTHY_STREAM else failures + 1
            if self._held:
                await asyncio.sleep(random.uniform(0, RECONNECT_WITHIN))
            elif failure or failures > 1:
                await self._transport.back_off(failure or UnavailableError("The node has ended the stream."), failures)

    async def _join(self, url: str, credentials: Credentials) -> Stream:
        if self._stopping.is_set() or not self._places:
            raise _NotJoiningError
        self._stream_id = secrets.token_hex(16)
        self._stream_limit = self._places
        parameters = {
            "group": self._group,
            "topic": self._filter,
            "worker": self._stream_id,
            "since": self._options.since,
            "limit": self._stream_limit,
            "ackWait": self._ack_wait,
            "attempts": self._options.attempts,
            "holding": [f"{job.position}:{job.attempt}:{job.topic}" for job in self._own_jobs()],
        }
        try:
            return await self._transport.attempt(
                url,
                credentials,
                "POST",
                "/v1/events",
                lambda each: each.stream_of(NDJSON),
                body=parameters,
                stream=NDJSON,
            )
        except TidingsError:
            self._stream_id = None
            raise

    async def _read(self, stream: Stream) -> UnavailableError | None:
        """Returns why the stream has broken, or None if the node has ended it."""
        try:
            while lines := await stream.read(b"\n"):
                for line in lines:
                    self._handle(parse_json(line))
        except UnavailableError as error:
            return error
        except (ValueError, LookupError) as cause:
            return UnavailableError(f"The stream of the group '{self._group}' has an invalid line: {cause!r}.")
        finally:
            self._stream_id = None
            stream.close()
        return None

    def _handle(self, event: dict[str, Any]) -> None:
        if gap := event.get("gap"):
            log.warning("The group '%s' has missed jobs (%s).", self._group, gap["reason"])
        if lost := event.get("lost"):
            self._lose(lost["jobs"])
        if "attempt" not in event:
            return
        fields: tuple[Any, ...] = (*_message_fields(decode_message(event, "")), event["attempt"])
        job, releases = Job(*fields), event.get("releases", 0)
        if job.type in NOT_JOBS:
            self._acknowledge(job)
        elif held := self._held.get(job.position):
            held.job, held.releases = job, releases  # The group has given this worker a job that it has already.
        else:
            held = self._held[job.position] = _Held(job, releases)
            self._waiting.append(held)
            self._start_handlers()

    async def _adjust_limit(self) -> None:
        """Ends a stream whose limit is no longer the number of places. The next stream takes over the jobs."""
        if self._stream_id and self._stream_limit != self._places:
            await self._send("leave", {"worker": self._stream_id})

    async def _leave(self, receiving: asyncio.Task[None]) -> None:
        """Asks the node to end the stream. If the worker closed it, the jobs that are on their way would lose an attempt."""
        try:
            async with asyncio.timeout(LEAVE_WITHIN):
                while self._stream_id:
                    await self._post("leave", {"worker": self._stream_id})
                    await asyncio.wait([receiving], timeout=LEAVE_AGAIN)
        except (TimeoutError, TidingsError) as error:
            log.warning("The worker closes its stream, because it could not leave '%s': %r", self._group, error)
        receiving.cancel()

    # -- The jobs

    def _start_handlers(self) -> None:
        while self._waiting and self._running < self._places and not self._stopping.is_set():
            held = self._waiting.popleft()
            if held.lost is held.job:
                self._drop(held)
            else:
                self._running += 1
                self._spawn(self._do(held))

    async def _do(self, held: _Held) -> None:
        call = self._handlers.start(held.job)
        if (limit := self._options.time_limit) is not None:
            await asyncio.wait([call.ended], timeout=limit)
        if limit is None or call.ended.done():
            failure = await call.ended
        else:
            failure = TimeoutError(f"The job has exceeded its time limit of {limit:g} s.")
            await self._cancel(call)
        job = self._drop(held)
        self._running -= 1
        self._start_handlers()
        if failure is None:
            self._acknowledge(job)
        elif isinstance(failure, DeadLetter):
            await self._tell("fail", job, topic=job.topic, reason=_reason(str(failure)))
        else:
            log.error(
                "Attempt %d at the job %s of %s has failed.", job.attempt, job.position, job.topic, exc_info=failure
            )
            reason = _reason(f"{type(failure).__name__}: {failure}")
            await self._tell("retry", job, delay=self._options.delay_after(job.attempt), reason=reason)

    async def _cancel(self, call: Call) -> None:
        """A handler that does not end keeps its place. The group must know that before it hears that the job has failed."""
        self._handlers.cancel(call)
        await asyncio.wait([call.ended], timeout=CANCEL_WITHIN)
        if call.ended.done():
            return
        log.warning("A handler of the group '%s' still runs after its time limit, and keeps its place.", self._group)
        self._transport.spawn(self._wait_for_stuck(call))
        await self._count_stuck(1)

    async def _wait_for_stuck(self, call: Call) -> None:
        await call.ended
        await self._count_stuck(-1)

    async def _count_stuck(self, change: int) -> None:
        self._stuck += change
        if self._places:
            self._has_places.set()
        else:
            self._has_places.clear()
        self._start_handlers()
        await self._adjust_limit()

    def _drop(self, held: _Held) -> Job:
        return self._held.pop(held.job.position).job

    def _release_waiting(self) -> None:
        """Call it when the stream has ended. Before that, the jobs would come back on it."""
        while self._waiting:
            held = self._waiting.popleft()
            self._spawn(self._tell("release", self._drop(held), releases=held.releases))

    def _own_jobs(self) -> list[Job]:
        return [held.job for held in self._held.values() if held.lost is not held.job][:MOST_JOBS]

    def _lose(self, jobs: list[dict[str, Any]]) -> None:
        for job in jobs:
            if (held := self._held.get(job["position"])) and held.job.attempt == job["attempt"]:
                held.lost = held.job

    # -- The requests

    async def _keep_jobs(self) -> None:
        """No extension waits for an earlier one, whose node may hang."""
        while True:
            await asyncio.sleep(self._ack_wait / 3)
            self._transport.spawn(self._extend_all())

    async def _extend_all(self) -> None:
        if not (jobs := [{"position": job.position, "attempt": job.attempt} for job in self._own_jobs()]):
            return
        with contextlib.suppress(TimeoutError):  # The transport has reported each failure, and newer requests follow.
            async with asyncio.timeout(self._ack_wait):
                body: dict[str, object] = {"jobs": jobs, "ackWait": self._ack_wait}
                await self._send("extend", body, lambda response: self._lose(response.json()["lost"]))

    def _acknowledge(self, job: Job) -> None:
        self._finished.append(job.position)
        if not self._is_acknowledging:
            self._start_acknowledging()

    def _start_acknowledging(self) -> None:
        self._is_acknowledging = bool(self._finished)
        if self._finished:
            self._spawn(self._send_acknowledgements())

    async def _send_acknowledgements(self) -> None:
        """The first request leaves at once. Jobs that finish before its answer share the next one."""

        def stop_waiting() -> None:
            if not patience.cancelled():
                patience.cancel()
                self._start_acknowledging()

        positions, self._finished = self._finished[:MOST_POSITIONS], self._finished[MOST_POSITIONS:]
        patience = asyncio.get_running_loop().call_later(ACK_PATIENCE, stop_waiting)
        try:
            await self._send("ack", {"positions": positions})
            stop_waiting()
        finally:
            patience.cancel()

    async def _tell(self, action: str, job: Job, **members: object) -> None:
        await self._send(action, {"position": job.position, "attempt": job.attempt, **members})

    async def _send(self, action: str, body: dict[str, object], read: _Reader = lambda _: None) -> None:
        """After a failure, the jobs come back by themselves."""
        try:
            await self._post(action, body, read)
        except Exception as error:  # The function for tokens can raise anything.
            is_over = isinstance(error, ConflictError) or (isinstance(error, TidingsError) and error.status == 404)
            if not is_over:
                log.error("The request '%s' in '%s' has failed, so jobs may run again. %r", action, self._group, error)

    async def _post(self, action: str, body: dict[str, object], read: _Reader = lambda _: None) -> None:
        await self._transport.request("POST", self._path.format(action), read, body=body, takes_turns=False)


_message_fields = operator.attrgetter(*(field.name for field in dataclasses.fields(Message)))


def _reason(text: str) -> str:
    """A node refuses JSON with half of a surrogate pair, which the name of a file can have."""
    return text[:LONGEST_REASON].encode(errors="replace").decode()
