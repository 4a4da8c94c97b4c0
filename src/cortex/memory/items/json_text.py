"""JSON as the text of a fact, which people read and Cortex searches."""

import json
import re
from collections.abc import Callable

from cortex.errors import Invalid

_ESCAPE = re.compile(r"\\.")
_WHITE_SPACE = {r"\n": "\n", r"\r": "\r", r"\t": "\t"}
_SURROGATE = re.compile("[\ud800-\udfff]")
_decode = json.JSONDecoder(strict=False).decode


def encode_text(value: object, convert: Callable[[object], object] | None = None) -> str:
    """Encode a value. Line breaks and tabs stay unescaped, because an escape would stick to the next word."""
    try:
        text = json.dumps(value, ensure_ascii=False, default=convert)
    except (TypeError, ValueError, RecursionError) as error:
        raise Invalid(f"the value is not JSON ({error})", "use only strings, numbers, lists and dicts") from None
    text = _ESCAPE.sub(lambda match: _WHITE_SPACE.get(match[0], match[0]), text)
    return _SURROGATE.sub(lambda match: f"\\u{ord(match[0]):04x}", text)


def decode_object(text: str) -> dict[str, object] | None:
    """Decode an object. Return None if a person has revised the fact to another text."""
    value = decode_collection(text)
    return value if isinstance(value, dict) else None


def decode_collection(text: str) -> dict[str, object] | list[object] | None:
    """Decode an object or a list. Return None for any other text."""
    try:
        value = _decode(text)
    except ValueError, RecursionError:
        return None
    return value if isinstance(value, dict | list) else None


def has_surrogate(text: str) -> bool:
    return _SURROGATE.search(text) is not None
