"""Comparison of texts sentence by sentence, so that an edit in one place leaves a decision about another alone."""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from difflib import SequenceMatcher
from typing import NamedTuple

from cortex.memory.facts import text_lines
from cortex.memory.facts.text_lines import Line, Words

# Comparing takes quadratic time. Texts with more sentences than this are not merged, and count as a conflict.
MERGED_SENTENCES_MAX = 2_000


class _Sentence(NamedTuple):
    """A sentence, and the white space and list markers before it."""

    gap: str
    text: str


class _Edit(NamedTuple):
    """The sentences that replace those from `start` up to `end`."""

    start: int
    end: int
    new: Sequence[_Sentence]


def collect(text: str) -> frozenset[Words]:
    """Return the words of each sentence of a text."""
    sentences = list(text_lines.split_sentences(text))
    lines = (line.words for sentence in sentences for line in sentence)
    return frozenset(filter(None, (*lines, *map(_list_words, sentences))))


def remove(text: str, unwanted: Collection[Words]) -> str:
    """Return a text without the sentences that `collect` found in another."""
    lines = [
        line
        for sentence in text_lines.split_sentences(text)
        for line in sentence
        if line.words in unwanted or _list_words(sentence) in unwanted or _repeats_after_label(line, unwanted)
    ]
    return text_lines.remove_lines(text, lines) if lines else text


def merge(base: str, corrected: str, edited: str, *, is_record: bool = False) -> tuple[str, bool]:
    """Apply both a person's correction and a file's edit to `base`. Also return whether they conflict.

    In a conflict the file's sentences win, because they are the later ones.
    """
    original, ours, theirs = (_split(text, is_record=is_record) for text in (base, corrected, edited))
    if max(len(original), len(ours), len(theirs)) > MERGED_SENTENCES_MAX:
        return edited, edited != corrected
    edits, has_conflict = _combine_edits(original, ours, theirs)
    merged: list[_Sentence] = []
    position = 0
    for edit in sorted(edits, key=lambda edit: (edit.start, edit.end)):
        merged += [*original[position : edit.start], *edit.new]
        position = max(position, edit.end)
    merged += original[position:]
    # The person may have moved a sentence that the file replaced. A copy that they added is their own.
    added = _count(ours) - _count(original)
    outdated = _count(original).keys() - _count(theirs).keys() - added.keys()
    merged = [sentence for sentence in merged if _normalize(sentence) not in outdated]
    # Both may have put the same sentence in different places.
    has_conflict |= not _count(merged) <= _count(ours) | _count(theirs)
    text = edited if list(map(_normalize, merged)) == list(map(_normalize, theirs)) else _join(merged)
    # The file may have moved a sentence that the person replaced.
    return remove(text, collect(base) - collect(corrected)), has_conflict


def _combine_edits(
    original: list[_Sentence], ours: list[_Sentence], theirs: list[_Sentence]
) -> tuple[list[_Edit], bool]:
    """Return the file's edits with those of the person that they leave alone, and whether any conflict."""
    from_file = list(_list_edits(original, theirs))
    new_in_file = _count(sentence for edit in from_file for sentence in edit.new)
    in_correction = _count(ours)
    edits = list(from_file)
    has_conflict = False
    for edit in _list_edits(original, ours):
        is_in_file = _count(edit.new).keys() <= new_in_file.keys()
        rivals = [other for other in from_file if other.new and edit.start < other.end and other.start < edit.end]
        if rivals:
            # A sentence that only the file has may be a new wording of one that the person deleted.
            has_deletion = len(edit.new) < edit.end - edit.start
            has_other_text = any(_normalize(one) not in in_correction for rival in rivals for one in rival.new)
            has_conflict |= not is_in_file or (has_deletion and has_other_text)
        is_replaced = any(max(edit.start, rival.start) < min(edit.end, rival.end) for rival in rivals)
        if not is_replaced and (edit.start < edit.end or not is_in_file):
            edits.append(edit)
    return edits, has_conflict


def _count(sentences: Iterable[_Sentence]) -> Counter[str]:
    return Counter(map(_normalize, sentences))


def _list_words(sentence: list[Line]) -> Words:
    return tuple(word for line in sentence for word in line.words)


def _repeats_after_label(line: Line, unwanted: Collection[Words]) -> bool:
    return line.value in unwanted and text_lines.is_distinctive(line.value)


def _list_edits(before: list[_Sentence], after: list[_Sentence]) -> Iterator[_Edit]:
    matcher = SequenceMatcher(None, list(map(_normalize, before)), list(map(_normalize, after)))
    for kind, start, end, first, last in matcher.get_opcodes():
        if kind == "replace" and end - start == last - first:
            yield from (_Edit(at, at + 1, [sentence]) for at, sentence in enumerate(after[first:last], start))
        elif kind != "equal":
            yield _Edit(start, end, after[first:last])


def _normalize(sentence: _Sentence) -> str:
    return " ".join((sentence.gap + sentence.text).split()).rstrip(".;")


def _split(text: str, *, is_record: bool) -> list[_Sentence]:
    sentences = []
    position = 0
    for lines in text_lines.split_sentences(text, is_record=is_record):
        for line in lines:
            gap = text[position : line.start] if position else "\n" + text[: line.start]
            sentences.append(_Sentence(gap, text[line.start : line.end]))
            position = line.end
    if text[position:].strip():
        sentences.append(_Sentence(text[position:], ""))
    return sentences


def _join(sentences: Sequence[_Sentence]) -> str:
    text = ""
    for gap, sentence in sentences:
        # Without punctuation, only a line break keeps two sentences apart.
        would_run_on = gap == " " and text[-1:].isalnum() and not sentence.startswith("(")
        text += ("\n" if would_run_on else gap) + sentence
    return text.strip()
