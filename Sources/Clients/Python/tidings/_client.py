"""The client for asyncio."""

import asyncio
import contextlib
import datetime
import inspect
import ssl
from collections.abc import (
    AsyncGenerator,
    AsyncIterable,
    AsyncIterator,
    Awaitable,
    Callable,
    Iterable,
    Sequence,
)
from typing import Any, Unpack

from ._background import background_loop, bound_to, in_background
from ._callbacks import OnOwnThread
from ._drafts import Encoded, Published, PublishOptions, draft_of, new_key
from ._errors import ConflictError
from ._following import LOAD_TIMEOUT, RELOAD_PAUSE, as_change, subscribe_after_load
from ._grants import Grants
from ._handlers import Handlers
from ._history import delete_topic, read_history, remove_message
from ._rooms import MAX_STATE_BYTES
from ._messages import CLEARED, Message
from ._connection import Connection, OnConnectionState
from ._publishing import Publisher
from ._responses import MAX_RESPONSE, RESPONSE_TIME_LIMIT, failing_after, pieces_of
from ._runs import START_WITHIN, Run, read_run
from ._state import AsyncState
from ._subscription import AsyncSubscription, OnRefused, subscribe
from ._tokens import Token, as_list, name_of
from ._transport import OnRetry, Transport, log
from ._updating import CLEAR, Conflicts, Updated, UpdateOptions, decoded, needs_write
from ._users import Disconnected, Presence, disconnect, members, remove_from_room, sign_out
from ._values import Current, get_value
from ._working import ACK_WAIT, ATTEMPTS, RETRY_DELAY, Job, Options, Worker
from ._writing import LEASE, RETRY_ROUND, WAIT, Relayed, RunWriter, Writers


class AsyncClient:
    """A client for asyncio. Use it on one event loop.

    `urls` are the addresses of nodes of one cluster. `token` is a token, or a function that returns one; `auth` is a user name and a
    password. `tls` verifies the nodes. A node that does not answer within `timeout` seconds counts as failed. A request is retried for
    `retry_for` seconds, but a subscription that has started is retried without a limit. `grants(topics)` returns the user's grants by
    topic; the client calls it when it first uses topics that the token does not allow, and again like `token`. `on_retry(error, delay)` is
    told each failure that will be retried, also those of these two functions.
    """

    def __init__(
        self,
        urls: str | Sequence[str],
        *,
        token: Token | None = None,
        auth: tuple[str, str] | None = None,
        tls: ssl.SSLContext | None = None,
        timeout: float = 10,
        retry_for: float = 60,
        grants: Grants | None = None,
        on_retry: OnRetry | None = None,
    ) -> None:
        self._transport = Transport(urls, token, auth, tls, timeout, retry_for, grants, on_retry)
        self._publisher = Publisher(self._transport)
        self._writers: Writers | None = None
        self._workers: set[Worker] = set()
        self._responses: set[asyncio.Task[None]] = set()
        self._retry_for = retry_for
        self._connect_in_background: Callable[[asyncio.AbstractEventLoop, float], Transport] = lambda loop, seconds: (
            Transport(urls, bound_to(loop, token), auth, tls, timeout, seconds, bound_to(loop, grants), on_retry)
        )

    async def __aenter__(self) -> "AsyncClient":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def aclose(self) -> None:
        """Closes the connections. Unfinished runs first tell their readers that they have failed. Calls in progress raise `TidingsError`.
        So wait for the results of `enqueue` first.

        Workers first finish their running jobs, so do not wait for this call in a handler. Responses of `resumable` are finished too,
        as a web server finishes its requests.
        """
        try:
            await asyncio.gather(*(in_background(worker.stop()) for worker in self._workers))
            if self._responses:
                await asyncio.wait(self._responses)
            if self._writers:
                await in_background(self._writers.close())
        finally:
            self._publisher.close()
            await self._transport.close()

    async def publish(self, topic: str, data: object, **options: Unpack[PublishOptions]) -> Published:
        """Publishes text, bytes, or any other value as JSON, and returns when the message is on disk.

        All attempts use one idempotency key, so the message is stored once. `ttl` is in seconds. `retain` makes the message the topic's
        current value. `if_match` is the position that the topic's newest message must have, or "0" for none. `close` makes this the
        topic's last message; with empty text and no type, it only closes the topic. With `lease`, the node closes the topic as `failed`
        after that many seconds without a message or a renewal; with empty text and no type, this only renews the lease.
        With `stored=False`, the message only reaches subscribers that are waiting now. It is sent once, or `dropped`.
        `close` and `lease` need the permission `manage`.
        Subscribers on every transport get `properties` (such as `traceparent`), `response_topic` and `correlation_data`.
        With OpenTelemetry, the message has the `traceparent` of the current span, unless you pass one.
        """
        return await self._publisher.publish(draft_of(topic, data, **options))

    def enqueue(self, topic: str, data: object, **options: Unpack[PublishOptions]) -> asyncio.Future[Published]:
        """Like `publish`, but returns at once, with a future for the result. The messages of a topic are stored in the order of the calls.

        If 32 MiB of messages are waiting, the future fails with `QueueFullError`, where `publish` would wait for room.
        """
        return self._publisher.enqueue(Encoded(draft_of(topic, data, **options)))

    async def get(self, topic: str) -> Current:
        """Returns the current value of a topic, if it has one, and the version that a conditional write needs."""
        return await get_value(self._transport, topic)

    async def set(self, topic: str, data: object, **options: Unpack[PublishOptions]) -> Published:
        """Publishes a message as the topic's current value. With `if_match=version`, it raises `ConflictError` if the topic has changed."""
        options["retain"] = True
        return await self.publish(topic, data, **options)

    async def clear(self, topic: str, *, if_match: str | None = None) -> Published:
        """Removes the current value of a topic. `if_match` works as in `set`."""
        return await self.publish(topic, "", type=CLEARED, if_match=if_match)

    async def update(
        self,
        topic: str,
        change: Callable[[Any], object],
        *,
        decode: Callable[[Any], Any] | None = None,
        **options: Unpack[UpdateOptions],
    ) -> Updated:
        """Changes the current value of a topic without overwriting another writer's change.

        `change` gets the data, or `None` if the topic has no value, and can be a coroutine function. It returns the new data, `CLEAR`, or
        `None` to keep the value. After a conflict it is called again, so it should have no side effects. If the conflicts last for
        `retry_for`, this raises `ConflictError`. If `decode(data)` raises, this raises `InvalidValueError`.
        """
        conflicts = Conflicts(topic, self._transport.retry_for)
        while True:
            current = await self.get(topic)
            data = current.message and decoded(current.message, decode)
            edit = change(data)
            edit = await edit if isinstance(edit, Awaitable) else edit
            if not needs_write(edit, current):
                return Updated(False, data)
            try:
                return await self._write_edit(topic, edit, current.version, options)
            except ConflictError as conflict:
                await asyncio.sleep(conflicts.pause_after(conflict))

    async def _write_edit(self, topic: str, edit: object, version: str, options: UpdateOptions) -> Updated:
        """The queue resends the write with its key. So a lost response is no conflict, and causes no second change."""
        if edit is CLEAR:
            return Updated(True, None, (await self.clear(topic, if_match=version)).position)
        return Updated(True, edit, (await self.set(topic, edit, if_match=version, key=None, **options)).position)

    async def values(
        self, filter: str, *, decode: Callable[[Any], Any] | None = None, max_bytes: int = MAX_STATE_BYTES
    ) -> dict[str, Any]:
        """Reads the current values under a filter once. Like `get`, it gives up after `retry_for`.

        If `decode(data)` raises for a value, this raises `InvalidValueError`.
        """
        self._transport.check_open()
        connection = Connection(self._transport, None)
        async with AsyncState(self._transport, filter, decode, max_bytes, None, connection, gives_up=True) as state:
            await state._wait_until_loaded()
        for error in state.errors.values():
            raise error
        return state.snapshot()

    async def state(
        self,
        filter: str,
        *,
        decode: Callable[[Any], Any] | None = None,
        max_bytes: int = MAX_STATE_BYTES,
        start_timeout: float | None = None,
        on_complete: Callable[[bool], object] | None = None,
        on_connection_state: OnConnectionState | None = None,
    ) -> AsyncState:
        """Returns a dictionary of the current values under a filter, once it is complete. It keeps itself current until you close it.

        During an outage it waits, and tells `on_retry` each retry. After `start_timeout` seconds, it raises `TimeoutError`.
        `decode(data)` converts each value. If it raises, only that topic is missing, and is listed in `errors`. With more than
        `max_bytes` of values, the state ends with `TooLargeError`. The two listeners are told each change of `is_complete` and of
        `connection_state`; they must not block.
        """
        self._transport.check_open()
        state = AsyncState(
            self._transport, filter, decode, max_bytes, on_complete, Connection(self._transport, on_connection_state)
        )
        async with asyncio.timeout(start_timeout):
            await state._wait_until_loaded()
        return state

    async def subscribe(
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
    ) -> AsyncSubscription:
        """Starts a subscription. It receives every message that is published after this call has returned.
        During an outage it waits, and tells `on_retry` each retry. After `start_timeout` seconds, it raises `TimeoutError`.

        Each subscription has a connection of its own, so put many filters into one subscription.

        To begin earlier, pass `cursor`, `since` ("earliest", "5m" or a time), `last` (messages per topic) or `retained` (current values
        first). A `consumer` that exists begins after its last `ack`. `include_closed` also yields the notices `tidings.closed`. With
        `timeout`, the iteration raises `TimeoutError` after that many seconds without an item, and can be continued. With `newest`, a
        subscription that is behind gets only the newest message of each topic.

        With `deletions`, a message of the type `tidings.deleted` says that a topic was deleted: drop that topic's earlier messages. The
        subscription then stays open when its topics are closed.

        To join and leave rooms, start with any filters or none, and call the subscription's `add` and `remove`. If you resume from a
        stored `cursor` with more filters than before, name the new ones in `added` too, so that they start with new messages.
        `on_connection_state` is told each change of the subscription's `connection_state`, and must not block.

        If the user may not read one of the filters, or no longer, the subscription raises `ForbiddenError`. With `on_refused(filter, error)`
        it continues with the others, and calls this function during the iteration. The refusal of its last filter is still raised.
        """
        if isinstance(since, datetime.datetime):
            since = since.astimezone(datetime.UTC).isoformat(timespec="milliseconds")
        async with asyncio.timeout(start_timeout):
            return await subscribe(
                self._transport,
                as_list(filters),
                {"cursor": cursor or None, "since": since, "last": last, "retained": retained},
                added=as_list(added),
                consumer=consumer,
                include_closed=include_closed,
                timeout=timeout,
                newest=newest,
                deletions=deletions,
                on_refused=on_refused,
                on_connection_state=on_connection_state,
            )

    async def follow(
        self,
        filters: str | Sequence[str],
        load: Callable[[], Awaitable[str]],
        *,
        load_timeout: float | None = LOAD_TIMEOUT,
    ) -> AsyncIterator[Message]:
        """Yields the messages after the state that `load` has fetched, and calls it again after a gap.

        `load` returns a cursor: that of `tidings.cursor()` in PostgreSQL, or else that of a subscription which it has begun before
        it loads. With the latter, messages can repeat what the state already has. If it raises a network error, or is cancelled
        after `load_timeout` seconds, `on_retry` is told and it is called again.
        """
        while True:
            async for item in await self._subscribe_after_load(filters, load, load_timeout):
                if not (change := as_change(item)):
                    break
                yield change
            else:
                return
            await asyncio.sleep(RELOAD_PAUSE)

    async def _subscribe_after_load(
        self, filters: str | Sequence[str], load: Callable[[], Awaitable[str]], timeout: float | None
    ) -> AsyncSubscription:
        return await subscribe_after_load(
            self._transport, load, timeout, lambda cursor: self.subscribe(filters, cursor=cursor)
        )

    async def work(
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
        """Calls `handler(job)` for this worker's share of the messages, until the task is cancelled or the client is closed.

        Workers with the same user, `group` and `filter` share the jobs. A new group starts at `since`. Up to `concurrency` handlers run
        at once: coroutines on this event loop, and plain functions on threads. A job is done when its handler returns, however long that
        takes. If this process dies, another worker gets the job within `ack_wait` seconds.

        If the handler raises, the job comes back after `retry_delay` seconds, which double with each attempt up to 300. After `attempts`
        (0 for no limit), or if the handler raises `DeadLetter`, the job moves to the dead-letter queue. A worker that stops waits for
        its running handlers.

        After `time_limit` seconds, the attempt has failed, and a coroutine is cancelled. A plain function cannot be cancelled, and
        uses one of the `concurrency` places until it returns.
        """
        self._transport.check_open()
        options = Options(concurrency, ack_wait, attempts, since, retry_delay, time_limit)
        loop = asyncio.get_running_loop()
        transport = self._connect_in_background(loop, self._retry_for)
        worker = Worker(transport, group, filter, Handlers(handler, background_loop()), options)
        self._workers.add(worker)
        try:
            await asyncio.shield(in_background(worker.run()))
        except asyncio.CancelledError:
            await in_background(worker.stop())
            raise
        finally:
            self._workers.discard(worker)

    async def history(
        self, topic: str, *, before: str | None = None, up_to: str | None = None, limit: int = 50
    ) -> list[Message]:
        """Returns the newest `limit` messages of a topic, or those before the message at the position `before`, oldest first.

        There are fewer only at the beginning of what is stored. If that message has been removed, it raises `PositionGoneError`.
        With the cursor of a subscription that has just started as `up_to`, the messages end exactly where that subscription begins.
        """
        return await read_history(self._transport, topic, before, up_to, limit)

    @contextlib.asynccontextmanager
    async def write_run(
        self, topic: str, *, ttl: float | None = None, lease: float = LEASE, wait: float = WAIT
    ) -> AsyncIterator[RunWriter]:
        """Shows the work inside the `with` block as a run, which ends with the block: as `complete`, `stopped` or `failed` (see `RunError`).

        It needs `manage` for the topic, and `subscribe` for it and for `TOPIC/stop`.
        Entering raises if a node refuses the run, for example `RunTakenError` for a second writer. After that, no trouble with publishing
        reaches the work; see `RunWriter.error`. Entering and leaving each wait `wait` seconds for a node that does not answer, and the writer
        then keeps trying in the background. If this process disappears, the node writes `failed` after `lease` seconds.
        """
        async with _writing(self._create_writer(topic, ttl, lease, wait, is_relay=False)) as writer:
            yield writer

    async def relay(
        self,
        topic: str,
        source: AsyncIterable[object] | Iterable[object],
        *,
        ttl: float | None = None,
        lease: float = LEASE,
        wait: float = WAIT,
    ) -> Relayed:
        """Writes what `source` yields as a run, like `write_run` and `RunWriter.write`, and then closes the source.

        After `stop(topic)`, the run ends at once and the source is cancelled. A source that is faster than the node is slowed down.
        A plain iterable runs on a thread of its own. A thread cannot be cancelled, so this call then returns with the next piece.
        """
        if not isinstance(source, AsyncIterable):
            source = OnOwnThread(source)
        writer = self._create_writer(topic, ttl, lease, wait, is_relay=True)
        try:
            async with _writing(writer):
                if not writer._has_ended:
                    await _read(source, writer)
        finally:
            await _close(source)
        return writer._result()

    async def resumable(
        self,
        topic: str,
        body: AsyncIterable[object] | Iterable[object],
        *,
        question: str | int | None = None,
        ttl: float | None = None,
        time_limit: float | None = RESPONSE_TIME_LIMIT,
        max_bytes: int = MAX_RESPONSE,
    ) -> dict[str, str]:
        """Stores the body of a framework's streamed response, text or bytes, as a new run below `topic`, and announces that run on `topic`.

        It returns as soon as pages can read the run: send the result as JSON, for `tidings/ai`. The body is then relayed in the background.
        A page's Stop button cancels the body, and so do `time_limit` seconds and more than `max_bytes`. Failures from then on go to the
        pages and to the log. It needs `manage` and `subscribe` for `TOPIC/#`.

        `question` is the ID of the user's last message. A page resumes the response only if that is its own last question.
        """
        run = f"{topic}/runs/{new_key()}"
        writer = self._create_writer(run, ttl, LEASE, WAIT, is_relay=True)
        source = body if isinstance(body, AsyncIterable) else OnOwnThread(body)
        announced: asyncio.Future[None] = asyncio.get_running_loop().create_future()

        async def produce() -> None:
            try:
                async with _writing(writer):
                    # The run exists by now, so a page never finds an announcement without its run.
                    await self.publish(
                        topic, {"run": run} | ({} if question is None else {"question": question}), ttl=ttl
                    )
                    announced.set_result(None)
                    async with failing_after(time_limit), contextlib.aclosing(pieces_of(source, max_bytes)) as pieces:
                        await _read(pieces, writer)
            except Exception as error:
                if announced.done():
                    log.exception("The response %s has failed.", run)
                else:
                    announced.set_exception(error)
            finally:
                announced.cancel()
                await _close(source)

        task = asyncio.create_task(produce())
        self._responses.add(task)
        task.add_done_callback(self._responses.discard)
        # Some frameworks cancel a request whose page is reloaded. That page still wants its answer.
        await asyncio.shield(announced)
        return {"run": run}

    def _create_writer(self, topic: str, ttl: float | None, lease: float, wait: float, is_relay: bool) -> RunWriter:
        self._transport.check_open()
        loop = asyncio.get_running_loop()
        self._writers = self._writers or Writers(lambda: self._connect_in_background(loop, RETRY_ROUND))
        return RunWriter(self._writers, topic, ttl, lease, wait, is_relay)

    async def read_run(self, topic: str, *, start_within: float = START_WITHIN) -> AsyncGenerator[Run, None]:
        """Reads a run from its beginning, and yields all that has arrived after each message. The last item has the ending.

        A run that is not stored after `start_within` seconds has expired.
        """
        async for run in read_run(
            self._transport, await self.subscribe(topic, since="earliest", include_closed=True), topic, start_within
        ):
            yield run

    async def stop(self, topic: str) -> None:
        """Asks the producer of a topic to stop."""
        await self.publish(f"{topic}/stop", "")

    async def remove_message(self, topic: str, position: str) -> bool:
        """Removes one message for all readers, and later from the disks. Subscribers get `tidings.removed`. It needs `manage`.

        Returns `False` if the topic has no such message, which can also follow an attempt whose answer was lost.
        """
        return await remove_message(self._transport, topic, position)

    async def delete_topic(self, topic: str) -> bool:
        """Deletes all messages of a topic, and its current value. It needs `manage`, and returns `False` like `remove_message`."""
        return await delete_topic(self._transport, topic)

    async def members(self, topic: str) -> Presence:
        """Returns how many members are present in a topic, and the first 1,000. It needs `subscribe`."""
        return await members(self._transport, topic)

    async def remove_from_room(self, user: str | int, topic: str) -> None:
        """Revokes the grants that `user` has for a topic, on all nodes; with `rooms/7/#` also those below.

        It needs `server`, and `manage` for the topic. Make your application refuse new grants first, because the user's clients ask for one.
        """
        await remove_from_room(self._transport, name_of(user), topic)

    async def sign_out(self, user: str | int) -> None:
        """Revokes all tokens and grants that `user` has got so far. It needs `admin`."""
        await sign_out(self._transport, name_of(user))

    async def disconnect(self, user: str | int) -> Disconnected:
        """Closes the connections of `user` on all nodes. Its clients may connect again.

        It needs `server`, and closes only connections that use topics which this client may manage.
        """
        return await disconnect(self._transport, name_of(user))


@contextlib.asynccontextmanager
async def _writing(writer: RunWriter) -> AsyncIterator[RunWriter]:
    error = None
    try:
        await in_background(writer._begin())
        yield writer
    except BaseException as caught:
        error = caught
    # A second cancellation must not keep the writer from learning that the work has ended.
    if failure := await asyncio.shield(in_background(writer._finish(error))):
        raise failure


async def _close(source: object) -> None:
    close = getattr(source, "aclose", None) or getattr(source, "close", None)
    if close and inspect.isawaitable(closing := close()):
        await closing


async def _read(source: AsyncIterable[object], writer: RunWriter) -> None:
    """Passes the pieces to the writer. If the run ends first, this interrupts a source that waits for its next piece."""

    async def copy() -> None:
        async for piece in source:
            writer.write(piece)
            # A source that never waits must not keep the other tasks from running.
            await (in_background(writer._wait_for_room()) if writer._is_full else asyncio.sleep(0))
            if writer._has_ended:
                return

    reader = asyncio.create_task(copy())
    ended = in_background(writer._wait_for_end())
    try:
        either: list[asyncio.Future[None]] = [reader, ended]
        await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
    finally:
        ended.cancel()
        was_interrupted = reader.cancel()
        await asyncio.gather(reader, return_exceptions=True)
    if not was_interrupted:
        reader.result()
