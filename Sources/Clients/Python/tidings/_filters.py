"""Which topics a filter matches."""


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
