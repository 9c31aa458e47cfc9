"""What an application's server does to its users. These requests need `admin`."""

import dataclasses
import urllib.parse

import httpx

from ._transport import Transport


@dataclasses.dataclass(frozen=True, slots=True)
class Disconnected:
    """The result of `disconnect`."""

    connections: int
    missing: tuple[str, ...]
    """The nodes that have not answered. The user may still be connected to them."""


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
    def decode(response: httpx.Response) -> Disconnected:
        result = response.json()
        return Disconnected(result["disconnected"], tuple(result.get("missing", ())))

    return await transport.request("DELETE", f"/v1/clients?user={urllib.parse.quote(user, safe='')}", decode)
