"""Reads the messages of one topic backwards, and removes them."""

import urllib.parse
from typing import Any

from ._http import Response
from ._errors import PositionGoneError
from ._messages import CLOSED, Message, decode_json, decode_message
from ._transport import Transport


async def read_history(
    transport: Transport, topic: str, before: str | None, up_to: str | None, limit: int
) -> list[Message]:
    messages: list[Message] = []
    # A response can end before the limit: it has a maximum size, and the end of a topic counts as a message.
    while len(messages) < limit:
        end = {"before": before} if before is not None else {"upTo": up_to} if up_to is not None else {}
        parameters = {"topic": topic, "limit": limit - len(messages), **end}
        query = urllib.parse.urlencode(parameters, quote_via=urllib.parse.quote)
        try:
            page, before = await transport.request("GET", f"/v1/history?{query}", _decode, topics=[topic])
        except PositionGoneError:
            if not messages:
                raise
            break  # Retention has passed between two responses.
        messages += page
        if before is None:
            break
    return messages[::-1]


async def remove_message(transport: Transport, topic: str, position: str) -> bool:
    query = urllib.parse.urlencode({"topic": topic, "position": position}, quote_via=urllib.parse.quote)
    return await transport.request("DELETE", f"/v1/history?{query}", _was_present)


async def delete_topic(transport: Transport, topic: str) -> bool:
    return await transport.request("DELETE", f"/v1/streams/{urllib.parse.quote(topic, safe='')}", _was_present)


def _was_present(response: Response) -> bool:
    return {204: True, 404: False, 410: False}[response.status]


def _decode(response: Response) -> tuple[list[Message], str | None]:
    page: dict[str, Any] = decode_json(response)
    cluster = page["cursor"].split("~")[1] if page["events"] else ""
    return [
        decode_message(event, f"v1~{cluster}~{event['position']}")
        for event in page["events"]
        if event.get("type") != CLOSED
    ], page.get("before")
