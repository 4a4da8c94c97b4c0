"""The title and the reason of a task, taken from the structure of the prompt or plan that states it."""

import re
from collections.abc import Callable
from typing import NamedTuple

from cortex.base import fences
from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.base.sensitive.secret_text import shorten
from cortex.base.sentences import split_sentences
from cortex.documents.formats.private_text import strip_wrappers
from cortex.memory.prompts import terms
from cortex.sessions.kept.kept_sessions import TITLE_CHARS
from cortex.sessions.transcripts.outcomes import extract_prose

# A title takes further sentences until it has this many subject words. "I have an idea." does not name a task.
TITLE_WORDS_MIN = 3
# A plan's heading may follow a line such as "Implement the following plan:".
_LEAD_IN_CHARS = 80
_PATH = re.compile(r"(?a)(?<![\w.:@~/-])(?=[\w.:@~-]*/|[\w@-]+\.\w)[\w.:@~/-]+")
_HEADING = re.compile(r"^#{1,6} +(.*)$", re.MULTILINE)
_FIRST_HEADING = compile_lazily(rf"(?:[^\n]{{0,{_LEAD_IN_CHARS}}}[:\uff1a]\s*\n)?# +(.+)")
_CONTINUATION_CHARS_MAX = 400
# With this many subject words, a request to continue states a task of its own.
_TASK_WORDS_MIN = 8
# Only a request with an `object` may name a task. If no group matches, the verb may be a noun: "Resume upload is slow".
_CONTINUATION = re.compile(
    r"(?:^|[.!?] |[,:;] (?=please\b|\w+ where\b))\W*"
    r"(?:(?:please|ok|okay|now|so|let.?s|(?:can|could) (?:you|we))\W+){0,3}"
    r"(?:continu[eaá]r?|resume|carry on|go on|keep going|pick up|take over|finish|weiter(?:machen)?|продолж\w+)\b"
    r"(?:(?P<bare>\s*(?:$|[.!?,…]|(?:where|what|from|it|please)\b))"
    r"|(?P<object>\s*(?:[^\w\s]|(?:with|on|up|that|this|the|my|our|work\w*)\b)))?"
    r"|(?P<question>\b(?:we|i|you|it|claude|codex|gemini) (?:\w+ )?(?:left|leave) off\b|\bwhere were we\b"
    r"|\bwhat (?:was i|were we) (?:doing|working on)\W*$|\bunfinished work\b"
    r"|^\W*[请請]?(?:继续|繼續|続き|続けて|계속))",
    re.IGNORECASE,
)


class StatedTask(NamedTuple):
    """A title, and the prose from which it was taken. That follows the title if the text `is_plan`."""

    title: str
    prose: str
    is_plan: bool


def read_task(text: str, screen: Callable[[str], str]) -> StatedTask | None:
    """Return the task that a prompt or plan states, or None if it has no subject, as in "go on".

    `screen` removes the text that must not be kept. It may join lines, so the headings are found first.
    """
    text = fences.remove_blocks(strip_wrappers(text)).strip()
    heading = _FIRST_HEADING().match(text) if "#" in text else None
    body = text[heading.end() :] if heading else text
    prose = extract_prose(screen(_HEADING.sub("", body)))
    if heading and (title := screen(heading[1].replace("**", ""))):
        return StatedTask(shorten(title, TITLE_CHARS), prose, is_plan=True)
    if is_bare_continuation(prose) or not terms.extract_request(prose):
        return None
    title = ""
    for sentence in split_sentences(prose):
        title += f" {sentence}"
        if len(title) > TITLE_CHARS or count_words(title) >= TITLE_WORDS_MIN:
            break
    return StatedTask(shorten(title, TITLE_CHARS), prose, is_plan=False)


def count_words(title: str) -> int:
    """Count the subject words outside of paths. A file's name says where a task is, but not what it is."""
    return terms.count_subject_words(_PATH.sub("", title))


def find_continuation(text: str) -> re.Match[str] | None:
    """Find the words with which a short prompt or query may ask to continue earlier work."""
    return _CONTINUATION.search(text) if len(text) <= _CONTINUATION_CHARS_MAX else None


def is_bare_continuation(text: str) -> bool:
    """Check whether a text asks to continue, and states no task of its own."""
    request = find_continuation(text)
    return request is not None and request.lastgroup in ("bare", "question") and count_words(text) < _TASK_WORDS_MIN
