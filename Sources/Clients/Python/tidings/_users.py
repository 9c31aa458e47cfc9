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
    await transport.request("POST", "/v1/revocations", lambda response: str(response.json()["topic"]), body={"user": user, "topic": topic})


async def disconnect(transport: Transport, user: str) -> Disconnected:
    def decode(response: httpx.Response) -> Disconnected:
        result = response.json()
        return Disconnected(result["disconnected"], tuple(result.get("missing", ())))

    return await transport.request("DELETE", f"/v1/clients?user={urllib.parse.quote(user, safe='')}", decode)
