"""Takes a command from the text that advises it."""

import re
import shlex

from .cluster import run_to_exit
from .node import BINARY


def advice(text, verb, **placeholders):
    """Returns the words after `tidings`, or None."""
    found = re.search(rf"'tidings ({verb}[^']*)'", text)
    return found and [str(placeholders.get(word, word)) for word in shlex.split(found[1])]


def follow(text, verb, *more, **placeholders):
    """Returns what the command prints."""
    words = advice(text, verb, **placeholders)
    assert words, text
    code, output = run_to_exit([BINARY, *words, *more], 120)
    assert code == 0, output
    return output
