"""Splitting of a fact's text into lines: sentences, list items, table rows and the cells of a record.

A line is compared by its words and operators, so wrapping, list markers, emphasis and letter case do not count.
"""

import codecs
import re
import unicodedata
from collections.abc import Collection, Iterable, Iterator
from itertools import filterfalse, pairwise
from typing import NamedTuple

from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.base.sentences import SENTENCE_END

Words = tuple[str, ...]

# A shorter phrase is never searched for inside a line.
PHRASE_WORDS_MIN = 3
# A longer line is recognized in pieces of this length.
PHRASE_WORDS_MAX = 60
_DISTINCT_CHARS_MIN = 16
# With more phrases than this, `PhraseFilter` would be slower than splitting each text.
_FILTERED_PHRASES_MAX = 50_000
_ASCII = bytes(range(128)).decode()
_RUN_BYTES = bytes(code if code >= len(_ASCII) or chr(code).isalnum() else ord(" ") for code in range(256))

UNSPACED = "\u0e00-\u0e7f\u3040-\u30ff\u3400-\u9fff"
# These large ranges take milliseconds to compile, so ASCII text avoids them.
_UNSPACED_CHARACTER = compile_lazily(f"[{UNSPACED}]")
_UNSPACED_WORD_CHARS = 1.6
_WORD_PATTERN = rf"[{UNSPACED}]|(?:[^\W_{UNSPACED}]+|[\u0900-\u0963\u0966-\u0dff]|(?<=\d)[.,:](?=\d))+"
_WORD = compile_lazily(_WORD_PATTERN)
_ASCII_WORD = re.compile(r"[A-Za-z0-9]+(?:(?<=\d)[.,:]\d[A-Za-z0-9]*)*")
# An operator is a word of its own if an operand follows. "=" and a dash count as punctuation, like a colon.
_OPERATOR = (
    r"(?=[<>!+*/%=&|≤≥≠-])"  # spares most characters the alternatives below
    r"(?:[<>!+*/%-]=|(?<=\s)==(?=[\s\d])|(?<=\w)==(?=\w)|&&|(?<= )\|\||[≤≥≠]|<(?=[\s\d$€£]|-\d)"
    # These signs also mark quotations, lists and emphasis, so they need an operand on their left.
    r"|(?:(?<=[\w)\]%*`:])|(?<=[\w)\]%*`:] ))[>+]|\A>(?= ?\d)|(?<=[\w)\]] )[*/%](?=\s)|(?<=\d)\*(?=\d)"
    r"|(?<![^\s(=<>])-(?=\d))(?=\s*[$€£*_`\"'(-]{0,4}\w)"
)
_MAY_HAVE_OPERATOR = re.compile(r"[<>=+*/%&|≤≥≠]|-\d")
_TAG = re.compile(r"<(/?[a-z][^<>\s]{0,200}(?: [^<>]{0,200}\")?)>")
_WORD_OR_OPERATOR = compile_lazily(f"{_WORD_PATTERN}|{_OPERATOR}")
_ASCII_WORD_OR_OPERATOR = compile_lazily(f"{_ASCII_WORD.pattern}|{_OPERATOR}")
_ASCII_SIGNS = {"≤": "<=", "≥": ">=", "≠": "!="}
_BULLET = r"(?:[-*+•]|\d{1,3}[.)]|#{1,6})[ \t]"
_MARKER = re.compile(rf"[\s>]*(?:{_BULLET}\s*(?:\[[ xX]\] )?)?")
_BLOCK_END = re.compile(rf"\n(?=[ \t>\r]*(?:\n|\||```|{_BULLET}))|(?<=\|)\n")
_LINE_END = re.compile(r"(?<!,)\n|;(?=\s)")
_CELL_END = re.compile(r"(?<!,)\n|;(?=\s)| (?=\([^():]{1,60}: )|\):(?=\s)")
_COLUMN_NAME = compile_lazily(r"[^:\n]{1,60}: ")
# Layout that states nothing: the header of a table, and the fence of a code block.
_LAYOUT = re.compile(r"\|[^\n]*\n[ \t]*\|[ :]*-[-| :]*(?=\n|$)|```[\w+{}-]*\s*")
# U+FDD0 stands for a removed line, and U+FDD1 for a removed block. Unicode reserves them for such internal use.
_EMPTY_ITEM = re.compile(rf"^[ \t>]*(?:{_BULLET}[ \t]*(?:\[[ xX]\] )?)?\ufdd0[\ufdd0 \t\r]*(?:\n|$)", re.MULTILINE)
_CODE_BLOCK = re.compile(r"```[^\n`]*\n(.*?)```", re.DOTALL)


class Line(NamedTuple):
    """A line and its position in the text. `value` holds the words after a label such as "owner: "."""

    start: int
    end: int
    words: Words
    value: Words
    cells: tuple[Words, ...]


class PhraseFilter:
    """A quick test by runs of letters and digits. It never rejects a text that has one of the phrases."""

    def __init__(self, phrases: Collection[Words]) -> None:
        self._by_longest_pair: dict[tuple[bytes, bytes], list[bytes]] = {}
        self._single_runs: set[bytes] = set()
        self._passes_all = len(phrases) > _FILTERED_PHRASES_MAX
        self._passes_other_scripts = False
        if self._passes_all:
            return
        texts = list(map(" ".join, phrases))
        # Bytes are split much faster than text, so ASCII is extended with as many of the phrases' letters as fit.
        others = sorted(set("".join(filterfalse(str.isascii, texts))).difference(_ASCII))
        letters = "".join(char for char in others if char.isalnum() and not _UNSPACED_CHARACTER().match(char))
        self._encoding = codecs.charmap_build((_ASCII + letters)[:256])
        for phrase in texts:
            runs = self._split_runs(phrase)
            if len(runs) > 1:
                longest = max(pairwise(runs), key=lambda pair: len(pair[0]) + len(pair[1]))
                self._by_longest_pair.setdefault(longest, []).append(b" ".join(runs))
            elif runs:
                self._single_runs.update(runs)
            else:
                self._passes_other_scripts = True
                self._passes_all |= phrase.isascii()  # it has only operators

    def may_match(self, text: str) -> bool:
        if self._passes_all or (self._passes_other_scripts and not text.isascii()):
            return True
        runs = self._split_runs(_fold(text))
        if not self._single_runs.isdisjoint(runs):
            return True
        joined = b" ".join(runs)
        shared = self._by_longest_pair.keys() & pairwise(runs)
        return any(phrase in joined for pair in shared for phrase in self._by_longest_pair[pair])

    def _split_runs(self, folded: str) -> list[bytes]:
        encoded, _ = codecs.charmap_encode(folded, "replace", self._encoding)
        return encoded.translate(_RUN_BYTES).split()


def _fold(text: str) -> str:
    return unicodedata.normalize("NFKC", text).casefold()


def split_words(text: str) -> Words:
    folded = _fold(text)
    if not _MAY_HAVE_OPERATOR.search(folded):
        pattern = _ASCII_WORD if folded.isascii() else _WORD()
        return tuple(pattern.findall(folded))
    pattern = _ASCII_WORD_OR_OPERATOR() if folded.isascii() else _WORD_OR_OPERATOR()
    return tuple(_ASCII_SIGNS.get(word, word) for word in pattern.findall(_TAG.sub(r" \1 ", folded)))


def is_distinctive(words: Words) -> bool:
    """Check whether a line is long enough to be the same statement wherever it appears."""
    return len(words) >= PHRASE_WORDS_MIN or sum(map(len, words)) >= _DISTINCT_CHARS_MIN


def count_words(words: Words) -> float:
    """Estimate the number of words. In scripts without spaces, `split_words` returns single characters."""
    joined = "".join(words)
    characters = 0 if joined.isascii() else len(_UNSPACED_CHARACTER().findall(joined))
    return len(words) - characters + characters / _UNSPACED_WORD_CHARS


def split_sentences(text: str, *, is_record: bool = False) -> Iterator[list[Line]]:
    """Yield the lines of each sentence. A sentence has several if it has line breaks that do not look like wrapping."""
    for block_start, block_end in _cut(0, len(text), (found.end() for found in _BLOCK_END.finditer(text))):
        start = _skip(_LAYOUT, text, _skip(_MARKER, text, block_start, block_end), len(text))
        ends = [found.end() for found in SENTENCE_END().finditer(text, start, block_end)]
        is_row = text.startswith("|", start)
        for first, last in _cut(start, block_end, () if is_row else ends):
            breaks = [] if is_row else _find_breaks(text, first, last, is_record=is_record, is_prose=bool(ends))
            lines = [_read_line(text, *span) for span in _cut(first, last, breaks)]
            yield [line for line in lines if line.words]


def list_phrases(text: str, *, is_record: bool = False) -> list[Words]:
    """Return the phrases by which the lines of a text are recognized."""
    phrases: list[Words] = []
    for sentence in split_sentences(text, is_record=is_record):
        for line in sentence:
            phrases.append(line.value if is_record else line.words)
            phrases += filter(is_distinctive, (line.value, *line.cells))
    pieces = (words[at : at + PHRASE_WORDS_MAX] for words in phrases for at in range(0, len(words), PHRASE_WORDS_MAX))
    return list(dict.fromkeys(pieces))


def collect_lines(text: str) -> frozenset[Words]:
    """Return the words of each sentence of a text, however it is wrapped or marked up."""
    sentences = (tuple(word for line in sentence for word in line.words) for sentence in split_sentences(text))
    return frozenset(filter(None, sentences))


def remove_lines(text: str, lines: Iterable[Line]) -> str:
    """Return the text without these lines, and without the list items, paragraphs and code blocks left empty."""
    pieces = []
    position = 0
    for line in sorted(lines):
        pieces.append(text[position : line.start])
        position = line.end
    rest = _CODE_BLOCK.sub(_remove_emptied_code, "\ufdd0".join([*pieces, text[position:]]))
    rest = re.sub(r"\ufdd0[ \t]*", "", _EMPTY_ITEM.sub("\ufdd1", rest))
    return re.sub(r"[\n\ufdd1]+", _close_gap, rest).strip().removesuffix(";")


def _remove_emptied_code(block: re.Match[str]) -> str:
    return "\ufdd0" if "\ufdd0" in block[1] and not split_words(block[1]) else block[0]


def _close_gap(gap: re.Match[str]) -> str:
    return gap[0].replace("\ufdd1", "")[:2] if "\ufdd1" in gap[0] else gap[0]


def _skip(pattern: re.Pattern[str], text: str, start: int, end: int) -> int:
    found = pattern.match(text, start, end)
    return found.end() if found else start


def _cut(start: int, end: int, positions: Iterable[int]) -> Iterator[tuple[int, int]]:
    for position in (*positions, end):
        if position > start:
            yield start, position
            start = position


def _find_breaks(text: str, start: int, end: int, *, is_record: bool, is_prose: bool) -> list[int]:
    breaks = []
    for found in (_CELL_END if is_record else _LINE_END).finditer(text, start, end):
        is_wrapped = is_prose and found[0] == "\n" and not text[found.end() : found.end() + 1].isupper()
        if not is_wrapped or (is_record and _COLUMN_NAME().match(text, found.end())):
            breaks.append(found.end())
    if is_record and start == 0 and (title_end := text.find(": ", 0, min([*breaks, end]))) > 0:
        breaks.insert(0, title_end + 1)
    return breaks


def _read_line(text: str, start: int, end: int) -> Line:
    padded = text[start:end]
    line = padded.strip()
    start += len(padded) - len(padded.lstrip())
    words = split_words(line)
    cells = re.split(r"\||[.!?] ", line) if line.startswith("|") else []
    value = (": " in line and split_words(line.partition(": ")[2])) or words
    return Line(start, start + len(line), words, value, tuple(filter(None, map(split_words, cells))))
