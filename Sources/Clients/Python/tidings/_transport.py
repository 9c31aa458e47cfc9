"""Sends a request until it succeeds, or until it is clear that it cannot."""

import asyncio
import contextlib
import dataclasses
import http.client
import json
import logging
import math
import random
import ssl
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping, Sequence
from typing import Any, TypeVar

from ._callbacks import failure_of, is_network_error, tell
from ._errors import (
    AddressError,
    AuthenticationError,
    ConflictError,
    ForbiddenError,
    InvalidRequestError,
    LimitError,
    PositionGoneError,
    TidingsError,
    TopicClosedError,
    UnavailableError,
)
from ._grants import Action, GrantCache, Grants, SharedCallError, needing_grants
from ._http import Connections, Response, checked_url
from ._sleep import SleptError
from ._tokens import Token, TokenCache, as_list

FIRST_BACKOFF = 0.25  # seconds; the limit of the random delay doubles each time that all nodes have failed
LONGEST_BACKOFF = 10
LONGEST_RETRY = 540  # seconds; a node forgets an idempotency key after ten minutes
WARN_EVERY = 60  # seconds between two warnings about retries. The retries in between are logged at the level DEBUG
MAX_REQUESTS = 4  # reads in flight, so that a burst of calls does not open a connection for each
LONGEST_TURN = 1  # seconds after which a read no longer holds up the next one, because its node or its shard may hang
MAX_GRANT_WAIT = 1  # seconds for which running subscriptions wait for the grant of one of their filters
JSON_HEADERS = {"Content-Type": "application/json", "Accept": "application/json"}

T = TypeVar("T")
OnRetry = Callable[[TidingsError, float], object]
log = logging.getLogger("tidings")


@dataclasses.dataclass(frozen=True, slots=True)
class Credentials:
    """What one attempt signs in with, and the grants for its topics."""

    token: str | None
    grants: tuple[str, ...]


class Transport:
    """The connections to the nodes. Requests go to one node until it fails, and then to the next."""

    def __init__(
        self,
        urls: str | Sequence[str],
        token: Token | None,
        auth: tuple[str, str] | None,
        tls: ssl.SSLContext | None,
        timeout: float,
        retry_for: float,
        grants: Grants | None,
        on_retry: OnRetry | None,
    ) -> None:
        self._urls = [checked_url(url) for url in as_list(urls)]
        if not self._urls:
            raise AddressError("There is no address. Pass at least one, such as http://127.0.0.1:8080.")
        if token is not None and auth is not None:
            raise ValueError("Pass either token or auth, not both.")
        if not 0 <= retry_for <= LONGEST_RETRY:
            raise ValueError(
                f"retry_for must be 0 to {LONGEST_RETRY} seconds. A later retry could store a message twice."
            )
        self._token = TokenCache(token, timeout, self.spawn) if callable(token) else token
        self._grants = GrantCache(grants, timeout, self.spawn) if grants else None
        self._on_retry = on_retry
        self.timeout = timeout
        self.retry_for = retry_for
        self._turns = asyncio.Semaphore(MAX_REQUESTS)
        self._connections = Connections(auth, tls, timeout)
        self._sleep_watch = self._connections.watch
        self._current = 0
        self._warned_at = -math.inf
        self._has_reached_node = False
        self._is_closed = False
        self._tasks: set[asyncio.Task[Any]] = set()

    async def close(self) -> None:
        self._is_closed = True
        while self._tasks:
            for task in self._tasks:
                task.cancel()
            await asyncio.wait(self._tasks, timeout=0.1)
        await self._connections.close()

    def check_open(self) -> None:
        if self._is_closed:
            raise closed_error()

    def spawn(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Returns a task that `close` ends."""
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._forget)
        return task

    async def request(
        self,
        method: str,
        path: str,
        decode: Callable[[Response], T],
        *,
        body: Mapping[str, object] | None = None,
        topics: Sequence[str] = (),
        forever: bool = False,
        takes_turns: bool = True,
    ) -> T:
        """Returns the decoded response. The request must be safe to repeat."""
        return await self.retry(
            lambda url, credentials: self.attempt(url, credentials, method, path, decode, body=body),
            topics,
            forever=forever,
            takes_turns=takes_turns,
        )

    async def attempt(
        self,
        url: str,
        credentials: Credentials,
        method: str,
        path: str,
        decode: Callable[[Response], T],
        *,
        body: Mapping[str, object] | None = None,
        stream: str | None = None,
    ) -> T:
        """Sends a request with a JSON body once. `stream` is the content type of the stream that it asks for."""
        if body and credentials.grants:  # A header has no room for many.
            body = {**body, "grants": credentials.grants}
            credentials = Credentials(credentials.token, ())
        encoded = b"" if body is None else json.dumps(body).encode()
        headers = JSON_HEADERS | {"Accept": stream} if stream else JSON_HEADERS
        return await self.send(
            url, credentials, method, path, decode, body=encoded, headers=headers, streams=bool(stream)
        )

    @contextlib.asynccontextmanager
    async def _turn(self) -> AsyncIterator[None]:
        def release() -> None:
            if not timer.cancelled():
                timer.cancel()
                self._turns.release()

        await self._turns.acquire()
        timer = asyncio.get_running_loop().call_later(LONGEST_TURN, release)
        try:
            yield
        finally:
            release()

    async def retry(
        self,
        attempt: Callable[[str, Credentials], Coroutine[Any, Any, T]],
        topics: Sequence[str],
        *,
        forever: bool = False,
        takes_turns: bool = False,
        on_failure: Callable[[TidingsError], None] | None = None,
    ) -> T:
        """Calls `attempt` with the address of a node and the credentials, until it succeeds. After a refusal, it tries once with new ones."""
        deadline = time.monotonic() + self.retry_for
        failures = 0
        wrong_addresses: set[str] = set()
        has_renewed = False
        while True:
            token = None
            grants: dict[str, str] = {}
            url = self.url
            try:
                grants = await self.grants(topics, "subscribe")
                async with self._turn() if takes_turns else contextlib.nullcontext():
                    url = self.url  # Only now, because an earlier turn may have found that a node hangs.
                    token = await self.token()
                    step = attempt(url, Credentials(token, tuple(filter(None, grants.values()))))
                    is_own_task = asyncio.current_task() in self._tasks and not self._is_closed
                    return await (step if is_own_task else self.run(step))
            except (AuthenticationError, ForbiddenError):
                if has_renewed or not self.discard(token, grants):
                    raise
                has_renewed = True
                continue
            except (UnavailableError, AddressError) as error:
                failure = error
            if on_failure:
                on_failure(failure)
            if not forever and is_beyond(failure, deadline):
                raise failure
            has_renewed = False
            failures += 1
            if self.is_wrong_address(failure, url, wrong_addresses):
                raise failure
            self.fail_over(url)
            delay = self.delay(failures, failure)
            if not forever:
                if time.monotonic() >= deadline and failures >= self.address_count:
                    raise self.given_up(failure)
                delay = max(0, min(delay, deadline - time.monotonic()))
            if await self.pause(failure, delay):
                failures = 0  # The network is often back a moment after the machine.

    @property
    def url(self) -> str:
        """The address that requests go to now."""
        return self._urls[self._current]

    @property
    def address_count(self) -> int:
        return len(self._urls)

    @property
    def has_grants(self) -> bool:
        return self._grants is not None

    @property
    def has_token_function(self) -> bool:
        return isinstance(self._token, TokenCache)

    @property
    def needs_new_token(self) -> bool:
        return isinstance(self._token, TokenCache) and self._token.is_discarded

    @property
    def wakes(self) -> int:
        """How often the machine has woken from a sleep."""
        return self._sleep_watch.wakes

    def fail_over(self, failed_url: str) -> None:
        if failed_url == self.url:  # Otherwise another request has moved on already.
            self._current = (self._current + 1) % len(self._urls)

    def is_wrong_address(self, failure: TidingsError, url: str, wrong_addresses: set[str]) -> bool:
        """Notes an address that is not a node's, and returns whether no other is left to try."""
        if not isinstance(failure, AddressError):
            return False
        wrong_addresses.add(url)
        # Once a node has answered, this is more likely a proxy that has no node at the moment.
        return wrong_addresses >= set(self._urls) and not self._has_reached_node

    def discard(self, token: str | None, grants: Mapping[str, str]) -> bool:
        """Forgets credentials that a node has refused. Returns whether the next attempt can have others."""
        if isinstance(self._token, TokenCache):
            self._token.discard(token)
        if self._grants:
            self._grants.discard(grants)
        return isinstance(self._token, TokenCache) or bool(grants)

    def given_up(self, failure: TidingsError) -> UnavailableError:
        last = UnavailableError(
            f"{failure} Gave up after {self.retry_for:g} s. Check the address and the cluster, and try again."
        )
        last.status, last.outcome, last.__cause__ = failure.status, failure.outcome, failure.__cause__
        return last

    async def back_off(self, failure: TidingsError, failures: int) -> None:
        """Reports a failure that is not that of a request, and waits until the next attempt is due."""
        await self.pause(failure, self.delay(failures, failure))

    async def pause(self, failure: TidingsError, delay: float) -> bool:
        """Returns whether the machine has slept meanwhile."""

        async def sleep() -> None:
            with contextlib.suppress(SleptError):
                async with self._sleep_watch.waiting():
                    await asyncio.sleep(delay)

        self._report_retry(failure, delay)
        wakes = self._sleep_watch.wakes
        await self.run(sleep())
        return self._sleep_watch.wakes > wakes

    def _report_retry(self, failure: TidingsError, delay: float) -> None:
        """In an outage, every request fails again and again for the same reason."""
        if is_due := time.monotonic() >= self._warned_at + WARN_EVERY:
            self._warned_at = time.monotonic()
        log.log(logging.WARNING if is_due else logging.DEBUG, "%s Retrying in %.2f s.", failure, delay)
        tell("on_retry", self._on_retry, failure, delay)

    def delay(self, failures: int, failure: TidingsError) -> float:
        """Returns a random delay, so that clients that fail together do not retry together."""
        # Retry-After says nothing about the other nodes, so they are tried first.
        if isinstance(failure, (_BusyError, LimitError)) and failures % len(self._urls) == 0:
            return failure.retry_after * random.uniform(1, 2)
        rounds = min((failures - 1) // len(self._urls), 16)
        return random.uniform(0, min(LONGEST_BACKOFF, FIRST_BACKOFF * 2**rounds))

    async def run(self, step: Coroutine[Any, Any, T]) -> T:
        """Runs a step in its own task, so that `close` can interrupt it without cancelling the caller."""
        task = self.spawn(step)
        try:
            if not self._is_closed:
                await asyncio.wait([task])
        finally:
            task.cancel()
        if not task.done() or task.cancelled():
            self.check_open()
        return task.result()

    def _forget(self, task: asyncio.Task[Any]) -> None:
        self._tasks.discard(task)
        if not task.cancelled():
            task.exception()  # Otherwise asyncio logs the error of a step whose caller was cancelled.

    async def grants(self, filters: Sequence[str], action: Action) -> dict[str, str]:
        if not self._grants or not (topics := needing_grants(filters, await self.token(), action)):
            return {}
        try:
            return await self.run(self._grants.get(topics))
        except Exception as error:
            self.check_open()
            if is_network_error(error) or isinstance(error, SharedCallError):
                raise failure_of("grants", error) from error
            raise

    async def await_grants(self, filters: Sequence[str]) -> None:
        """Like `grants`, but gives up soon, and only reports a failure. Call `known_grants` for the result."""
        if not self._grants or not (topics := needing_grants(filters, await self.token(), "subscribe")):
            return
        try:
            async with asyncio.timeout(MAX_GRANT_WAIT) as patience:
                await self._grants.get(topics)
        except Exception as error:
            if not patience.expired():
                self._report_retry(failure_of("grants", error), 0)

    def known_grants(self, filters: Sequence[str], token: str | None) -> dict[str, str | None]:
        return self._grants.known(needing_grants(filters, token, "subscribe")) if self._grants else {}

    async def token(self) -> str | None:
        if not isinstance(self._token, TokenCache):
            return self._token
        try:
            return await self.run(self._token.get())
        except Exception as error:
            if is_network_error(error):
                raise failure_of("token", error) from error
            raise

    async def send(
        self,
        url: str,
        credentials: Credentials,
        method: str,
        path: str,
        decode: Callable[[Response], T],
        *,
        body: bytes,
        headers: Mapping[str, str],
        streams: bool = False,
    ) -> T:
        """Makes one attempt. With `streams`, a successful response has a stream, which the caller must close."""
        fields = dict(headers)
        if credentials.grants:
            fields["Tidings-Grant"] = ",".join(grant.strip() for grant in credentials.grants)
        if (token := credentials.token) is not None:
            if not token.strip().isprintable():
                raise AuthenticationError(
                    "The token contains a line break or another character that is not allowed in an HTTP header. Check it."
                )
            fields["Authorization"] = "Bearer " + token.strip()
        response = await self._connections.request(url, method, path, fields, body, streams)
        try:
            is_already_gone = method == "DELETE" and response.status in (404, 410) and _is_problem(response)
            has_no_value = response.status == 404 and "Tidings-Head" in response.headers
            if not (response.is_success or is_already_gone or has_no_value):
                raise _error(url, path, response)
            result = decode(response)
        except (ValueError, LookupError, TypeError, AttributeError) as cause:
            if response.stream:
                response.stream.close()
            wrong = _not_a_node(url, response.status)
            wrong.outcome = "unknown"
            raise wrong from cause
        self._has_reached_node = True
        return result


class _BusyError(UnavailableError):
    retry_after = 0


def closed_error() -> TidingsError:
    error = TidingsError("The client is closed. Create a new one.")
    error.outcome = "unknown"
    return error


def retry_after(failure: TidingsError) -> int:
    """Returns the seconds that a node or a proxy has asked to wait."""
    return failure.retry_after if isinstance(failure, (_BusyError, LimitError)) else 0


def is_beyond(failure: TidingsError, deadline: float) -> bool:
    """Returns whether this is a limit that has room again only after the deadline."""
    return isinstance(failure, LimitError) and time.monotonic() + failure.retry_after > deadline


def _not_a_node(url: str, status: int) -> TidingsError:
    return AddressError(f"{url} answers with status {status}, but it is not a Tidings node. Check the address.")


def _is_problem(response: Response) -> bool:
    content_type: str = response.headers.get("Content-Type", "")
    return content_type.startswith("application/problem+json")


def _error(url: str, path: str, response: Response) -> TidingsError:
    """Returns the exception for a response of a node, or of a proxy in front of it."""
    problem = response.json() if _is_problem(response) else {}
    return refusal(url, path, response.status, problem, response.headers.get("Retry-After", ""))


def refusal(url: str, path: str, status: int, problem: Mapping[str, Any], header: str = "") -> TidingsError:
    """Returns the exception for a request, or for one message of a batch. Only a node sends a `problem`. `header` is Retry-After."""
    detail = problem.get("detail") or f"{http.client.responses.get(status, '')}."
    error: TidingsError
    if status in (408, 425, 429) or (status >= 500 and status not in (501, 505)):
        error = UnavailableError(f"{url} answers with status {status}: {detail}")
        if isinstance(problem.get("retryAfter"), int):
            error = LimitError(*error.args)
            error.retry_after = problem["retryAfter"]
        elif header.isdecimal() and int(header) > 0:
            error = _BusyError(*error.args)
            error.retry_after = int(header)
        if status >= 500 and problem.get("outcome") != "refused":
            error.outcome = "unknown"
    elif status == 401:
        error = AuthenticationError(f"{detail} Check the client's token or auth.")
    elif status == 403:
        error = ForbiddenError(f"{detail} Check the topic, the token and the node's access rules.")
        error.topics = tuple(problem.get("topics", ()))
    elif status == 409 and path.startswith(("/v1/topics/", "/v1/publish")):
        error = TopicClosedError(detail)
    elif status == 410 and problem:
        error = PositionGoneError(detail)
    elif status in (409, 412):
        error = ConflictError(detail)
    elif status == 413 or (problem and (status != 404 or path.startswith(("/v1/consumers/", "/v1/groups/")))):
        error = InvalidRequestError(detail)
    else:
        error = _not_a_node(url, status)
    error.status = status
    error._refusals = {each["topic"]: refusal_of_filter(url, each) for each in problem.get("refused", ())}
    return error


def refusal_of_filter(url: str, problem: Mapping[str, Any]) -> TidingsError:
    """Returns the error of a filter that a node has skipped."""
    return refusal(url, "/v1/events", problem["status"], {**problem, "topics": [problem["topic"]]})
