"""What an application's server asks about its users, and does to them."""

import dataclasses
import datetime
import urllib.parse
from typing import Any

from ._http import Response
from ._transport import Transport

MAX_MEMBERS = 1_000  # that a node lists in one answer


@dataclasses.dataclass(frozen=True, slots=True)
class Member:
    """Somebody who is present in a topic, with one connection or several."""

    id: str
    data: Any
    since: datetime.datetime


@dataclasses.dataclass(frozen=True, slots=True)
class Presence:
    """The result of `members`."""

    count: int
    members: tuple[Member, ...]
    """The first 1,000."""


@dataclasses.dataclass(frozen=True, slots=True)
class Disconnected:
    """The result of `disconnect`."""

    connections: int
    missing: tuple[str, ...]
    """The nodes that have not answered. The user may still be connected to them."""


async def members(transport: Transport, topic: str) -> Presence:
    def decode(response: Response) -> Presence:
        result = response.json()
        found = (
            Member(each["id"], each.get("data"), datetime.datetime.fromisoformat(each["since"]))
            for each in result["members"]
        )
        return Presence(result["count"], tuple(found))

    # The answer for a filter lists topics instead.
    if "+" in topic or "#" in topic:
        raise ValueError("Pass one topic, such as 'rooms/7', and not a filter.")
    query = urllib.parse.urlencode({"topic": topic, "limit": MAX_MEMBERS}, quote_via=urllib.parse.quote)
    return await transport.request("GET", f"/v1/presence?{query}", decode, topics=[topic])


async def remove_from_room(transport: Transport, user: str, topic: str) -> None:
    # Without a topic, the same request would ban the user from everything.
    if not topic:
        raise ValueError("Pass the topic of the room, such as 'rooms/7' or 'rooms/7/#'.")
    await _revoke(transport, user=user, topic=topic)


async def sign_out(transport: Transport, user: str) -> None:
    await _revoke(transport, user=user, before="now")


async def _revoke(transport: Transport, **revocation: str) -> None:
    await transport.request("POST", "/v1/revocations", lambda response: str(response.json()["user"]), body=revocation)


async def disconnect(transport: Transport, user: str) -> Disconnected:
    def decode(response: Response) -> Disconnected:
        result = response.json()
        return Disconnected(result["disconnected"], tuple(result.get("missing", ())))

    return await transport.request("DELETE", f"/v1/clients?user={urllib.parse.quote(user, safe='')}", decode)
