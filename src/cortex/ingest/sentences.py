"""Comparison of texts sentence by sentence, so that an edit in one place leaves a decision about another alone."""

import re
from collections.abc import Collection, Sequence
from difflib import SequenceMatcher
from typing import NamedTuple

# Comparing takes quadratic time. A text with more sentences than this is treated as a single one.
MERGED_SENTENCES_MAX = 2_000

_BOUNDARY = re.compile(r"((?<=[.!?])(?<!^\d\.)(?<!^\d\d\.)[ \t]+(?=\S)|\n\s*|(?<=[。！？])(?=\S))", re.MULTILINE)
_BULLET = re.compile(r"^\s*(?:[-*+>]|\d+[.)])\s+")
# Signs and operators carry meaning. Other punctuation and emphasis do not.
_WORD = re.compile(r"\d+(?:[.,:]\d+)+|[^\W_]+|[<>=+%$€£]|-(?=\d)|!(?==)")


class _Sentence(NamedTuple):
    """A sentence, and the white space before it."""

    gap: str
    text: str


class _Edit(NamedTuple):
    """The sentences that replace those from `start` up to `end`."""

    start: int
    end: int
    new: Sequence[_Sentence]


def collect(text: str) -> frozenset[str]:
    """Return the sentences of a text, without their letter case, punctuation and emphasis."""
    return frozenset(filter(None, (_normalize(sentence.text) for sentence in _split(text))))


def remove(text: str, unwanted: Collection[str]) -> str:
    """Return a text without the sentences that `collect` found in another, even if its lines were wrapped again."""
    kept: list[_Sentence] = []
    for lines in _group_wrapped(_split(text)):
        if not _consists_of(_normalize(_join(lines)), unwanted):
            kept += [line for line in lines if _normalize(line.text) not in unwanted]
    return _join(kept)


def merge(base: str, corrected: str, edited: str) -> tuple[str, bool]:
    """Apply both a person's correction and a file's edit to `base`. Also return whether they conflict.

    In a conflict the file's sentences win, because they are the later ones.
    """
    original, ours, theirs = map(_split, (base, corrected, edited))
    if max(len(original), len(ours), len(theirs)) > MERGED_SENTENCES_MAX:
        return edited, edited != corrected
    from_file = _list_edits(original, theirs)
    in_file = collect(edited)
    edits = list(from_file)
    has_conflict = False
    for edit in _list_edits(original, ours):
        is_in_file = collect(_join(edit.new)) <= in_file
        rivals = [other for other in from_file if edit.start < other.end and other.start < edit.end]
        if any(rival.new for rival in rivals):
            has_conflict |= not is_in_file
        elif edit.start < edit.end or not is_in_file:
            edits.append(edit)
    merged: list[_Sentence] = []
    position = 0
    for edit in sorted(edits, key=lambda edit: (edit.start, edit.end)):
        merged += [*original[position : edit.start], *edit.new]
        position = max(position, edit.end)
    # The file may have moved a sentence that the person replaced.
    text = remove(_join([*merged, *original[position:]]), collect(base) - collect(corrected))
    return text, has_conflict


def _list_edits(before: list[_Sentence], after: list[_Sentence]) -> list[_Edit]:
    old = [sentence.text.rstrip(". ") for sentence in before]
    new = [sentence.text.rstrip(". ") for sentence in after]
    return [
        _Edit(start, end, after[first:last])
        for kind, start, end, first, last in SequenceMatcher(None, old, new).get_opcodes()
        if kind != "equal"
    ]


def _split(text: str) -> list[_Sentence]:
    pieces = ["\n", *_BOUNDARY.split(text)]
    return [_Sentence(gap, piece) for gap, piece in zip(pieces[::2], pieces[1::2], strict=True) if piece]


def _join(sentences: Sequence[_Sentence]) -> str:
    text = ""
    for gap, sentence in sentences:
        # Without a full stop, only a line break keeps two sentences apart.
        is_apart = "\n" in gap or text.endswith(tuple(".!?。！？"))
        text += (gap if is_apart else "\n") + sentence
    return text.strip()


def _group_wrapped(sentences: list[_Sentence]) -> list[list[_Sentence]]:
    """Group the lines that may be one sentence."""
    groups: list[list[_Sentence]] = []
    for sentence in sentences:
        is_open = bool(groups) and not groups[-1][-1].text.endswith((".", "!", "?"))
        if is_open and sentence.gap.count("\n") == 1 and not _BULLET.match(sentence.text):
            groups[-1].append(sentence)
        else:
            groups.append([sentence])
    return groups


def _consists_of(sentence: str, lines: Collection[str]) -> bool:
    """Check whether a sentence is one of the lines, or several of them in a row."""
    pending: list[str] = []
    for word in sentence.split()[:MERGED_SENTENCES_MAX]:
        pending.append(word)
        if " ".join(pending) in lines:
            pending.clear()
    return sentence in lines or (0 < sentence.count(" ") < MERGED_SENTENCES_MAX and not pending)


def _normalize(sentence: str) -> str:
    return " ".join(_WORD.findall(_BULLET.sub("", sentence).casefold()))
