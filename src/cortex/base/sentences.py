"""Splitting of prose into sentences."""

import re
from itertools import pairwise

from cortex.base.sensitive.lazy_pattern import compile_lazily

_NO_ABBREVIATION = r"(?<!\b(?:Dr|Mr|Ms|St|vs))(?<!\b(?:Mrs|e\.g|i\.e))"
# Forgotten sentences are stored as hashes. If this pattern changed, an import would no longer recognize them.
SENTENCE_END = compile_lazily(
    rf"(?=[.!?…\u0964]){_NO_ABBREVIATION}[.!?…\u0964][\"'”)\]*_`]{{0,4}}(?=\s|$)|\u3002|\uff01|\uff1f"
)
# Where a text that is too long may be cut. Stored passage vectors and imported parts depend on these positions.
# It matches at most three closing quotes or brackets, because unbounded repetition would be quadratic on long runs.
CUT_POINT = r"[.!?…][\"'”’»)\]]{0,3}\s|[。！？]"


def find_sentence_spans(text: str) -> list[tuple[int, int]]:
    """Return the range of each sentence, including the white space before it. A line break also ends a sentence."""
    ends = {0, len(text), *(match.end() for match in SENTENCE_END().finditer(text) if not _is_inside_sentence(match))}
    position = 0
    while position := text.find("\n", position) + 1:
        ends.add(position)
    return list(pairwise(sorted(ends)))


def _is_inside_sentence(mark: re.Match[str]) -> bool:
    """Check whether a mark belongs to code such as `save!`, or to a quotation or pause that the sentence continues."""
    if "`" in mark[0]:
        return True
    is_doubtful = len(mark[0]) > 1 or mark[0] == "…"
    return is_doubtful and mark.string[mark.end() : mark.end() + 2].islower()


def split_sentences(text: str) -> list[str]:
    """Return the sentences and lines of a text, with their final punctuation and without surrounding white space."""
    sentences = (text[start:end].strip() for start, end in find_sentence_spans(text))
    return list(filter(None, sentences))
