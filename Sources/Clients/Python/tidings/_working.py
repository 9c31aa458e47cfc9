"""A worker of a consumer group. It runs on the library's own loop, so a handler that blocks does not stop the extensions."""

import asyncio
import collections
import contextlib
import dataclasses
import json
import logging
import math
import random
import secrets
import time
import urllib.parse
from collections.abc import Callable, Coroutine
from typing import Any

import httpx

from ._callbacks import call
from ._errors import ConflictError, TidingsError, UnavailableError
from ._messages import Message, decode_message, parse_json
from ._transport import JSON_HEADERS, Credentials, Transport

ACK_WAIT = 30
ATTEMPTS = 10
RETRY_DELAY = 1
LONGEST_BACKOFF = 300  # seconds, unless the first delay is longer
LONGEST_WAIT = 43_200  # seconds; a node's limit for `ack_wait` and for a delay
MOST_JOBS = 256  # that a node gives to one worker
MOST_ATTEMPTS = 1_000
MOST_POSITIONS = 1_024  # in one acknowledgement
MOST_ACKS = 8  # requests in flight. The time that httpx needs for a request grows with the square of its connections
LONGEST_REASON = 500  # characters
SILENCE = 35  # seconds that a stream may be silent beyond the client's timeout. A heartbeat comes every 25 s
HEALTHY_STREAM = 10  # seconds after which the end of a stream no longer adds to the backoff
LEAVE_WITHIN = 5  # seconds after which a worker that stops just closes its stream
LEAVE_AGAIN = 0.25  # seconds. The request can arrive before the worker has joined
NOT_JOBS = ("tidings.closed", "tidings.cleared")
STREAM_HEADERS = JSON_HEADERS | {"Accept": "application/x-ndjson"}

log = logging.getLogger("tidings")


@dataclasses.dataclass(frozen=True, slots=True)
class Job(Message):
    """A message that a worker has received. Its `cursor` is empty."""

    attempt: int = 1
    """1 for the first delivery. A failover can reset it."""


class DeadLetter(Exception):
    """A handler raises this for a job that can never succeed. The job moves to the dead-letter queue, with this text."""


@dataclasses.dataclass(frozen=True, slots=True)
class Options:
    concurrency: int
    ack_wait: float
    attempts: int
    since: str
    retry_delay: float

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

    def delay_after(self, attempt: int) -> float:
        """The random part keeps jobs that fail together from returning together."""
        delay = min(self.retry_delay * 2.0 ** min(attempt - 1, 64), max(self.retry_delay, LONGEST_BACKOFF))
        return min(delay * random.uniform(1, 1.25), LONGEST_WAIT)


@dataclasses.dataclass(eq=False, slots=True)
class _Held:
    """A job that waits or runs here."""

    job: Job
    extensions: asyncio.Task[None] = dataclasses.field(init=False)
    lost: Job | None = None
    """The delivery that the group no longer counts as this worker's."""


class _StoppedError(Exception):
    pass


class Worker:
    def __init__(
        self, transport: Transport, group: str, filter: str, handler: Callable[[Job], object], options: Options
    ) -> None:
        self._transport = transport
        self._group = group
        self._filter = filter
        self._handler = handler
        self._options = options
        self._ack_wait = math.ceil(options.ack_wait)
        self._held: dict[str, _Held] = {}  # by position
        self._waiting: collections.deque[_Held] = collections.deque()
        self._running = 0
        self._finished: list[str] = []  # the positions that wait to be acknowledged
        self._ack_turns = asyncio.Semaphore(MOST_ACKS)
        self._tasks: set[asyncio.Task[object]] = set()  # the handlers, and the requests with their outcomes
        self._stream_id: str | None = None  # from the request of a stream to its end
        self._stopping = asyncio.Event()
        self._stopped = asyncio.Event()

    async def run(self) -> None:
        receiving = self._transport.spawn(self._receive())
        stopping = self._transport.spawn(self._stopping.wait())
        try:
            await asyncio.wait([receiving, stopping], return_when=asyncio.FIRST_COMPLETED)
            self._stopping.set()
            await self._leave(receiving)
            # Before the stream has ended, these jobs would come back on it.
            while self._waiting:
                self._spawn(self._tell("release", self._drop(self._waiting.popleft())))
            while self._tasks:
                await asyncio.wait(self._tasks)
            if receiving.done() and not receiving.cancelled():
                receiving.result()
        finally:
            await self._transport.close()
            self._stopped.set()

    async def stop(self) -> None:
        """Returns when the running jobs have finished."""
        self._stopping.set()
        await self._stopped.wait()

    def _spawn(self, work: Coroutine[Any, Any, object]) -> None:
        task = self._transport.spawn(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    # -- The stream

    async def _receive(self) -> None:
        failures = 0
        while True:
            try:
                response = await self._transport.retry(self._join, (), forever=True)
            except _StoppedError:
                return
            began = time.monotonic()
            failure = await self._read(response)
            # The group keeps the jobs of a broken stream only for a moment.
            if extensions := [self._transport.spawn(self._extend(held)) for held in self._held.values()]:
                await asyncio.wait(extensions, timeout=0 if self._stopping.is_set() else self._ack_wait / 3)
            if self._stopping.is_set():
                return
            failures = 1 if time.monotonic() - began > HEALTHY_STREAM else failures + 1
            if failure or failures > 1:
                await self._transport.back_off(failure or UnavailableError("The node has ended the stream."), failures)

    async def _join(self, url: str, credentials: Credentials) -> httpx.Response:
        def checked(response: httpx.Response) -> httpx.Response:
            if not response.headers["Content-Type"].startswith(STREAM_HEADERS["Accept"]):
                raise ValueError("This is not a stream of events.")
            return response

        if self._stopping.is_set():
            raise _StoppedError
        self._stream_id = secrets.token_hex(16)
        parameters = {
            "group": self._group,
            "topic": self._filter,
            "worker": self._stream_id,
            "since": self._options.since,
            "limit": self._options.concurrency,
            "ackWait": self._ack_wait,
            "attempts": self._options.attempts,
        }
        body = json.dumps(parameters).encode()
        try:
            return await self._transport.send(
                url,
                credentials,
                "POST",
                "/v1/events",
                checked,
                body=body,
                headers=STREAM_HEADERS,
                wait=SILENCE,
                streams=True,
            )
        except TidingsError:
            self._stream_id = None
            raise

    async def _read(self, response: httpx.Response) -> UnavailableError | None:
        """Returns why the stream has broken, or None if the node has ended it."""
        rest = b""
        try:
            # `aiter_lines` would also divide a line at characters such as U+2028.
            async for piece in response.aiter_bytes():
                *lines, rest = (rest + piece).split(b"\n")
                for line in filter(None, lines):
                    self._handle(parse_json(line))
        except (httpx.HTTPError, OSError, ValueError, LookupError) as cause:
            return UnavailableError(f"The stream of the group '{self._group}' has broken: {cause!r}.")
        finally:
            self._stream_id = None
            await response.aclose()
        return None

    def _handle(self, event: dict[str, Any]) -> None:
        if gap := event.get("gap"):
            log.warning("The group '%s' has missed jobs (%s).", self._group, gap["reason"])
        if "attempt" not in event:
            return
        message = decode_message(event, "")
        fields = {field.name: getattr(message, field.name) for field in dataclasses.fields(message)}
        job = Job(**fields, attempt=event["attempt"])
        if job.type in NOT_JOBS:
            self._spawn(self._acknowledge(job))
        elif held := self._held.get(job.position):
            held.job = job  # The group has given this worker a job that it has already.
        else:
            held = self._held[job.position] = _Held(job)
            held.extensions = self._transport.spawn(self._keep(held))
            self._waiting.append(held)
            self._start_handlers()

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
        while self._waiting and self._running < self._options.concurrency and not self._stopping.is_set():
            held = self._waiting.popleft()
            if held.lost is held.job:
                self._drop(held)
            else:
                self._running += 1
                self._spawn(self._do(held))

    async def _do(self, held: _Held) -> None:
        failure = None
        try:
            await call(self._handler, held.job)
        except BaseException as error:  # Even a `SystemExit` must not end the library's loop.
            if (task := asyncio.current_task()) and task.cancelling():
                raise
            failure = error
        job = self._drop(held)
        self._running -= 1
        self._start_handlers()
        if failure is None:
            await self._acknowledge(job)
        elif isinstance(failure, DeadLetter):
            await self._tell("fail", job, topic=job.topic, reason=_reason(str(failure)))
        else:
            log.error(
                "Attempt %d at the job %s of %s has failed.", job.attempt, job.position, job.topic, exc_info=failure
            )
            reason = _reason(f"{type(failure).__name__}: {failure}")
            await self._tell("retry", job, delay=self._options.delay_after(job.attempt), reason=reason)

    def _drop(self, held: _Held) -> Job:
        held.extensions.cancel()
        return self._held.pop(held.job.position).job

    async def _keep(self, held: _Held) -> None:
        """No extension waits for an earlier one, whose node may hang."""
        async with asyncio.TaskGroup() as requests:
            while True:
                await asyncio.sleep(self._ack_wait / 3)
                requests.create_task(self._extend(held))

    async def _extend(self, held: _Held) -> None:
        if (job := held.job) is held.lost:
            return
        with contextlib.suppress(TimeoutError):  # The transport has reported each failure, and newer requests follow.
            async with asyncio.timeout(self._ack_wait):
                if not await self._tell("extend", job, ackWait=self._ack_wait):
                    held.lost = job

    async def _acknowledge(self, job: Job) -> None:
        """Jobs that finish while all turns are taken share one request."""
        self._finished.append(job.position)
        async with self._ack_turns:
            positions, self._finished = self._finished[:MOST_POSITIONS], self._finished[MOST_POSITIONS:]
            if positions:
                await self._send("ack", {"positions": positions}, ", ".join(positions))

    async def _tell(self, action: str, job: Job, **members: object) -> bool:
        return await self._send(action, {"position": job.position, "attempt": job.attempt, **members}, job.position)

    async def _send(self, action: str, body: dict[str, object], positions: str) -> bool:
        """Returns False if the job is no longer this worker's. After any other failure, the job comes back by itself."""
        try:
            await self._post(action, body)
        except Exception as error:  # The function for tokens can raise anything.
            if isinstance(error, ConflictError) or (isinstance(error, TidingsError) and error.status == 404):
                return False
            log.error("The request '%s' has failed, so these jobs may run again: %s. %r", action, positions, error)
        return True

    async def _post(self, action: str, body: dict[str, object]) -> None:
        group, filter = (urllib.parse.quote(text, safe="") for text in (self._group, self._filter))
        path = f"/v1/groups/{group}/{action}?topic={filter}"
        await self._transport.request("POST", path, lambda _: None, body=body, takes_turns=False)


def _reason(text: str) -> str:
    """A node refuses JSON with half of a surrogate pair, which the name of a file can have."""
    return text[:LONGEST_REASON].encode(errors="replace").decode()
