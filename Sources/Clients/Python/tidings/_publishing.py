"""Sends the publishes of a client. Those that are made at the same time share a request, because a request costs far more than a message in it."""

import asyncio
import base64
import collections
import contextlib
import contextvars
import copy
import dataclasses
import json
import math
import secrets
import urllib.parse
from collections.abc import Mapping, Sequence
from typing import Any

import httpx

from ._errors import ForbiddenError, InvalidRequestError, TidingsError
from ._tracing import untraced, with_trace
from ._transport import Credentials, Transport, refusal

MAX_BATCH = 262_144  # bytes in one request, until a node or a proxy refuses that as too large
MAX_GRANT_HEADER = 6_000  # bytes of the grants of one request. Common proxies accept a header of 8 KiB
STALL = (
    0.1  # seconds after which a request no longer holds up the next one, because its node or one of its shards may hang
)
BATCH_PATH = "/v1/publish"
TEXT = "text/plain; charset=utf-8"
# The header of a single publish for each field of an event. `retain` is its method.
HEADERS = {
    "datacontenttype": "Content-Type",
    "key": "Idempotency-Key",
    "type": "Tidings-Event",
    "ifMatch": "If-Match",
    "ttl": "Tidings-TTL",
    "lease": "Tidings-Lease",
    "close": "Tidings-Close",
    "stored": "Tidings-Stored",
}


def new_key() -> str:
    return secrets.token_hex(16)


def encode(data: object) -> tuple[bytes, str]:
    """Returns the payload and its content type."""
    if isinstance(data, str):
        return data.encode(), TEXT
    if isinstance(data, (bytes, bytearray, memoryview)):
        return bytes(data), "application/octet-stream"
    return json.dumps(data, ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode(), "application/json"


@dataclasses.dataclass(frozen=True, slots=True)
class Published:
    """A message is on disk. If it is unstored, it has only been sent, and its position and cursor are empty."""

    position: str
    cursor: str
    duplicate: bool
    """Whether an earlier request with the same key has stored it. That can be an earlier attempt of the same call."""


@dataclasses.dataclass(frozen=True, slots=True)
class Properties:
    """What travels beside the data of a message."""

    named: Mapping[str, str | Sequence[str]] = dataclasses.field(default_factory=dict, hash=False)
    response_topic: str | None = None
    correlation_data: bytes | None = None

    def fields(self) -> dict[str, object]:
        fields: dict[str, object] = {"properties": dict(self.named)} if self.named else {}
        if self.response_topic is not None:
            fields["responseTopic"] = self.response_topic
        if self.correlation_data is not None:
            fields["correlationData_base64"] = base64.b64encode(self.correlation_data).decode()
        return fields

    def headers(self) -> dict[str, str]:
        headers = {"Tidings-Properties": urllib.parse.urlencode(self.named, doseq=True)} if self.named else {}
        if self.response_topic is not None:
            headers["Tidings-Response-Topic"] = urllib.parse.quote(self.response_topic)
        if self.correlation_data is not None:
            headers["Tidings-Correlation-Data"] = urllib.parse.quote(self.correlation_data)
        return headers


@dataclasses.dataclass(frozen=True, slots=True)
class Draft:
    """The arguments of `AsyncClient.publish`. Publishing the same draft again stores no second message."""

    topic: str
    data: object
    type: str | None = None
    content_type: str | None = None
    key: str = dataclasses.field(default_factory=new_key)
    ttl: float | None = None
    retain: bool = False
    if_match: str | None = None
    close: bool = False
    lease: float | None = None
    stored: bool = True
    properties: Properties = Properties()

    def fields(self, default_type: str) -> dict[str, str | bool]:
        """Returns those of an event in a batch."""
        fields: dict[str, str | bool | None] = {
            "datacontenttype": self.content_type or default_type,
            "key": self.key,
            "type": self.type or None,
            "ifMatch": self.if_match,
            "ttl": _duration(self.ttl),
            "lease": _duration(self.lease),
            "retain": self.retain or None,
            "close": self.close or None,
            "stored": None if self.stored else False,
        }
        return {name: value for name, value in fields.items() if value is not None}


@dataclasses.dataclass(frozen=True, slots=True)
class _Route:
    """Messages with the same route can share a request."""

    url: str
    token: str | None
    can_wait: bool
    """A response waits for its slowest shard. Retries and renewals keep coming for a shard that is down, so they stay apart from new messages."""


@dataclasses.dataclass(frozen=True, slots=True)
class _Waiting:
    line: bytes
    grants: tuple[str, ...]
    result: asyncio.Future[Published | None]
    """`None` if the request was too large."""


class _MixedGrantsError(Exception):
    """One bad grant makes a node refuse the whole request, so each of its messages must try alone."""


class Publisher:
    """Each message has its own retries. An attempt waits for the request that is in flight, and goes into the next one."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._max_batch = MAX_BATCH
        self._queues: dict[_Route, tuple[collections.deque[_Waiting], asyncio.Task[None]]] = {}

    async def publish(self, draft: Draft) -> Published:
        payload, default_type = encode(draft.data)
        # The request is shared with other callers, so the trace must travel in the message.
        properties = dataclasses.replace(draft.properties, named=with_trace(draft.properties.named))
        try:
            return await self._publish(draft.topic, payload, draft.fields(default_type), properties)
        except TidingsError as error:
            error.key = draft.key
            raise

    async def _publish(
        self, topic: str, payload: bytes, fields: dict[str, str | bool], properties: Properties
    ) -> Published:
        for name, value in fields.items():
            # A batch would accept more than headers do, and the size of a message must not decide what is valid.
            if isinstance(value, str) and (not value or value != value.strip() or "\n" in value or "\r" in value):
                raise InvalidRequestError(
                    f"The {name} is empty, or contains a line break, or leading or trailing spaces. Correct it."
                )
        line = None
        if len(payload) <= self._max_batch:
            event: dict[str, object] = {
                "topic": topic,
                "data_base64": base64.b64encode(payload).decode(),
                **fields,
                **properties.fields(),
            }
            line = json.dumps(event, ensure_ascii=False, separators=(",", ":")).encode() + b"\n"
        can_wait = "lease" in fields and "type" not in fields and not payload

        async def attempt(url: str, credentials: Credentials) -> Published:
            nonlocal can_wait
            route = _Route(url, credentials.token, can_wait)
            can_wait = True
            with contextlib.suppress(_MixedGrantsError):
                while line and len(line) <= self._max_batch:
                    if published := await self._enqueue(route, line, credentials.grants):
                        return published
            return await self._send_alone(url, credentials, topic, payload, fields, properties)

        return await self._transport.retry(attempt, [topic], action="publish")

    async def _send_alone(
        self,
        url: str,
        credentials: Credentials,
        topic: str,
        payload: bytes,
        fields: dict[str, str | bool],
        properties: Properties,
    ) -> Published:
        """Without base64 and the fields around it, a payload can be as large as the node allows."""
        headers = {
            HEADERS[name]: value if isinstance(value, str) else json.dumps(value)
            for name, value in fields.items()
            if name != "retain"
        }
        # httpx would resolve the levels `.` and `..`, and publish to another topic.
        levels = [
            level.replace(".", "%2E") if level in (".", "..") else urllib.parse.quote(level)
            for level in topic.split("/")
        ]
        return await self._transport.send(
            url,
            credentials,
            "PUT" if "retain" in fields else "POST",
            "/v1/topics/" + "/".join(levels),
            lambda response: _published(response.json()),
            body=payload,
            headers=headers | properties.headers(),
        )

    def _enqueue(self, route: _Route, line: bytes, grants: tuple[str, ...]) -> asyncio.Future[Published | None]:
        if route not in self._queues or self._queues[route][1].done():
            queue: collections.deque[_Waiting] = collections.deque()
            # In the first caller's context, an instrumented httpx would give that caller's trace and baggage to the messages of all others.
            self._queues[route] = (
                queue,
                contextvars.Context().run(lambda: self._transport.spawn(self._drain(route, queue))),
            )
        waiting = _Waiting(line, grants, asyncio.get_running_loop().create_future())
        self._queues[route][0].append(waiting)
        return waiting.result

    async def _drain(self, route: _Route, queue: collections.deque[_Waiting]) -> None:
        while queue:
            batch: list[_Waiting] = []
            size = 0
            grants: set[str] = set()
            while queue and (not batch or size + len(queue[0].line) <= self._max_batch):
                grants.update(queue[0].grants)
                if batch and sum(map(len, grants)) > MAX_GRANT_HEADER:
                    break
                waiting = queue.popleft()
                if not waiting.result.cancelled():
                    batch.append(waiting)
                    size += len(waiting.line)
            if batch:
                await asyncio.wait([self._transport.spawn(self._send_batch(route, batch))], timeout=STALL)
        del self._queues[route]

    async def _send_batch(self, route: _Route, batch: list[_Waiting]) -> None:
        def decode(response: httpx.Response) -> list[Published | Exception | None]:
            return [
                refusal(route.url, BATCH_PATH, result["error"]["status"], result["error"])
                if "error" in result
                else _published(result)
                for _, result in zip(batch, response.json()["results"], strict=True)
            ]

        body = b"".join(waiting.line for waiting in batch)
        credentials = Credentials(
            route.token, tuple(dict.fromkeys(grant for waiting in batch for grant in waiting.grants))
        )
        try:
            with untraced():
                outcomes = await self._transport.send(
                    route.url,
                    credentials,
                    "POST",
                    BATCH_PATH,
                    decode,
                    body=body,
                    headers={"Content-Type": "application/x-ndjson"},
                )
        except Exception as error:
            if isinstance(error, TidingsError) and error.status == 413:
                self._max_batch = min(self._max_batch, len(body) // 2)
                outcomes = [None] * len(batch)
            elif isinstance(error, ForbiddenError) and any(waiting.grants != credentials.grants for waiting in batch):
                outcomes = [_MixedGrantsError() for _ in batch]
            else:
                outcomes = [_copy(error) for _ in batch]
        for waiting, outcome in zip(batch, outcomes):
            if waiting.result.cancelled():
                continue
            if isinstance(outcome, Exception):
                waiting.result.set_exception(outcome)
            else:
                waiting.result.set_result(outcome)


def _duration(seconds: float | None) -> str | None:
    return None if seconds is None else f"{math.ceil(seconds * 1000)}ms"


def _copy(error: Exception) -> Exception:
    """Each caller adds its own key and outcome to its error."""
    own = copy.copy(error)
    own.__cause__ = error.__cause__
    return own


def _published(result: Any) -> Published:
    if "position" not in result and result["stored"] is False:
        return Published("", "", False)
    return Published(result["position"], result["cursor"], result["duplicate"])
