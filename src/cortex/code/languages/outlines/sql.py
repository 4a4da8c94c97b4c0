"""The objects that a SQL file creates, found by scanning its tokens.

The SQL grammar is not used, because it loses all statements after unknown syntax such as a SQLite trigger.
"""

import re
from collections.abc import Iterator

from cortex.code.languages.comments import strip_markers
from cortex.code.languages.outlines.outline import OutlineEntry

_NAME = rb"""(?: [\w$\x80-\xff]+ | "[^"\n]+" | `[^`\n]+` | \[[^\]\n]+\] )"""
_TOKEN = re.compile(
    rb"""
      (?P<comment> (?:--.*\n?)++ | /\* (?s:.*?) (?:\*/\n?|\Z) )
    | ' (?: \\'(?=\w) | \\\\ | [^'] )*+ '? | "[^"\n]*"
    | \b (?:AS|DO) \s*+ (?P<quote>\$\w*\$) (?s:.*?) (?:(?P=quote)|\Z)
    | \b CREATE \s++ (?:[^\s;(]++\s++){0,6}?
      (?P<kind> TABLE|VIEW|INDEX|TRIGGER|FUNCTION|PROCEDURE|TYPE|SEQUENCE|SCHEMA|DOMAIN|POLICY ) \s++
      (?:CONCURRENTLY\s+)?+ (?:IF\s+NOT\s+EXISTS\s+)?+ (?!ON\b) (?:%b\.)* (?P<name>%b)
    | \b END \s+ (?:IF|LOOP|WHILE|REPEAT) \b
    | \b (?P<open> BEGIN(?!\s+TRAN) | CASE ) \b
    | \b (?P<close> END(?:\s+CASE)? ) \b
    | (?P<stop> ; | ^GO$ | ^DELIMITER\b )
    """
    % (_NAME, _NAME),
    re.IGNORECASE | re.MULTILINE | re.VERBOSE,
)
_ROUTINES = frozenset({"function", "procedure", "trigger"})


def read_sql(source: bytes) -> Iterator[OutlineEntry]:
    position = 0
    comment = None
    while token := _TOKEN.search(source, position):
        position = token.end()
        if token["name"]:
            kind = token["kind"].decode().lower()
            position = _find_end(source, position, has_body=kind in _ROUTINES)
            name = token["name"].decode().strip('"`[]')
            above = comment[0].decode().strip() if comment and comment.end() == token.start() else ""
            signature = source[token.start() : position].partition(b"\n")[0].decode().rstrip("(; ")
            yield OutlineEntry(kind, name, token.start(), position, signature, strip_markers(above).strip())
        comment = token if token["comment"] else None


def _find_end(source: bytes, start: int, *, has_body: bool) -> int:
    depth = 0
    for token in _TOKEN.finditer(source, start):
        if has_body:
            depth += bool(token["open"]) - bool(token["close"])
        if depth <= 0 and (token["stop"] or token["name"]):
            return token.end() if token[0] == b";" else token.start()
    return len(source)
