"""Detection of headers: the imported sections that state nothing, such as a note's date or an empty heading."""

import re

from cortex.base import rule_scopes
from cortex.memory.facts import shortening
from cortex.memory.index import unspaced

# A heading of this many words is a statement. Rules and decisions can be as short as "Use tabs".
_STATEMENT_WORDS_MIN = 4
_RULE_WORDS_MIN = 2
_NAME_WORDS_MAX = 3
_VALUE_WORDS_MAX = 4

_FIELD = re.compile(r"([^:：]+)[:：](?!//)(.*)")
# A year next to a day or a month, in either order.
_DATE = re.compile(r"(?:19|20)\d\d[-/.年]\d|(?:\d[-/.]|[\w,] )(?:19|20)\d\d\b")


def is_header(text: str, kind: str, key: str, path: object, *, has_subsections: bool) -> bool:
    """Check a section whose headings are `path`. If in doubt, it is a statement."""
    headings = list(map(str, path)) if isinstance(path, list) else []
    is_rule = kind != "knowledge" or rule_scopes.is_rule_document(key.partition("#")[0])
    if headings and f" > {text}".endswith(" > ".join(["", *headings])):
        words_min = _RULE_WORDS_MIN if is_rule else _STATEMENT_WORDS_MIN
        return text.endswith(("?", "？")) or _count_words(headings[-1]) < words_min
    body = text[shortening.measure_title(text, is_section=True, path=path) + 1 :]
    fields = [_FIELD.fullmatch(part) for part in re.split(r"\n| \| ", body) if _count_words(part)]
    if not (has_subsections and fields and all(field and _is_short(*field.groups()) for field in fields)):
        return False
    if is_rule and headings[1:]:  # such as "Frozen until: 2027-03-01"
        return False
    # In a rule file or below an inner heading, fields without a date are settings, such as "Language: Go".
    return any(field and _DATE.search(field[2].strip("*_ ")) for field in fields) or not (is_rule or headings[1:])


def _is_short(name: str, value: str) -> bool:
    """Check the length of a field. A list of tags is short, but a list of phrases, such as symptoms, is not."""
    return _count_words(name) <= _NAME_WORDS_MAX and _count_words(value) - value.count(",") <= _VALUE_WORDS_MAX


def _count_words(text: str) -> int:
    """Count the words. In a language without spaces, a word has about two characters."""
    spaced = sum(any(map(str.isalnum, word)) for word in text.split())
    return max(spaced, sum(map(len, unspaced.find_runs(text))) // 2)
