"""The client for plain code. It runs an `AsyncClient` on a background thread."""

import asyncio
import concurrent.futures
import datetime
import functools
import os
import ssl
import threading
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping, Sequence
from typing import Any, TypeVar

from ._client import AsyncClient
from ._messages import Gap, Message
from ._publishing import Published
from ._relay import LEASE, Relay, Relayed
from ._runs import START_WITHIN, Run
from ._subscription import AsyncSubscription

T = TypeVar("T")

# By process ID: a forked worker inherits the loop of its parent without its thread, and must neither use nor close it.
_loops: dict[int, asyncio.AbstractEventLoop] = {}


class _Executor(concurrent.futures.ThreadPoolExecutor):
    """Resolves names and calls token functions. The default executor refuses that once the main thread has ended."""

    def submit(self, function: Callable[..., T], /, *arguments: Any, **options: Any) -> concurrent.futures.Future[T]:
        def run() -> None:
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(function(*arguments, **options))
                except BaseException as error:
                    future.set_exception(error)

        future: concurrent.futures.Future[T] = concurrent.futures.Future()
        threading.Thread(target=run, daemon=True).start()
        return future


def _run(coroutine: Coroutine[Any, Any, T]) -> T:
    if os.getpid() not in _loops:
        loop = asyncio.new_event_loop()
        loop.set_default_executor(_Executor())
        if _loops.setdefault(os.getpid(), loop) is loop:
            threading.Thread(target=loop.run_forever, name="tidings", daemon=True).start()
        else:
            loop.close()
    future = asyncio.run_coroutine_threadsafe(coroutine, _loops[os.getpid()])
    try:
        return future.result()
    finally:
        future.cancel()  # After a KeyboardInterrupt.


class Subscription:
    """Like `AsyncSubscription`, for `for`. Use it from one thread at a time."""

    def __init__(self, subscription: AsyncSubscription) -> None:
        self._subscription = subscription

    @property
    def cursor(self) -> str:
        """Subscribe with this cursor to continue after the last item that this subscription has returned."""
        return self._subscription.cursor

    def __iter__(self) -> "Subscription":
        return self

    def __next__(self) -> Message | Gap:
        if not self._subscription._has_item():
            _run(self._subscription._fill())
        if not self._subscription._has_item():
            raise StopIteration
        return self._subscription._pop()

    def ack(self, item: Message | Gap) -> None:
        """Acknowledges this item and all earlier ones, so that the consumer does not deliver them again."""
        _run(self._subscription.ack(item))


class Client:
    """Like `AsyncClient`, for plain code. Threads can share it, and a forked process can continue to use it."""

    def __init__(
        self, urls: str | Sequence[str], *, token: str | Callable[[], str] | None = None, auth: tuple[str, str] | None = None,
        tls: ssl.SSLContext | None = None, timeout: float = 10, retry_for: float = 60, grant: Callable[[str], str | None] | None = None,
    ) -> None:
        self._create = functools.partial(AsyncClient, urls, token=token, auth=auth, tls=tls, timeout=timeout, retry_for=retry_for, grant=grant)
        self._clients = {os.getpid(): self._create()}

    @property
    def _client(self) -> AsyncClient:
        return self._clients.get(os.getpid()) or self._clients.setdefault(os.getpid(), self._create())

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the connections. See `AsyncClient.aclose`."""
        _run(self._client.aclose())

    def publish(
        self, topic: str, data: object, *, type: str | None = None, content_type: str | None = None, key: str | None = None,
        ttl: float | None = None, retain: bool = False, if_match: str | None = None, close: bool = False, lease: float | None = None,
        stored: bool = True, properties: Mapping[str, str | Sequence[str]] | None = None, response_topic: str | None = None,
        correlation_data: bytes | None = None,
    ) -> Published:
        """Publishes a message, and returns when it is on disk. See `AsyncClient.publish`."""
        return _run(self._client.publish(
            topic, data, type=type, content_type=content_type, key=key, ttl=ttl, retain=retain, if_match=if_match, close=close, lease=lease,
            stored=stored, properties=properties, response_topic=response_topic, correlation_data=correlation_data))

    def subscribe(
        self, filters: str | Sequence[str], *, cursor: str | None = None, since: str | datetime.datetime | None = None,
        last: int | None = None, retained: bool = False, consumer: str | None = None, include_closed: bool = False,
        timeout: float | None = None, newest: bool = False,
    ) -> Subscription:
        """Starts a subscription. See `AsyncClient.subscribe`."""
        return Subscription(_run(self._client.subscribe(
            filters, cursor=cursor, since=since, last=last, retained=retained, consumer=consumer, include_closed=include_closed, timeout=timeout,
            newest=newest)))

    def history(self, topic: str, *, before: str | None = None, limit: int = 50) -> list[Message]:
        """Returns older messages of a topic. See `AsyncClient.history`."""
        return _run(self._client.history(topic, before=before, limit=limit))

    def relay(self, topic: str, source: Iterable[object], *, ttl: float | None = None, lease: float = LEASE) -> Relayed:
        """Publishes what `source` yields, and then closes the topic and the source. See `AsyncClient.relay`.

        The source runs on the calling thread. After `stop(topic)` the topic is closed at once, but this call only returns when the source
        yields its next piece.
        """
        async def create() -> Relay:
            return Relay(self._client, topic, ttl, lease)

        relay = _run(create())
        error = None
        try:
            try:
                if _run(relay.start()):
                    for piece in source:
                        if not _run(relay.write(piece)):
                            break
            finally:
                if close := getattr(source, "close", None):
                    close()
        except BaseException as caught:
            error = caught
        result = _run(relay.finish(error))
        if isinstance(result, BaseException):
            raise result
        return result

    def read_run(self, topic: str, *, start_within: float = START_WITHIN) -> Iterator[Run]:
        """Reads a run from its beginning. See `AsyncClient.read_run`."""
        async def step() -> Run | None:
            return await anext(runs, None)

        runs = self._client.read_run(topic, start_within=start_within)
        while run := _run(step()):
            yield run

    def stop(self, topic: str) -> None:
        """Asks the producer of a topic to stop."""
        _run(self._client.stop(topic))
