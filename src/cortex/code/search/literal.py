"""Finding a query's words in a file, in order. Case, punctuation, line breaks and markup between them do not matter."""

import html
import re
from collections.abc import Iterator, Sequence
from itertools import islice, pairwise

# A tag, an escape such as `\n`, the prefix of a continued string, or any other character that is not part of a word.
_GAP = re.compile(r"""(?:</?[a-z][^<>]{0,300}>|\{%[^%\n]{0,100}%\}|\\[nrt]|\b[frb]["']|\W)++""")
_PUNCTUATION = re.compile(r"\W++")
_ENTITY = re.compile(r"&#?\w{2,8};")
_QUOTED = re.compile(r"""\s*["'`“‘][^"`”]*["'`”’]\s*""")
_STRING = re.compile(r"""(["'`])(.*?)(?<!\\)\1""")
_PLACEHOLDER = re.compile(r"\{[^{}]*\}|%(?:\(\w+\))?[-+#\d.]*[a-z]|\$\w+")
# A message with filled-in values must have this many fixed words, which make up at least this share of it.
FIXED_WORDS_MIN = 3
_FIXED_SHARE_MIN = 1 / 3
_MESSAGE_WORDS_MAX = 40
_LINE_CHARS_MAX = 500
# The number of words that are compared in one file, at most.
_COMPARISONS_MAX = 200_000
_OFFSETS_DEFAULT = 100


class Phrase:
    """The words of a query. `find_line` and `find_parts` take a text from `fold_text`."""

    def __init__(self, query: str) -> None:
        self.words = [word for word in _PUNCTUATION.split(fold_text(query)) if word]
        self.is_quoted = _QUOTED.fullmatch(query) is not None
        self.text = query.strip()[1:-1] if self.is_quoted else query.strip()

    def find_verbatim(self, text: str) -> int | None:
        """Return the first line that has the phrase with the same case and punctuation."""
        offset = _find_words(text, [self.text])
        return None if offset is None else text.count("\n", 0, offset) + 1

    def find_line(self, text: str) -> int | None:
        """Return the first line on which the complete phrase starts."""
        words = self.words
        if not words:
            return None
        # A long word is rare, so it rules out most files much faster than a first word such as "a".
        longest = words.index(max(words[:-1] or words, key=len))
        if longest and _find_words(text, words[longest:]) is None:
            return None
        offset = _find_words(text, words)
        return None if offset is None else text.count("\n", 0, offset) + 1

    def find_parts(self, text: str) -> tuple[int, int]:
        """Find the line that explains most of the phrase. Return its score, in words, and its number."""
        words = self.words[:_MESSAGE_WORDS_MAX]
        offsets = (offset for pair in pairwise(words) for offset in find_offsets(text, " ".join(pair)))
        matches = []
        for start in {text.rfind("\n", 0, offset) + 1 for offset in offsets}:
            line = text[start : start + _LINE_CHARS_MAX].partition("\n")[0]
            matches.append((_score_format_string(words, line) or _count_shared_words(words, line), -len(line), start))
        score, _, start = max(matches, default=(0, 0, 0))
        return score, text.count("\n", 0, start) + 1


def fold_text(text: str) -> str:
    """Lowercase a text and decode its HTML entities. Line numbers stay the same."""
    if "&" in text:
        text = _ENTITY.sub(lambda entity: html.unescape(entity[0]).replace("\n", " "), text)
    return text.lower()


def find_offsets(text: str, part: str, limit: int = _OFFSETS_DEFAULT) -> Iterator[int]:
    offset = -1
    for _ in range(limit):
        offset = text.find(part, offset + 1)
        if offset < 0:
            return
        yield offset


def _score_format_string(words: Sequence[str], line: str) -> int:
    """Score a format string that can produce these words. It beats any partial match, more so if it is long."""
    for string in _STRING.finditer(line):
        text, placeholders = _PLACEHOLDER.subn(" ", string[2])
        fixed = [word for word in _PUNCTUATION.split(text) if word]
        remaining = iter(words)
        is_long_enough = len(fixed) >= max(FIXED_WORDS_MIN, len(words) * _FIXED_SHARE_MIN)
        if placeholders and is_long_enough and all(word in remaining for word in fixed):
            return len(words) + len(fixed)
    return 0


def _count_shared_words(words: Sequence[str], line: str) -> int:
    """Count the words that a line has next to the same neighbour, if it has three in a row."""
    pairs = set(pairwise(_PUNCTUATION.split(line)))
    firsts = {index for index, pair in enumerate(pairwise(words)) if pair in pairs}
    seconds = {index + 1 for index in firsts}
    if firsts.isdisjoint(seconds):
        return 0
    # The start of a string counts as a word, so that a message of three words and a value is found.
    return len(firsts | seconds) + any(quote + words[0] in line for quote in "\"'`")


def _find_words(text: str, words: Sequence[str]) -> int | None:
    """Return the offset of these words. Compiling a pattern for them would take longer than the whole search."""
    for start in find_offsets(text, words[0], _COMPARISONS_MAX // len(words)):
        end = _match_words(text, start + len(words[0]), words)
        if end is None or _continues_word(text[end : end + 1]):
            continue
        follows_escape = text.endswith(("\\n", "\\t"), 0, start)
        if follows_escape or not _continues_word(text[start - 1 : start]):
            return start
    return None


def _match_words(text: str, offset: int, words: Sequence[str]) -> int | None:
    """Match all words but the first, which ends at `offset`. Return the end of the last."""
    for word in islice(words, 1, None):
        gap = _GAP.match(text, offset)
        if gap and not text.startswith(word, gap.end()):
            gap = _PUNCTUATION.match(text, offset)  # the query may spell out the tag
        if not gap or not text.startswith(word, gap.end()):
            return None
        offset = gap.end() + len(word)
    return offset


def _continues_word(character: str) -> bool:
    """Check only ASCII, because some scripts have no spaces between words."""
    return character.isascii() and (character.isalnum() or character == "_")
