"""Tell texts that report how a task stands from lasting facts, by their phrases. English only."""

import re

_OPENER = re.compile(
    r"^\W*(?:(?:note|important|reminder|remember|fyi|nb|confirmed|again|update|decision)\b\s*)+[:,-]\s*", re.IGNORECASE
)
_OPENING = re.compile(
    r"\W*(?:(?:currently|still|i am|i'm) (?:working|investigating|looking|debugging|waiting|blocked)\b|wip\b"
    r"|(?:in progress|next|next steps?|progress|status|this session)\s*:)",
    re.IGNORECASE,
)


def strip_opener(text: str) -> str:
    """A text without an opener such as "Note:"."""
    return _OPENER.sub("", text)


def is_status(text: str, kind: str, key: str | None, thread: str | None) -> bool:
    """Whether a fact surely reports how a task stands."""
    return key is None and thread is None and kind != "episode" and bool(_OPENING.match(strip_opener(text)))
