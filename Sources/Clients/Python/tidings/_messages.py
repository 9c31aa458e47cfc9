"""Messages and gaps, and how they are decoded from a response."""

import base64
import dataclasses
import datetime
import json
from typing import Any

from ._http import Response

CLOSED = "tidings.closed"
CLEARED = "tidings.cleared"
MESSAGE_OVERHEAD = 512  # bytes of memory that a message takes besides its topic and data
REVERTED = "tidings.reverted"


@dataclasses.dataclass(frozen=True, slots=True)
class Message:
    """A message that a subscription has received."""

    topic: str
    data: Any
    """A value parsed from JSON, text, or bytes if the payload is not UTF-8. `None` for notices such as `tidings.cleared`."""
    type: str | None
    """`tidings.removed` says that the message at the position `properties["removed"]` was removed."""
    content_type: str | None
    time: datetime.datetime
    position: str
    """Identifies the message within its cluster. It is empty for an unstored message."""
    retained: bool
    """Whether this is a current value at the start of the subscription."""
    cursor: str
    """Subscribe with this cursor to continue after this message."""
    sender: str | None = None
    """The user that has published the message, if a rule or its token has `stamp` for the topic. No client can forge it."""
    properties: dict[str, str | list[str]] = dataclasses.field(default_factory=dict, hash=False)
    """Trace context, CloudEvents attributes, user properties of MQTT. A name that is repeated has a list."""
    response_topic: str | None = None
    correlation_data: bytes | None = None
    retain: bool = False
    """Whether this message has set the current value of its topic."""
    ttl: float | None = dataclasses.field(default=None, compare=False)
    """The seconds that were left of its time to live when it arrived."""

    @property
    def _ends_value(self) -> bool:
        """Whether the topic has no current value after this event."""
        return self.type in (CLEARED, "tidings.deleted") or (
            self.type == "tidings.removed" and "cleared" in self.properties
        )

    @property
    def _size(self) -> int:
        data = self.data if isinstance(self.data, (str, bytes)) else json.dumps(self.data)
        return len(data) + len(self.topic) + MESSAGE_OVERHEAD


@dataclasses.dataclass(frozen=True, slots=True)
class Gap:
    """Messages may be missing. The subscription continues with the next available one. A gap can be repeated."""

    reason: str
    """`expired`, `deleted`, `restored`, `foreign`, `future`, or `truncated` if there are more last messages than a subscription can get.

    With `deletions` and a wildcard, `stale` says that a topic may have been deleted during a long absence.
    """
    skipped: int | None
    """The number of missing messages, if the node knows it."""
    cursor: str
    """Subscribe with this cursor to continue after this gap."""
    topics: tuple[str, ...] = ()
    """The filters of the subscription that may have lost messages."""


def decode_json(response: Response) -> Any:
    return parse_json(response.content)


def parse_json(text: bytes) -> Any:
    """Python refuses an integer of thousands of digits. One such payload must not stop everybody who reads its topic."""
    try:
        return json.loads(text)
    except ValueError:
        return json.loads(text, parse_int=_int_or_infinity)


def _int_or_infinity(digits: str) -> float:
    try:
        return int(digits)
    except ValueError:
        return float(digits)


def decode_message(event: dict[str, Any], cursor: str) -> Message:
    correlation_data = event["correlationData"].encode() if "correlationData" in event else None
    if "correlationData_base64" in event:
        correlation_data = base64.b64decode(event["correlationData_base64"])
    return Message(
        topic=event["topic"],
        data=base64.b64decode(event["data_base64"]) if "data_base64" in event else event.get("data"),
        type=event.get("type"),
        content_type=event.get("datacontenttype"),
        time=datetime.datetime.fromisoformat(event["time"]),
        position=event.get("position", ""),
        retained=event.get("retained", False),
        cursor=cursor,
        sender=event.get("sender"),
        properties=event.get("properties", {}),
        response_topic=event.get("responseTopic"),
        correlation_data=correlation_data,
        retain=event.get("retain", False),
        ttl=parse_ttl(event.get("ttl")),
    )


def parse_ttl(text: str | None) -> float | None:
    return None if text is None else int(text.removesuffix("ms")) / 1000
