"""Access to the fields of a JSON value whose shape is not guaranteed."""

from collections.abc import Mapping
from typing import Any

type Line = dict[str, Any]


def get_text(value: Mapping[str, Any], *keys: str) -> str:
    """Return the first of these fields that is a non-empty string."""
    for key in keys:
        if isinstance(text := value.get(key), str) and text:
            return text
    return ""


def get_object(value: Mapping[str, Any], key: str) -> Line:
    return child if isinstance(child := value.get(key), dict) else {}


def list_objects(value: object) -> list[Line]:
    return [part for part in value if isinstance(part, dict)] if isinstance(value, list) else []


def join_text(content: object) -> str:
    """Return the text of a message's content, which is a string or a list of parts. Reasoning is left out."""
    parts = content if isinstance(content, list) else [content]
    texts = (part.get("text") if isinstance(part, dict) and not part.get("thought") else part for part in parts)
    return "\n".join(text for text in texts if isinstance(text, str) and text)


def has_image(content: object) -> bool:
    return any("image" in str(part.get("type")) for part in list_objects(content))


def list_texts(result: object) -> list[str]:
    """Return the texts in a tool's result, which each client nests differently."""
    texts = []
    waiting = [result]
    while waiting:
        value = waiting.pop()
        if isinstance(value, str):
            texts.append(value)
        elif isinstance(value, dict):
            waiting += [part for name, part in reversed(value.items()) if name not in ("type", "id", "name", "data")]
        elif isinstance(value, list):
            waiting += reversed(value)
    return texts
