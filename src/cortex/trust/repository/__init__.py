"""Checks facts against their project's git repository, and marks those whose path or script has been removed."""

from cortex.base import times
from cortex.memory.model import Fact
from cortex.settings.project_detection import USER

_HINTS = ("/", "`", "\\", "make ", "just ", "npm ", "yarn ", "bun ", "file")

# The results of `may_have_mentions` for facts, by the hash of their text, so that no forgotten text stays in memory.
_mentions: dict[int, bool] = {}
_MENTIONS_MAX = 10_000


def may_have_mentions(text: str) -> bool:
    """Check cheaply whether a text may name a path or script. If none does, a hook imports nothing else from here."""
    return any(map(text.__contains__, _HINTS)) or "." in text.replace(". ", "").rstrip(".")


def is_checkable(fact: Fact) -> bool:
    """Check whether a fact may name something in a repository. Episodes and dialogues describe the past."""
    key = hash(fact.content)
    has_mentions = _mentions.get(key)
    if has_mentions is None:
        if len(_mentions) >= _MENTIONS_MAX:
            _mentions.clear()
        has_mentions = _mentions[key] = may_have_mentions(fact.content)
    if not has_mentions or fact.project == USER or fact.type == "episode" or fact.retired_at is not None:
        return False
    if fact.valid_until is not None and fact.valid_until <= times.now():
        return False
    is_turn = fact.thread is not None and "#" not in (fact.key or "")
    return not is_turn
