"""Writing out the invisible characters of untrusted text, and restoring them in forms."""

import re
from typing import Any

from markupsafe import Markup

# Invisible and direction-changing characters, which can disguise text. The joiners and selectors used by emoji and
# Persian are excluded, because they have a visible effect.
_UNSEEN = re.compile("[\x00-\x08\x0b-\x1f\x7f-\x9f\u00ad\u034f\u061c\u115f\u1160\u17b4\u17b5\u180e\u200b\u200e\u200f"
                     "\u2028-\u202e\u2060-\u206f\u2800\u3164\ufeff\uffa0\ufff9-\ufffb\U0001d173-\U0001d17a"
                     "\U000e0000-\U000e0fff]")  # fmt: skip
_WRITTEN_OUT = re.compile(r"\[U\+([0-9A-F]{4,5})\]")


def reveal_invisible(value: Any) -> Any:
    """Write invisible characters as `[U+XXXX]`. This is applied to every template value before escaping."""
    if value is None:
        return ""
    if isinstance(value, Markup) or not isinstance(value, str):
        return value
    return _UNSEEN.sub(lambda found: f"[U+{ord(found[0]):04X}]", value)


def list_unseen(text: str) -> str:
    return str(reveal_invisible("".join(sorted(set(_UNSEEN.findall(text))))))


def restore_unseen(text: str, listed: str) -> str:
    """Undo `reveal_invisible` for the characters that `list_unseen` listed."""
    characters = {match[0]: chr(int(match[1], 16)) for match in _WRITTEN_OUT.finditer(listed)}
    return _WRITTEN_OUT.sub(lambda match: characters.get(match[0], match[0]), text)
