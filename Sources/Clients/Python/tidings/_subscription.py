"""Reads messages with long-polls.

A subscription sends the next request only when the application has taken all items of the previous one. So a slow application needs no
buffer, and a subscription that is no longer iterated holds no connection and needs no cleanup.
"""

import asyncio
import base64
import collections
import dataclasses
import datetime
import json
import urllib.parse
from typing import Any

import httpx

from ._transport import Transport

WAIT = 25  # seconds that a node may hold a long-poll, which is less than the timeout of common proxies
CLOSED = "tidings.closed"
JSON_HEADERS = {"Content-Type": "application/json", "Accept": "application/json"}


@dataclasses.dataclass(frozen=True, slots=True)
class Message:
    """A message that a subscription has received."""

    topic: str
    data: Any
    """A value parsed from JSON, text, or bytes if the payload is not UTF-8. `None` for notices such as `tidings.cleared`."""
    type: str | None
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


@dataclasses.dataclass(frozen=True, slots=True)
class Gap:
    """Messages are missing. The subscription continues with the next available one."""

    reason: str
    """`expired`, `foreign` or `future`."""
    skipped: int | None
    """The number of missing messages, if the node knows it."""
    cursor: str
    """Subscribe with this cursor to continue after this gap."""


class AsyncSubscription:
    """Yields each message once and in order, through disconnects. It ends when all its topics are closed.

    Use it from one task at a time. Cancelling that task loses no item.
    """

    def __init__(self, transport: Transport, filters: list[str], consumer: str | None, include_closed: bool, timeout: float | None, newest: bool) -> None:
        self.cursor = ""
        """Subscribe with this cursor to continue after the last item that this subscription has returned."""
        self._transport = transport
        self._filters = filters
        self._consumer = consumer
        self._include_closed = include_closed
        self._timeout = timeout
        self._newest = newest
        self._items: collections.deque[Message | Gap] = collections.deque()
        self._end = ""  # the cursor after the items
        self._is_closed = False
        self._lock = asyncio.Lock()

    def __aiter__(self) -> "AsyncSubscription":
        return self

    async def __anext__(self) -> Message | Gap:
        await self._fill()
        if not self._items:
            raise StopAsyncIteration
        return self._pop()

    async def ack(self, item: Message | Gap) -> None:
        """Acknowledges this item and all earlier ones, so that the consumer does not deliver them again."""
        if self._consumer is None:
            raise ValueError("Only a consumer can acknowledge. Subscribe with consumer=NAME.")
        path = f"/v1/consumers/{urllib.parse.quote(self._consumer)}/ack"
        body = json.dumps({"cursor": item.cursor}).encode()
        await self._transport.request("POST", path, lambda response: str(response.json()["cursor"]), body=body, headers=JSON_HEADERS)

    async def _start(self, start: dict[str, object]) -> None:
        # Only the first request names the consumer. The node would answer the others from the last acknowledgement again.
        consumer = {} if self._consumer is None else {"consumer": self._consumer, "ack": "explicit"}
        self.cursor = str(start["cursor"] or "")
        await self._poll({**start, **consumer}, wait=0)

    async def _fill(self) -> None:
        """Waits until there is an item, or until none can follow."""
        try:
            async with asyncio.timeout(self._timeout), self._lock:
                while not self._items and not self._is_closed:
                    await self._poll({"cursor": self._end}, wait=WAIT)
        except TimeoutError:
            raise TimeoutError(f"No message has arrived on {', '.join(self._filters)} within {self._timeout} s.") from None

    def _pop(self) -> Message | Gap:
        item = self._items.popleft()
        self.cursor = item.cursor
        return item

    async def _poll(self, parameters: dict[str, object], wait: int) -> None:
        body = json.dumps({"topics": self._filters, "wait": wait, "newest": self._newest, **parameters}).encode()
        page = await self._transport.request("POST", "/v1/events", _decode, body=body, headers=JSON_HEADERS, wait=wait, forever=wait > 0)
        self._items.extend(item for item in page.items if self._include_closed or isinstance(item, Gap) or item.type != CLOSED)
        if not self._items:
            self.cursor = page.end
        elif isinstance(self._items[0], Message):  # The cursor must not pass a gap that the application has not seen.
            self.cursor = page.start
        self._end = page.end
        self._is_closed = page.is_closed


@dataclasses.dataclass
class _Page:
    start: str
    items: list[Message | Gap]
    end: str
    is_closed: bool


def _decode(response: httpx.Response) -> _Page:
    """Decodes the response to a poll. It only has the cursor of its end, so the cursors of its items are calculated backwards."""
    page: Any = {"events": [], "cursor": response.headers["Tidings-Cursor"]} if response.status_code == 204 else response.json()
    cursor = page["cursor"]
    version, cluster, *positions = cursor.split("~")
    # A packed part stays the first one. The positions that are added after it replace its own.
    by_shard = {position.split(".")[0]: position for position in positions}
    events = page["events"]
    items: list[Message | Gap] = []
    for index in reversed(range(len(events))):
        event = events[index]
        items.append(_message(event, cursor))
        if event.get("retained"):
            # Current values have no order. A subscription that ends among them must read all of them again.
            cursor = ""
        elif "position" in event and (index == 0 or events[index - 1].get("position") != event["position"]):
            # An unstored message has no position, and `tidings.closed` shares that of the last message.
            shard, offset = event["position"].split(".")
            by_shard[shard] = f"{shard}.{int(offset) - 1}"
            cursor = cursor and "~".join([version, cluster, *by_shard.values()])
    if gap := page.get("gap"):
        items.append(Gap(gap["reason"], gap.get("skipped"), cursor))
    return _Page(cursor, items[::-1], page["cursor"], page.get("closed", False))


def _message(event: dict[str, Any], cursor: str) -> Message:
    return Message(
        topic=event["topic"], data=base64.b64decode(event["data_base64"]) if "data_base64" in event else event.get("data"),
        type=event.get("type"), content_type=event.get("datacontenttype"), time=datetime.datetime.fromisoformat(event["time"]),
        position=event.get("position", ""), retained=event.get("retained", False), cursor=cursor, sender=event.get("sender"))
