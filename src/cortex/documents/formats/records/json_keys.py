"""A scan of the keys at the start of a JSON file, used to identify the program that wrote it."""

import re
from typing import NamedTuple

MESSAGE_LISTS = ("messages", "conversations", "conversation", "history", "turns", "items")
SPEAKERS = ("speaker", "role", "from", "sender", "author")
UTTERANCES = ("content", "text", "value", "parts", "message")

_START = re.compile(r'\s*(?:\{\s*["}]|\[\s*(?:[{\]]|\[\s*\{|"(?:[^"\\\n]|\\.)*+"\s*(?:,|\]\s*$)))')
# The closing quote is optional. Otherwise an unclosed string would be rescanned from every quote inside it.
_TOKEN = re.compile(r'"(?:[^"\\\n]|\\.)*+"?|[{}\[\]:]')


class JsonKeys(NamedTuple):
    """The keys of the first top-level object (`first`), of all of them (`outer`), and of their children (`inner`).

    `lists` holds the top-level keys whose value is a list.
    """

    first: set[str]
    outer: set[str]
    inner: dict[str, set[str]]
    lists: set[str]


def is_json(head: str) -> bool:
    """Check whether the text starts like JSON. `[10:00] Ann: hi` does not."""
    return _START.match(head) is not None


def scan_keys(head: str) -> JsonKeys:
    """Collect the keys from a prefix of a JSON file, which may end in the middle of a value."""
    keys = JsonKeys(set(), set(), {}, set())
    depth = objects = 0
    last = parent = ""
    for part in _TOKEN.findall(head):
        if part == "{":
            objects += depth == 0
            depth += 1
        elif part == "}":
            depth -= 1
        elif part == ":" and depth == 1:
            parent = last[1:-1]
            keys.outer.add(parent)
            if objects == 1:
                keys.first.add(parent)
        elif part == ":" and depth == 2:
            keys.inner.setdefault(parent, set()).add(last[1:-1])
        elif (last, part, depth) == (":", "[", 1):
            keys.lists.add(parent)
        last = part
    return keys
