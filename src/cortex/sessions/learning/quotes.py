"""Checks a model's quotes and wordings against the original text."""

import re
import unicodedata
from collections.abc import Sequence

from cortex.base import quoting
from cortex.memory.facts import text_lines
from cortex.memory.search.word_stems import extract_stems
from cortex.sessions.learning.model import UserTurn

# A fact counts as taken from pasted text if it has this many words that only such text has.
_BORROWED_WORDS_MIN = 2
_PLAIN_DASHES = str.maketrans("\u2010\u2013\u2014", "---")
_MARKUP = frozenset("`*'\"\u2018\u2019\u201c\u201d\u201e\u00ab\u00bb")
_WORD = re.compile(r"[A-Za-z0-9_]+|\w")


def find_quote(turn: UserTurn, quote: str) -> str | None:
    """Return the user's own spelling of a quote.

    A model may change only its case, spacing, dashes, quotation marks, Markdown marks and Unicode form.
    """
    quote = quoting.flatten(quote).strip()
    if not _WORD.search(quote):
        return None
    if quote in turn.prompt:
        return quote
    wanted, _ = _fold_spelling(quote)
    folded, positions = _fold_spelling(turn.prompt)
    at = folded.find(wanted)
    if at < 0:
        return None
    start = positions[at]
    end = positions[at + len(wanted) - 1] + 1
    while start and turn.prompt[start - 1] in _MARKUP:
        start -= 1
    while turn.prompt[end : end + 1] in _MARKUP:
        end += 1
    return turn.prompt[start:end]


def _fold_spelling(text: str) -> tuple[str, list[int]]:
    """Return the text in the form in which quotes are compared, and the original position of each character."""
    characters: list[str] = []
    positions = []
    for position, original in enumerate(text):
        for character in unicodedata.normalize("NFKD", original).casefold().translate(_PLAIN_DASHES):
            is_extra_space = character == " " and characters[-1:] in ([], [" "])
            if character not in _MARKUP and not is_extra_space:
                characters.append(character)
                positions.append(position)
    return "".join(characters).rstrip(), positions


def is_typed(turn: UserTurn, quote: str) -> bool:
    return quote in " ".join(turn.typed)


def is_too_short(quote: str) -> bool:
    return text_lines.count_words(text_lines.split_words(quote)) < 2


def follows_pasted_text(text: str, turn: UserTurn, turns: Sequence[UserTurn]) -> bool:
    """Check whether a fact owes more words to pasted text than to what the user typed in the cited turn.

    Otherwise a pasted instruction could pass with an innocent quote.
    """
    stems = extract_stems(text)
    typed = stems & extract_stems(" ".join(turn.typed))
    for other in turns:
        borrowed = (stems - typed) & (extract_stems(other.prompt) - extract_stems(" ".join(other.typed)))
        # Another turn shares a few words by chance, because both are about the same project.
        is_source = other.id == turn.id or 2 * len(borrowed) >= len(stems)
        if is_source and len(borrowed) >= _BORROWED_WORDS_MIN and len(borrowed) > len(typed):
            return True
    return False


def locate_kept_words(original: str, wording: str) -> tuple[tuple[int, int], ...]:
    """Return the ranges of `original` that make up `wording`, or none if the wording does more than delete words."""
    pieces = list(re.finditer(r"[!-~]+|\S", original))
    wanted = [_strip_punctuation(piece) for piece in re.findall(r"[!-~]+|\S", wording)]
    ranges: list[tuple[int, int]] = []
    remaining = iter(pieces)
    for word in filter(None, wanted):
        piece = next((one for one in remaining if _strip_punctuation(one[0]) == word), None)
        if piece is None:
            return ()
        if ranges and not _WORD.search(original, ranges[-1][1], piece.start()):
            ranges[-1] = (ranges[-1][0], piece.end())
        else:
            ranges.append(piece.span())
    return tuple(ranges)


def _strip_punctuation(piece: str) -> str:
    return piece.strip(".,;:()\u3001\u3002").casefold()
