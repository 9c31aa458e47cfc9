"""Reads the messages of one topic backwards."""

import re
import urllib.parse
from typing import Any

import httpx

from ._errors import InvalidRequestError
from ._messages import CLOSED, Message, decode_message, parse_cursor
from ._polling import Poller


async def read_history(poller: Poller, topic: str, before: str | None, limit: int) -> list[Message]:
    # The node takes a cursor, which is a position with the ID of its cluster.
    cluster, offsets = parse_cursor((await poller.request([topic], {})).cursor)
    if before is not None and not (re.fullmatch(r"[0-9]+\.[0-9]+", before) and int(before.split(".")[0]) in offsets):
        raise InvalidRequestError(f"'{before}' is not the position of a message on '{topic}'. Pass message.position as before.")
    cursor = before and f"v1~{cluster}~{before}"
    messages: list[Message] = []
    while len(messages) < limit:
        query = urllib.parse.urlencode({"topic": topic, "limit": limit, **({"before": cursor} if cursor else {})}, quote_via=urllib.parse.quote)
        events, cursor = await poller.transport.request("GET", f"/v1/history?{query}", _decode)
        messages += [decode_message(event, f"v1~{cluster}~{event['position']}") for event in events if event.get("type") != CLOSED]
        # A page can be short although more follows: the end of a topic counts for its limit, and one that is too large has no cursor.
        if not cursor and not events:
            break
        cursor = cursor or f"v1~{cluster}~{events[-1]['position']}"
    return messages[:limit][::-1]


def _decode(response: httpx.Response) -> tuple[list[Any], str | None]:
    page = response.json()
    return page["events"], page.get("before")
