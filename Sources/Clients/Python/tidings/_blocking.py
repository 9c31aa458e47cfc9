"""The client for plain code. It runs an `AsyncClient` on a background thread."""

import concurrent.futures
import contextlib
import datetime
import functools
import os
import ssl
import time
from collections.abc import Callable, ItemsView, Iterable, Iterator, Mapping, Sequence, ValuesView
from typing import Any, Unpack

from ._background import block_on, block_to_the_end, for_threads
from ._client import AsyncClient
from ._drafts import Published, PublishOptions
from ._errors import ConflictError, InvalidValueError, TidingsError
from ._following import RELOAD_PAUSE, PlainLoad, as_change, load_on_this_thread
from ._rooms import MAX_STATE_BYTES
from ._messages import Gap, Message
from ._connection import ConnectionState, OnConnectionState
from ._responses import MAX_RESPONSE, RESPONSE_TIME_LIMIT
from ._runs import START_WITHIN, Run
from ._state import AsyncState, Change
from ._subscription import AsyncSubscription, OnRefused
from ._transport import OnRetry
from ._updating import Conflicts, Updated, UpdateOptions, decoded, needs_write
from ._users import Disconnected, Presence
from ._values import Current
from ._working import ACK_WAIT, ATTEMPTS, RETRY_DELAY, Job
from ._writing import LEASE, WAIT, Relayed, RunWriter


class _OfOneProcess:
    """A thread keeps the object current, and a forked process does not inherit that thread."""

    def __init__(self) -> None:
        self._process = os.getpid()

    @property
    def _fork_error(self) -> TidingsError | None:
        if os.getpid() == self._process:
            return None
        return TidingsError("A subscription or state does not continue in a forked process. Create it after the fork.")

    def _check_process(self) -> None:
        if error := self._fork_error:
            raise error


class Subscription(_OfOneProcess):
    """Like `AsyncSubscription`, for `for`. Iterate it from one thread at a time; any thread can call `add` and `remove`."""

    def __init__(self, subscription: AsyncSubscription) -> None:
        super().__init__()
        self._subscription = subscription

    @property
    def cursor(self) -> str:
        """Subscribe with this cursor to continue after the last item that this subscription has returned."""
        return self._subscription.cursor

    @property
    def filters(self) -> list[str]:
        return self._subscription.filters

    @property
    def connection_state(self) -> ConnectionState:
        return "closed" if self._fork_error else self._subscription.connection_state

    def __iter__(self) -> Iterator[Message | Gap]:
        return _Loop(self)

    def __enter__(self) -> "Subscription":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Ends the subscription and its iteration. Dropping the last reference to it does the same."""
        if not self._fork_error:
            block_on(self._subscription.aclose())

    def __next__(self) -> Message | Gap:
        self._check_process()
        while not (item := self._subscription._take()):
            if self._subscription._has_ended():
                raise StopIteration
            block_on(self._subscription._fill())
        return item

    def add(self, filter: str, *, last: int | None = None, retained: bool = False) -> str:
        """Adds a filter, and returns when it has started. See `AsyncSubscription.add`."""
        self._check_process()
        return block_on(self._subscription.add(filter, last=last, retained=retained))

    def remove(self, filter: str) -> None:
        """Removes a filter at once. See `AsyncSubscription.remove`."""

        async def remove() -> None:
            self._subscription.remove(filter)

        self._check_process()
        block_on(remove())

    def ack(self, item: Message | Gap) -> None:
        """Acknowledges this item and all earlier ones, so that the consumer does not deliver them again."""
        self._check_process()
        block_on(self._subscription.ack(item))


class _Loop(Iterator[Message | Gap]):
    """Python tells an iterator nothing of a `break`, but it drops the iterator."""

    def __init__(self, subscription: Subscription) -> None:
        self._subscription = subscription

    def __next__(self) -> Message | Gap:
        return next(self._subscription)

    def __del__(self) -> None:
        self._subscription._subscription._leave_loop()


class State(_OfOneProcess, Mapping[str, Any]):
    """Like `AsyncState`, for plain code. A background thread keeps it current, and any thread can read it."""

    def __init__(self, state: AsyncState) -> None:
        super().__init__()
        self._state = state

    def __getitem__(self, topic: str) -> Any:
        return self._state[topic]

    def __contains__(self, topic: object) -> bool:
        return topic in self._state

    def get(self, topic: str, default: Any = None) -> Any:
        return self._state.get(topic, default)

    def __iter__(self) -> Iterator[str]:
        return iter(self._state)

    def __len__(self) -> int:
        return len(self._state)

    def __repr__(self) -> str:
        return repr(self._state)

    def __enter__(self) -> "State":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def items(self) -> ItemsView[str, Any]:
        return self._state.items()

    def values(self) -> ValuesView[Any]:
        return self._state.values()

    def snapshot(self) -> dict[str, Any]:
        """Returns a copy of the values, which does not change any more."""
        return self._state.snapshot()

    @property
    def errors(self) -> dict[str, InvalidValueError]:
        return self._state.errors

    @property
    def is_complete(self) -> bool:
        return not self._fork_error and self._state.is_complete

    @property
    def connection_state(self) -> ConnectionState:
        return "closed" if self._fork_error else self._state.connection_state

    @property
    def error(self) -> BaseException | None:
        return self._fork_error or self._state.error

    def changes(self) -> Iterator[Change]:
        """Yields every present value, and then each change. See `AsyncState.changes`."""

        async def step() -> Change | None:
            return await anext(changes, None)

        self._check_process()
        changes = self._state.changes()
        while change := block_on(step()):
            yield change

    def close(self) -> None:
        """Stops following the node. The values stay as they are."""
        if not self._fork_error:
            block_on(self._state.aclose())


class Client:
    """Like `AsyncClient`, for plain code. Threads can share it, and a forked process can continue to use it."""

    def __init__(
        self,
        urls: str | Sequence[str],
        *,
        token: str | Callable[[], str] | None = None,
        auth: tuple[str, str] | None = None,
        tls: ssl.SSLContext | None = None,
        timeout: float = 10,
        retry_for: float = 60,
        grants: Callable[[list[str]], Mapping[str, str | None] | None] | None = None,
        on_retry: OnRetry | None = None,
    ) -> None:
        self._create = functools.partial(
            AsyncClient,
            urls,
            token=token,
            auth=auth,
            tls=tls,
            timeout=timeout,
            retry_for=retry_for,
            grants=grants,
            on_retry=on_retry,
        )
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
        block_on(self._client.aclose())

    def publish(self, topic: str, data: object, **options: Unpack[PublishOptions]) -> Published:
        """Publishes a message, and returns when it is on disk. See `AsyncClient.publish`."""
        return block_on(self._client.publish(topic, data, **options))

    def enqueue(
        self, topic: str, data: object, **options: Unpack[PublishOptions]
    ) -> concurrent.futures.Future[Published]:
        """Queues a message, and returns a future for its result. See `AsyncClient.enqueue`."""

        async def enqueue() -> concurrent.futures.Future[Published]:
            return for_threads(self._client.enqueue(topic, data, **options))

        return block_on(enqueue())

    def get(self, topic: str) -> Current:
        """Returns the current value of a topic, and its version. See `AsyncClient.get`."""
        return block_on(self._client.get(topic))

    def set(self, topic: str, data: object, **options: Unpack[PublishOptions]) -> Published:
        """Publishes a message as the topic's current value. See `AsyncClient.set`."""
        return block_on(self._client.set(topic, data, **options))

    def clear(self, topic: str, *, if_match: str | None = None) -> Published:
        """Removes the current value of a topic. See `AsyncClient.clear`."""
        return block_on(self._client.clear(topic, if_match=if_match))

    def update(
        self,
        topic: str,
        change: Callable[[Any], object],
        *,
        decode: Callable[[Any], Any] | None = None,
        **options: Unpack[UpdateOptions],
    ) -> Updated:
        """Changes the current value of a topic, and calls `change` on your thread. See `AsyncClient.update`."""
        conflicts = Conflicts(topic, self._client._transport.retry_for)
        while True:
            current = self.get(topic)
            data = current.message and decoded(current.message, decode)
            edit = change(data)
            if not needs_write(edit, current):
                return Updated(False, data)
            try:
                return block_on(self._client._write_edit(topic, edit, current.version, options))
            except ConflictError as conflict:
                time.sleep(conflicts.pause_after(conflict))

    def values(
        self, filter: str, *, decode: Callable[[Any], Any] | None = None, max_bytes: int = MAX_STATE_BYTES
    ) -> dict[str, Any]:
        """Reads the current values under a filter once. `decode` runs on the library's thread. See `AsyncClient.values`."""
        return block_on(self._client.values(filter, decode=decode, max_bytes=max_bytes))

    def state(
        self,
        filter: str,
        *,
        decode: Callable[[Any], Any] | None = None,
        max_bytes: int = MAX_STATE_BYTES,
        start_timeout: float | None = None,
        on_complete: Callable[[bool], object] | None = None,
        on_connection_state: OnConnectionState | None = None,
    ) -> State:
        """Returns a dictionary of the current values under a filter, which keeps itself current. See `AsyncClient.state`.

        The three functions run on the library's thread, so they must not call this client.
        """
        loading = self._client.state(
            filter,
            decode=decode,
            max_bytes=max_bytes,
            start_timeout=start_timeout,
            on_complete=on_complete,
            on_connection_state=on_connection_state,
        )
        return State(block_on(loading))

    def subscribe(
        self,
        filters: str | Sequence[str] = (),
        *,
        cursor: str | None = None,
        added: str | Sequence[str] = (),
        since: str | datetime.datetime | None = None,
        last: int | None = None,
        retained: bool = False,
        consumer: str | None = None,
        include_closed: bool = False,
        timeout: float | None = None,
        start_timeout: float | None = None,
        newest: bool = False,
        deletions: bool = False,
        on_refused: OnRefused | None = None,
        on_connection_state: OnConnectionState | None = None,
    ) -> Subscription:
        """Starts a subscription. See `AsyncClient.subscribe`."""
        return Subscription(
            block_on(
                self._client.subscribe(
                    filters,
                    cursor=cursor,
                    added=added,
                    since=since,
                    last=last,
                    retained=retained,
                    consumer=consumer,
                    include_closed=include_closed,
                    timeout=timeout,
                    start_timeout=start_timeout,
                    newest=newest,
                    deletions=deletions,
                    on_refused=on_refused,
                    on_connection_state=on_connection_state,
                )
            )
        )

    def follow(
        self, filters: str | Sequence[str], load: Callable[[], str], *, load_timeout: float | None = None
    ) -> Iterator[Message]:
        """Yields the messages after the state that `load` has fetched. See `AsyncClient.follow`.

        `load` runs on the calling thread, where a transaction or a connection of `sqlite3` needs it, and you get all its exceptions.
        If it hangs, a warning is logged. With `load_timeout`, it runs on a thread of its own, so that it can be called again.
        """
        plain_load = PlainLoad(load)
        while True:
            if load_timeout is None:
                subscription = self.subscribe(filters, cursor=load_on_this_thread(load))
            else:
                subscription = Subscription(
                    block_on(self._client._subscribe_after_load(filters, plain_load, load_timeout))
                )
            for item in subscription:
                if not (change := as_change(item)) or plain_load.is_overtaken:
                    break
                yield change
            else:
                return
            time.sleep(RELOAD_PAUSE)

    def work(
        self,
        group: str,
        filter: str,
        handler: Callable[[Job], object],
        *,
        concurrency: int = 1,
        ack_wait: float = ACK_WAIT,
        attempts: int = ATTEMPTS,
        since: str = "earliest",
        retry_delay: float = RETRY_DELAY,
        time_limit: float | None = None,
    ) -> None:
        """Calls `handler(job)` on other threads for this worker's share of the messages. See `AsyncClient.work`.

        After a `KeyboardInterrupt`, or a `close` on another thread, it waits for the running handlers. A second interrupt ends that wait.
        """
        block_to_the_end(
            self._client.work(
                group,
                filter,
                handler,
                concurrency=concurrency,
                ack_wait=ack_wait,
                attempts=attempts,
                since=since,
                retry_delay=retry_delay,
                time_limit=time_limit,
            )
        )

    def history(
        self, topic: str, *, before: str | None = None, up_to: str | None = None, limit: int = 50
    ) -> list[Message]:
        """Returns older messages of a topic. See `AsyncClient.history`."""
        return block_on(self._client.history(topic, before=before, up_to=up_to, limit=limit))

    @contextlib.contextmanager
    def write_run(
        self, topic: str, *, ttl: float | None = None, lease: float = LEASE, wait: float = WAIT
    ) -> Iterator[RunWriter]:
        """Shows the work inside the `with` block as a run. See `AsyncClient.write_run`."""
        with self._writing(topic, ttl, lease, wait, is_relay=False) as writer:
            yield writer

    def relay(
        self,
        topic: str,
        source: Iterable[object],
        *,
        ttl: float | None = None,
        lease: float = LEASE,
        wait: float = WAIT,
    ) -> Relayed:
        """Writes what `source` yields as a run, and then closes the source. See `AsyncClient.relay`.

        The source runs on the calling thread. After `stop(topic)` the topic is closed at once, but this call only returns when the source
        yields its next piece.
        """
        try:
            with self._writing(topic, ttl, lease, wait, is_relay=True) as writer:
                for piece in () if writer._has_ended else source:
                    writer.write(piece)
                    if writer._is_full:
                        block_on(writer._wait_for_room())
                    if writer._has_ended:
                        break
        finally:
            if close := getattr(source, "close", None):
                close()
        return writer._result()

    def resumable(
        self,
        topic: str,
        body: Iterable[object],
        *,
        question: str | int | None = None,
        ttl: float | None = None,
        time_limit: float | None = RESPONSE_TIME_LIMIT,
        max_bytes: int = MAX_RESPONSE,
    ) -> dict[str, str]:
        """Stores a framework's streamed response as a run, and reads the body on a thread of its own. See `AsyncClient.resumable`."""
        return block_on(
            self._client.resumable(topic, body, question=question, ttl=ttl, time_limit=time_limit, max_bytes=max_bytes)
        )

    @contextlib.contextmanager
    def _writing(self, topic: str, ttl: float | None, lease: float, wait: float, is_relay: bool) -> Iterator[RunWriter]:
        async def create() -> RunWriter:
            return self._client._create_writer(topic, ttl, lease, wait, is_relay)

        writer = block_on(create())
        error = None
        try:
            block_on(writer._begin())
            yield writer
        except BaseException as caught:
            error = caught
        if failure := block_on(writer._finish(error)):
            raise failure

    def read_run(self, topic: str, *, start_within: float = START_WITHIN) -> Iterator[Run]:
        """Reads a run from its beginning. See `AsyncClient.read_run`."""

        async def step() -> Run | None:
            return await anext(runs, None)

        runs = self._client.read_run(topic, start_within=start_within)
        while run := block_on(step()):
            yield run

    def stop(self, topic: str) -> None:
        """Asks the producer of a topic to stop."""
        block_on(self._client.stop(topic))

    def remove_message(self, topic: str, position: str) -> bool:
        """Removes one message for all readers. See `AsyncClient.remove_message`."""
        return block_on(self._client.remove_message(topic, position))

    def delete_topic(self, topic: str) -> bool:
        """Deletes all messages of a topic, and its current value. See `AsyncClient.delete_topic`."""
        return block_on(self._client.delete_topic(topic))

    def members(self, topic: str) -> Presence:
        """Returns who is present in a topic. See `AsyncClient.members`."""
        return block_on(self._client.members(topic))

    def remove_from_room(self, user: str | int, topic: str) -> None:
        """Revokes the grants that `user` has for a topic. See `AsyncClient.remove_from_room`."""
        block_on(self._client.remove_from_room(user, topic))

    def sign_out(self, user: str | int) -> None:
        """Revokes all tokens and grants that `user` has got so far. See `AsyncClient.sign_out`."""
        block_on(self._client.sign_out(user))

    def disconnect(self, user: str | int) -> Disconnected:
        """Closes the connections of `user` on all nodes. See `AsyncClient.disconnect`."""
        return block_on(self._client.disconnect(user))
