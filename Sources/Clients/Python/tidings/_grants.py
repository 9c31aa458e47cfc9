"""Gets the grants for single topics from the application, with one call for all that are needed together."""

import asyncio
import itertools
import random
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, Literal

from ._callbacks import call, is_network_error, within_deadline
from ._filters import has_wildcard, matches
from ._tokens import Spawn, claims_of, renewal_time

MAX_GRANTS = 100_000  # that a client keeps; it then forgets the oldest
MAX_TOPICS = 500  # in one call of the function; web frameworks accept bodies of about 100 kB
RETRY_CALLS = 8  # over which the topics of a failed call are spread

Action = Literal["subscribe", "publish"]
Grants = Callable[[list[str]], Mapping[str, str | None] | None | Awaitable[Mapping[str, str | None] | None]]


def needing_grants(filters: Sequence[str], token: str | None, action: Action) -> list[str]:
    """A filter with wildcards has no grant, and a topic that the token allows needs none."""
    permissions = claims_of(token or "").get("tidings")
    names = ("publish", "manage") if action == "publish" else ("subscribe",)
    lists = [permissions.get(name) for name in names] if isinstance(permissions, dict) else []
    allowed = [str(filter) for each in lists if isinstance(each, list) for filter in each]
    return [
        topic for topic in filters if not has_wildcard(topic) and not any(matches(filter, topic) for filter in allowed)
    ]


class SharedCallError(Exception):
    """The function has failed for the topics of several requests. That may be the fault of only one of them."""


class _Call:
    """One call of the application's function."""

    def __init__(self) -> None:
        self.topics: list[str] = []
        self.requests = 0
        self.task: asyncio.Task[dict[str, str]]


class GrantCache:
    """Keeps each grant until it is about to expire or a node refuses it. A grant is empty if the application has none for the topic."""

    def __init__(self, function: Grants, timeout: float, spawn: Spawn) -> None:
        self._function = function
        self._timeout = timeout
        self._spawn = spawn
        self._known: dict[str, tuple[str, float]] = {}  # the grant, and when to renew it
        self._calls: dict[str, _Call] = {}
        # The topics whose last call has failed, each with the number of the call that it joins next. All others join call 0.
        self._suspects: dict[str, int] = {}
        self._collecting: dict[int, _Call] = {}

    async def get(self, topics: Sequence[str]) -> dict[str, str]:
        now = time.time()
        found = {topic: known[0] for topic in topics if (known := self._known.get(topic)) and now < known[1]}
        calls = {self._calls.get(topic) or self._enqueue(topic) for topic in topics if topic not in found}
        for each in calls:
            each.requests += 1
        for each in calls:
            found |= await asyncio.shield(each.task)  # Other requests may wait for the same call.
        return {topic: found[topic] for topic in topics}

    def known(self, topics: Sequence[str]) -> dict[str, str | None]:
        """A grant that is due for renewal is better than none, because a node may still accept it."""
        return {topic: known[0] if (known := self._known.get(topic)) else None for topic in topics}

    def discard(self, grants: Mapping[str, str]) -> None:
        for topic, grant in grants.items():
            # Otherwise another request has renewed it already.
            if topic in self._known and self._known[topic][0] == grant:
                del self._known[topic]

    def _enqueue(self, topic: str) -> _Call:
        number = self._suspects.pop(topic, 0)
        joined = self._collecting.get(number)
        if joined is None or len(joined.topics) >= MAX_TOPICS:
            joined = self._collecting[number] = _Call()
            joined.task = self._spawn(self._ask(number, joined))
        joined.topics.append(topic)
        self._calls[topic] = joined
        return joined

    async def _ask(self, number: int, asking: _Call) -> dict[str, str]:
        """This starts in the next pass of the event loop. Until then, other requests add their topics."""
        if self._collecting.get(number) is asking:
            del self._collecting[number]
        topics = asking.topics
        try:
            answer = await within_deadline("grants", call(self._function, list(topics)), self._timeout) or {}
        except Exception as error:
            self._suspect(topics)
            if asking.requests > 1 and len(topics) > 1 and not is_network_error(error):
                raise SharedCallError(repr(error)) from error
            raise
        finally:
            for topic in topics:
                del self._calls[topic]
        if not isinstance(answer, Mapping) or not all(isinstance(answer.get(topic) or "", str) for topic in topics):
            raise TypeError('The grants function must return a dictionary such as {"rooms/7": GRANT}, or None.')
        grants = {topic: answer.get(topic) or "" for topic in topics}
        self._known |= {topic: (grant, renewal_time(grant)) for topic, grant in grants.items()}
        _forget_oldest(self._known)
        return grants

    def _suspect(self, topics: list[str]) -> None:
        """Spreads the topics over several calls, so that one which makes the function fail or hang is soon alone."""
        first = random.randrange(RETRY_CALLS)
        for index, topic in enumerate(random.sample(topics, len(topics))):
            self._suspects[topic] = 1 + (first + index) % RETRY_CALLS
        _forget_oldest(self._suspects)


def _forget_oldest(topics: dict[str, Any]) -> None:
    for topic in list(itertools.islice(topics, max(0, len(topics) - MAX_GRANTS))):
        del topics[topic]
