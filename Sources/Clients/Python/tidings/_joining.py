"""Gets the start of filters that are added to a subscription. Those that are added together, with the same start, share their requests."""

import asyncio
import dataclasses
from collections.abc import Mapping

from ._errors import TidingsError, TooLargeError
from ._filters import matches
from ._messages import Gap, Message, decode_page
from ._transport import Credentials, Transport

MAX_STATE_BYTES = 64 << 20  # of the current values that one state, or the start of one filter, may hold


@dataclasses.dataclass(frozen=True, slots=True)
class Start:
    """What a filter begins with."""

    items: list[Message | Gap]
    cursor: str
    """The filter continues after this cursor."""


@dataclasses.dataclass(slots=True)
class _Group:
    grants: dict[str, tuple[str, ...]]  # by filter
    task: asyncio.Task[dict[str, Start | TidingsError]]


class Joiner:
    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._collecting: dict[object, _Group] = {}

    async def join(self, filter: str, start: Mapping[str, object], forever: bool = False) -> Start:
        """Each filter has its own grant and its own retries, so no filter waits for the trouble of another."""

        async def attempt(url: str, credentials: Credentials) -> Start:
            # What the node refuses as a whole, such as an invalid `last`, is the same for all filters of a group.
            key = url, credentials.token, tuple(start.items())
            if key not in self._collecting:
                task = self._transport.spawn(self._request(key, url, credentials.token, start))
                self._collecting[key] = _Group({}, task)
            group = self._collecting[key]
            group.grants[filter] = credentials.grants
            result = (await asyncio.shield(group.task))[filter]
            if isinstance(result, TidingsError):
                raise result
            return result

        return await self._transport.retry(attempt, [filter], forever=forever)

    async def _request(
        self, key: object, url: str, token: str | None, start: Mapping[str, object]
    ) -> dict[str, Start | TidingsError]:
        """This starts in the next pass of the event loop. Until then, other calls add their filters."""
        grants = self._collecting.pop(key).grants
        credentials = Credentials(token, tuple(grant for each in grants.values() for grant in each))
        query = {"topics": list(grants), "added": list(grants), "skipRefused": True, **start}
        items: dict[str, list[Message | Gap]] = {filter: [] for filter in grants}
        sizes = dict.fromkeys(grants, 0)
        failures: dict[str, TidingsError] = {}
        cursor = ""
        while len(failures) < len(grants):  # More than 1 MiB of current values come in several responses.
            try:
                body = query | ({"cursor": cursor} if cursor else {})
                page = await self._transport.attempt(url, credentials, "POST", "/v1/events", decode_page, body=body)
            except TidingsError as error:
                if not error._refusals:
                    raise
                return {filter: error._refusals.get(filter, error) for filter in grants}
            cursor = page.cursor
            failures |= page.refusals
            for item in page.start:
                for filter in _concerned(item, items):
                    sizes[filter] += item._size if isinstance(item, Message) else 0
                    if sizes[filter] > MAX_STATE_BYTES:
                        failures[filter] = too_large(filter, MAX_STATE_BYTES)
                    else:
                        items[filter].append(item)
            if page.has_started:
                break
        return {filter: failures.get(filter) or Start(items[filter], cursor) for filter in grants}


def _concerned(item: Message | Gap, filters: Mapping[str, object]) -> list[str]:
    if isinstance(item, Gap):
        return [filter for filter in item.topics if filter in filters]
    wildcards = [filter for filter in filters if ("+" in filter or "#" in filter) and matches(filter, item.topic)]
    return [item.topic, *wildcards] if item.topic in filters else wildcards


def too_large(filter: str, limit: int) -> TooLargeError:
    return TooLargeError(f"The current values of '{filter}' take more than {limit:,} bytes. Use a narrower filter.")
