"""Which topics a filter matches."""

from collections.abc import Iterable


def matches(filter: str, topic: str) -> bool:
    """`+` matches one level, and `#` all remaining ones. At the first level, neither matches a topic that begins with `$`."""
    if topic.startswith("$") and filter.startswith(("+", "#")):
        return False
    wanted = filter.split("/")
    levels = topic.split("/")
    for index, level in enumerate(wanted):
        if level == "#":
            return True
        if index >= len(levels) or level not in ("+", levels[index]):
            return False
    return len(wanted) == len(levels)


class Filters:
    """Says whether any of many filters matches a topic. Most filters are plain topics, which need no search."""

    def __init__(self, filters: Iterable[str]) -> None:
        self.names = set(filters)
        self._wildcards = [filter for filter in self.names if has_wildcard(filter)]

    def match(self, topic: str) -> bool:
        return topic in self.names or any(matches(filter, topic) for filter in self._wildcards)


def has_wildcard(filter: str) -> bool:
    return "+" in filter or "#" in filter
