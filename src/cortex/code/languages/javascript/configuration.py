"""Parsing of package.json and tsconfig.json. They may be mid-edit, so fields of the wrong type are ignored."""

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from cortex.code.syntax.decoding import decode_source

JsonObject = dict[str, Any]

_STRING = r'("(?:[^"\\]|\\.)*+"?)'
_COMMENT = re.compile(_STRING + r"|//[^\n]*|/\*.*?(?:\*/|\Z)", re.DOTALL)
_TRAILING_COMMA = re.compile(_STRING + r"|,(?=\s*[\]}])")


def parse_configuration(data: bytes | None) -> JsonObject:
    """Parse JSON that may have comments and trailing commas. Return {} if it is missing or malformed."""
    text = decode_source(data or b"")
    with suppress(ValueError, RecursionError):  # most files are plain JSON, which is much faster to parse
        return as_object(json.loads(text))
    try:
        return as_object(json.loads(_TRAILING_COMMA.sub(r"\1", _COMMENT.sub(r"\1", text))))
    except ValueError, RecursionError:
        return {}


def as_object(value: object) -> JsonObject:
    return value if isinstance(value, dict) else {}


def list_strings(value: object) -> Iterator[str]:
    """Yield all strings nested in a value, in order, such as the targets of `exports` under every condition."""
    pending = [value]
    while pending:
        item = pending.pop()
        if isinstance(item, str):
            yield item
        elif isinstance(item, list | dict):
            pending += reversed(item.values() if isinstance(item, dict) else item)


def match_patterns(patterns: JsonObject, specifier: str) -> list[str]:
    """Find a specifier's targets in `paths`, `exports` or `imports`. An exact key wins, then the longest prefix."""
    if specifier in patterns:
        return list(list_strings(patterns[specifier]))
    for pattern in sorted(patterns, key=lambda key: -key.find("*")):
        prefix, star, suffix = pattern.partition("*")
        if star and specifier.startswith(prefix) and specifier.endswith(suffix):
            middle = specifier.removeprefix(prefix).removesuffix(suffix)
            return [target.replace("*", middle) for target in list_strings(patterns[pattern])]
    return []
