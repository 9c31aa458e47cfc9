"""Sends the publishes of a client, so that the messages of each topic are stored in the order of their calls.

Each topic has a queue, and is in at most one request at a time. Topics share requests, because a request costs far more than a message in it.
Within a request, each message names the one before it in `ifStored`, so a node stores none behind a message that it has refused.
"""

import asyncio
import collections
import contextlib
import contextvars
import copy
import dataclasses
import enum
import math
import time
from collections.abc import Coroutine, Hashable, Iterable
from typing import Any

from ._http import Response
from ._drafts import Draft, Encoded, Published, decode_published
from ._errors import (
    AddressError,
    AuthenticationError,
    ForbiddenError,
    NotSentError,
    QueueFullError,
    TidingsError,
    UnavailableError,
)
from ._messages import MESSAGE_OVERHEAD
from ._tracing import untraced
from ._transport import LONGEST_RETRY, Credentials, Transport, is_beyond, refusal, retry_after

MAX_BATCH_BYTES = 256 << 10  # of a request's body, until a node or a proxy refuses that as too large
MAX_BATCH_MESSAGES = 1_000
MAX_GRANT_HEADER = 6_000  # bytes of the grants of one request. Common proxies accept a header of 8 KiB
MAX_PUBLISH_REQUESTS = 4  # in flight. At most half of them carry retries, which keep coming for a shard that is down
SLOW_REQUEST = 0.1  # seconds after which a request no longer holds up the next one, because one of its shards may hang
MAX_QUEUE_BYTES = 32 << 20
MAX_UNSTORED_WAIT = 1  # seconds after which an unstored message is dropped
UNSTORED_PAUSE = 0.25  # seconds for which a topic sends no unstored message after one has failed
BATCH_PATH = "/v1/publish"
PREDECESSOR_MISSING = 424
VERDICTS = (400, 409, 412, 413)  # Every attempt of a message gets the same, because a node looks at the key first.
DROPPED = Published("", "", duplicate=False, dropped=True)

Result = Published | Exception | None
"""What an attempt has brought for one message. `None` means that the node has not attempted it."""


class Publisher:
    def __init__(self, transport: Transport) -> None:
        self._messages = _Outbox(transport, keeps_order=True)
        # A lease must be renewed in time, whatever waits in its topic.
        self._renewals = _Outbox(transport, keeps_order=False)

    async def publish(self, draft: Draft) -> Published:
        return await self.enqueue(Encoded(draft), waits_for_room=True)

    def enqueue(self, message: Encoded, waits_for_room: bool = False) -> asyncio.Future[Published]:
        return (self._renewals if message.is_renewal else self._messages).add(message, waits_for_room)

    def close(self) -> None:
        self._messages.close()
        self._renewals.close()


@dataclasses.dataclass(eq=False, slots=True)
class _Call:
    message: Encoded
    result: asyncio.Future[Published]
    deadline: float
    topic: "_Topic | None" = None
    """Set while the call is in the topic's queue."""
    timer: asyncio.TimerHandle | None = None
    is_in_request: bool = False
    uncertain_since: float | None = None
    """When the first attempt began that may have stored the message. The wall clock also counts the time that a machine sleeps."""
    has_new_credentials: bool = False

    @property
    def size(self) -> int:
        return self.message.size + MESSAGE_OVERHEAD


class _State(enum.Enum):
    IDLE = enum.auto()
    WAITING_FOR_GRANT = enum.auto()
    READY = enum.auto()
    IN_REQUEST = enum.auto()
    BACKING_OFF = enum.auto()
    PAUSED = enum.auto()  # after an unstored message has failed. A stored message ends the pause


@dataclasses.dataclass(eq=False, slots=True)
class _Topic:
    name: str
    id: Hashable
    calls: collections.OrderedDict[_Call, None] = dataclasses.field(default_factory=collections.OrderedDict)
    state: _State = _State.IDLE
    grants: dict[str, str] = dataclasses.field(default_factory=dict)
    failures: int = 0
    wrong_addresses: set[str] = dataclasses.field(default_factory=set)
    travels_alone: bool = False
    """One bad grant makes a node refuse the whole request, so each of its topics must then try alone."""
    pause: asyncio.TimerHandle | None = None
    newest_unstored: _Call | None = None


@dataclasses.dataclass(slots=True)
class _Request:
    url: str
    token: str | None
    calls: dict[_Topic, list[_Call]] = dataclasses.field(default_factory=dict)
    lines: list[bytes] = dataclasses.field(default_factory=list)
    """Empty for a message that is too large for a batch."""
    size: int = 0
    grant_size: int = 0
    began: float = dataclasses.field(default_factory=time.time)


class _Outbox:
    """Without `keeps_order`, each message is like a topic of its own, and any number of requests can be in flight."""

    def __init__(self, transport: Transport, keeps_order: bool) -> None:
        self._transport = transport
        self._keeps_order = keeps_order
        self._max_requests = MAX_PUBLISH_REQUESTS if keeps_order else math.inf
        self._max_batch = MAX_BATCH_BYTES
        self._topics: dict[Hashable, _Topic] = {}
        self._size = 0
        self._waiting_for_room: collections.OrderedDict[_Call, None] = collections.OrderedDict()
        # A response waits for its slowest shard, so retries stay apart from new messages. Both are indexed by "is a retry".
        self._ready: tuple[collections.deque[_Topic], ...] = (collections.deque(), collections.deque())
        self._in_flight = [0, 0]
        self._next_request_at = -math.inf
        self._has_changed = asyncio.Event()
        self._sender: asyncio.Task[None] | None = None
        self._is_closed = False

    # The calls

    def add(self, message: Encoded, waits_for_room: bool) -> asyncio.Future[Published]:
        loop = asyncio.get_running_loop()
        call = _Call(message, loop.create_future(), time.monotonic() + self._transport.retry_for)
        try:
            message.check()
        except TidingsError as error:
            self._end(call, error)
            return call.result
        call.result.add_done_callback(lambda _: self._forget_if_cancelled(call))
        if self._is_closed:
            self._abandon(call, _closed())
        elif not self._waiting_for_room and self._has_room(call):
            self._admit(call)
        elif waits_for_room and message.is_stored:
            self._waiting_for_room[call] = None
            call.timer = loop.call_later(self._transport.retry_for, self._end, call, _full())
        else:
            self._abandon(call, _full())
        return call.result

    def close(self) -> None:
        self._is_closed = True
        for call in [*self._waiting_for_room, *(call for topic in self._topics.values() for call in topic.calls)]:
            if call.is_in_request or call.uncertain_since:
                call.uncertain_since = time.time()
                self._abandon(call, UnavailableError("The client was closed before a node confirmed the message."))
            else:
                self._abandon(call, _closed())

    def _has_room(self, call: _Call) -> bool:
        return self._size == 0 or self._size + call.size <= MAX_QUEUE_BYTES

    def _admit(self, call: _Call) -> None:
        id = call.message.topic if self._keeps_order else call
        topic = call.topic = self._topics.get(id) or self._topics.setdefault(id, _Topic(call.message.topic, id))
        topic.calls[call] = None
        self._size += call.size
        if not call.message.is_stored:
            call.timer = call.result.get_loop().call_later(MAX_UNSTORED_WAIT, self._end, call, DROPPED)
            older, topic.newest_unstored = topic.newest_unstored, call
            if older and topic.state in (_State.BACKING_OFF, _State.PAUSED):
                self._end(older, DROPPED)
        if topic.state is _State.IDLE or (topic.state is _State.PAUSED and call.message.is_stored):
            self._resume(topic)

    def _admit_waiting(self) -> None:
        while self._waiting_for_room and self._has_room(call := next(iter(self._waiting_for_room))):
            del self._waiting_for_room[call]
            assert call.timer
            call.timer.cancel()
            self._admit(call)

    def _forget_if_cancelled(self, call: _Call) -> None:
        """A message that may be stored stays in its queue until that is clear, because it could overtake those behind it."""
        if call.result.cancelled() and not call.is_in_request and not call.uncertain_since:
            self._end(call, DROPPED)

    def _abandon(self, call: _Call, error: Exception) -> None:
        self._end(call, error if call.message.is_stored else DROPPED)

    def _end(self, call: _Call, result: Published | Exception) -> None:
        if call.timer:
            call.timer.cancel()
        self._waiting_for_room.pop(call, None)
        if call.topic:
            del call.topic.calls[call]
            call.topic = None
            self._size -= call.size
        if self._waiting_for_room:  # Not now: the caller may be in the middle of a topic's results.
            call.result.get_loop().call_soon(self._admit_waiting)
        if call.result.done():
            return
        if isinstance(result, Published):
            call.result.set_result(result)
            return
        if isinstance(result, TidingsError):  # Each caller gets its own key and outcome.
            cause, result = result.__cause__, copy.copy(result)
            result.__cause__, result.key = cause, call.message.key
            result.outcome = "unknown" if call.uncertain_since else "refused"
        call.result.set_exception(result)

    def _fail(self, call: _Call, error: Exception) -> None:
        """Ends a call. If its message may still be stored, none of those behind it may be sent."""
        topic = call.topic
        self._end(call, error)
        if topic and call.uncertain_since:
            not_sent = NotSentError(
                f"The message was not sent, because an earlier message for '{topic.name}' has an unknown outcome. "
                "Publish both again, in their order and with their keys."
            )
            waiting = [
                each for each in self._waiting_for_room if self._keeps_order and each.message.topic == topic.name
            ]
            for behind in [*topic.calls, *waiting]:
                self._abandon(behind, error if behind.uncertain_since else not_sent)

    # The topics

    def _resume(self, topic: _Topic) -> None:
        """Continues with a topic that is in no request, and waits for nothing."""
        if topic.pause:
            topic.pause.cancel()
        if not topic.calls:
            topic.state = _State.IDLE
            del self._topics[topic.id]
        elif self._transport.has_grants:
            topic.state = _State.WAITING_FOR_GRANT
            self._spawn(self._get_grant(topic))
        else:
            self._make_ready(topic)

    async def _get_grant(self, topic: _Topic) -> None:
        try:
            topic.grants = await self._transport.grants([topic.name], "publish")
        except Exception as error:
            self._handle_missing_credentials([topic], error)
        else:
            self._make_ready(topic)

    def _handle_missing_credentials(self, topics: list[_Topic], error: Exception) -> None:
        if isinstance(error, UnavailableError):
            return self._back_off(dict.fromkeys(topics, error))
        for topic in topics:
            for call in list(topic.calls):
                self._end(call, error)
            self._resume(topic)

    def _make_ready(self, topic: _Topic) -> None:
        topic.state = _State.READY
        self._ready[topic.failures > 0].append(topic)
        self._has_changed.set()
        if self._sender is None or self._sender.done():
            self._sender = self._spawn(self._send_all())

    def _back_off(self, failures: dict[_Topic, TidingsError]) -> None:
        """Ends the calls whose time is up. The topics wait for one delay, so that they also share their next request."""
        waiting = []
        for topic, failure in failures.items():
            topic.failures += 1
            self._expire(topic, failure, has_tried_all=topic.failures >= self._transport.address_count)
            self._keep_newest_unstored(topic)
            if topic.calls:
                topic.state = _State.BACKING_OFF
                waiting.append(topic)
            else:
                self._resume(topic)
        by_wait: dict[int, list[_Topic]] = {}
        for topic in waiting:
            by_wait.setdefault(retry_after(failures[topic]), []).append(topic)
        for topics in by_wait.values():
            self._spawn(self._retry_later(topics, failures[topics[0]]))

    def _expire(self, topic: _Topic, failure: TidingsError, has_tried_all: bool) -> None:
        now = time.monotonic()
        for call in list(topic.calls):
            if not call.topic or not call.message.is_stored:
                continue
            if is_beyond(failure, call.deadline):
                self._fail(call, failure)
            elif has_tried_all and now >= call.deadline:
                self._fail(call, self._transport.given_up(failure))
            else:
                return  # The deadlines of later calls are later.

    def _keep_newest_unstored(self, topic: _Topic) -> None:
        if topic.newest_unstored:
            for call in [each for each in topic.calls if not each.message.is_stored][:-1]:
                self._end(call, DROPPED)

    async def _retry_later(self, topics: list[_Topic], failure: TidingsError) -> None:
        deadline = min((next(iter(topic.calls)).deadline for topic in topics if topic.calls), default=0)
        delay = self._transport.delay(max(topic.failures for topic in topics), failure)
        has_slept = await self._transport.pause(failure, max(0, min(delay, deadline - time.monotonic())))
        for topic in topics:
            if has_slept:  # The network is often back a moment after the machine.
                topic.failures = 0
            self._resume(topic)

    def _pause(self, topic: _Topic, failure: TidingsError) -> None:
        self._keep_newest_unstored(topic)
        topic.state = _State.PAUSED
        # A node rounds Retry-After up to whole seconds, and a pointer must not freeze for that long.
        seconds = max(UNSTORED_PAUSE, retry_after(failure) - 1)
        topic.pause = asyncio.get_running_loop().call_later(seconds, self._resume, topic)

    # The requests

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        # In the first caller's context, an instrumented aiohttp would give that caller's trace to the messages of all others.
        return contextvars.Context().run(lambda: self._transport.spawn(work))

    async def _send_all(self) -> None:
        while any(self._ready):
            is_retry = bool(self._ready[True]) and self._in_flight[True] < self._max_requests / 2
            has_place = sum(self._in_flight) < self._max_requests and (is_retry or bool(self._ready[False]))
            wait = self._next_request_at - time.monotonic()
            if not has_place or wait > 0:
                self._has_changed.clear()
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(wait if has_place else None):
                        await self._has_changed.wait()
                continue
            ready = self._ready[is_retry]
            try:
                token = await self._transport.token()
            except Exception as error:
                topics = list(ready)
                ready.clear()
                self._handle_missing_credentials(topics, error)
                continue
            if (
                self._transport.needs_new_token
            ):  # It was refused meanwhile, and its messages have one more attempt only.
                continue
            request = self._take_request(ready, token)
            if request.calls:
                self._in_flight[is_retry] += 1
                self._next_request_at = time.monotonic() + SLOW_REQUEST
                if not any(self._ready):  # A lone message needs no further task. A later one gets a new sender.
                    self._sender = None
                    return await self._send(request, is_retry)
                self._spawn(self._send(request, is_retry))

    def _take_request(self, ready: collections.deque[_Topic], token: str | None) -> _Request:
        request = _Request(self._transport.url, token)
        while ready:
            topic = ready[0]
            # A future tells of its cancellation only in the next pass of the event loop.
            for call in [each for each in topic.calls if each.result.cancelled()]:
                self._forget_if_cancelled(call)
            self._give_up_if_key_is_forgotten(topic)
            if not topic.calls:
                self._resume(ready.popleft())
                continue
            request.grant_size += sum(map(len, topic.grants.values()))
            if request.calls and (topic.travels_alone or request.grant_size > MAX_GRANT_HEADER):
                break
            if not (calls := self._take_calls(topic, request)):
                break
            request.calls[ready.popleft()] = calls
            topic.state = _State.IN_REQUEST
            for call in calls:
                call.is_in_request = True
                if call.timer:
                    call.timer.cancel()
            if topic.travels_alone or not request.lines:
                break
        return request

    def _give_up_if_key_is_forgotten(self, topic: _Topic) -> None:
        first = next((call for call in topic.calls if call.message.is_stored), None)
        if first and first.uncertain_since and time.time() > first.uncertain_since + LONGEST_RETRY:
            self._fail(first, UnavailableError("Gave up, because a retry this late could store the message twice."))

    def _take_calls(self, topic: _Topic, request: _Request) -> list[_Call]:
        """Returns the calls from the front of the topic that fit into the request, and adds their lines."""
        calls: list[_Call] = []
        previous_key = None
        for call in topic.calls:
            message = call.message
            if previous_key and not message.is_stored:
                break  # A node would pass it on at once, while the stored message still waits for the disk.
            fits = request.size + message.size <= self._max_batch and len(request.lines) < MAX_BATCH_MESSAGES
            line = message.line(previous_key) if fits else b""
            if not line or request.size + len(line) > self._max_batch:
                return calls if request.lines else [call]
            request.lines.append(line)
            request.size += len(line)
            calls.append(call)
            previous_key = message.key if message.is_stored else previous_key
        return calls

    async def _send(self, request: _Request, is_retry: bool) -> None:
        calls = [call for each in request.calls.values() for call in each]
        failure = None
        results: list[Result]
        try:
            with untraced():
                results = await self._exchange(request, calls)
        except Exception as error:
            failure = error
            results = [error] * len(calls)
        self._in_flight[is_retry] -= 1
        self._next_request_at = -math.inf
        self._has_changed.set()
        if not self._is_closed:
            self._handle_results(request, dict(zip(calls, results)), failure)

    async def _exchange(self, request: _Request, calls: list[_Call]) -> list[Result]:
        def decode_batch(response: Response) -> list[Result]:
            return [decode(result) for _, result in zip(calls, response.json()["results"], strict=True)]

        def decode(result: Any) -> Result:
            if not (problem := result.get("error")):
                return decode_published(result)
            status = problem["status"]
            return None if status == PREDECESSOR_MISSING else refusal(request.url, BATCH_PATH, status, problem)

        grants = dict.fromkeys(grant for topic in request.calls for grant in topic.grants.values() if grant)
        credentials = Credentials(request.token, tuple(grants))
        if request.lines:
            body, headers = b"".join(request.lines), {"Content-Type": "application/x-ndjson"}
            return await self._transport.send(
                request.url, credentials, "POST", BATCH_PATH, decode_batch, body=body, headers=headers
            )
        message = calls[0].message
        method, path, headers = message.request()
        return await self._transport.send(
            request.url,
            credentials,
            method,
            path,
            lambda response: [decode(response.json())],
            body=message.payload,
            headers=headers,
        )

    def _handle_results(self, request: _Request, results: dict[_Call, Result], failure: Exception | None) -> None:
        """`failure` is that of the whole request."""
        for call in results:
            call.is_in_request = False
        if self._must_divide(request, failure):
            results = dict.fromkeys(results)
        for call, result in results.items():
            if isinstance(result, TidingsError) and call.message.is_stored:
                # A whole batch is refused before the node has looked at any key.
                is_about_batch = result is failure and request.lines
                if result.outcome == "unknown":
                    call.uncertain_since = call.uncertain_since or request.began
                elif result.status in VERDICTS and not is_about_batch:
                    call.uncertain_since = None
        retries: dict[_Topic, TidingsError] = {}
        for topic, calls in request.calls.items():
            topic_failure = self._handle_topic(request, topic, [(call, results[call]) for call in calls])
            if topic_failure is None:
                topic.failures = 0
                self._resume(topic)
                continue
            self._transport.fail_over(request.url)
            if any(call.message.is_stored for call in topic.calls):
                retries[topic] = topic_failure
            else:
                self._pause(topic, topic_failure)
        self._back_off(retries)
        if isinstance(failure, UnavailableError):  # Topics that wait for their turn must not outlast their deadlines.
            has_tried_all = any(topic.failures >= self._transport.address_count for topic in retries)
            for topic in [*self._ready[False], *self._ready[True]]:
                self._expire(topic, failure, has_tried_all)

    def _must_divide(self, request: _Request, failure: Exception | None) -> bool:
        """Returns whether the request was refused only because of what its messages are together, and prevents that."""
        if isinstance(failure, TidingsError) and failure.status == 413 and request.lines:
            self._max_batch = min(self._max_batch, request.size // 2)
            return True
        has_grants = any(grant for topic in request.calls for grant in topic.grants.values())
        if isinstance(failure, ForbiddenError) and has_grants and len(request.calls) > 1:
            for topic, calls in request.calls.items():
                topic.travels_alone = True
                if not calls[-1].message.is_stored:  # These get no second attempt, but the next ones need a new grant.
                    self._transport.discard(None, topic.grants)
            return True
        return False

    def _handle_topic(
        self, request: _Request, topic: _Topic, results: list[tuple[_Call, Result]]
    ) -> TidingsError | None:
        """Ends the calls that are decided. Returns the failure that the topic must wait for, if there is one."""
        # Successes come first, so that none of them fails behind an unknown outcome.
        for call, result in results:
            if isinstance(result, Published):
                self._end(call, result)
        last_stored = max(_newly_stored(results), default=-1)
        failure = None
        for index, (call, result) in enumerate(results):
            if not call.topic:
                continue
            if isinstance(result, Exception):
                can_resend = call.message.is_stored and (index > last_stored or call.uncertain_since is not None)
                if isinstance(result, TidingsError) and self._is_temporary(result, request.url, topic):
                    failure = failure or result
                    call.has_new_credentials = False
                    if not can_resend:
                        self._abandon(call, result)
                elif not call.has_new_credentials and self._renews_credentials(result, request, topic) and can_resend:
                    call.has_new_credentials = True
                else:
                    self._fail(call, result)
            elif not call.message.is_stored:
                self._end(call, DROPPED)
            self._forget_if_cancelled(call)
        return failure

    def _is_temporary(self, error: TidingsError, url: str, topic: _Topic) -> bool:
        is_wrong = self._transport.is_wrong_address(error, url, topic.wrong_addresses)
        return isinstance(error, (UnavailableError, AddressError)) and not is_wrong

    def _renews_credentials(self, error: Exception, request: _Request, topic: _Topic) -> bool:
        is_refusal = isinstance(error, (AuthenticationError, ForbiddenError))
        return is_refusal and self._transport.discard(request.token, topic.grants)


def _newly_stored(results: list[tuple[_Call, Result]]) -> Iterable[int]:
    for index, (_, result) in enumerate(results):
        if isinstance(result, Published) and result.position and not result.duplicate:
            yield index


def _closed() -> NotSentError:
    return NotSentError("The message was not sent, because the client is closed. Create a new client.")


def _full() -> QueueFullError:
    return QueueFullError(
        f"The message was not sent, because {MAX_QUEUE_BYTES >> 20} MiB of messages are waiting already. "
        "Wait for the results of earlier calls, and check the network."
    )
