"""The sessions that hooks kept: facts that say what was done, and would crowd out what is known.

They are told by their type and key, so that those in older files are known too.
"""

import re
from collections.abc import Iterable
from typing import Literal, TypeAlias

TYPE = "episode"
KEY_PREFIX = "session "

# Of a revision aliased `r`.
KEPT = f"(r.type = '{TYPE}' AND ifnull(r.key, '') GLOB '{KEY_PREFIX}*')"

# Whether kept sessions are among the facts that are looked at, or are all that is.
Sessions: TypeAlias = Literal["with", "without", "only"]

# What begins the lines of such a fact.
FILES = "Files written"
COMMITS = "Commits"
# One line for each turn, the earliest first. FOUND is used if the session changed nothing.
OUTCOME = "Outcome"
FOUND = "Found"
# Stands for a sentence that the user has forgotten.
FORGOTTEN = "[forgotten]"
# Fewer words of a sentence that was cut, such as "The root cause was…", tell nothing.
_QUOTED_WORDS_MIN = 5
_OLDER = re.compile("Session in [^.]+. Asked: ")

CONDITIONS: dict[Sessions, tuple[str, ...]] = {"with": (), "without": (f"NOT {KEPT}",), "only": (KEPT,)}


def session_key(session: str) -> str:
    """The key of a session's fact. The end of a session's id tells it apart, and every recall shows the key."""
    return f"{KEY_PREFIX}{session[-8:]}"


def is_idle(key: str | None, content: str) -> bool:
    """Whether a fact is a kept session in which nothing was written or committed, as older hooks kept them."""
    if not (key or "").startswith(KEY_PREFIX) or not _OLDER.match(content):
        return False
    return not any(f"\n{told}: " in content for told in (FILES, COMMITS))


def drop_files(content: str) -> str:
    """A session's text without its list of files, for where there is little room."""
    return "\n".join(line for line in content.split("\n") if not line.startswith(f"{FILES}: "))


def remove_sentences(text: str, sentences: Iterable[str]) -> str:
    """A text with FORGOTTEN in place of these sentences. Either side may have cut a sentence short with "…"."""
    for sentence in sentences:
        words = sentence.removesuffix("…").split()
        whole = r"\s+".join(map(re.escape, words))
        if sentence.endswith("…"):
            whole += r"[^\n]*?(?:[.!?…](?=\s|”|$)|(?=”?(?:\n|$)))"
        text = re.sub(whole, FORGOTTEN, text)
        for count in range(len(words), _QUOTED_WORDS_MIN - 1, -1):
            text = text.replace(f"{' '.join(words[:count])}…", FORGOTTEN)
    return text
