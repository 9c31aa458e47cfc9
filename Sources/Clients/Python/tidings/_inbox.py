"""Holds what a subscription has received, until the application takes it."""

import collections
import dataclasses
import threading
from collections.abc import Iterable

from ._errors import ForbiddenError
from ._filters import Filters
from ._messages import Gap, Message

# A subscription stops reading from its node when this much waits for the application. The node's log keeps the rest.
INBOX_ITEMS = 1_000
INBOX_BYTES = 4 << 20


@dataclasses.dataclass(slots=True)
class Item:
    content: Message | Gap | ForbiddenError
    """An error stands for the loss of a filter."""
    size: int = 0
    cursor: str = ""
    """That of the subscription, once the application has taken the item."""

    def narrow_to(self, filters: Filters) -> bool:
        """Leaves only these filters in a gap, and returns whether the item concerns any of them."""
        if isinstance(self.content, Gap):
            topics = tuple(topic for topic in self.content.topics if topic in filters.names)
            self.content = dataclasses.replace(self.content, topics=topics)
            return bool(topics)
        return not isinstance(self.content, Message) or filters.match(self.content.topic)


class Inbox:
    """A plain subscription takes its items on another thread than the one that puts them."""

    def __init__(self, cursor: str) -> None:
        self.cursor = cursor
        """After the last item that was taken."""
        self._items: collections.deque[Item] = collections.deque()
        self._size = 0
        self._lock = threading.Lock()

    @property
    def is_empty(self) -> bool:
        return not self._items

    @property
    def is_full(self) -> bool:
        return len(self._items) >= INBOX_ITEMS or self._size >= INBOX_BYTES

    def put(self, items: Iterable[Item], cursor: str) -> None:
        """`cursor` follows everything in the inbox."""
        with self._lock:
            for item in items:
                self._items.append(item)
                self._size += item.size
            self._advance(cursor)

    def take(self) -> Item | None:
        with self._lock:
            if not self._items:
                return None
            item = self._items.popleft()
            self._size -= item.size
            self.cursor = item.cursor
            return item

    def keep_only(self, filters: Filters) -> None:
        """Discards the other items, as if the application had taken them."""
        with self._lock:
            items, self._items = self._items, collections.deque()
            for item in items:
                if item.narrow_to(filters):
                    self._items.append(item)
                else:
                    self._size -= item.size
                    self._advance(item.cursor)

    def _advance(self, cursor: str) -> None:
        if self._items:
            self._items[-1].cursor = cursor
        else:
            self.cursor = cursor
