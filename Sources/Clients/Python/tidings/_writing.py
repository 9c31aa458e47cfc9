"""Publishes a run while it is produced, without ever getting in the producer's way."""

import asyncio
import collections
import contextlib
import dataclasses
import itertools
import math
import random
import threading
import time
from collections.abc import Awaitable, Callable
from typing import Any, Literal, TypeVar

from ._background import background_loop
from ._drafts import TEXT, Draft, Properties, encode
from ._errors import (
    ConflictError,
    InvalidRequestError,
    LimitError,
    RunTakenError,
    TidingsError,
    TopicClosedError,
    UnavailableError,
)
from ._messages import Message
from ._history import read_history
from ._publishing import Publisher
from ._runs import FIRST_EVENT, JOINED, OMITTED, PROGRESS, STARTED, Piece, RunError, queued_at
from ._subscription import subscribe
from ._transport import LONGEST_RETRY, Transport, log

LEASE = 20  # seconds after which the node ends the topic of a writer that has disappeared
WAIT = 10  # seconds for which a producer waits for a node that stores nothing
GRACE = 5  # seconds that a writer has to tell its readers when it is cancelled, or its client is closed
RETRY_ROUND = (
    3  # seconds after which the back-off begins again, so that a node that is back is found well within `WAIT`
)
ROUND_PAUSE = 1  # seconds between two rounds, at most
PROGRESS_INTERVAL = 0.2  # seconds between two reports of progress, at least
MAX_PIECES = 1_000  # that wait to be stored; beyond that, a relay slows its source down
MAX_BUFFER = 64 << 20  # bytes that wait to be stored; beyond that, the run fails for its readers
MAX_PIECE = 16 << 20  # bytes of a piece that cannot be divided, so that it does not fill the buffer alone
PIECE_OVERHEAD = 200  # bytes of memory that a waiting piece takes besides its payload
MAX_JOINED = 32_768  # bytes of text in one message
MAX_REASON = 500  # characters, so that the message that closes a topic is never too large
INCOMPLETE = "The producer could not store all of its output."

T = TypeVar("T")


@dataclasses.dataclass(frozen=True, slots=True)
class Relayed:
    """The result of a relay."""

    messages: int
    stopped: bool
    """Whether a request to stop has ended it."""
    error: Exception | None = None
    """Why readers may not get the whole run. See `RunWriter.error`."""


class _ClosedError(TidingsError):
    pass


@dataclasses.dataclass(frozen=True, slots=True)
class _Encoded:
    type: str
    payload: bytes
    content_type: str

    @property
    def is_text(self) -> bool:
        return self.type in JOINED and self.content_type == TEXT

    @property
    def size(self) -> int:
        return len(self.payload) + PIECE_OVERHEAD

    def divided(self, limit: int) -> list["_Encoded"]:
        """Divides text between its characters, into parts of about `limit` bytes."""
        parts = []
        start = 0
        while start < len(self.payload):
            end = start + limit
            while end < len(self.payload) and self.payload[end] & 0xC0 == 0x80:
                end += 1
            parts.append(_Encoded(self.type, self.payload[start:end], TEXT))
            start = end
        return parts


class RunWriter:
    """The one writer of a run. Its methods return at once and raise nothing, and any thread can call them.

    They only fill a buffer. The background loop stores it one message at a time, each under its own idempotency key, so that the pieces
    stay in order through retries. All coroutines of this class run on that loop.
    """

    def __init__(
        self, writers: "Writers", topic: str, ttl: float | None, lease: float, wait: float, is_relay: bool
    ) -> None:
        self.error: Exception | None = None
        """Why readers may not get the whole run, or `None`."""
        self._writers = writers
        self._topic = topic
        self._ttl = ttl
        self._lease = lease
        self._wait = wait
        self._is_relay = is_relay
        self._loop = background_loop()
        self._lock = threading.Lock()  # for the next three, and for giving up
        self._pieces: collections.deque[_Encoded] = collections.deque()
        self._size = 0
        self._progress: _Encoded | None = None
        self._changed = asyncio.Event()
        self._task: asyncio.Task[None] | None = None
        self._sending_since = time.monotonic()
        self._ended_at = math.inf
        self._ending: Literal["stopped", "failed"] | None = None
        self._cause: BaseException | None = None
        self._is_ready = self._is_working = self._is_closing = False
        self._is_stop_requested = self._has_seen_stop = False
        self._has_given_up = self._has_omitted = False
        self._count = 0

    def progress(self, value: object) -> None:
        """Reports how far the work is, as any JSON value. A report replaces one that is not sent yet, so call this as often as you like."""
        encoded = self._encode(PROGRESS, value)
        with self._lock:
            replaced, self._progress = self._progress, encoded
        if replaced is None:
            self._loop.call_soon_threadsafe(self._notify)

    def write(self, piece: object) -> None:
        """Adds text, or a `Piece` with another type, to the run. `None` and empty text are skipped."""
        typed = piece if isinstance(piece, Piece) else Piece("text", piece)
        # Models send empty text between their words. The result of a tool counts even if it is empty.
        is_empty = typed.type in JOINED and (
            typed.data is None or (isinstance(typed.data, (str, bytes)) and not typed.data)
        )
        if is_empty or self._has_ended or self._has_given_up:
            return
        encoded = self._encode(typed.type, typed.data)
        parts = encoded.divided(MAX_JOINED) if encoded.is_text else [encoded]
        with self._lock:
            was_empty = not self._pieces
            self._pieces += parts
            self._size += sum(part.size for part in parts)
            is_over = self._size > MAX_BUFFER
        if is_over:
            self._give_up(
                UnavailableError(
                    f"More than {MAX_BUFFER >> 20} MiB of output are waiting to be stored. Check the cluster, or write less."
                )
            )
        elif was_empty:
            self._loop.call_soon_threadsafe(self._notify)

    def should_stop(self) -> bool:
        """Returns whether somebody has called `stop(topic)`. Once it has returned `True`, the run ends as `stopped` instead of `complete`."""
        self._has_seen_stop = self._is_stop_requested
        return self._has_seen_stop

    # What the clients call: `_begin`, and always `_finish`.

    async def _begin(self) -> None:
        """Raises if a node refuses the run. If none answers, the work begins without knowing."""
        self._link = self._writers.link()
        self._task = task = asyncio.create_task(self._run())
        self._writers.active.add(self)
        task.add_done_callback(lambda _: self._writers.active.discard(self))
        task.add_done_callback(lambda _: self._notify())
        await self._wait_for_node(lambda: self._is_ready or task.done())
        if self.error:
            raise self.error
        self._is_working = True

    @property
    def _is_full(self) -> bool:
        is_draining = not self._has_given_up and time.monotonic() < self._sending_since + self._wait
        return is_draining and (len(self._pieces) >= MAX_PIECES or self._size > MAX_BUFFER // 2)

    @property
    def _has_ended(self) -> bool:
        return self._ended_at < math.inf

    async def _wait_for_room(self) -> None:
        await self._wait_for_node(lambda: not self._is_full or self._has_ended)

    async def _wait_for_end(self) -> None:
        await self._wait_until(lambda: self._has_ended)

    async def _finish(self, error: BaseException | None) -> BaseException | None:
        """Waits until the topic is closed, unless no node answers. `error` is what has ended the work. Returns the exception to raise."""
        self._end("failed" if error else "stopped" if self._has_seen_stop else None, error)
        is_interrupt = error is not None and not isinstance(error, Exception)
        if task := self._task:
            if is_interrupt:
                await asyncio.wait([task], timeout=GRACE)
            else:
                await self._wait_for_node(task.done, since=time.monotonic())
            if not task.done() and not self.error:
                self.error = UnavailableError(
                    "No node has stored its end yet. If this process exits first, readers see the run as failed."
                )
                log.warning("The run %s has ended. %s", self._topic, self.error)
        # After a request to stop, it is normal that the source of a relay fails.
        return self._cause if self._is_relay and self._is_working and not is_interrupt else error

    def _result(self) -> Relayed:
        return Relayed(self._count, self._ending == "stopped", self.error)

    # The state

    def _end(self, ending: Literal["stopped", "failed"] | None, cause: BaseException | None = None) -> None:
        if not self._has_ended:  # The first reason counts.
            self._ending, self._cause, self._ended_at = ending, cause, time.monotonic()
            self._notify()

    def _give_up(self, error: Exception) -> None:
        """Ends the run for its readers, because a piece is missing. The work continues."""
        with self._lock:
            if self._has_given_up:
                return
            self.error, self._has_given_up = error, True
        if self._is_working:  # Otherwise `_begin` raises it.
            log.warning("Nothing more of the run %s is published: %s: %s", self._topic, type(error).__name__, error)
        self._loop.call_soon_threadsafe(self._notify)

    def _encode(self, type: str, data: object) -> _Encoded:
        try:
            encoded = _Encoded(type, *encode(data))
        except (TypeError, ValueError, RecursionError) as error:
            return self._omit(type, f"It is not valid text or JSON: {error}.")
        return (
            encoded
            if encoded.is_text or len(encoded.payload) <= MAX_PIECE
            else self._omit(type, "It is too large for a message.")
        )

    def _omit(self, type: str, reason: str) -> _Encoded:
        """Returns what readers get in place of a piece."""
        if not self._has_omitted:
            log.warning(
                "The run %s omits a piece of the type %r. Further omissions are not logged. %s",
                self._topic,
                type,
                reason,
            )
        self._has_omitted = True
        return _Encoded(OMITTED, *encode({"type": type}))

    def _notify(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()

    async def _wait_until(
        self, condition: Callable[[], object], deadline: Callable[[], float] = lambda: math.inf
    ) -> None:
        while not condition() and (seconds := deadline() - time.monotonic()) > 0:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(None if seconds == math.inf else seconds):
                    await self._changed.wait()

    async def _wait_for_node(self, condition: Callable[[], object], since: float = -math.inf) -> None:
        """Waits as long as messages are being stored, and for `wait` seconds if none is."""
        await self._wait_until(condition, lambda: max(since, self._sending_since) + self._wait)

    # The requests

    async def _run(self) -> None:
        try:
            await self._claim()
        except Exception as error:
            return self._give_up(error)  # The topic is not this writer's to close.
        helpers = [asyncio.create_task(self._keep_lease())]
        try:
            try:
                requests = f"{self._topic}/stop"
                if await self._persist(lambda: read_history(self._link.transport, requests, None, None, 1)):
                    self._request_stop()
                else:
                    helpers.append(asyncio.create_task(self._watch(requests)))
                self._is_ready = True
                self._notify()
                await self._store_all()
            except Exception as error:
                self._give_up(error)
            await self._close_topic()
        finally:
            for helper in helpers:
                helper.cancel()

    async def _claim(self) -> None:
        """Stores `started` if the topic is empty or queued. Of two writers, the node lets only one do that."""

        async def start(after: str) -> None:
            # Readers cannot see a lease. Without a message, a model that thinks would look like a run that has expired.
            await self._publish("", type=STARTED, ttl=self._ttl, lease=self._lease, if_match=after)

        try:
            try:
                await start("0")
            except ConflictError:
                if not (position := await self._persist(lambda: queued_at(self._link.transport, self._topic))):
                    raise
                await start(position)
        except ConflictError:
            raise RunTakenError(
                f"The run {self._topic} already has a writer. Let that writer finish, or use a new topic."
            ) from None
        except TopicClosedError:
            raise RunTakenError(
                f"The run {self._topic} has already ended. Use a new topic for another attempt."
            ) from None

    async def _store_all(self) -> None:
        progress_at = -math.inf

        def is_progress_due() -> bool:
            return self._progress is not None and (
                time.monotonic() >= progress_at or (self._has_ended and not self._pieces)
            )

        while not self._has_given_up:
            if is_progress_due():
                with self._lock:
                    progress, self._progress = self._progress, None
                assert progress
                await self._store(progress)
                progress_at = time.monotonic() + PROGRESS_INTERVAL
            elif self._pieces:
                await self._store_next()
            elif self._has_ended:
                return
            else:
                await self._wait_until(
                    lambda: self._pieces or self._has_ended or self._has_given_up,
                    lambda: progress_at if self._progress else math.inf,
                )

    async def _store_next(self) -> None:
        """Stores the first piece, together with the text that follows it. They count as waiting until they are stored."""
        with self._lock:
            first = self._pieces[0]
            payload, count = bytearray(first.payload), 1
            for following in itertools.islice(self._pieces, 1, None):
                if (
                    not (first.is_text and following.is_text and following.type == first.type)
                    or len(payload) + len(following.payload) > MAX_JOINED
                ):
                    break
                payload += following.payload
                count += 1
        await self._store(dataclasses.replace(first, payload=bytes(payload)))
        with self._lock:
            for _ in range(count):
                self._size -= self._pieces.popleft().size
        self._notify()

    async def _store(self, message: _Encoded) -> None:
        # Once the node has forgotten the key, a retry could store a piece twice. That does no harm to a report of progress.
        deadline = math.inf if message.type == PROGRESS else time.monotonic() + LONGEST_RETRY
        # Plain text has no event type, so that `EventSource` passes it to `onmessage`.
        event_type = None if message.type == "text" else message.type
        try:
            await self._publish(
                message.payload, deadline, content_type=message.content_type, type=event_type, ttl=self._ttl
            )
            self._count += 1
        except InvalidRequestError as error:
            if message.type == OMITTED:
                raise
            halves = message.divided((len(message.payload) + 1) // 2) if message.is_text and error.status == 413 else []
            for replacement in halves if len(halves) > 1 else [self._omit(message.type, str(error))]:
                await self._store(replacement)

    async def _close_topic(self) -> None:
        self._is_closing = True
        try:
            if self._has_given_up:
                await self._publish(INCOMPLETE, type="failed", ttl=self._ttl, close=True)
            elif self._ending:
                await self._publish(
                    _reason(self._cause) if self._ending == "failed" else "",
                    type=self._ending,
                    ttl=self._ttl,
                    close=True,
                )
            else:
                await self._publish("", properties=Properties({FIRST_EVENT: STARTED}), close=True)
        except Exception as error:
            self._give_up(error)

    async def _publish(self, data: object, deadline: float = math.inf, **options: Any) -> None:
        draft = Draft(self._topic, data, **options)
        await self._persist(lambda: self._link.publisher.publish(draft), deadline)

    async def _persist(self, request: Callable[[], Awaitable[T]], deadline: float = math.inf) -> T:
        """Repeats a request while no node answers: as long as the work lasts, and then for `LONGEST_RETRY`."""
        self._sending_since = time.monotonic()
        self._notify()
        while True:
            try:
                return await request()
            except UnavailableError as error:
                if isinstance(error, LimitError) or time.monotonic() > min(deadline, self._ended_at + LONGEST_RETRY):
                    raise
            await asyncio.sleep(random.uniform(0, ROUND_PAUSE))

    def _request_stop(self) -> None:
        self._is_stop_requested = True
        if self._is_relay:
            self._end("stopped")

    async def _watch(self, topic: str) -> None:
        try:
            async with await subscribe(self._link.transport, [topic], {"since": "earliest"}) as requests:
                async for item in requests:
                    if isinstance(item, Message):
                        return self._request_stop()
        except Exception as error:
            log.warning(
                "The run %s continues, but can no longer be stopped: %s: %s", self._topic, type(error).__name__, error
            )

    async def _keep_lease(self) -> None:
        # No renewal waits for an earlier one, whose node may hang.
        async with asyncio.TaskGroup() as renewals:
            while True:
                await asyncio.sleep(self._lease / 4)
                renewals.create_task(self._renew())

    async def _renew(self) -> None:
        try:
            await self._link.publisher.publish(Draft(self._topic, "", lease=self._lease))
        except UnavailableError:
            pass  # The transport has logged it, and later renewals are already trying.
        except Exception as error:
            if not self._is_closing:  # A renewal that arrives after the end is refused, which is no failure.
                self._give_up(error)


class _Link:
    """The requests that all writers of a client share."""

    def __init__(self, transport: Transport) -> None:
        self.transport = transport
        self.publisher = Publisher(transport)


class Writers:
    """The writers of one client. They have their own connections, on the background loop."""

    def __init__(self, connect: Callable[[], Transport]) -> None:
        self.active: set[RunWriter] = set()
        self._connect = connect
        self._link: _Link | None = None

    def link(self) -> _Link:
        self._link = self._link or _Link(self._connect())
        return self._link

    async def close(self) -> None:
        """Gives the writers a moment to tell their readers."""
        writers = list(self.active)
        for writer in writers:
            error = _ClosedError("The client was closed before the end of the run.")
            if not writer._has_ended:
                writer.error = writer.error or error
            writer._end("failed", error)
        if tasks := [writer._task for writer in writers if writer._task]:
            for task in (await asyncio.wait(tasks, timeout=GRACE))[1]:
                task.cancel()
        if self._link:
            self._link.publisher.close()
            await self._link.transport.close()


def _reason(error: BaseException | None) -> str:
    if isinstance(error, RunError) and str(error):
        return str(error)[:MAX_REASON].encode(errors="replace").decode()
    if isinstance(error, Exception) and not isinstance(error, _ClosedError):
        return f"The producer has failed ({type(error).__name__})."
    return "The producer was shut down."
