"""The parts of a prompt that are not kept: `<private>…</private>`, what repeats that, and what the client added."""

import re
from collections.abc import Iterable

from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.retrieval.index import full_text

# What hosts put round a prompt, and what they put beside one or in its place. By whole names: a person may ask about
# elements of their own, which have a dash too. An element ends before the next one of its name: looking further for the
# end of each that has none would take ages.
_QUERY = compile_lazily(r"<user_query>((?:(?!<user_query>).)*?)</user_query>", re.DOTALL)
_TAGS = (
    "system-reminder|task-notification|user-prompt-submit-hook|command-(?:name|message|args|contents)"
    "|local-command-(?:caveat|stdout|stderr)|bash-(?:input|stdout|stderr)|ide_(?:opened_file|selection|diagnostics)"
    "|environment_context|(?:user|skills|plugins|apps)_instructions|recommended_plugins|collaboration_mode|turn_aborted"
    "|session_context|hook_context"
)
_ADDED = compile_lazily(rf"<({_TAGS})>(?:(?!<\1>).)*?</\1>", re.DOTALL)

# With or without attributes; one that has no end is taken for a tag too.
_TAG = compile_lazily(r"<\s*(/?)\s*private\b(?:([^<>\n]{0,200})>)?", re.IGNORECASE)
_WORD = compile_lazily(r"[^\W_]{2,}")
_SENTENCE = compile_lazily(r"(?<=[.!?])\s+|(?<=[。！？])|\n+")
# From so many letters on, a word is also found within another, as in the name of a file.
_WITHIN_CHARS = 4


def strip_client_text(prompt: str) -> str:
    """What the user wrote, without the elements that a client put around or beside it."""
    if "</" not in prompt:
        return prompt.strip()
    inner = _QUERY().search(prompt)
    return (inner[1] if inner else _ADDED().sub("", prompt)).strip()


def split_private(text: str, gap: str = " ") -> tuple[str, str]:
    """A prompt with `gap` in place of its private parts, and these.

    A part that nothing closes goes on to the end. One that nothing opened may have begun anywhere: so what is before it
    is private.
    """
    parts: tuple[list[str], list[str]] = ([], [])
    depth = start = 0
    for tag in _TAG().finditer(text):
        parts[depth > 0].append(text[start : tag.start()])
        parts[1].append(tag[2] or "")  # it may be a text that has a > further on
        start = tag.end()
        if not tag[1]:
            depth += 1
        elif depth:
            depth -= 1
        else:
            parts[1].extend(parts[0])
            parts[0].clear()
    parts[depth > 0].append(text[start:])
    return gap.join(parts[0]), " ".join(parts[1])


class PrivateWords:
    """The words that stand in private parts alone: what has one of them may be quoted from there."""

    def __init__(self, private: Iterable[str], written: Iterable[str]) -> None:
        self._words = list_words(" ".join(private)) - list_words(" ".join(written))
        self._long = [word for word in self._words if len(word) >= _WITHIN_CHARS]

    def are_in(self, text: str) -> bool:
        """Whether a text has one of them."""
        low = text.casefold()
        return not self._words.isdisjoint(list_words(text)) or any(word in low for word in self._long)

    def leave_out(self, text: str) -> str:
        """A text without the sentences that have one of them."""
        if not self._words:
            return text
        return " ".join(sentence for sentence in _SENTENCE().split(text) if sentence and not self.are_in(sentence))


def list_words(text: str) -> set[str]:
    """The words that say something; of scripts that do not part words, pairs of characters."""
    grams = (full_text.unspaced_grams(text) or "").casefold().split()
    found = {*_WORD().findall(text.casefold()), *(gram for gram in grams if len(gram) > 1)}
    return found - full_text.STOP_WORDS
