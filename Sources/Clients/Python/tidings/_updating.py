"""The decisions of `update`, which the clients with and without asyncio share."""

import dataclasses
import enum
import random
import time
from collections.abc import Callable
from typing import Any, TypedDict

from ._errors import ConflictError, InvalidValueError
from ._messages import Message
from ._values import Current

# A conflict means that the node works, so these pauses are much shorter than those after a failure.
FIRST_PAUSE = 0.01
LONGEST_PAUSE = 1.0


class _Edit(enum.Enum):
    CLEAR = "clear"


CLEAR = _Edit.CLEAR
"""Return this from the function of `update` to clear the value."""


class UpdateOptions(TypedDict, total=False):
    ttl: float | None
    type: str | None
    content_type: str | None


@dataclasses.dataclass(frozen=True, slots=True)
class Updated:
    """The result of `update`."""

    changed: bool
    """Whether the call has set or cleared the value."""
    data: Any
    """The data of the value that the call has stored or kept. `None` if the topic has no value."""
    position: str | None = None
    """The position of the write, if there was one."""


def decoded(message: Message, decode: Callable[[Any], Any] | None) -> Any:
    """Returns what the application's `decode` makes of a current value."""
    try:
        return decode(message.data) if decode else message.data
    except Exception as cause:
        raise InvalidValueError(f"The value of '{message.topic}' cannot be decoded: {cause!r}.") from cause


def needs_write(edit: object, current: Current) -> bool:
    return edit is not None and (edit is not CLEAR or current.message is not None)


class Conflicts:
    """The backoff of one call."""

    def __init__(self, topic: str, retry_for: float) -> None:
        self._topic = topic
        self._retry_for = retry_for
        self._deadline = time.monotonic() + retry_for
        self._limit = FIRST_PAUSE

    def pause_after(self, conflict: ConflictError) -> float:
        """Returns the seconds until the next attempt, or raises if the time is over."""
        if time.monotonic() >= self._deadline:
            conflict.args = (
                f"Could not update '{self._topic}' within {self._retry_for:g} s: other writers changed it first. "
                "Try again, or spread the writes over more topics.",
            )
            raise conflict
        limit, self._limit = self._limit, min(2 * self._limit, LONGEST_PAUSE)
        return random.uniform(0, limit)
