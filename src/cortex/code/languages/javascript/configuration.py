"""Reads package.json and tsconfig.json. Either may be half edited, so a field of the wrong type counts as absent."""

import json
import re
from collections.abc import Iterator
from typing import Any

from cortex.code.syntax.decoding import decode_source

JsonObject = dict[str, Any]

_STRING = r'("(?:[^"\\]|\\.|(?!))*+"?)'
_COMMENT = re.compile(_STRING + r"|//[^\n]*|/\*.*?(?:\*/|\Z)", re.DOTALL)
_TRAILING_COMMA = re.compile(_STRING + r"|,(?=\s*[\]}])")


def parse_configuration(data: bytes | None) -> JsonObject:
    """JSON that may have comments and trailing commas; empty if it is missing or malformed."""
    text = _TRAILING_COMMA.sub(r"\1", _COMMENT.sub(r"\1", decode_source(data or b"")))
    try:
        return as_object(json.loads(text))
    except (ValueError, RecursionError):
        return {}


def as_object(value: object) -> JsonObject:
    """The value if it is a JSON object, otherwise an empty one."""
    return value if isinstance(value, dict) else {}


def list_strings(value: object) -> Iterator[str]:
    """All strings in a value, in order: the targets of `exports` under every condition, for example."""
    pending = [value]
    while pending:
        item = pending.pop()
        if isinstance(item, str):
            yield item
        elif isinstance(item, list | dict):
            pending += reversed(item.values() if isinstance(item, dict) else item)


def match_patterns(patterns: JsonObject, specifier: str) -> list[str]:
    """The targets of a specifier in `paths`, `exports` or `imports`. An exact key wins, then the longest prefix."""
    if specifier in patterns:
        return list(list_strings(patterns[specifier]))
    for pattern in sorted(patterns, key=lambda key: -key.find("*")):
        prefix, star, suffix = pattern.partition("*")
        if star and specifier.startswith(prefix) and specifier.endswith(suffix):
            middle = specifier.removeprefix(prefix).removesuffix(suffix)
            return [target.replace("*", middle) for target in list_strings(patterns[pattern])]
    return []
