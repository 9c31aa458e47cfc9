"""Publishes the output of a producer while it is produced."""

import asyncio
import collections
import dataclasses
import json
from typing import TYPE_CHECKING, Literal

from ._errors import TidingsError, UnavailableError
from ._subscription import AsyncSubscription, Message

if TYPE_CHECKING:
    from ._client import AsyncClient

TEXT = "text/plain; charset=utf-8"
MAX_PIECES = 1_000  # that wait to be stored; beyond that, the producer waits
MAX_JOINED = 32_768  # bytes of text that are joined into one message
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


class Relay:
    """Stores pieces one message at a time, each under its own idempotency key, so that they stay in order through retries.

    The caller calls `start`, then `write` for each piece until `ended` is set, and always `finish`.
    """

    def __init__(self, client: "AsyncClient", topic: str, type: str | None, ttl: float | None, lease: float) -> None:
        self._client = client
        self._topic = topic
        self._type = type
        self._ttl = ttl
        self._lease = lease
        self._pieces: collections.deque[tuple[bytes, str]] = collections.deque()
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
        await self._client.publish(self._topic, "", lease=self._lease)
        self._renewer = asyncio.create_task(self._keep_lease())
        requests = await self._client.subscribe(f"{self._topic}/stop", since="earliest")
        if any(isinstance(item, Message) for item in requests._items):
            self._end("stopped")
        else:
            self._watcher = asyncio.create_task(self._watch(requests))
        return not self.ended.is_set()

    async def write(self, piece: object) -> bool:
        """Returns whether the producer should continue."""
        if not self.ended.is_set() and piece is not None and (encoded := encode(piece))[0]:
            self._pieces.append(encoded)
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
        self._end("failed", TidingsError("The client was closed before the end of the relay."))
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
                payload, content_type = self._pieces.popleft()
                while content_type == TEXT and self._pieces and self._pieces[0][1] == TEXT and len(payload) + len(self._pieces[0][0]) <= MAX_JOINED:
                    payload += self._pieces.popleft()[0]
                self._has_room.set()
                await self._client.publish(self._topic, payload, content_type=content_type, type=self._type, ttl=self._ttl)
                self._count += 1
        except Exception as error:
            # Text is missing, so the relay has failed even if its source has ended well.
            self._end("failed")
            self._ending, self._error = "failed", self._error or error
        await self._close_topic()

    async def _close_topic(self) -> None:
        try:
            await self._client.publish(self._topic, "", type=self._ending, close=True)
        except Exception as error:
            self._error = self._error or error
