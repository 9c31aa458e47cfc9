"""Publishes the output of a producer while it is produced."""

import asyncio
import collections
import dataclasses
import json
from typing import TYPE_CHECKING, Literal

from ._errors import TidingsError, UnavailableError
from ._messages import Message
from ._runs import FIRST_EVENT, JOINED, STARTED, Piece, RunError
from ._subscription import AsyncSubscription

if TYPE_CHECKING:
    from ._client import AsyncClient

TEXT = "text/plain; charset=utf-8"
MAX_PIECES = 1_000  # that wait to be stored; beyond that, the producer waits
MAX_JOINED = 32_768  # bytes of text that are joined into one message
MAX_REASON = 500  # characters, so that the message that closes a topic is never too large
GRACE = 5  # seconds that a cancelled relay has to tell its readers
LEASE = 20  # seconds after which the node ends the topic of a relay that has disappeared


def encode(data: object) -> tuple[bytes, str]:
    """Returns the payload and its content type."""
    if isinstance(data, str):
        return data.encode(), TEXT
    if isinstance(data, (bytes, bytearray, memoryview)):
        return bytes(data), "application/octet-stream"
    return json.dumps(data, ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode(), "application/json"


@dataclasses.dataclass(frozen=True, slots=True)
class Relayed:
    """The result of a relay."""

    messages: int
    stopped: bool
    """Whether a request to stop has ended it."""


class _ClosedError(TidingsError):
    pass


@dataclasses.dataclass(slots=True)
class _Encoded:
    type: str
    payload: bytes
    content_type: str

    @property
    def is_text(self) -> bool:
        return self.type in JOINED and self.content_type == TEXT


class Relay:
    """Stores pieces one message at a time, each under its own idempotency key, so that they stay in order through retries.

    The caller calls `start`, then `write` for each piece until `ended` is set, and always `finish`.
    """

    def __init__(self, client: "AsyncClient", topic: str, ttl: float | None, lease: float) -> None:
        self._client = client
        self._topic = topic
        self._ttl = ttl
        self._lease = lease
        self._pieces: collections.deque[_Encoded] = collections.deque()
        self._has_work = asyncio.Event()
        self._has_room = asyncio.Event()
        self._ending: Literal["stopped", "failed"] | None = None
        self._error: BaseException | None = None
        self._watcher: asyncio.Task[None] | None = None
        self._renewer: asyncio.Task[None] | None = None
        self._count = 0
        self.ended = asyncio.Event()
        self._publisher = asyncio.create_task(self._publish())
        client._relays.add(self)

    async def start(self) -> bool:
        """Returns whether the producer should begin. A request to stop may have come first."""
        # Readers cannot see a lease. Without a message, a model that thinks would look like a run that has expired.
        await self._client.publish(self._topic, "", type=STARTED, ttl=self._ttl, lease=self._lease)
        self._renewer = asyncio.create_task(self._keep_lease())
        requests = await self._client.subscribe(f"{self._topic}/stop", since="earliest")
        if any(isinstance(item, Message) for item in requests._inbox.items):
            self._end("stopped")
        else:
            self._watcher = asyncio.create_task(self._watch(requests))
        return not self.ended.is_set()

    async def write(self, piece: object) -> bool:
        """Returns whether the producer should continue."""
        typed = piece if isinstance(piece, Piece) else Piece("text", piece)
        # Models send empty text between their words. The result of a tool counts even if it is empty.
        is_empty = typed.type in JOINED and (typed.data is None or (isinstance(typed.data, (str, bytes)) and not typed.data))
        if not self.ended.is_set() and not is_empty:
            self._pieces.append(_Encoded(typed.type, *encode(typed.data)))
            self._has_work.set()
        await asyncio.sleep(0)  # A source that never waits must not keep the other tasks from running.
        while len(self._pieces) >= MAX_PIECES and not self.ended.is_set():
            self._has_room.clear()
            await self._has_room.wait()
        return not self.ended.is_set()

    async def finish(self, error: BaseException | None) -> Relayed | BaseException:
        """Waits until the topic is closed. `error` is what has ended the source. Returns the result, or the exception to raise."""
        self._end(None if error is None else "failed", error)
        try:
            if error is not None and not isinstance(error, Exception):
                return error  # A cancellation or an interrupt must not wait for long retries.
            await asyncio.shield(self._publisher)
            return self._error or Relayed(self._count, self._ending == "stopped")
        finally:
            await self._clean_up()

    async def abort(self) -> None:
        """Ends the relay because its client is being closed."""
        self._end("failed", _ClosedError("The client was closed before the end of the relay."))
        await asyncio.wait([self._publisher], timeout=GRACE)

    async def _clean_up(self) -> None:
        try:
            await asyncio.wait([self._publisher], timeout=GRACE)
            if self._publisher.cancelled():  # At its end, `asyncio.run` cancels all tasks. Text may be missing.
                self._ending = "failed"
                self._publisher = asyncio.create_task(self._close_topic())
                await asyncio.wait([self._publisher], timeout=GRACE)
        finally:
            self._client._relays.discard(self)
            tasks = [task for task in (self._publisher, self._watcher, self._renewer) if task]
            for task in tasks:
                task.cancel()
        await asyncio.wait(tasks)

    def _end(self, ending: Literal["stopped", "failed"] | None, error: BaseException | None = None) -> None:
        # The first reason counts. After a request to stop, it is normal that the source fails.
        if not self.ended.is_set():
            self._ending, self._error = ending, error
            for event in (self.ended, self._has_work, self._has_room):
                event.set()

    async def _watch(self, requests: AsyncSubscription) -> None:
        try:
            async for item in requests:
                if isinstance(item, Message):
                    return self._end("stopped")
        except Exception as error:
            self._end("failed", error)

    async def _keep_lease(self) -> None:
        # No renewal waits for an earlier one, whose node may hang.
        async with asyncio.TaskGroup() as renewals:
            while True:
                await asyncio.sleep(self._lease / 4)
                renewals.create_task(self._renew())

    async def _renew(self) -> None:
        try:
            await self._client.publish(self._topic, "", lease=self._lease)
        except UnavailableError:
            pass  # The transport has logged it, and later renewals are already trying.
        except Exception as error:
            self._end("failed", error)

    async def _publish(self) -> None:
        try:
            while self._pieces or not self.ended.is_set():
                if not self._pieces:
                    self._has_work.clear()
                    await self._has_work.wait()
                    continue
                piece = self._next_message()
                self._has_room.set()
                # Plain text has no event type, so that `EventSource` passes it to `onmessage`.
                event_type = None if piece.type == "text" else piece.type
                await self._client.publish(self._topic, piece.payload, content_type=piece.content_type, type=event_type, ttl=self._ttl)
                self._count += 1
        except Exception as error:
            # Text is missing, so the relay has failed even if its source has ended well.
            self._end("failed")
            self._ending, self._error = "failed", self._error or error
        await self._close_topic()

    def _next_message(self) -> _Encoded:
        first = self._pieces.popleft()
        while first.is_text and self._pieces:
            following = self._pieces[0]
            if not following.is_text or following.type != first.type or len(first.payload) + len(following.payload) > MAX_JOINED:
                break
            first.payload += self._pieces.popleft().payload
        return first

    async def _close_topic(self) -> None:
        reason = _reason(self._error) if self._ending == "failed" else ""
        try:
            if self._ending:
                await self._client.publish(self._topic, reason, type=self._ending, ttl=self._ttl, close=True)
            else:
                await self._client.publish(self._topic, "", properties={FIRST_EVENT: STARTED}, close=True)
        except Exception as error:
            self._error = self._error or error


def _reason(error: BaseException | None) -> str:
    if isinstance(error, RunError) and str(error):
        return str(error)[:MAX_REASON].encode(errors="replace").decode()
    if isinstance(error, Exception) and not isinstance(error, _ClosedError):
        return f"The producer has failed ({type(error).__name__})."
    return "The producer was shut down."
