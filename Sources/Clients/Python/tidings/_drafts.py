"""A message that is to be published, and how a request carries it."""

import base64
import dataclasses
import json
import math
import secrets
import urllib.parse
from collections.abc import Mapping, Sequence
from typing import Any, TypedDict, Unpack

from ._errors import InvalidRequestError
from ._tracing import with_trace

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

_to_json = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode


def new_key() -> str:
    return secrets.token_hex(16)


def encode(data: object) -> tuple[bytes, str]:
    """Returns the payload and its content type."""
    if isinstance(data, str):
        return data.encode(), TEXT
    if isinstance(data, (bytes, bytearray, memoryview)):
        return bytes(data), "application/octet-stream"
    return _to_json(data).encode(), "application/json"


@dataclasses.dataclass(frozen=True, slots=True)
class Published:
    """A message is on disk. If it is unstored, it has only been sent, and its position and cursor are empty."""

    position: str
    cursor: str
    duplicate: bool
    """Whether an earlier request with the same key has stored it. That can be an earlier attempt of the same call."""
    dropped: bool = False
    """Whether an unstored message was not sent, or not confirmed, because the client was offline or throttled."""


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
            "ttl": _duration("ttl", self.ttl),
            "lease": _duration("lease", self.lease),
            "retain": self.retain or None,
            "close": self.close or None,
            "stored": None if self.stored else False,
        }
        return {name: value for name, value in fields.items() if value is not None}


class PublishOptions(TypedDict, total=False):
    """The keyword arguments of `publish` and `enqueue`."""

    type: str | None
    content_type: str | None
    key: str | None
    ttl: float | None
    retain: bool
    if_match: str | None
    close: bool
    lease: float | None
    stored: bool
    properties: Mapping[str, str | Sequence[str]] | None
    response_topic: str | None
    correlation_data: bytes | None


def draft_of(topic: str, data: object, **options: Unpack[PublishOptions]) -> Draft:
    given: dict[str, Any] = {name: value for name, value in options.items() if value is not None}
    properties = Properties(
        given.pop("properties", {}), given.pop("response_topic", None), given.pop("correlation_data", None)
    )
    return Draft(topic, data, properties=properties, **given)


class Encoded:
    """A draft as it was during the call. What the caller changes in its data afterwards has no effect."""

    __slots__ = ("_event", "_fields", "_properties", "is_stored", "key", "payload", "topic")

    def __init__(self, draft: Draft) -> None:
        self.topic, self.key, self.is_stored = draft.topic, draft.key, draft.stored
        self.payload, default_type = encode(draft.data)
        self._fields = draft.fields(default_type)
        # The request is shared with other callers, so the trace must travel in the message.
        named = with_trace(draft.properties.named)
        copied = {name: list(value) if isinstance(value, list) else value for name, value in named.items()}
        self._properties = Properties(copied, draft.properties.response_topic, draft.properties.correlation_data)
        event: dict[str, object] = {"topic": self.topic, **self._fields, **self._properties.fields()}
        self._event = _to_json(event).encode()[:-1]

    def check(self) -> None:
        """A batch would accept more than headers do, and the size of a message must not decide what is valid."""
        for name, value in self._fields.items():
            if isinstance(value, str) and (not value or value != value.strip() or "\n" in value or "\r" in value):
                raise InvalidRequestError(
                    f"The {name} is empty, or contains a line break, or leading or trailing spaces. Correct it."
                )

    @property
    def size(self) -> int:
        return len(self._event) + len(self.payload)

    @property
    def is_renewal(self) -> bool:
        return "lease" in self._fields and not (self.payload or self._fields.keys() & {"type", "close", "retain"})

    def line(self, if_stored: str | None) -> bytes:
        """Returns the event for a batch in NDJSON."""
        condition = b"" if if_stored is None else b',"ifStored":' + _to_json(if_stored).encode()
        return b'%s%s,"data_base64":"%s"}\n' % (self._event, condition, base64.b64encode(self.payload))

    def request(self) -> tuple[str, str, dict[str, str]]:
        """Returns the method, path and headers for this message alone. Without base64, a payload can be as large as the node allows."""
        headers = {
            HEADERS[name]: value if isinstance(value, str) else json.dumps(value)
            for name, value in self._fields.items()
            if name != "retain"
        }
        method = "PUT" if "retain" in self._fields else "POST"
        return method, topic_path(self.topic), headers | self._properties.headers()


def topic_path(topic: str) -> str:
    # A proxy would resolve the levels `.` and `..`, and reach another topic.
    levels = [
        level.replace(".", "%2E") if level in (".", "..") else urllib.parse.quote(level) for level in topic.split("/")
    ]
    return "/v1/topics/" + "/".join(levels)


def decode_published(result: Any) -> Published:
    if "position" not in result and result["stored"] is False:
        return Published("", "", False)
    return Published(result["position"], result["cursor"], result["duplicate"])


def _duration(name: str, seconds: float | None) -> str | None:
    if not isinstance(seconds, int | float | None):
        raise TypeError(f"'{name}' must be a number of seconds, such as 3600, but is {seconds!r}.")
    return None if seconds is None else f"{math.ceil(seconds * 1000)}ms"
