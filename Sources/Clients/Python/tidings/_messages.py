"""Messages, gaps and cursors, and how they are decoded from a response."""

import base64
import dataclasses
import datetime
import re
import string
from typing import Any

import httpx

CLOSED = "tidings.closed"
REVERTED = "tidings.reverted"
KNOWN = "~known"  # What follows it in a cursor is only for the node.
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


@dataclasses.dataclass(frozen=True, slots=True)
class Gap:
    """Messages are missing. The subscription continues with the next available one."""

    reason: str
    """`expired`, `deleted`, `foreign` or `future`."""
    skipped: int | None
    """The number of missing messages, if the node knows it."""
    cursor: str
    """Subscribe with this cursor to continue after this gap."""


@dataclasses.dataclass(frozen=True, slots=True)
class Page:
    """The response to a poll."""

    events: list[Any]
    cursor: str
    gap: Any
    is_closed: bool
    size: int
    origins: dict[str, str]
    """The position at which a shard has split from another one, by its number."""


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


def decode_page(response: httpx.Response) -> Page:
    page: Any = (
        {"events": [], "cursor": response.headers["Tidings-Cursor"]} if response.status_code == 204 else response.json()
    )
    return Page(
        page["events"],
        page["cursor"],
        page.get("gap"),
        page.get("closed", False),
        len(response.content),
        page.get("origins", {}),
    )


def items_of(events: list[Any], cursor: str, origins: dict[str, str]) -> tuple[str, list[Message]]:
    """Returns the cursor before these events, and their messages. Only the cursor after them is known, so the others are calculated backwards."""
    reached, mark, known = cursor.partition(KNOWN)
    version, cluster, *positions = reached.split("~")
    # A packed part stays the first one. The positions that are added after it replace its own.
    by_shard = {position.split(".")[0]: position for position in positions}
    messages = []
    for index in reversed(range(len(events))):
        event = events[index]
        messages.append(decode_message(event, cursor))
        if event.get("retained"):
            # Current values have no order. A subscription that ends among them must read all of them again.
            cursor = ""
        elif "position" in event and (index == 0 or events[index - 1].get("position") != event["position"]):
            # An unstored message has no position, and `tidings.closed` shares that of the last message.
            shard, offset = event["position"].split(".")
            for heir in heirs_of(shard, int(offset), origins):
                by_shard[heir] = f"{heir}.{int(offset) - 1}"
            cursor = cursor and "~".join([version, cluster, *by_shard.values()]) + mark + known
    return cursor, messages[::-1]


def heirs_of(shard: str, offset: int, origins: dict[str, str]) -> list[str]:
    """Returns the shards that can have the message at this position: its own, and those that have split from it since."""
    heirs = [shard]
    for child, origin in origins.items():
        parent, inherited = origin.split(".")
        if parent in heirs and offset <= int(inherited):
            heirs.append(child)
    return heirs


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
    )


def parse_cursor(cursor: str) -> tuple[str, dict[int, int]]:
    """Returns the cluster, and the offset in each shard."""
    _, cluster, *parts = cursor.partition(KNOWN)[0].split("~")
    offsets = {}
    for part in (part for part in parts if not part.startswith("db-")):
        if "." in part:
            shard, offset = part.split(".")
            offsets[int(shard)] = int(offset)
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


def matches(filter: str, topic: str) -> bool:
    """`+` matches one level, and `#` all remaining ones. At the first level, neither matches a topic that begins with `$`."""
    if topic.startswith("$") and filter.startswith(("+", "#")):
        return False
    wanted = filter.split("/")
    levels = topic.split("/")
    for index, level in enumerate(wanted):
        if level == "#":
            return True
        if index >= len(levels) or level not in ("+", levels[index]):
            return False
    return len(wanted) == len(levels)
