"""Agent sessions saved by hooks. These facts only record activity, so queries filter them to favour knowledge.

They are recognised by their type and key, which also works in older databases.
"""

import re
from collections.abc import Iterable
from itertools import chain
from typing import Literal

TYPE = "episode"
KEY_PREFIX = "session "

# An SQL condition on a revision aliased `r`.
IS_SAVED_SESSION = f"(r.type = '{TYPE}' AND ifnull(r.key, '') GLOB '{KEY_PREFIX}*')"

# Selects whether a query includes saved sessions, excludes them, or returns only them.
type Sessions = Literal["with", "without", "only"]

# A saved session has its title on the first line, and this with the client's name on the second. Earlier versions
# wrote no title.
CLIENT = "Session in "
TITLE_CHARS = 100
# The labels that start the other lines. Earlier releases put the user's words in the title and in PROBLEM lines.
PROBLEM = "Problem"
PLAN = "Plan"
CAUSE = "Cause"
UNFINISHED = "Unfinished"
CUT_OFF = "the last turn was cut off"
FILES = "Files written"
COMMITS = "Commits"
TOUCHED = "Touched"
# Each turn has one line with this label, in order. FOUND is used instead if the session changed nothing.
OUTCOME = "Outcome"
FOUND = "Found"
# Replaces a sentence that the user asked to forget.
FORGOTTEN = "[forgotten]"
# A truncated sentence with fewer words, such as "The root cause was…", reveals nothing.
_QUOTED_WORDS_MIN = 5
_OLDER = re.compile("Session in [^.]+. Asked: ")

CONDITIONS: dict[Sessions, tuple[str, ...]] = {
    "with": (),
    "without": (f"NOT {IS_SAVED_SESSION}",),
    "only": (IS_SAVED_SESSION,),
}


def make_session_key(session: str) -> str:
    """Return the key of a session's fact. It uses only the end of the id, since every recall shows the key."""
    return f"{KEY_PREFIX}{session[-8:]}"


def is_saved_session(fact_type: str | None, key: str | None) -> bool:
    return fact_type == TYPE and (key or "").startswith(KEY_PREFIX)


def is_idle(key: str | None, content: str) -> bool:
    """Check whether a fact is a saved session without file writes or commits. Only older hooks saved those."""
    if not (key or "").startswith(KEY_PREFIX) or not _OLDER.match(content):
        return False
    return not any(f"\n{label}: " in content for label in (FILES, COMMITS))


def read_title(content: str) -> str:
    """Return a saved session's title. A session that an earlier version saved gets one from the agent's words."""
    first, _, rest = content.partition("\n")
    return list_titles(content)[0] if first.startswith(CLIENT) and not rest.startswith(CLIENT) else first


def find_client_line(key: str | None, content: str) -> str:
    lines = content.split("\n", 2)[:2] if (key or "").startswith(KEY_PREFIX) else []
    return next((line for line in reversed(lines) if line.startswith(CLIENT) and "“" not in line), "")


def read_quotes(content: str, label: str) -> list[str]:
    return re.findall(rf"(?m)^{label}: “(.*)”$", content)


def read_unfinished(content: str) -> str:
    """Return a saved session's open steps, or CUT_OFF, or an empty string if it finished."""
    return content.partition(f"\n{UNFINISHED}: ")[2].partition("\n")[0]


def hide_prompts(content: str) -> str:
    """Return a saved session without the user's words, in whichever format an earlier release saved them."""
    lines = [line for line in content.split("\n") if not line.startswith(f"{PROBLEM}: ")]
    if older := _OLDER.match(content):
        work = [line for line in lines if line.startswith((f"{FILES}: ", f"{COMMITS}: "))]
        return "\n".join([older[0].removesuffix(". Asked: "), *work])
    # A revision may have added lines above the title.
    start = next((place for place, line in enumerate(lines) if line.startswith(CLIENT)), 0)
    rest = "\n".join(lines[start:])
    if not start:
        return rest
    titles = list_titles(rest)
    return f"{lines[0] if lines[0] in titles else titles[0]}\n{rest}"


def quotes_prompt(content: str) -> bool:
    return hide_prompts(content) != content


def list_titles(content: str) -> list[str]:
    """List the titles in the agent's words, best first: its plan, a commit, its first answer, its files, its client."""
    quotes = [read_quotes(content, label)[:1] for label in (PLAN, OUTCOME, FOUND)]
    plan, *answers = ([re.split(r"(?<=[.!?]) (?<=.{20})|(?<=[。！？])", text)[0] for text in texts] for texts in quotes)
    commits = re.findall(rf"(?m)^{COMMITS}: (?:[0-9a-f]{{7,40}} )?(.+?)(?=, [0-9a-f]{{7,40}} |$)", content)
    files = [f"Changed {names}" for names in re.findall(rf"(?m)^{FILES}: (.+)", content)]
    return list(map(_shorten_title, chain(plan, commits, *answers, files, [content.partition("\n")[0]])))


def _shorten_title(title: str) -> str:
    if len(title) <= TITLE_CHARS:
        return title
    cut = title[: TITLE_CHARS - 1]
    return f"{cut.rpartition(' ')[0] or cut}…"


def drop_files(content: str) -> str:
    """Return a session's text without its list of files, to save space."""
    return "\n".join(line for line in content.split("\n") if not line.startswith(f"{FILES}: "))


def drop_symbols(content: str) -> str:
    """Return the text of a recorded episode or a pattern without its list of symbols."""
    if content.startswith("Work like “"):
        return re.sub(r"” in [^”\n]+ (?=succeeded in \d)", "” … ", content, count=1)
    before, label, symbols = content.rpartition(f"\n{TOUCHED}: ")
    return f"{before}\n…" if label and "\n" not in symbols else content


def outline_session(content: str) -> str:
    """Reduce a session's text to its title, and its open steps if it has any."""
    unfinished = [line for line in content.split("\n") if line.startswith(f"{UNFINISHED}: ")]
    return "\n".join([read_title(content), *unfinished, "…"])


def remove_sentences(text: str, sentences: Iterable[str], mark: str = FORGOTTEN) -> str:
    """Replace these sentences in `text` with `mark`. They also match if either copy is truncated with "…"."""
    for sentence in sentences:
        words = sentence.removesuffix("…").split()
        pattern = r"\s+".join(map(re.escape, words))
        if sentence.endswith("…"):
            pattern += r"[^\n]*?(?:[.!?…](?=\s|”|$)|(?=”?(?:\n|$)))"
        text = re.sub(pattern, mark, text)
        for count in range(len(words), _QUOTED_WORDS_MIN - 1, -1):
            text = text.replace(f"{' '.join(words[:count])}…", mark)
    return text
