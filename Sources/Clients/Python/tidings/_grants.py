"""Gets the grants for single topics from the application, with one call for all that are needed together."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Literal

from ._callbacks import call, within_deadline
from ._messages import matches
from ._tokens import Spawn, claims_of, renewal_time

MAX_GRANTS = 100_000  # that a client keeps; it then forgets the oldest
MAX_TOPICS = 500  # in one call of the function; web frameworks accept bodies of about 100 kB

Action = Literal["subscribe", "publish"]
Grants = Callable[[list[str]], Mapping[str, str | None] | None | Awaitable[Mapping[str, str | None] | None]]
Call = asyncio.Task[dict[str, str]]


def needing_grants(filters: Sequence[str], token: str | None, action: Action) -> list[str]:
    """A filter with wildcards has no grant, and a topic that the token allows needs none."""
    permissions = claims_of(token or "").get("tidings")
    names = ("publish", "manage") if action == "publish" else ("subscribe",)
    lists = [permissions.get(name) for name in names] if isinstance(permissions, dict) else []
    allowed = [str(filter) for each in lists if isinstance(each, list) for filter in each]
    return [
        topic
        for topic in filters
        if "+" not in topic and "#" not in topic and not any(matches(filter, topic) for filter in allowed)
    ]


class GrantCache:
    """Keeps each grant until it is about to expire or a node refuses it. A grant is empty if the application has none for the topic."""

    def __init__(self, function: Grants, timeout: float, spawn: Spawn) -> None:
        self._function = function
        self._timeout = timeout
        self._spawn = spawn
        self._known: dict[str, tuple[str, float]] = {}  # the grant, and when to renew it
        self._calls: dict[str, Call] = {}
        self._collecting: tuple[list[str], Call] | None = None

    async def get(self, topics: Sequence[str]) -> dict[str, str]:
        now = time.time()
        found = {topic: known[0] for topic in topics if (known := self._known.get(topic)) and now < known[1]}
        for each in {self._calls.get(topic) or self._enqueue(topic) for topic in topics if topic not in found}:
            found |= await asyncio.shield(each)  # Other requests may wait for the same call.
        return {topic: found[topic] for topic in topics}

    def discard(self, grants: Mapping[str, str]) -> None:
        for topic, grant in grants.items():
            if (
                topic in self._known and self._known[topic][0] == grant
            ):  # Otherwise another request has renewed it already.
                del self._known[topic]

    def _enqueue(self, topic: str) -> Call:
        if self._collecting is None or len(self._collecting[0]) >= MAX_TOPICS:
            topics: list[str] = []
            self._collecting = topics, self._spawn(self._ask(topics))
        self._collecting[0].append(topic)
        self._calls[topic] = self._collecting[1]
        return self._calls[topic]

    async def _ask(self, topics: list[str]) -> dict[str, str]:
        """This starts in the next pass of the event loop. Until then, other requests add their topics."""
        if self._collecting and self._collecting[0] is topics:
            self._collecting = None
        try:
            answer = await within_deadline("grants", call(self._function, list(topics)), self._timeout) or {}
        finally:
            for topic in topics:
                del self._calls[topic]
        if not isinstance(answer, Mapping) or not all(isinstance(answer.get(topic) or "", str) for topic in topics):
            raise TypeError('The grants function must return a dictionary such as {"rooms/7": GRANT}, or None.')
        grants = {topic: answer.get(topic) or "" for topic in topics}
        self._known |= {topic: (grant, renewal_time(grant)) for topic, grant in grants.items()}
        while len(self._known) > MAX_GRANTS:
            del self._known[next(iter(self._known))]
        return grants
