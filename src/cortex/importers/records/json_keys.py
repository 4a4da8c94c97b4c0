"""The keys at the beginning of a JSON file, which tell the programs that write JSON apart."""

import re
from typing import NamedTuple

MESSAGE_LISTS = ("messages", "conversations", "conversation", "history", "turns", "items")
SPEAKERS = ("speaker", "role", "from", "sender", "author")
UTTERANCES = ("content", "text", "value", "parts", "message")

_START = re.compile(r'\s*(?:\{\s*["}]|\[\s*(?:[{\]]|\[\s*\{|"(?:[^"\\\n]|\\.|(?!))*+"\s*(?:,|\]\s*$)))')
# A string that nothing closes goes to the end: looking for its end again behind each quote in it would take ages.
_TOKEN = re.compile(r'"(?:[^"\\\n]|\\.|(?!))*+"?|[{}\[\]:]')


class JsonKeys(NamedTuple):
    """The keys of the first outermost object, of all of them, and of the objects directly below each of those keys.

    `lists` are the outermost keys whose value is a list.
    """

    first: set[str]
    outer: set[str]
    inner: dict[str, set[str]]
    lists: set[str]


def is_json(head: str) -> bool:
    """Whether a text that begins so is JSON. `[10:00] Ann: hi` is not."""
    return _START.match(head) is not None


def scan_keys(head: str) -> JsonKeys:
    """The keys as far as the text goes: it may end in the middle of a value."""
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
