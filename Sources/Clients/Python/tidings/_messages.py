"""Messages, gaps and cursors, and how they are decoded from a response."""

import base64
import dataclasses
import datetime
import json
import re
import string
from typing import Any

from ._http import Response
from ._errors import TidingsError
from ._transport import refusals_of

CLOSED = "tidings.closed"
CLEARED = "tidings.cleared"
STALE = "tidings.stale"
MESSAGE_OVERHEAD = 512  # bytes of memory that a message takes besides its topic and data
REVERTED = "tidings.reverted"
NOTES = re.compile(r"~(?!db-)[a-z]")  # The rest of a cursor, from its first word on, is only for the node.
DIGITS = string.ascii_uppercase + string.ascii_lowercase + string.digits + "-_"  # of a packed cursor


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
    def _size(self) -> int:
        data = self.data if isinstance(self.data, (str, bytes)) else json.dumps(self.data)
        return len(data) + len(self.topic) + MESSAGE_OVERHEAD


@dataclasses.dataclass(frozen=True, slots=True)
class Gap:
    """Messages may be missing. The subscription continues with the next available one. A gap can be repeated."""

    reason: str
    """`expired`, `deleted`, `restored`, `foreign`, `future`, or `truncated` if there are more last messages than a subscription can get."""
    skipped: int | None
    """The number of missing messages, if the node knows it."""
    cursor: str
    """Subscribe with this cursor to continue after this gap."""
    topics: tuple[str, ...] = ()
    """The filters of the subscription that may have lost messages."""


@dataclasses.dataclass(frozen=True, slots=True)
class Page:
    """The response to a poll."""

    messages: list[Message]
    """Like the gap, they have no cursor yet."""
    cursor: str
    gap: Gap | None
    is_closed: bool
    size: int
    origins: dict[int, tuple[int, int]]
    """The position at which a shard has split from another one, by its number."""
    is_live: bool
    """Whether the response reaches the end of the log."""
    is_stale: bool
    """Whether a current value has changed in a way that no message shows."""
    start: list[Message | Gap]
    """What the added filters begin with."""
    has_started: bool
    """Whether that start is complete."""
    refusals: dict[str, TidingsError]

    @property
    def items(self) -> list[Message | Gap]:
        return [self.gap, *self.messages] if self.gap else [*self.messages]


class Snapshot:
    """The transactions that an application had seen when it selected `tidings.cursor()`. Subscriptions share polls, so each skips its own."""

    def __init__(self, cursor: str) -> None:
        found = re.search(r"~db(-\d+){3,}", cursor)
        self._text = found[0] if found else ""
        self._numbers = [int(number) for number in self._text.split("-")[1:]]

    def add_to(self, cursor: str) -> str:
        return cursor if self._text in cursor else cursor + self._text

    def has(self, message: Message) -> bool:
        if not self._text or not (stamp := message.properties.get("tidings-commit")):
            return False
        own, last_row, end, *unfinished = self._numbers
        source, transaction, row, _ = map(int, str(stamp).split("-"))
        return source == own and row <= last_row and 0 < transaction < end and end - transaction not in unfinished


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


def decode_page(response: Response) -> Page:
    """Checks the whole response, so that a malformed one moves no cursor."""
    is_empty = response.status == 204
    page: Any = {"events": [], "cursor": response.headers["Tidings-Cursor"]} if is_empty else decode_json(response)
    parse_cursor(page["cursor"])
    events = [event for event in page["events"] if event.get("type") != STALE]
    start = page.get("start", {})
    start_gap = _decode_gap(start)
    return Page(
        messages=[decode_message(event, "") for event in events],
        cursor=page["cursor"],
        gap=_decode_gap(page),
        is_closed=page.get("closed", False),
        size=len(response.content),
        origins={int(shard): parse_position(origin) for shard, origin in page.get("origins", {}).items()},
        is_live=is_empty or page.get("live", False),
        is_stale=len(events) < len(page["events"]),
        start=[*([start_gap] if start_gap else []), *(decode_message(event, "") for event in start.get("events", ()))],
        has_started=page.get("started", False),
        refusals=refusals_of(response.url, page) if "refused" in page else {},
    )


def _decode_gap(document: dict[str, Any]) -> Gap | None:
    gap = document.get("gap")
    return Gap(gap["reason"], gap.get("skipped"), "", tuple(gap["topics"])) if gap else None


def with_cursors(
    messages: list[Message], cursor: str, origins: dict[int, tuple[int, int]]
) -> tuple[str, list[Message]]:
    """Returns the cursor before these messages, and each of them with its own. They are calculated backwards from the last."""
    reached, notes = split_notes(cursor)
    version, cluster, *positions = reached.split("~")
    # A packed part stays the first one. The positions that are added after it replace its own.
    by_shard = {position.split(".")[0]: position for position in positions}
    result = []
    for index in reversed(range(len(messages))):
        message = messages[index]
        result.append(dataclasses.replace(message, cursor=cursor))
        if message.retained:
            # Current values have no order. A subscription that ends among them must read all of them again.
            cursor = ""
        elif message.position and (index == 0 or messages[index - 1].position != message.position):
            # An unstored message has no position, and `tidings.closed` shares that of the last message.
            shard, offset = parse_position(message.position)
            for heir in heirs_of(shard, offset, origins):
                by_shard[str(heir)] = f"{heir}.{offset - 1}"
            cursor = cursor and "~".join([version, cluster, *by_shard.values()]) + notes
    return cursor, result[::-1]


def heirs_of(shard: int, offset: int, origins: dict[int, tuple[int, int]]) -> list[int]:
    """Returns the shards that can have the message at this position: its own, and those that have split from it since."""
    heirs = [shard]
    for child, (parent, inherited) in origins.items():
        if parent in heirs and offset <= inherited:
            heirs.append(child)
    return heirs


def decode_message(event: dict[str, Any], cursor: str) -> Message:
    if "position" in event:
        parse_position(event["position"])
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


def parse_position(position: str) -> tuple[int, int]:
    shard, offset = position.split(".")
    return int(shard), int(offset)


def split_notes(cursor: str) -> tuple[str, str]:
    """Returns the positions, and the node's notes. These keep it from repeating a gap, so they go back to it unchanged."""
    start = found.start() if (found := NOTES.search(cursor, cursor.index("~") + 1)) else len(cursor)
    return cursor[:start], cursor[start:]


def parse_cursor(cursor: str) -> tuple[str, dict[int, int]]:
    """Returns the cluster, and the offset in each shard."""
    _, cluster, *parts = split_notes(cursor)[0].split("~")
    offsets = {}
    for part in (part for part in parts if not part.startswith("db-")):
        if "." in part:
            shard, offset = parse_position(part)
            offsets[shard] = offset
            continue
        # Many offsets are one part: `FIRST-WIDTH`, then WIDTH digits for each shard. They are its offset plus one, or 0 if it is missing.
        first, packed = part.split("-", 1)
        width = int(packed[0])
        for index, at in enumerate(range(1, len(packed), width)):
            if number := sum(
                DIGITS.index(digit) * 64**power for power, digit in enumerate(reversed(packed[at : at + width]))
            ):
                offsets[int(first) + index] = number - 1
    return cluster, offsets


def format_cursor(cluster: str, offsets: dict[int, int]) -> str:
    return "~".join(["v1", cluster, *(f"{shard}.{offset}" for shard, offset in sorted(offsets.items()))])
