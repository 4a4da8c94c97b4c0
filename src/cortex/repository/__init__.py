"""Checks facts against their project's git repository, and marks those whose path or script has been removed."""

_HINTS = ("/", "`", "\\", "make ", "just ", "npm ", "yarn ", "bun ", "file")


def may_have_mentions(text: str) -> bool:
    """Check cheaply whether a text may name a path or script. If none does, a hook imports nothing else from here."""
    return any(map(text.__contains__, _HINTS)) or "." in text.replace(". ", "").rstrip(".")
